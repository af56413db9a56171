/**
 * Dockerfile lines that give the tests' PostgreSQL the layout of another real image: its directories, user, command and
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
 * It has no PGDATA, its user has no name, and the settings are outside the volume. The real entrypoint names the user
 * with nss_wrapper. Source: bitnami/containers, bitnami/postgresql/.
 */
export const BITNAMI = `
RUN install -d -m 775 /bitnami/postgresql /opt/bitnami/conf && chmod g+w /etc/passwd && chmod 777 /run/postgresql
${script(
  '/opt/bitnami/entrypoint.sh',
  `echo "postgres1:x:$(id -u):0::/:/bin/false" >>/etc/passwd
export PGDATA=/bitnami/postgresql/data
if [ ! -e $PGDATA ]; then
  initdb --no-sync --username postgres
  echo 'CREATE DATABASE shop' | postgres --single postgres
fi
rm -f $PGDATA/{postgresql,pg_hba}.conf
echo "listen_addresses = '*'" >/opt/bitnami/conf/postgresql.conf
printf 'local all all trust\\nhost all all all trust\\n' >/opt/bitnami/conf/pg_hba.conf
exec "$@"`,
)}
${script('/opt/bitnami/run.sh', 'exec postgres --config-file=/opt/bitnami/conf/postgresql.conf --hba_file=/opt/bitnami/conf/pg_hba.conf')}
ENV PGDATA=
VOLUME /bitnami/postgresql
USER 1001
ENTRYPOINT ["/opt/bitnami/entrypoint.sh"]
CMD ["/opt/bitnami/run.sh"]`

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
