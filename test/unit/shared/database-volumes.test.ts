/** The volumes that a database's server needs although its image lacks them, and that its clients do not need. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { listMissingVolumes, listUnusedVolumes } from '../../../src/shared/service-spec/database-volumes.ts'

const MSSQL = 'mcr.microsoft.com/mssql/server:2022-latest'
const ETCD = 'quay.io/coreos/etcd:v3.6.0'
const DATA = '/var/lib/postgresql/data'

interface Sketch {
  readonly image: string
  readonly args?: readonly string[]
  readonly env?: readonly string[]
  readonly mounts?: readonly string[]
}

const toLaunch = ({ image, args = [], env = [] }: Sketch) => ({ image, command: [], args, env })

const SERVERS: readonly (readonly [Sketch, readonly string[]])[] = [
  [{ image: MSSQL }, ['/var/opt/mssql']],
  [{ image: MSSQL, mounts: ['/backups', '/var/opt/mssql/log'] }, ['/var/opt/mssql']],
  [{ image: MSSQL, env: ['MSSQL_DATA_DIR=/rows'] }, ['/var/opt/mssql', '/rows']],
  [{ image: MSSQL, mounts: ['/var/opt/mssql'] }, []],
  [{ image: MSSQL, mounts: ['/var/opt/mssql/data'] }, []],
  [{ image: MSSQL, args: ['sqlcmd', '-i', 'setup.sql'] }, []],
  [{ image: 'bitnami/mariadb:11' }, ['/bitnami/mariadb']],
  [{ image: 'bitnamilegacy/etcd:3' }, ['/bitnami/etcd']],
  [{ image: 'bitnami/mysql:8', mounts: ['/bitnami/mysql/data'] }, []],
  [{ image: ETCD, env: ['ETCD_DATA_DIR=/etcd-data/'] }, ['/etcd-data']],
  [{ image: ETCD, args: ['etcd', '--data-dir=/srv/etcd'], mounts: ['/srv'] }, []],
  [{ image: ETCD, args: ['etcd', '--name', 'one'] }, ['/default.etcd']],
  [{ image: ETCD, mounts: ['/var/lib/etcd'] }, []],
  [{ image: ETCD, args: ['etcd', '--config-file', '/etcd.yaml'] }, []],
  [{ image: ETCD, args: ['sh', '-c', 'etcd --data-dir /data/$POD'] }, []],
  [{ image: ETCD, args: ['sh', '-c', 'rm -r /data; etcd --data-dir /data'] }, []],
  [{ image: 'postgres:17' }, []],
  [{ image: 'postgres:17', env: ['PGDATA=/rows'] }, ['/rows']],
  [{ image: 'shop/db', args: ['patroni', '/patroni.yaml'], env: ['PGDATA=/rows'] }, []],
  [{ image: 'redis:7', args: ['redis-server', '--dir', '/keys'] }, []],
]

test('a server gets a volume where its files would go into the container', () => {
  for (const [sketch, expected] of SERVERS) {
    const { mounts = [] } = sketch
    const missing = listMissingVolumes(toLaunch(sketch), { all: mounts, writable: mounts })
    assert.deepEqual(missing, expected, JSON.stringify(sketch))
  }
})

const CLIENTS = [
  'psql -h db -f /setup.sql',
  'until pg_isready -h db; do sleep 1; done; psql -h db -c "create table a (n int); insert into a values (1)"',
  'set -e\nwhile ! pg_isready >/dev/null 2>&1; do echo waiting; done\nPGPASSWORD=x createdb -h db shop || true',
]
const OTHERS = [
  'sleep 9999',
  '/scripts/start.sh',
  'psql -h primary -c "select 1" && /scripts/start.sh',
  'until pg_isready -h primary; do sleep 1; done; exec postgres',
  'pg_isready -h primary; su postgres -c "postgres"',
  `pg_dump -h db shop > ${DATA}/dump.sql`,
  'pg_dump -h db shop > "$PGDATA/dump.sql"',
]

test("only a container that certainly runs nothing but clients does without its image's volume", () => {
  const listUnused = (...args: readonly string[]) =>
    listUnusedVolumes(toLaunch({ image: 'postgres:17', args }), [DATA, '/backups'])
  assert.deepEqual(listUnused('psql', '-c', 'select now(); select 1'), [DATA])
  assert.deepEqual(listUnused(), [])
  for (const script of CLIENTS) assert.deepEqual(listUnused('sh', '-c', script), [DATA], script)
  for (const script of OTHERS) assert.deepEqual(listUnused('sh', '-c', script), [], script)
})
