/**
 * Dockerfile lines that give the tests' databases the layout of another real image: its directories, user, command and
 * entrypoint. Each names the repository that describes the real image.
 */

const script = (path: string, text: string): string =>
  `COPY --chmod=755 <<'END' ${path}\n#!/bin/bash\nset -e\n${text}\nEND`

/** The settings file exists only after the entrypoint has run. Source: immich-app/base-images, postgres/. */
export const IMMICH = `
${script(
  '/usr/local/bin/immich-docker-entrypoint.sh',
  `mkdir -p /etc/postgresql
printf "include_if_exists '%s/postgresql.conf'\\nwork_mem = 16MB\\n" "$PGDATA" >/etc/postgresql/postgresql.conf
exec docker-entrypoint.sh "$@"`,
)}
ENTRYPOINT ["/usr/local/bin/immich-docker-entrypoint.sh"]
CMD ["postgres", "-c", "config_file=/etc/postgresql/postgresql.conf"]`

/**
 * It has no PGDATA, its user has no name, the settings are outside the volume, and no script names the server in its
 * command. The real entrypoint names the user with nss_wrapper. Source: bitnami/containers, bitnami/postgresql/: the
 * Dockerfile of version 18, and run.sh.
 */
export const BITNAMI = `
RUN install -d -m 775 /bitnami/postgresql /opt/bitnami/postgresql/conf && chmod g+w /etc/passwd && chmod 777 /run/postgresql
${script(
  '/opt/bitnami/scripts/postgresql/entrypoint.sh',
  `echo "postgres1:x:$(id -u):0::/:/bin/false" >>/etc/passwd
data=/bitnami/postgresql/data
if [ ! -e $data ]; then
  initdb --no-sync --username postgres $data
  echo 'CREATE DATABASE shop' | $(command -v postgres) --single -D $data postgres
fi
rm -f $data/{postgresql,pg_hba}.conf
echo "listen_addresses = '*'" >/opt/bitnami/postgresql/conf/postgresql.conf
printf 'local all all trust\\nhost all all all trust\\n' >/opt/bitnami/postgresql/conf/pg_hba.conf
exec "$@"`,
)}
${script(
  '/opt/bitnami/scripts/postgresql/run.sh',
  `conf=/opt/bitnami/postgresql/conf
flags=(-D /bitnami/postgresql/data --config-file=$conf/postgresql.conf --hba_file=$conf/pg_hba.conf "$@")
cmd=$(command -v postgres)
exec "$cmd" "\${flags[@]}"`,
)}
ENV PGDATA=
VOLUME /bitnami/postgresql /docker-entrypoint-initdb.d /docker-entrypoint-preinitdb.d
USER 1001
ENTRYPOINT ["/opt/bitnami/scripts/postgresql/entrypoint.sh"]
CMD ["/opt/bitnami/scripts/postgresql/run.sh"]`

/**
 * It has few programs, never runs as root, and its entrypoint takes only options of the server. Source:
 * docker-hardened-images/catalog, image/postgres/.
 */
export const HARDENED = `
ENV PGDATA=/var/lib/postgresql/$PG_MAJOR/data
RUN install -d -o postgres -g postgres /var/lib/postgresql/$PG_MAJOR $PGDATA && rm /bin/tar /bin/grep /bin/sed /usr/bin/mawk
${script('/usr/local/bin/hardened-entrypoint.sh', 'exec docker-entrypoint.sh postgres "$@"')}
USER postgres
ENTRYPOINT ["/usr/local/bin/hardened-entrypoint.sh"]`

/** Adds an empty extension with TimescaleDB's name. */
export const withTimescale = (version: string): string => `
USER root
RUN cd /usr/share/postgresql/$PG_MAJOR/extension && echo "default_version = '${version}'" >timescaledb.control && touch timescaledb--${version}.sql`

/**
 * Its `-D` names a directory with only settings, and it migrates its schema for longer than its health check allows.
 * Source: supabase/postgres, Dockerfile-17.
 */
export const SUPABASE = `
RUN mkdir /etc/postgresql && cd /etc/postgresql && touch pg_ident.conf \\
  && printf 'local all all trust\\nhost all all all trust\\n' >pg_hba.conf \\
  && printf "data_directory = '%s'\\nlisten_addresses = '*'\\n" $PGDATA >postgresql.conf \\
  && echo 'sleep 8' >/docker-entrypoint-initdb.d/migrate.sh
HEALTHCHECK --interval=1s --retries=2 CMD pg_isready -U postgres -h localhost
CMD ["postgres", "-D", "/etc/postgresql"]`

/**
 * Its first start creates a template database, and installs the extension there and in the service's database. The
 * extension's table has its own rows and those of users, and a dump has only the latter. Source:
 * postgis/docker-postgis, initdb-postgis.sh.
 */
export const POSTGIS = `
COPY <<'END' /tmp/postgis--3.7.sql
CREATE TABLE spatial_ref_sys (srid int PRIMARY KEY);
INSERT INTO spatial_ref_sys VALUES (4326);
SELECT pg_extension_config_dump('spatial_ref_sys', 'WHERE srid <> 4326');
END
RUN cd /usr/share/postgresql/$PG_MAJOR/extension && echo "default_version = '3.7'" >postgis.control && mv /tmp/postgis--3.7.sql .
${script(
  '/docker-entrypoint-initdb.d/10_postgis.sh',
  `psql -U postgres -c 'CREATE DATABASE template_postgis IS_TEMPLATE true'
for name in template_postgis "$POSTGRES_DB"; do psql -U postgres -d "$name" -c 'CREATE EXTENSION postgis'; done`,
)}`

/**
 * A whole Dockerfile. From 8.6 on, the image declares no volume. Its entrypoint gives /data to the user only if that
 * has nothing but Redis's own files. Source: redis/docker-library-redis, branch release/8.6, debian/.
 */
export const REDIS_8 = `FROM scratch
COPY --from=redis:7 / /
${script(
  '/usr/local/bin/docker-entrypoint.sh',
  `if [[ $1 == -* || $1 == *.conf ]]; then set -- redis-server "$@"; fi
if [ "$1" = redis-server ] && [ "$(id -u)" = 0 ]; then
  [ -n "$(find . -mindepth 1 -maxdepth 1 ! -name '*.rdb' ! -name appendonlydir)" ] || chown -R redis .
  exec setpriv --reuid redis --regid redis --clear-groups --nnp --inh-caps=-all --bounding-set=-all "$0" "$@"
fi
umask 0077
# The server in that image is compiled with this default.
exec "$@" --protected-mode no`,
)}
WORKDIR /data
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["redis-server"]`

/**
 * A whole Dockerfile. The entrypoint is a supervisor, the server runs as the user `abc`, and its files are in
 * /config/databases, although its settings name the usual directory. Source: linuxserver/docker-mariadb, Dockerfile and
 * root/etc/s6-overlay/.
 */
export const LINUXSERVER_MARIADB = `FROM scratch
COPY --from=mariadb:10.11 / /
RUN echo abc:x:911:911::/config:/bin/false >>/etc/passwd && echo abc:x:911: >>/etc/group
${script(
  '/etc/s6-overlay/s6-rc.d/svc-mariadb/run',
  `install -d -o abc -g abc "$DATADIR" /run/mysqld
[ -d "$DATADIR/mysql" ] || mariadb-install-db --datadir="$DATADIR" --user=abc --auth-root-authentication-method=normal --cross-bootstrap --basedir=/usr
exec mariadbd --datadir="$DATADIR" --user=abc`,
)}
RUN mkdir /command && cp /bin/bash /command/s6-overlay-suexec
${script('/init', 'exec /command/s6-overlay-suexec /etc/s6-overlay/s6-rc.d/svc-mariadb/run')}
ENV DATADIR=/config/databases
VOLUME /config
ENTRYPOINT ["/init"]`
