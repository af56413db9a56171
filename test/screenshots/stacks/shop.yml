# The shop's own programs are played by the demo image. The database and the cache are real.
x-app: &app
  image: shop/app:2.4.0
  networks: [internal]

services:
  web:
    <<: *app
    image: shop/web:1.8.2
    deploy:
      replicas: 6
      resources:
        reservations: { cpus: '0.1', memory: 256M }
        limits: { memory: 512M }
      update_config: { order: start-first, monitor: 1s, parallelism: 2 }
      labels:
        traefik.http.routers.shop.rule: Host(`shop.example.org`)
        traefik.http.services.shop.loadbalancer.server.port: 80
  api:
    <<: *app
    secrets: [db-password]
    deploy:
      replicas: 4
      resources:
        reservations: { cpus: '0.15', memory: 512M }
      labels:
        traefik.http.routers.api.rule: Host(`api.example.org`)
        traefik.http.services.api.loadbalancer.server.port: 80
  orders:
    <<: *app
    command:
      - sh
      - -c
      - |
        trap 'exit 0' TERM
        while sleep 3; do
          echo "{\"level\":\"info\",\"msg\":\"order paid\",\"order\":$$RANDOM,\"items\":$$((RANDOM % 5 + 1))}"
          [ $$((RANDOM % 8)) != 0 ] || echo '{"level":"warn","msg":"payment provider is slow","ms":2140}' >&2
        done
    deploy:
      replicas: 3
  db:
    image: postgres:15
    networks: [internal]
    environment: { POSTGRES_PASSWORD_FILE: /run/secrets/db-password }
    secrets: [db-password]
    volumes: ['db:/var/lib/postgresql/data']
    deploy:
      placement: { constraints: [node.labels.disk == ssd] }
      resources:
        reservations: { cpus: '0.5', memory: 2G }
  cache:
    image: redis:7
    networks: [internal]
    volumes: ['cache:/data']
    deploy:
      placement: { constraints: [node.labels.disk == ssd] }

networks:
  internal:
volumes:
  db:
  cache:
secrets:
  db-password: { external: true }
