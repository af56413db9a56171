#!/bin/bash
# Creates the database at the first start, from the variables that the `postgres` image on Docker Hub documents.
set -eo pipefail
source entrypoint-functions.sh

create_database() {
  [ -n "$POSTGRES_PASSWORD" ] || [ "$POSTGRES_HOST_AUTH_METHOD" = trust ] ||
    fail 'Database is uninitialized and superuser password is not specified. Set POSTGRES_PASSWORD.'
  eval 'initdb --username="$POSTGRES_USER" --pwfile=<(echo "$POSTGRES_PASSWORD")' "$POSTGRES_INITDB_ARGS"
  echo "host all all all ${POSTGRES_HOST_AUTH_METHOD:-scram-sha-256}" >>"$PGDATA/pg_hba.conf"
  # This first server listens only on its socket.
  PGUSER=$POSTGRES_USER pg_ctl --wait --timeout 600 --options "$(printf '%q ' "${@:2}" -c listen_addresses= -p 5432)" start
  local sql=(env -u PGHOST psql -v ON_ERROR_STOP=1 --username "$POSTGRES_USER" --no-psqlrc)
  [ "$POSTGRES_DB" = postgres ] || "${sql[@]}" --dbname postgres --set name="$POSTGRES_DB" <<<'CREATE DATABASE :"name"'
  run_init_files "${sql[@]}" --dbname "$POSTGRES_DB"
  pg_ctl --wait --timeout 600 --mode fast stop
  echo 'PostgreSQL init process complete; ready for start up.'
}

# The images with a directory for each version create no database beside an old one, or beside a mount at the old path.
refuse_old_layout() {
  [ "$PGDATA" = "/var/lib/postgresql/$PG_MAJOR/docker" ] || return 0
  local old
  for old in /var/lib/postgresql{,/data,/*/docker}; do
    [ ! -s "$old/PG_VERSION" ] || fail "there appears to be PostgreSQL data in $old"
  done
  ! mountpoint -q /var/lib/postgresql/data || fail '/var/lib/postgresql/data is an unused mount'
}

[[ $1 != -* ]] || set -- postgres "$@"
if [ "$1" = postgres ]; then
  read_variables POSTGRES_{PASSWORD,USER,DB,INITDB_ARGS}
  : "${POSTGRES_USER:=postgres}" "${POSTGRES_DB:=$POSTGRES_USER}"
  mkdir -p "$PGDATA"
  chmod 700 "$PGDATA" || true
  if [ "$(id -u)" = 0 ]; then
    find "$PGDATA" /var/run/postgresql ! -user postgres -exec chown postgres {} +
    exec gosu postgres "$0" "$@"
  fi
  if [ -s "$PGDATA/PG_VERSION" ]; then
    echo 'PostgreSQL Database directory appears to contain a database; Skipping initialization'
  else
    refuse_old_layout
    create_database "$@"
  fi
fi
exec "$@"
