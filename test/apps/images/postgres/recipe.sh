tags=(postgres:15 postgres:latest)
packages=(postgresql-15 postgresql-client-15 tzdata)
config='"Entrypoint": ["docker-entrypoint.sh"], "Cmd": ["postgres"], "StopSignal": "SIGINT",
  "Env": ['${PATH_VARIABLE%\"}':/usr/lib/postgresql/15/bin", "LANG=C.UTF-8", "PG_MAJOR=15", "PGDATA=/var/lib/postgresql/data"],
  "ExposedPorts": { "5432/tcp": {} }, "Volumes": { "/var/lib/postgresql/data": {} }'

prepare() {
  add_user postgres 999 /var/lib/postgresql
  rm -r usr/lib/postgresql/15/lib/{bitcode,llvmjit*} usr/share/postgresql/15/man usr/share/zoneinfo/{right,posix}
  install -d docker-entrypoint-initdb.d
  install -d -o 999 -g 999 -m 1777 var/lib/postgresql var/lib/postgresql/data
  install -d -o 999 -g 999 -m 3777 run/postgresql
  echo "listen_addresses = '*'" >>usr/share/postgresql/15/postgresql.conf.sample
}
