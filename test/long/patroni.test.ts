/**
 * Runs the commands of docs/guides/patroni.md, and cuts the primary's power under load. `ROUNDS=2` makes it shorter.
 */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { loadImages } from '../apps/images.ts'
import { eventually, ROOT, TestCluster, type TestHost } from '../kit/cluster.ts'
import { commandsOf } from '../kit/page.ts'
import { Shell } from '../kit/shell.ts'

const ROUNDS = Number(process.env['ROUNDS'] ?? 10)
const TIMEOUT_MS = 300_000
/** A round takes about a minute. */
const OPTIONS = { timeout: (ROUNDS + 1) * TIMEOUT_MS }
const PAGE = commandsOf(join(ROOT, 'docs/guides/patroni.md'))
const PSQL = 'PGPASSWORD=$(cat /run/secrets/postgres_password) psql -h db -U postgres -qAt -v ON_ERROR_STOP=1'
/** Prints each number after its commit. Every connection has its own numbers, so a lost row is never written again. */
const WRITER = `for ((s = 1; ; s++)); do seq $((s * 1000)) $((s * 1000 + 999)) |
  sed 's/.*/insert into ledger values (&); select &; select pg_sleep(0.02);/' | ${PSQL} 2>/dev/null; sleep 0.5; done`

const parseRows = (text: string): ReadonlySet<string> => new Set(text.match(/^\d+$/gm))

/** Waits until all three members are in place, and returns the host of the primary. */
function findPrimary(cluster: TestCluster): Promise<TestHost> {
  const attempt = async (): Promise<TestHost | undefined> => {
    using sh = new Shell(cluster.host('m1'))
    const list = await sh.run(PAGE.get('Check it')!.join('\n'))
    for (const role of ['Leader', 'Sync Standby', 'Replica']) assert.match(list, new RegExp(`${role} +\\| running`))
    const name = `pg_postgres.${/postgres(\d).*Leader/.exec(list)![1]!}`
    const tasks = await sh.run(`docker service ps -f desired-state=running --format '{{.Name}} {{.Node}}' pg_postgres`)
    return cluster.hosts.find((host) => tasks.includes(`${name} ${host.name}`))
  }
  return eventually('a primary with two standbys', attempt, TIMEOUT_MS)
}

test(`the Patroni example loses no acknowledged row in ${ROUNDS} power cuts of the primary`, OPTIONS, async (t) => {
  await using cluster = await TestCluster.start({ name: 'patroni', hosts: ['m1', 'w1', 'w2', 'w3'] })
  const m1 = cluster.host('m1')
  await Promise.all([cluster.formSwarm(['m1']), loadImages(cluster.hosts, 'postgres-tools', 'etcd')])
  using sh = new Shell(m1)
  // The client's node has no member, so it keeps its power. The image stands in for the guide's build.
  await m1.docker('node', 'update', '--availability', 'pause', 'm1')
  await sh.run([`cd ${ROOT}/deploy/examples`, ...PAGE.get('Deploy it')!.slice(1)].join('\n'))
  await findPrimary(cluster)
  await m1.docker('node', 'update', '--availability', 'active', 'm1')
  await m1.docker(
    ...['service', 'create', '--detach', '--no-resolve-image', '--name', 'writer', '--network', 'pg_default'],
    ...['--constraint', 'node.hostname==m1', '--secret', 'postgres_password', 'patroni:15', 'bash', '-c', WRITER],
  )
  const writer = await eventually('the client', async () => (await m1.docker('ps', '-qf', 'name=writer')) || false)
  const query = async (sql: string): Promise<string> => {
    const run = async () => [await m1.docker('exec', writer, 'bash', '-c', `${PSQL} -c "$0"`, sql)]
    return (await eventually('the primary to respond', run, TIMEOUT_MS))[0]!
  }
  const acknowledged = async () => parseRows(await m1.docker('logs', writer))
  const moreRows = async (): Promise<void> => {
    const targetCount = (await acknowledged()).size + 40
    await eventually('further rows', async () => (await acknowledged()).size >= targetCount, TIMEOUT_MS)
  }
  await query('create table if not exists ledger (n int primary key)')
  for (let round = 1; round <= ROUNDS; round += 1) {
    const primary = await findPrimary(cluster)
    await moreRows()
    await primary.host.kill()
    const cutAtMs = Date.now()
    await moreRows()
    const rows = await acknowledged()
    t.diagnostic(`round ${round}: ${primary.name} was replaced after ${Date.now() - cutAtMs} ms; ${rows.size} rows`)
    assert.deepEqual([...rows.difference(parseRows(await query('table ledger')))], [], `round ${round}`)
    await cluster.startAgain(primary)
  }
  await findPrimary(cluster)
})
