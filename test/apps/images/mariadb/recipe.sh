tags=(mariadb:10.11 mariadb:10 mariadb:latest)
packages=(mariadb-server-core mariadb-client-core mariadb-client)
config='"Entrypoint": ["docker-entrypoint.sh"], "Cmd": ["mariadbd"], "Env": ['$PATH_VARIABLE', "LANG=C.UTF-8"],
  "ExposedPorts": { "3306/tcp": {} }, "Volumes": { "/var/lib/mysql": {} }'

prepare() {
  add_user mysql 999 /var/lib/mysql
  # Each tool has about 5 MB.
  find usr/bin -type f -size +1M ! -name mariadb ! -name mariadb-admin ! -name mariadb-dump ! -name mariadb-check ! -name my_print_defaults -delete
  find usr/bin -xtype l -delete
  install -d docker-entrypoint-initdb.d etc/mysql/conf.d
  install -d -o 999 -g 999 var/lib/mysql
  install -d -o 999 -g 999 -m 1777 run/mysqld
  cat >etc/mysql/my.cnf <<'CONFIG'
[client-server]
socket = /run/mysqld/mysqld.sock
[mariadbd]
datadir = /var/lib/mysql
pid-file = /run/mysqld/mysqld.pid
character-set-server = utf8mb4
skip-name-resolve
!includedir /etc/mysql/conf.d/
CONFIG
}
