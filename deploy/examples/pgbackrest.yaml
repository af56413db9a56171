# PostgreSQL that pgBackRest can restore to any minute of the last two weeks. docs/guides/pgbackrest.md explains it.
#
#   essaim build --tag pgbackrest:15 - < pgbackrest.Dockerfile
#   openssl rand -hex 20 | essaim secret create postgres_password -
#   essaim secret create pgbackrest_repository repository.conf
#   essaim stack deploy -c pgbackrest.yaml pg
services:
  db:
    image: pgbackrest:15
    user: postgres
    # PostgreSQL restarts if it adopts a process that fails.
    init: true
    # pgBackRest writes pg_control last, so an interrupted restore continues, and a database is never overwritten.
    command:
      - bash
      - -ec
      - |
        if [ -n "$$RESTORE_TO" ] && [ ! -e "$$PGDATA/global/pg_control" ]; then
          [ "$$RESTORE_TO" = latest ] || target=(--type=time --target="$$RESTORE_TO" --target-action=promote)
          pgbackrest restore --delta "$${target[@]}"
        fi
        exec docker-entrypoint.sh postgres -c archive_mode=on -c archive_timeout=60 -c archive_command='pgbackrest archive-push %p'
    environment:
      <<: &pgbackrest
        PGBACKREST_CONFIG: /run/secrets/pgbackrest_repository
        PGBACKREST_STANZA: db
        PGBACKREST_PG1_PATH: /var/lib/postgresql/data
        PGBACKREST_LOG_LEVEL_CONSOLE: info
        PGBACKREST_LOG_LEVEL_FILE: 'off'
      POSTGRES_PASSWORD_FILE: /run/secrets/postgres_password
      # A time such as '2027-01-31 14:05:00+00', or latest. It counts only for a new volume.
      RESTORE_TO: ''
    secrets: [postgres_password, pgbackrest_repository]
    volumes: &volumes
      - data:/var/lib/postgresql/data
      - socket:/var/run/postgresql
    healthcheck:
      test: [CMD, pg_isready, --host, 127.0.0.1]
      interval: 5s
      start_period: 6h
    stop_grace_period: 1m

  # Makes a full backup every night. It shares the volumes, so it runs on the database's node.
  backup:
    image: pgbackrest:15
    user: postgres
    command:
      - bash
      - -ec
      - |
        pgbackrest stanza-create
        pgbackrest backup --type=full --start-fast --repo1-retention-full-type=time --repo1-retention-full=14
    environment: *pgbackrest
    secrets: [pgbackrest_repository]
    volumes: *volumes
    deploy:
      mode: replicated-job
      restart_policy: { condition: on-failure, delay: 30s, max_attempts: 3 }
      labels:
        essaim.schedule: 0 2 * * *

volumes:
  data:
    name: pg-data-1
  socket:
    labels:
      essaim.backup: 'false'

secrets:
  postgres_password:
    external: true
  pgbackrest_repository:
    external: true
