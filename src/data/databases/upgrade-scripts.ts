/**
 * The shell scripts of a PostgreSQL upgrade.
 *
 * The old and the new server each run from a script, in a temporary container without a network. Both containers mount
 * `SHARED_DIRECTORY`, which holds the servers' sockets. A script's arguments are the server options from the service's
 * spec.
 *
 * The scripts need only a POSIX shell, coreutils and PostgreSQL's programs. Hardened images have no tar or grep.
 */
export const SHARED_DIRECTORY = '/essaim-upgrade'
/** The old server's script creates this file in the shared directory once the server accepts connections. */
export const READY_FILE = 'ready'
/** If the shared directory has this file, only the schema is transferred. */
export const REHEARSAL_FILE = 'rehearsal'

const COMMON = String.raw`
set -eu
shared=${SHARED_DIRECTORY}
old=5001
new=5002
unset PGHOSTADDR PGSERVICE PGDATABASE PGCLIENTENCODING
export PGHOST=$shared
# The settings of a role or a database must not end the transfer.
export PGOPTIONS='-c statement_timeout=0 -c default_transaction_read_only=off -c client_min_messages=error'

fail() { echo "$*"; exit 1; }
sql() { psql --no-psqlrc --quiet --no-align --tuples-only --set ON_ERROR_STOP=1 --set VERBOSITY=terse "$@"; }
query() { sql --port $old --dbname template1 --command "$1"; }

# serve PORT OPTION...: starts a server that talks only to these scripts. Without workers, no scheduled job changes data.
serve() {
  port=$1
  shift
  echo 'local all all trust' >$shared/$port.hba
  postgres "$@" -c data_directory="$PGDATA" -c port=$port -c listen_addresses= -c unix_socket_directories=$shared \
    -c unix_socket_permissions=0777 -c hba_file=$shared/$port.hba -c ssl=off -c archive_mode=off \
    -c synchronous_standby_names= -c max_worker_processes=0 -c autovacuum=off -c logging_collector=off \
    -c log_statement=none -c log_min_duration_statement=-1 -c fsync=off -c full_page_writes=off >$shared/$port.log 2>&1 &
  server=$!
  until pg_isready --quiet --port $port --username any; do
    kill -0 $server 2>/dev/null || fail "$(postgres --version) does not start: $(tail -n 2 $shared/$port.log)"
    sleep 0.2
  done
}
`

/** Runs the old server on a copy of the old files, until the container is removed. */
export const SERVE_OLD = String.raw`${COMMON}
cd "$PGDATA"
[ ! -e standby.signal ] && [ ! -e recovery.conf ] || fail 'the server is a standby of another one'
[ -z "$(ls pg_replslot)" ] || fail 'the server has replication slots, so other servers depend on it'
[ -z "$(ls pg_tblspc)" ] || fail 'the server has tablespaces outside its directory'
rm -f postmaster.pid

# Settings files and certificates.
mkdir $shared/settings
for name in *; do
  case $name in
    *.conf) cp -a "./$name" $shared/settings ;;
    pg_*) [ -d "./$name" ] || cp -a "./$name" $shared/settings ;;
    base | global | log | PG_VERSION | postmaster.* | current_logfiles | backup_label* | backup_manifest | lost+found) ;;
    *) cp -a "./$name" $shared/settings ;;
  esac
done
# The new image may have another user.
chmod -R a+rX $shared/settings
# Bitnami's images generate their settings at each start, in another directory.
[ -e postgresql.conf ] || touch postgresql.conf

# The variables of the service may no longer name the user who has created the database.
echo "COPY (SELECT rolname FROM pg_authid WHERE oid = 10) TO '$shared/superuser'" |
  postgres --single "$@" -c data_directory="$PGDATA" -c fsync=off template1 >/dev/null
serve $old "$@"
touch $shared/${READY_FILE}
wait $server
`

/**
 * `FirstNormalObjectId` in PostgreSQL's source. User tables are identified by OID instead of by schema, because a dump
 * skips the system schemas even if a user has created tables there.
 */
const FIRST_USER_OID = 16_384

/** Prints one line for each role and each database. */
const DESCRIBE_SERVER = `
SELECT line FROM (
  SELECT format('role %s %s', rolname, md5(concat(rolpassword, rolsuper, rolcanlogin))) FROM pg_authid WHERE rolname !~ '^pg_'
  UNION ALL
  SELECT format('database %s %s %s', datname, pg_encoding_to_char(encoding), datcollate) FROM pg_database
) AS lines (line) ORDER BY line COLLATE "C"`

/**
 * Prints one line for each extension, table and sequence of a database. Tables that belong to extensions are covered by
 * `DESCRIBE_EXTENSIONS`.
 */
const DESCRIBE_DATABASE = String.raw`
SELECT 'extension', extname FROM pg_extension ORDER BY extname;
SELECT 'large objects', count(*) FROM pg_largeobject_metadata;
SELECT format('SELECT %L, %s FROM ONLY %I.%I', concat_ws('.', current_database(), nspname, relname),
    CASE relkind WHEN 'S' THEN 'last_value' ELSE 'count(*)' END, nspname, relname)
  FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace
  WHERE relkind IN ('r', 'S') AND pg_class.oid >= ${FIRST_USER_OID} AND relpersistence <> 't'
    AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = pg_class.oid AND deptype = 'e')
  ORDER BY nspname, relname \gexec`

/**
 * Prints `ROWS|USER_ROWS|NAME` for the tables of extensions. pg_dump skips such a table unless its extension registers
 * it.
 *
 * The rows that an extension installs may differ between versions. A row therefore counts as user data only if it was
 * not written by a transaction that installed the extension. An empty table is listed only if it was added after the
 * installation, such as a pgmq queue.
 */
const DESCRIBE_EXTENSIONS = String.raw`
SELECT format('SELECT count(*), count(*) FILTER (WHERE %L AND xmin::text <> ALL (%L)), %L FROM ONLY %s HAVING count(*) > 0 OR %L',
    NOT is_dumped, installers, current_database() || '.' || objid::regclass, objid::regclass, member.xmin::text <> ALL (installers))
  FROM pg_depend AS member
    JOIN pg_class ON pg_class.oid = objid
    JOIN pg_extension AS ext ON ext.oid = refobjid,
    LATERAL (SELECT
      coalesce(objid = ANY (extconfig), false) AS is_dumped,
      ext.xmin::text || ARRAY(
        SELECT DISTINCT xmin::text FROM pg_depend WHERE refobjid = ext.oid AND classid = 'pg_proc'::regclass AND deptype = 'e'
      ) AS installers) AS facts
  WHERE classid = 'pg_class'::regclass AND deptype = 'e' AND relkind IN ('r', 'p') AND NOT (is_dumped AND :rehearsal) \gexec`

/**
 * Initialises the new data directory, loads a dump of the old server, and compares the two servers. On failure, the
 * last lines of the output give the reason.
 */
export const FILL_NEW = String.raw`${COMMON}
PGUSER=$(cat $shared/superuser)
export PGUSER
if [ -e $shared/${REHEARSAL_FILE} ]; then rehearsal=true scope=--schema-only; else rehearsal=false scope=; fi
[ "$(query 'SELECT count(*) FROM pg_prepared_xacts')" = 0 ] || fail 'the server has prepared transactions; end them first'
[ "$(query 'SELECT count(*) FROM pg_subscription')" = 0 ] || fail 'the server has subscriptions to other servers'

template() { query "SELECT $1 FROM pg_database WHERE datname = 'template0'"; }
encoding=$(template 'pg_encoding_to_char(encoding)')
collate=$(template datcollate)
ctype=$(template datctype)
checksums=$(query "SELECT '--data-checksums' WHERE current_setting('data_checksums') = 'on'")
eval initdb "$(printenv POSTGRES_INITDB_ARGS)" $checksums --no-sync --auth=trust \
  '--username="$PGUSER" --encoding="$encoding" --lc-collate="$collate" --lc-ctype="$ctype"' >/dev/null
(umask 077 && cp -RPf $shared/settings/. "$PGDATA")
serve $new "$@" -c max_wal_size=256MB

query 'SELECT datname FROM pg_database WHERE datallowconn ORDER BY 1' >$shared/databases
# in_databases PORT: runs the SQL from the input in each database.
in_databases() {
  { echo 'SET search_path = pg_catalog;'; cat; } >$shared/query.sql
  while IFS= read -r name; do
    PGDATABASE=$name sql --port $1 --set rehearsal=$rehearsal --file $shared/query.sql
  done <$shared/databases
}

# A dump installs the default version of each extension. TimescaleDB's catalog is in the dump, and fits only its own.
offered=$(sql --port $new --dbname template1 \
  --command "SELECT default_version FROM pg_available_extensions WHERE name = 'timescaledb'")
used=$(echo "SELECT extversion FROM pg_extension WHERE extname = 'timescaledb'" | in_databases $old)
for version in $used; do
  [ -z "$offered" ] || [ "$version" = "$offered" ] ||
    fail "the new image has TimescaleDB $offered, and a database has $version;" \
      'first give both images the same version, and run ALTER EXTENSION timescaledb UPDATE in each database'
done

# Only with --clean does the dump have the settings of the database "postgres". But the new server has nothing to
# drop, and has its superuser already.
creation="CREATE ROLE $(query 'SELECT quote_ident(session_user)');"
skip_preamble() {
  while IFS= read -r line && [ "$line" != "$creation" ]; do
    case $line in 'DROP '*) ;; *) printf '%s\n' "$line" ;; esac
  done
  cat
}
# timescaledb_pre_restore() sets this option, and stops the workers, of which this server has none. The option has no
# effect without that extension. Source: timescale/timescaledb, sql/restoring.sql.
{ pg_dumpall --port $old --clean $scope 2>$shared/dump.log && touch $shared/dumped; } |
  skip_preamble | (PGOPTIONS="$PGOPTIONS -c timescaledb.restoring=on" && sql --port $new --dbname postgres) >/dev/null
[ -e $shared/dumped ] || fail "$(cat $shared/dump.log)"

describe() {
  sql --port $1 --dbname template1 <<'SQL'
${DESCRIBE_SERVER}
SQL
  $rehearsal || in_databases $1 <<'SQL'
${DESCRIBE_DATABASE}
SQL
}
for port in $old $new; do
  describe $port >$shared/$port.description
  LC_ALL=C sort -u -o $shared/$port.description $shared/$port.description
done
missing=$(LC_ALL=C comm -23 $shared/$old.description $shared/$new.description)
[ -z "$missing" ] || fail "the new server lacks: $(echo "$missing" | head -n 3)"

for port in $old $new; do
  in_databases $port >$shared/$port.extensions <<'SQL'
${DESCRIBE_EXTENSIONS}
SQL
done
has_arrived() {
  while IFS='|' read -r new_rows new_user_rows new_table; do
    [ "$new_table" = "$table" ] && [ "$new_rows" -ge "$rows" ] && [ "$new_user_rows" -ge "$user_rows" ] && return
  done <$shared/$new.extensions
  return 1
}
while IFS='|' read -r rows user_rows table; do
  has_arrived || fail "pg_dump would lose data of the table $table, because it belongs to an extension;" \
    'update that extension, or export the data and drop the extension until after the upgrade'
done <$shared/$old.extensions

# A dump has no statistics, and queries are slow without them.
$rehearsal || vacuumdb --port $new --all --analyze-only --quiet
kill -INT $server
wait $server
`

/**
 * Returns a command that runs the words after it. If the settings file is missing, it runs them through the image's
 * entrypoint, because images such as Immich's write that file there. Other entrypoints are avoided, because some start
 * the server whatever their arguments are.
 */
export function withSettingsFile(path: string, entrypoint: readonly string[]): readonly string[] {
  return ['sh', '-c', `[ ! -e "$0" ] || shift ${entrypoint.length}; exec "$@"`, path, ...entrypoint]
}

/**
 * Makes the user `postgres` the owner of the data directory, as the official entrypoint does, and then runs the
 * script's arguments as that user.
 */
export const AS_SERVER_USER = String.raw`
set -e
mkdir -p "$PGDATA"
[ "$(id -u)" = 0 ] || exec "$@"
chown -R postgres "$PGDATA"
for switch in gosu su-exec; do
  if command -v $switch >/dev/null; then exec $switch postgres "$@"; fi
done
exec setpriv --reuid postgres --regid postgres --init-groups "$@"
`
