#!/bin/sh
# Succeeds if the server accepts TCP connections and InnoDB is ready: `healthcheck.sh --connect --innodb_initialized`.
mariadb --defaults-extra-file=/var/lib/mysql/.my-healthcheck.cnf --host 127.0.0.1 --skip-column-names \
  --execute "SELECT support FROM information_schema.engines WHERE engine = 'InnoDB'" | grep -Eq 'YES|DEFAULT'
