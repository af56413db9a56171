# A blog with a database, as written for Traefik: a shared network, and a router that redirects to HTTPS.
services:
  blog:
    image: ghost:5
    networks: [traefik-public, internal]
    deploy:
      replicas: 2
      labels:
        - traefik.enable=true
        - traefik.swarm.network=traefik-public
        - traefik.constraint-label=traefik-public
        - traefik.http.middlewares.https-redirect.redirectscheme.scheme=https
        - traefik.http.middlewares.https-redirect.redirectscheme.permanent=true
        - traefik.http.routers.blog-http.rule=Host(`blog.test`)
        - traefik.http.routers.blog-http.entrypoints=http
        - traefik.http.routers.blog-http.middlewares=https-redirect
        - traefik.http.routers.blog-https.rule=Host(`blog.test`)
        - traefik.http.routers.blog-https.entrypoints=https
        - traefik.http.routers.blog-https.tls=true
        - traefik.http.routers.blog-https.tls.certresolver=le
        - traefik.http.services.blog.loadbalancer.server.port=2368
  db:
    image: mysql:8
    networks: [internal]
    volumes: ['data:/var/lib/mysql']
networks:
  internal: { internal: true }
  traefik-public: { external: true }
volumes:
  data:
