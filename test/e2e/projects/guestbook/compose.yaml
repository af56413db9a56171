services:
  nginx:
    image: nginx:1
    volumes: ['./nginx.conf:/etc/nginx/conf.d/default.conf:ro']
    depends_on: [php]
    labels:
      traefik.http.routers.guestbook.rule: Host(`${DOMAIN}`)
      traefik.http.services.guestbook.loadbalancer.server.port: '80'
  php:
    build: .
    environment: [DB_PASSWORD]
    depends_on:
      migrate: { condition: service_completed_successfully }
  migrate:
    build: .
    command: php migrate.php
    environment: [DB_PASSWORD]
    restart: 'no'
    depends_on:
      db: { condition: service_healthy }
  db:
    image: mariadb:10
    environment:
      MARIADB_RANDOM_ROOT_PASSWORD: '1'
      MARIADB_DATABASE: guestbook
      MARIADB_USER: guestbook
      MARIADB_PASSWORD: ${DB_PASSWORD}
    volumes: ['db:/var/lib/mysql']
    healthcheck:
      test: healthcheck.sh --connect --innodb_initialized
      interval: 2s
      start_period: 3m

volumes:
  db:
