/**
 * The shell scripts of an upgrade. Each is the only program of a temporary container without a network. Both containers
 * mount `SHARED_FOLDER`, which has the servers' sockets. The arguments are the service's own options for the server.
 *
 * They need only a POSIX shell, tar and PostgreSQL's own programs, so that they also run in images of Alpine.
 */
export const SHARED_FOLDER = '/essaim-upgrade'
/** The old server creates this file in the shared folder when it takes connections. */
export const READY_FILE = 'ready'

const COMMON = String.raw`
set -eu
shared=${SHARED_FOLDER}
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

/** Serves a copy of the old files until its container is removed. */
export const SERVE_OLD = String.raw`${COMMON}
cd "$PGDATA"
[ ! -e standby.signal ] && [ ! -e recovery.conf ] || fail 'the server is a standby of another one'
[ -z "$(ls pg_replslot)" ] || fail 'the server has replication slots, so other servers depend on it'
[ -z "$(ls pg_tblspc)" ] || fail 'the server has tablespaces outside its folder'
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
# The new image may have another user. An archive keeps the modes, and is readable for it.
(cd $shared/settings && tar -cf ../settings.tar ./*)

# The variables of the service may no longer name the user who has created the database.
echo "COPY (SELECT rolname FROM pg_authid WHERE oid = 10) TO '$shared/superuser'" |
  postgres --single "$@" -c data_directory="$PGDATA" -c fsync=off template1 >/dev/null
serve $old "$@"
touch $shared/${READY_FILE}
wait $server
`

/** One line for each role and database. */
const DESCRIBE_SERVER = `
SELECT line FROM (
  SELECT format('role %s %s', rolname, md5(concat(rolpassword, rolsuper, rolcanlogin))) FROM pg_authid WHERE rolname !~ '^pg_'
  UNION ALL
  SELECT format('database %s %s %s', datname, pg_encoding_to_char(encoding), datcollate) FROM pg_database
) AS lines (line) ORDER BY line COLLATE "C"`

/** One line for each extension, table and sequence of a database. The tables of an extension change with its version. */
const DESCRIBE_DATABASE = String.raw`
SELECT 'extension', extname FROM pg_extension ORDER BY extname;
SELECT 'large objects', count(*) FROM pg_largeobject_metadata;
SELECT format('SELECT %L, %s FROM ONLY %I.%I', concat_ws('.', current_database(), nspname, relname),
    CASE relkind WHEN 'S' THEN 'last_value' ELSE 'count(*)' END, nspname, relname)
  FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace
  WHERE relkind IN ('r', 'S') AND nspname !~ '^(pg_|information_schema$)'
    AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = pg_class.oid AND deptype = 'e')
  ORDER BY nspname, relname \gexec`

/** Creates the new files, fills them from the old server, and compares both. Its last lines say why it has failed. */
export const FILL_NEW = String.raw`${COMMON}
PGUSER=$(cat $shared/superuser)
export PGUSER
[ "$(query 'SELECT count(*) FROM pg_prepared_xacts')" = 0 ] || fail 'the server has prepared transactions; end them first'
[ "$(query 'SELECT count(*) FROM pg_subscription')" = 0 ] || fail 'the server has subscriptions to other servers'

template() { query "SELECT $1 FROM pg_database WHERE datname = 'template0'"; }
encoding=$(template 'pg_encoding_to_char(encoding)')
collate=$(template datcollate)
ctype=$(template datctype)
checksums=$(query "SELECT '--data-checksums' WHERE current_setting('data_checksums') = 'on'")
eval initdb "$(printenv POSTGRES_INITDB_ARGS)" $checksums --no-sync --auth=trust \
  '--username="$PGUSER" --encoding="$encoding" --lc-collate="$collate" --lc-ctype="$ctype"' >/dev/null
tar -xpf $shared/settings.tar -C "$PGDATA"
serve $new "$@" -c max_wal_size=256MB

# Only with --clean does the dump have the settings of the database "postgres". But the new server has nothing to
# drop, and has its superuser already.
creation="CREATE ROLE $(query 'SELECT quote_ident(session_user)');"
skip_preamble() {
  while IFS= read -r line && [ "$line" != "$creation" ]; do
    case $line in 'DROP '*) ;; *) printf '%s\n' "$line" ;; esac
  done
  cat
}
{ pg_dumpall --port $old --clean 2>$shared/dump.log && touch $shared/dumped; } |
  skip_preamble | sql --port $new --dbname postgres >/dev/null
[ -e $shared/dumped ] || fail "$(cat $shared/dump.log)"

query 'SELECT datname FROM pg_database WHERE datallowconn ORDER BY 1' >$shared/databases
describe() {
  sql --port $1 --dbname template1 <<'SQL'
${DESCRIBE_SERVER}
SQL
  while IFS= read -r name; do
    PGDATABASE=$name sql --port $1 <<'SQL'
SET search_path = pg_catalog;
${DESCRIBE_DATABASE}
SQL
  done <$shared/databases
}
describe $old >$shared/expected
describe $new >$shared/found
missing=$(grep -avxFf $shared/found $shared/expected) || [ $? = 1 ]
[ -z "$missing" ] || fail "the new server lacks: $(echo "$missing" | head -n 3)"

# A dump has no statistics, and queries are slow without them.
vacuumdb --port $new --all --analyze-only --quiet
kill -INT $server
wait $server
`

/** Gives the folder to the image's user, as the official entrypoint does, and then runs its arguments as that user. */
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
