x-app: &app
  build: .
  environment:
    DB_PASSWORD: ${DB_PASSWORD}
    DOMAIN: ${DOMAIN}
    SECRET_KEY: ${SECRET_KEY}

services:
  web:
    <<: *app
    volumes: ['media:/media']
    depends_on:
      migrate: { condition: service_completed_successfully }
      redis: { condition: service_started }
    labels:
      traefik.http.routers.web.rule: Host(`${DOMAIN}`)
      traefik.http.services.web.loadbalancer.server.port: '8000'
  worker:
    <<: *app
    command: celery --app gallery.tasks worker --pool solo
    volumes: ['media:/media']
    depends_on:
      migrate: { condition: service_completed_successfully }
      redis: { condition: service_started }
  migrate:
    <<: *app
    command: python manage.py migrate
    restart: 'no'
    depends_on:
      db: { condition: service_healthy }
  db:
    image: postgres:15
    environment:
      POSTGRES_PASSWORD: ${DB_PASSWORD}
    volumes: ['db:/var/lib/postgresql/data']
    healthcheck:
      test: pg_isready --host 127.0.0.1
      interval: 3s
      start_period: 2m
  redis:
    image: redis:7

volumes:
  db:
  media:
