tags=(php:8-fpm)
long=true
packages=(php8.2-fpm libfcgi-bin tzdata)
config='"Cmd": ["php-fpm8.2", "--nodaemonize"], "StopSignal": "SIGQUIT", "Env": ['$PATH_VARIABLE'],
  "WorkingDir": "/var/www/html", "ExposedPorts": { "9000/tcp": {} }'

prepare() {
  install -d -o 33 -g 33 -m 1777 var/www/html
  cat >etc/php/8.2/fpm/php-fpm.conf <<'CONFIG'
[global]
error_log = /proc/self/fd/2
[www]
user = www-data
group = www-data
listen = 127.0.0.1:9000
pm = ondemand
pm.max_children = 200
CONFIG
}
