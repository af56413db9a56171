# Stands for the images of patroni.Dockerfile and pgbackrest.Dockerfile in deploy/examples.
long=true
source "$here/images/postgres/recipe.sh"
tags=(patroni:15 pgbackrest:15)
packages+=(pgbackrest patroni haproxy python3 python3-minimal python3.11 python3.11-minimal)
packages+=(python3-{cdiff,click,dateutil,dnspython,etcd,pkg-resources,prettytable,psutil,psycopg2,six,urllib3,wcwidth,yaml})

prepare() {
  install -m 755 "$here/images/postgres/docker-entrypoint.sh" usr/local/bin
  install -d -o 999 -g 999 var/log/pgbackrest var/lib/pgbackrest
  (source "$here/images/postgres/recipe.sh" && prepare)
}
