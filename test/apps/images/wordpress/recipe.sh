tags=(wordpress:6 wordpress:latest)
packages=(wordpress wordpress-theme-twentytwentythree apache2-bin libapache2-mod-php8.2 php8.2-{common,mysql,opcache} media-types tzdata curl)
config='"Entrypoint": ["docker-entrypoint.sh"], "Cmd": ["apache2-foreground"], "StopSignal": "SIGWINCH", "Env": ['$PATH_VARIABLE'],
  "WorkingDir": "/var/www/html", "ExposedPorts": { "80/tcp": {} }, "Volumes": { "/var/www/html": {} }'

prepare() {
  mkdir -p usr/src etc/apache2 etc/php/8.2/apache2/conf.d
  mv usr/share/wordpress usr/src/
  rm -r usr/share/zoneinfo/{right,posix} usr/src/wordpress/{wp-config.php,.htaccess}
  # The editor's scripts are half of WordPress, and only a browser would load them.
  rm -r usr/src/wordpress/wp-includes/js/{dist,tinymce,codemirror}
  find usr/src/wordpress -xtype l -delete
  mv usr/local/bin/wp-config.php usr/src/wordpress/
  install -d -o 33 -g 33 -m 1777 var/www/html
  printf 'extension=%s\n' mysqlnd mysqli ctype iconv tokenizer >etc/php/8.2/apache2/conf.d/wordpress.ini
  echo zend_extension=opcache >>etc/php/8.2/apache2/conf.d/wordpress.ini
  for module in mpm_prefork authz_core dir mime; do
    echo "LoadModule ${module}_module /usr/lib/apache2/modules/mod_$module.so"
  done >etc/apache2/apache2.conf
  cat >>etc/apache2/apache2.conf <<'CONFIG'
LoadModule php_module /usr/lib/apache2/modules/libphp8.2.so
ServerName localhost
Listen 80
User www-data
Group www-data
PidFile /run/apache2.pid
DefaultRuntimeDir /run
ErrorLog /dev/stderr
CustomLog /dev/stdout "%h %t \"%r\" %>s %O"
TypesConfig /etc/mime.types
DocumentRoot /var/www/html
DirectoryIndex index.php
FallbackResource /index.php
AddHandler application/x-httpd-php .php
CONFIG
}
