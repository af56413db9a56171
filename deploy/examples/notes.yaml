# A database with a password, a volume and a health check, and a web interface for it.
# First create its secret: openssl rand -base64 24 | essaim secret create database_password -
services:
  database:
    image: postgres:17
    environment:
      POSTGRES_PASSWORD_FILE: /run/secrets/database_password
    secrets: [database_password]
    volumes: ['data:/var/lib/postgresql/data']
    networks: [backend]
    healthcheck:
      test: [CMD, pg_isready, --username, postgres]
      interval: 5s
      retries: 5
    stop_grace_period: 1m

  web:
    image: adminer:5
    environment:
      ADMINER_DEFAULT_SERVER: database
    networks: [backend]
    ports: ['8080:8080']
    healthcheck:
      test: [CMD, wget, -q, -O, /dev/null, 'http://127.0.0.1:8080/']
      interval: 5s
    deploy:
      replicas: 1
      update_config:
        order: start-first
        failure_action: rollback

networks:
  backend: {}

volumes:
  data: {}

secrets:
  database_password:
    external: true
