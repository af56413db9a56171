# PHP's FastCGI server with the driver for MariaDB. A project's Dockerfile adds its code.
tags=(php:8-fpm)
long=true
packages=(php8.2-{fpm,cli,common,mysql} libfcgi-bin tzdata)
config='"Cmd": ["php-fpm"], "StopSignal": "SIGQUIT", "Env": ['$PATH_VARIABLE'], "WorkingDir": "/var/www/html", "ExposedPorts": { "9000/tcp": {} }'

prepare() {
  ln -s php8.2 usr/bin/php
  ln -s php-fpm8.2 usr/sbin/php-fpm
  rm -r usr/share/zoneinfo/{right,posix}
  install -d -o 33 -g 33 var/www/html
  printf 'extension=%s\n' mysqlnd mysqli pdo pdo_mysql | tee etc/php/8.2/{fpm,cli}/conf.d/mariadb.ini >/dev/null
  echo display_errors=off >etc/php/8.2/fpm/conf.d/errors.ini
  cat >etc/php/8.2/fpm/php-fpm.conf <<'CONFIG'
[global]
daemonize = no
error_log = /proc/self/fd/2
[www]
user = www-data
group = www-data
listen = 9000
clear_env = no
catch_workers_output = yes
pm = ondemand
pm.max_children = 200
CONFIG
}
