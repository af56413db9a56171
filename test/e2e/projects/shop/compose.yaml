# An ordinary project, as it is written for `docker compose up`. Nothing in it is meant for Essaim.
services:
  web:
    build:
      context: .
      target: web
    environment: &database
      PGHOST: db
      PGUSER: postgres
      PGPASSWORD: ${DB_PASSWORD}
    volumes: ['./httpd.conf:/etc/httpd.conf:ro']
    labels:
      traefik.enable: 'true'
      traefik.http.routers.web.rule: Host(`${DOMAIN}`)
      traefik.http.services.web.loadbalancer.server.port: '3000'
    deploy:
      replicas: 2
    depends_on:
      migrate: { condition: service_completed_successfully }
      redis: { condition: service_started }

  worker:
    build:
      context: .
      target: worker
    environment: *database
    restart: unless-stopped
    depends_on:
      migrate: { condition: service_completed_successfully }

  migrate:
    build:
      context: .
      target: migrate
    environment: *database
    restart: 'no'
    depends_on:
      db: { condition: service_healthy }

  db:
    image: postgres:15
    environment:
      POSTGRES_PASSWORD: ${DB_PASSWORD}
    volumes: ['data:/var/lib/postgresql/data']
    healthcheck:
      test: [CMD, pg_isready, --host, 127.0.0.1]
      interval: 1s
      start_period: 60s

  redis:
    image: redis:7

volumes:
  data:
