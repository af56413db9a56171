/**
 * PostgreSQL imports a dump at its first start, while the application exits until it can connect. The same commands run
 * with Docker Compose on dockerd.
 */
// Needs: dockerd
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { eventually, TestCluster, type CommandResult } from '../kit/cluster.ts'
import { COMPOSE, composeIsMissing } from '../kit/docker-compose.ts'
import { startDockerd } from '../kit/docker-hosts.ts'
import { TestUsers } from '../kit/users.ts'
import { loadImages } from './images.ts'

const DOCKERD_OCTET = 21
const TIMEOUT_MS = 400_000

const PROJECT = `
name: shop
services:
  db:
    image: postgres:15
    environment: { POSTGRES_PASSWORD: secret }
    volumes: ['data:/var/lib/postgresql/data', './dump.sql:/docker-entrypoint-initdb.d/dump.sql:ro']
  app:
    image: postgres:15
    entrypoint: [sh, -c, 'psql --host db --username postgres --command "SELECT 1" && exec sleep 100000']
    environment: { PGPASSWORD: secret }
    restart: always
    stop_grace_period: 0s
    depends_on: [db]
volumes: { data: {} }
`

const createTables = (...numbers: readonly number[]): string =>
  numbers.map((number) => `CREATE TABLE t${number} AS SELECT generate_series(1, 10000) AS id;`).join('\n')

/** The import pauses after four of its ten tables, so it outlasts the first `up` on a machine of any speed. */
const DUMP = `${createTables(1, 2, 3, 4)}
\\! echo >/tmp/paused; until [ -e /tmp/continue ]; do sleep 1; done
${createTables(5, 6, 7, 8, 9, 10)}
`

/** Runs `up` during the import and again after it. Returns the result of the first one. */
async function importBehindCrashes(users: TestUsers, compose: string): Promise<CommandResult> {
  const run = (words: string): Promise<string> => users.run('local', `${compose} ${words} </dev/null`)
  users.timeoutMs = TIMEOUT_MS
  users.write('compose.yaml', PROJECT)
  users.write('dump.sql', DUMP)

  const first = await users.try('local', `${compose} up -d </dev/null`)
  await eventually('the pause of the import', () => run('exec -T db ls /tmp/paused'), TIMEOUT_MS)
  const container = await run('ps -q db')
  await run('exec -T db sh -c "echo >/tmp/continue"')
  await eventually('the end of the import', () => run('exec -T db pg_isready --host 127.0.0.1'), TIMEOUT_MS)

  await run('up -d')
  assert.equal(await run('ps -q db'), container)
  const count = "SELECT count(*) FROM pg_tables WHERE schemaname = 'public'"
  const query = `exec -T app psql --host db --username postgres -Atc "${count}"`
  assert.equal(await eventually('the application', () => run(query), TIMEOUT_MS), '10')
  return first
}

test('PostgreSQL finishes its import although the first up fails, and the next up verifies it', async () => {
  await using cluster = await TestCluster.start({ name: 'import', hosts: ['m1'] })
  await Promise.all([cluster.formSwarm(['m1']), loadImages(cluster.hosts, 'postgres')])
  using users = new TestUsers(cluster, cluster.host('m1'))

  const { status, stdout, stderr } = await importBehindCrashes(users, 'essaim compose')
  assert.equal(status, 1)
  assert.match(stderr, /shop_app has crashed: .*\| psql: error: /s)
  assert.match(stdout, /Deploy shop_app: failed/)
  assert.match(stderr, /nothing was removed or rolled back/)
  assert.match(await users.run('local', 'essaim stack history shop 2'), /complete.*verifies its tasks again/s)
})

test('PostgreSQL finishes the same import with Docker Compose', { skip: composeIsMissing }, async () => {
  await using cluster = await TestCluster.start({ name: 'import', hosts: [] })
  const dockerd = await startDockerd(cluster, await cluster.network.addHost('compose', DOCKERD_OCTET))
  await loadImages([dockerd], 'postgres')
  using users = new TestUsers(cluster, dockerd)

  assert.equal((await importBehindCrashes(users, COMPOSE)).status, 0)
})
