# PostgreSQL 17 from Debian 13, with the directories and the checks that the official image has since version 18.
tags=(postgres:17)
packages=(tzdata libtinfo6)
config='"Entrypoint": ["docker-entrypoint.sh"], "Cmd": ["postgres"], "StopSignal": "SIGINT",
  "Env": ['${PATH_VARIABLE%\"}':/usr/lib/postgresql/17/bin", "LANG=C.UTF-8", "PG_MAJOR=17", "PGDATA=/var/lib/postgresql/17/docker"],
  "ExposedPorts": { "5432/tcp": {} }, "Volumes": { "/var/lib/postgresql": {} }'

source "$here/debian-13.sh"

prepare() {
  unpack_from_debian_13 postgresql-17 postgresql-client-17
  # These libraries must hide the older ones of the base layer.
  mkdir lib
  mv usr/lib/*-linux-gnu lib/
  add_user postgres 999 /var/lib/postgresql
  rm -r usr/lib/postgresql/17/lib/{bitcode,llvmjit*} usr/share/postgresql/17/man usr/share/zoneinfo/{right,posix}
  install -m 755 "$here/images/postgres/docker-entrypoint.sh" usr/local/bin
  install -d docker-entrypoint-initdb.d
  install -d -o 999 -g 999 -m 1777 var/lib/postgresql
  install -d -o 999 -g 999 -m 3777 run/postgresql
  echo "listen_addresses = '*'" >>usr/share/postgresql/17/postgresql.conf.sample
}
