/** Commands such as init, join and restore are interrupted or blocked. */
import assert from 'node:assert/strict'
import { cpSync, existsSync, readdirSync } from 'node:fs'
import path from 'node:path'
import { PassThrough, Readable } from 'node:stream'
import { test } from 'node:test'
import { NodeRole } from '../../../proto/gen/objects.ts'
import { TestSwarm, until, type TestNode } from './swarm-nodes.ts'

const LIMIT = { timeout: 180_000 }
const KEY = `SWMBAK-1-${'B'.repeat(43)}`

const configOf = (name: string) => ({
  spec: { annotations: { name, labels: {} }, data: Buffer.from('x'), templating: undefined },
})

const uploads = (node: TestNode): readonly string[] =>
  readdirSync(node.dataRoot).filter((name) => name.startsWith('restore-'))

test('a stalled backup upload does not block other requests', LIMIT, async () => {
  await using swarm = new TestSwarm()
  const one = await swarm.add()
  const stalled = new PassThrough()
  stalled.write('a beginning')
  const restored = one.restore(stalled, KEY)
  await until(
    'it is being received',
    async () => uploads(one),
    ({ length }) => length === 1,
  )
  await one.init()
  const { id } = one
  stalled.end()
  await assert.rejects(restored, { code: 'swarm-exists' })
  assert.deepEqual(uploads(one), [])
  assert.equal(one.id, id)
  assert.equal((await one.nodes()).length, 1)
})

test('a manager that is killed in the middle of a restore begins it again', LIMIT, async () => {
  await using swarm = new TestSwarm()
  const one = await swarm.add()
  const spare = await swarm.add()
  await one.init()
  await one.control.createConfig(configOf('kept'))
  const backup = await one.backup(KEY)
  const tokens = await one.tokens()
  await one.end()

  // Interrupt the last step before the log gets its first entries.
  const restored = spare.restore(Readable.from(backup), KEY)
  await until(
    'the manager has its place',
    async () => existsSync(path.join(spare.dataRoot, 'swarm/member.json')),
    (there) => there,
  )
  spare.killManager()
  const id = await restored
  const nodes = await until(
    'it serves',
    () => spare.nodes(),
    (all) => all.length === 2,
  )
  assert.equal(nodes.find((node) => node.manager?.leader)?.id, id)
  assert.deepEqual(
    (await spare.control.listConfigs({ filters: {} })).configs.map(({ spec }) => spec?.annotations?.name),
    ['kept'],
  )
  assert.deepEqual(await spare.tokens(), tokens)
  assert.deepEqual(uploads(spare), [])
})

test(
  'a manager that was killed between its demotion and its certificate is a worker when it comes back',
  LIMIT,
  async () => {
    await using swarm = new TestSwarm()
    const one = await swarm.add()
    const two = await swarm.add()
    await one.init()
    await two.join(one, (await one.tokens()).manager)
    const { id } = two
    await until(
      'both vote',
      () => one.status(),
      ({ managerState }) => managerState?.managerCount === 2,
    )
    const directory = path.join(two.dataRoot, 'swarm')
    const kept = path.join(two.dataRoot, 'kept')
    for (const name of ['state.json', 'certificates'])
      cpSync(path.join(directory, name), path.join(kept, name), { recursive: true })
    await one.setRole(id, NodeRole.WORKER)
    await until(
      'it has become one',
      () => two.status(),
      ({ state, managerState }) =>
        state === 'active' && managerState === undefined && two.swarm.identity()?.role === 'worker',
    )
    await two.stopDaemon()
    cpSync(kept, directory, { recursive: true })
    await two.start()
    await until(
      'it is a worker',
      () => two.status(),
      ({ state, managerState }) =>
        state === 'active' && managerState === undefined && two.swarm.identity()?.role === 'worker',
    )
    assert.equal(two.id, id)
  },
)
