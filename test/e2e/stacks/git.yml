# A Git server with a published port for ssh, a middleware of another stack, and a label that Essaim does not support.
services:
  server:
    image: gitea/gitea:1
    ports: ['2222:22']
    deploy:
      labels:
        traefik.enable: 'true'
        traefik.http.routers.git.rule: Host(`git.test`)
        traefik.http.routers.git.middlewares: https-redirect@swarm
        traefik.http.services.git.loadbalancer.server.port: 3000
        traefik.tcp.routers.ssh.rule: HostSNI(`*`)
