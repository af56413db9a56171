services:
  site:
    image: blog/site:5.2
    deploy:
      replicas: 3
      resources:
        reservations: { cpus: '0.05', memory: 128M }
      labels:
        traefik.http.routers.blog.rule: Host(`blog.example.org`)
        traefik.http.services.blog.loadbalancer.server.port: 80
  search:
    image: blog/site:5.2
  media:
    image: blog/site:5.2
    command: [sh, -c, 'busybox head -c 9000000 /dev/urandom >/data/photos; exec sleep 100000']
    healthcheck: { disable: true }
    volumes: ['uploads:/data']
    deploy:
      placement: { constraints: [node.role == manager] }

volumes:
  uploads:
    driver: replicated
