#!/bin/bash
# Creates the database at the first start, from the variables that the `mariadb` image on Docker Hub documents.
set -eo pipefail
source entrypoint-functions.sh
data=/var/lib/mysql

quote() {
  local text=${1//\\/\\\\}
  echo "'${text//\'/\\\'}'"
}

# Prints the SQL that creates the users and the database.
accounts() {
  local secret=$SRANDOM$SRANDOM$SRANDOM
  (umask 077 && printf '[client]\nuser=healthcheck\npassword=%s\n' "$secret" >$data/.my-healthcheck.cnf)
  echo "CREATE USER healthcheck@'127.0.0.1' IDENTIFIED BY '$secret';"
  echo "CREATE USER root@'${MARIADB_ROOT_HOST:-%}' IDENTIFIED BY $(quote "$MARIADB_ROOT_PASSWORD");"
  echo "GRANT ALL ON *.* TO root@'${MARIADB_ROOT_HOST:-%}' WITH GRANT OPTION;"
  echo "SET PASSWORD FOR root@localhost = PASSWORD($(quote "$MARIADB_ROOT_PASSWORD"));"
  [ -z "$MARIADB_DATABASE" ] || echo "CREATE DATABASE \`$MARIADB_DATABASE\`;"
  [ -n "$MARIADB_USER" ] || return 0
  echo "CREATE USER $(quote "$MARIADB_USER")@'%' IDENTIFIED BY $(quote "$MARIADB_PASSWORD");"
  [ -z "$MARIADB_DATABASE" ] || echo "GRANT ALL ON \`$MARIADB_DATABASE\`.* TO $(quote "$MARIADB_USER")@'%';"
}

create_database() {
  if [ -n "$MARIADB_RANDOM_ROOT_PASSWORD" ]; then
    MARIADB_ROOT_PASSWORD=$(head -c 24 /dev/urandom | base64)
    echo "GENERATED ROOT PASSWORD: $MARIADB_ROOT_PASSWORD"
  fi
  [ -n "$MARIADB_ROOT_PASSWORD$MARIADB_ALLOW_EMPTY_ROOT_PASSWORD$MYSQL_ALLOW_EMPTY_PASSWORD" ] ||
    fail 'Database is uninitialized and password option is not specified. Set MARIADB_ROOT_PASSWORD.'
  mariadb-install-db --datadir=$data --auth-root-authentication-method=normal --skip-test-db --cross-bootstrap --basedir=/usr "${@:2}" >/dev/null
  # This first server listens only on its socket.
  "$@" --skip-networking &
  until mariadb-admin --user root --silent ping >/dev/null 2>&1; do
    kill -0 $! || fail 'Unable to start server.'
    sleep 0.1
  done
  accounts | mariadb --user root
  MYSQL_PWD=$MARIADB_ROOT_PASSWORD run_init_files mariadb --user root ${MARIADB_DATABASE:+"$MARIADB_DATABASE"}
  kill $!
  wait $!
  echo 'MariaDB init process done. Ready for start up.'
}

[[ $1 != -* ]] || set -- mariadbd "$@"
if [ "$1" = mariadbd ] || [ "$1" = mysqld ]; then
  for setting in ROOT_PASSWORD RANDOM_ROOT_PASSWORD ROOT_HOST DATABASE USER PASSWORD; do
    read_variables {MARIADB,MYSQL}_$setting
    new=MARIADB_$setting old=MYSQL_$setting
    export "$new=${!new:-${!old}}"
  done
  if [ "$(id -u)" = 0 ]; then
    find $data /run/mysqld ! -user mysql -exec chown mysql: {} +
    exec gosu mysql "$0" "$@"
  fi
  [ -d $data/mysql ] || create_database "$@"
fi
exec "$@"
