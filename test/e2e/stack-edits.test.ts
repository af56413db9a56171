/** Ordinary edits of a stack with a database. `EDITS=200 SEED=7` runs more of them, or other ones. */
import assert from 'node:assert/strict'
import { after, before } from 'node:test'
import * as fc from 'fast-check'
import { loadImages } from '../apps/images.ts'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import { Database } from '../kit/databases.ts'
import { createScenario } from '../kit/replicated.ts'
import { DATABASE, EditedStack, stackEdit } from '../kit/stack-edits.ts'
import { runningTask, taskSays, tryEssaim } from '../kit/volumes.ts'

const EDITS = Number(process.env['EDITS'] ?? 4)
const SEED = Number(process.env['SEED'] ?? 1)

let cluster: TestCluster
let m1: TestHost
let stack: EditedStack
let database: Database
let createdAtMs: number
const scenario = createScenario(() => cluster)

before(async () => {
  cluster = await TestCluster.start({ name: 'e2edit', hosts: ['m1', 'w1'] })
  m1 = cluster.host('m1')
  await Promise.all([cluster.formSwarm(['m1']), loadImages(cluster.hosts, 'postgres')])
  for (const host of cluster.hosts) await host.docker('tag', 'postgres:15', 'shop/store:1')
  await m1.docker('network', 'create', '--driver', 'overlay', '--attachable', `${DATABASE}-net`)
  stack = new EditedStack(cluster, m1)
  await stack.apply({ changes: [], client: 'docker', mode: 'deploy' })
  database = await Database.adopt(cluster, m1, { engine: 'postgres', name: DATABASE }, async () => {
    const [server] = await stack.listServers()
    assert.ok(server, 'no server runs')
    return server
  })
  createdAtMs = Date.now()
  await database.startWriter()
})

after(() => cluster[Symbol.asyncDispose]())

scenario('a second replica of a database waits, and service ps and status name the fix', async () => {
  await m1.docker('service', 'update', '--detach', '--replicas=2', '--constraint-rm=node.hostname==m1', 'shop_db')
  await taskSays(
    m1,
    'shop_db',
    /^database in use by shop_db\.1: .* volume ledger-data; .*"essaim service scale shop_db=1"/,
  )
  assert.match((await tryEssaim(m1, 'status')).stdout.replaceAll(/\s+/g, ' '), /essaim service scale shop_db=1/)
  await stack.check(database)
})

scenario('a container that a user starts is refused as a second server, but not as a client', async () => {
  const run = (...command: readonly string[]) =>
    m1.tryDocker('run', '--rm', '--volume', 'ledger-data:/srv', '--env', 'PGDATA=/srv', 'shop/store:1', ...command)
  assert.match((await run()).stderr, /database in use by shop_db\.1/)
  assert.match((await run('bash', '-c', 'id; exec gosu postgres postgres')).stderr, /database in use/)
  assert.equal((await run('cat', '/srv/PG_VERSION')).stdout, '15\n')
})

scenario('a renamed service waits until the old one is removed, also with another image and arguments', async () => {
  await stack.apply({ changes: ['name', 'image', 'args', 'sidecar', 'order'], client: 'docker', mode: 'deploy' })
  await taskSays(m1, 'shop_postgres', /^database in use by shop_db\.1: .*"essaim service rm shop_db"/)
  await runningTask(cluster, m1, 'shop_backup')
  await stack.check(database)
  // Its earlier version cannot start either, so a rollback does not wait for it.
  await stack.apply({ changes: ['args'], client: 'essaim', mode: 'deploy' })
  await eventually('the update', async () => /by release/.test((await tryEssaim(m1, 'history')).stdout))
  const { stdout } = await tryEssaim(m1, 'stack', 'cancel', 'shop')
  assert.match(stdout, /shop_postgres has not rolled back completely: database in use by shop_db/)
  await m1.docker('service', 'rm', 'shop_db')
  await runningTask(cluster, m1, 'shop_postgres')
  assert.deepEqual(await stack.check(database), [])
})

scenario('start-first stops the old server first, even if only its node recognises the database', async () => {
  const old = await runningTask(cluster, m1, 'shop_postgres')
  const { stdout, stderr } = await m1.tryDocker('service', 'update', '--detach', '--force', 'shop_postgres')
  assert.match(stdout + stderr, /stop-first is used instead of start-first/)
  await eventually('a new task', async () => (await runningTask(cluster, m1, 'shop_postgres')).id !== old.id)
  assert.deepEqual(await stack.check(database), [])
})

scenario(
  'a database that is renamed and sent to another node at the same time waits, and then takes its volume along',
  async () => {
    const old = `shop_${stack.file.name}`
    // Services that are created within 30 s of the volume count as members of one database cluster.
    await eventually('the volume to be old enough', () => Promise.resolve(Date.now() > createdAtMs + 31_000))
    stack.file = { ...stack.file, name: 'unused' }
    await stack.apply({ changes: ['node'], client: 'docker', mode: 'deploy' })
    await taskSays(m1, `shop_${stack.file.name}`, new RegExp(`essaim service rm ${old}`))
    await m1.docker('service', 'rm', old)
    await stack.check(database)
    assert.equal((await stack.listServers())[0]?.host.name, stack.file.node)
  },
)

scenario(`${EDITS} random edits with both clients lose no row, and every task that waits says why`, async () => {
  for (const edit of await fc.sample(stackEdit, { numRuns: EDITS, seed: SEED })) {
    console.log(JSON.stringify(edit))
    try {
      await stack.apply(edit)
      await stack.check(database)
    } catch (error) {
      console.error((await tryEssaim(m1, 'history', '--tail', '40')).stdout)
      throw error
    }
  }
})

scenario('the label essaim.volume.shared lets a waiting server start', async () => {
  await loadImages([m1], 'redis')
  const flags = ['--detach', '--no-resolve-image', '--constraint', 'node.hostname==m1', '--replicas', '2']
  await m1.docker('service', 'create', ...flags, '--name', 'kv', '--mount', 'source=kv,target=/data', 'redis:7')
  await taskSays(m1, 'kv', /^database in use by kv\.[12]/)
  await m1.docker('service', 'update', '--detach', '--label-add', 'essaim.volume.shared=true', 'kv')
  for (const slot of [1, 2]) await runningTask(cluster, m1, 'kv', slot)
})
