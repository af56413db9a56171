import assert from 'node:assert/strict'
import { test } from 'node:test'
import { TaskSpec } from '../../../../proto/gen/objects.ts'
import { findMountTarget } from '../../../../src/shared/service-spec/database-mounts.ts'
import {
  findContested,
  findDatabaseServer,
  findKeptDatabase,
  needsPeers,
  type ContainerCommand,
  type DatabaseUse,
} from '../../../../src/shared/service-spec/databases.ts'

const SCRIPTS: Readonly<Record<string, string>> = {
  '/start.sh': '#!/bin/sh\nchown -R postgres /data\nexec gosu postgres postgres \\\n  -D /data/pg\n',
  '/wrap.sh': '#!/bin/sh\n# postgres is started below\nexec "$@"\n',
  '/backup.sh': '#!/bin/sh\ncase $1 in\npostgres) pg_dump -h "$@" ;;\nesac\n',
  '/roles.sh': '#!/bin/sh\ncase $ROLE in\n  db | all) exec mysqld ;;\nesac\n',
  '/entrypoint.sh': '#!/bin/sh\nwhile :; do pg_dumpall -h db; done\n',
  '/db-entrypoint.sh': '#!/bin/sh\nexec docker-entrypoint.sh postgres\n',
  '/loop.sh': '#!/bin/sh\n/loop.sh\n',
}
const OFFICIAL = ['docker-entrypoint.sh', 'postgres']
const DEFAULT = '/var/lib/postgresql/data'

const find = (launch: Partial<ContainerCommand>) =>
  findDatabaseServer({ image: 'app', command: [], args: [], env: [], readScript: (path) => SCRIPTS[path], ...launch })

const SERVERS: readonly (readonly [string, Partial<ContainerCommand>, string, string])[] = [
  ['the official image', { image: 'postgres:15@sha256:ab' }, 'postgres', DEFAULT],
  ['a variant in another registry', { image: 'host:5000/pgvector/pgvector:pg17' }, 'postgres', DEFAULT],
  ['options instead of a command', { image: 'postgres', args: ['-c', 'fsync=on'] }, 'postgres', DEFAULT],
  ['an image with another name', { imageCommand: OFFICIAL, env: ['PGDATA=/pg'] }, 'postgres', '/pg'],
  ['such an image with options', { imageCommand: OFFICIAL, args: ['-D', '/pg'] }, 'postgres', '/pg'],
  ['a shell', { command: ['sh', '-ec', 'id; A=1 exec docker-entrypoint.sh postgres'] }, 'postgres', DEFAULT],
  ['a script', { imageCommand: ['/start.sh'] }, 'postgres', '/data/pg'],
  ['a script that runs its arguments', { command: ['/wrap.sh'], args: ['mongod'] }, 'mongodb', '/data/db'],
  ['an init process', { command: ['tini', '-g', '--', '/usr/sbin/mysqld', '--datadir=/my'] }, 'mysql', '/my'],
  ['a branch of a script', { imageCommand: ['/roles.sh'] }, 'mysql', '/var/lib/mysql'],
  ['its output in a pipe', { command: ['sh', '-c', 'mongod | tee /log # for the host'] }, 'mongodb', '/data/db'],
  ['an init script', { command: ['sh', '-c', '/etc/init.d/postgresql start; node app'] }, 'postgres', DEFAULT],
  ['the command service', { command: ['sh', '-c', 'service mysql start && node app'] }, 'mysql', '/var/lib/mysql'],
  ['its working directory', { imageCommand: ['redis-server'], dir: '/data' }, 'redis', '/data'],
  ['an entrypoint of the user', { image: 'postgres', command: ['/db-entrypoint.sh'] }, 'postgres', DEFAULT],
  ['an entrypoint that cannot be read', { image: 'postgres', command: ['/my-entrypoint'] }, 'postgres', DEFAULT],
  ['a variable', { args: ['sh', '-c', 'mongod --dbpath /db/${SLOT}'], env: ['SLOT=2'] }, 'mongodb', '/db/2'],
  ['its hostname', { args: ['sh', '-c', 'redis-server --dir /kv/$HOSTNAME'], hostname: 'a' }, 'redis', '/kv/a'],
  [
    "Supabase's directory of settings",
    { imageCommand: [...OFFICIAL, '-D', '/etc/postgresql'], env: [`PGDATA=${DEFAULT}`] },
    'postgres',
    DEFAULT,
  ],
  ['the hardened image of MySQL', { image: 'dhi.io/mysql:9.7', env: ['MYSQLDATA=/my'] }, 'mysql', '/my'],
  [
    'the hardened image of Redis',
    { imageCommand: ['/usr/bin/tini', '--', 'redis-server', '/etc/redis/redis.conf'], dir: '/data' },
    'redis',
    '/data',
  ],
  [
    "an image that is built on Bitnami's",
    { imageCommand: ['entrypoint.sh', 'run.sh'].map((name) => `/opt/bitnami/scripts/postgresql/${name}`) },
    'postgres',
    DEFAULT,
  ],
  [
    "options for Bitnami's script",
    { image: 'bitnami/redis', args: ['/opt/bitnami/scripts/redis/run.sh', '--maxmemory', '100mb'] },
    'redis',
    '/data',
  ],
  [
    'the launcher of SQL Server',
    { image: 'mcr.microsoft.com/mssql/server', imageCommand: ['/opt/mssql/bin/launch_sqlservr.sh', 'sqlservr'] },
    'mssql',
    '/var/opt/mssql/data',
  ],
  [
    "linuxserver.io's supervisor",
    { image: 'lscr.io/linuxserver/mariadb', imageCommand: ['/init'], env: ['DATADIR=/config/databases'] },
    'mysql',
    '/config/databases',
  ],
  ['a configuration file', { image: 'valkey/valkey', args: ['/etc/valkey.conf'] }, 'redis', '/data'],
]

for (const [what, launch, kind, directory] of SERVERS)
  test(`a database server and its directory are recognised with ${what}`, () => {
    const server = find(launch)
    assert.deepEqual([server?.database.kind, server?.directories[0]], [kind, directory])
  })

const OTHERS: readonly (readonly [string, Partial<ContainerCommand>])[] = [
  ['a dump', { image: 'postgres', imageCommand: OFFICIAL, args: ['pg_dump', '-U', 'postgres', 'postgres'] }],
  ['a loop of dumps', { image: 'postgres', command: ['sh', '-c', 'while :; do gosu postgres pg_dumpall; done'] }],
  ['a backup script', { image: 'postgres', command: ['/backup.sh', 'postgres'] }],
  ['a backup script called entrypoint', { image: 'postgres', imageCommand: OFFICIAL, command: ['/entrypoint.sh'] }],
  ["Bitnami's sentinel", { imageCommand: ['/opt/bitnami/scripts/redis-sentinel/run.sh'] }],
  ['a script that calls itself', { command: ['/loop.sh'] }],
  ['a message about the server', { args: ['sh', '-c', 'echo "waiting (postgres is not ready)"; sleep 9'] }],
  ['a reload', { image: 'postgres', args: ['pg_ctl', 'reload'] }],
  ['an exporter', { image: 'prometheuscommunity/postgres-exporter' }],
  ['a sentinel', { image: 'redis', args: ['redis-server', '/etc/sentinel.conf', '--sentinel'] }],
  ['a web server', { image: 'nginx', imageCommand: ['/docker-entrypoint.sh', 'nginx', '-g', 'daemon off;'] }],
]

for (const [what, launch] of OTHERS) test(`${what} is no database server`, () => assert.equal(find(launch), undefined))

/** Lines from the start scripts of applications and backup tools. */
const MENTIONS = [
  'case "$DB_TYPE" in\n  postgres|postgresql) port=5432 ;;\nesac',
  'case $1 in\n  "pg" | "postgres" | "pgsql" )\n    port=5432 ;;\nesac',
  'case $STORE in etcd | consul) port=1 ;; postgres ) port=2 ;; esac',
  `echo "$URL" | grep -E '^(postgres|mysql)://'`,
  '# The host is called `postgres` in our stack',
  'wait-for db # or (postgres , if it is older)',
  'WAIT_FOR="redis postgres"',
  'version=$(postgres -V | cut -c 23-)',
  'mysqld --verbose --help | grep ^datadir',
  'redis-server --version',
  'cat > pgbouncer.ini <<EOF\n[databases]\npostgres = host=db\nEOF',
]

for (const line of MENTIONS)
  test(`a script with ${JSON.stringify(line)} starts no database server`, () => {
    const readScript = (path: string) => (path === '/app.sh' ? `#!/bin/sh\n${line}\nexec node app\n` : undefined)
    assert.equal(find({ imageCommand: ['/app.sh'], readScript }), undefined)
  })

const use = (kind: string, paths: readonly string[], mounts: readonly string[] = []): DatabaseUse => ({
  ...{ kind, command: kind, mounts, shared: false },
  folders: paths.map((path) => ({ path, name: path })),
})

test('an application that starts Redis as its cache may share /data, and does not count as a database', () => {
  const server = find({ command: ['sh', '-c', 'redis-server --daemonize yes; node app'], dir: '/app' })
  assert.equal(server?.directories.includes('/data'), false)
  assert.deepEqual([use('redis', [], ['/uploads']), use('redis', ['/kv'])].map(findKeptDatabase), [undefined, 'redis'])
})

test('a server whose directory is unknown keeps only servers of its own kind out of its mounts', () => {
  const contest = (kind: string) => findContested(use('postgres', ['/srv/pg']), use(kind, [], ['/srv']))
  assert.deepEqual([contest('postgres'), contest('redis')], ['/srv/pg', undefined])
  assert.equal(findContested(use('postgres', ['/srv/pg']), use('redis', ['/srv/pg'])), '/srv/pg')
})

for (const [expected, container] of [
  [true, { image: 'ghcr.io/zalando/spilo-16:3.2' }],
  [true, { image: 'shop/db', env: ['PATRONI_SCOPE=shop'] }],
  [true, { image: 'mariadb', args: ['--wsrep-cluster-address=gcomm://db1,db2'] }],
  [true, { image: 'bitnami/postgresql', env: ['POSTGRESQL_REPLICATION_MODE=slave'] }],
  [false, { image: 'bitnami/postgresql', env: ['POSTGRESQL_REPLICATION_MODE=master', 'POSTGRES_DB=galera'] }],
] as const)
  test(`${JSON.stringify(container)} ${expected ? 'needs' : 'does not need'} the other members of its cluster`, () => {
    const spec = TaskSpec.fromPartial({ runtime: { $case: 'container', value: container } })
    assert.equal(needsPeers('postgres', spec), expected)
  })

test('a database in a container record of version 0.2.0 is still guarded', () => {
  const stored = '{"kind":"PostgreSQL","command":"postgres","folders":[{"path":"/db","name":"/db"}],"mounts":[]}'
  assert.equal(findContested(use('PostgreSQL', ['/db']), JSON.parse(stored) as DatabaseUse), '/db')
})

const MOUNT_TARGETS: readonly (readonly [string, string, string?])[] = [
  ['postgres:17.6-alpine', DEFAULT],
  ['postgres:18', '/var/lib/postgresql'],
  ['host:5000/postgres@sha256:ab', '/var/lib/postgresql'],
  ['postgres:18', '/pg', 'PGDATA=/pg'],
  ['postgis/postgis:18-3.6', '/var/lib/postgresql'],
  ['timescale/timescaledb:2.23.0-pg17', DEFAULT],
  ['timescale/timescaledb:2.23.0-pg18', '/var/lib/postgresql'],
  ['timescale/timescaledb-ha:pg17', '/home/postgres/pgdata'],
  ['supabase/postgres:17.6.1.054', DEFAULT],
  ['dhi.io/postgres:17', '/var/lib/postgresql'],
  ['bitnamilegacy/postgresql:17', '/bitnami/postgresql'],
  ['lscr.io/linuxserver/mariadb', '/config'],
  ['mariadb:12', '/var/lib/mysql'],
]

for (const [image, target, variable = 'A=1'] of MOUNT_TARGETS)
  test(`the volume of ${image} belongs at ${target}`, () => {
    assert.equal(findMountTarget(find({ image, env: [variable] }) ?? assert.fail('no server'), image), target)
  })
