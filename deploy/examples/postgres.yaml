# PostgreSQL with a replica for reading. The replica does not take over by itself.
#
#   openssl rand -hex 20 | docker secret create postgres_password -
#   docker stack deploy -c postgres.yaml pg
services:
  primary:
    image: postgres:15
    command: postgres -c hba_file=/etc/pg_hba.conf -c wal_keep_size=1GB
    environment:
      POSTGRES_PASSWORD_FILE: /run/secrets/postgres_password
    secrets: [postgres_password]
    configs: [{ source: hba, target: /etc/pg_hba.conf }]
    volumes: ['primary:/var/lib/postgresql/data']
    healthcheck: &ready
      test: [CMD, pg_isready, --host, 127.0.0.1, --username, postgres]
      interval: 5s
      start_period: 5m
    stop_grace_period: 1m

  replica:
    image: postgres:15
    # The first start copies the primary. The copy gets its final name only when it is complete.
    command:
      - bash
      - -ec
      - |
        until [ -d "$$PGDATA" ]; do
          rm -rf "$$PGDATA.new"
          PGPASSWORD=$$(cat /run/secrets/postgres_password) pg_basebackup --host primary --username postgres \
            --pgdata "$$PGDATA.new" --checkpoint fast --write-recovery-conf && mv "$$PGDATA.new" "$$PGDATA" || sleep 1
        done
        exec docker-entrypoint.sh postgres -c hba_file=/etc/pg_hba.conf
    environment:
      PGDATA: /var/lib/postgresql/data/copy
    secrets: [postgres_password]
    configs: [{ source: hba, target: /etc/pg_hba.conf }]
    volumes: ['replica:/var/lib/postgresql/data']
    healthcheck: *ready
    stop_grace_period: 1m

volumes:
  primary: {}
  replica: {}

configs:
  hba:
    file: postgres-hba.conf

secrets:
  postgres_password:
    external: true
