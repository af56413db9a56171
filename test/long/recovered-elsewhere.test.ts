/**
 * A cluster is recovered without most of its managers. They then return with their old logs and certificates, as a
 * majority of the old group.
 */
import assert from 'node:assert/strict'
import { Readable } from 'node:stream'
import { test } from 'node:test'
import { NodeRole } from '../../proto/gen/objects.ts'
import { TestSwarm, until, type TestNode } from '../integration/manager/swarm-nodes.ts'

const LIMIT = { timeout: 600_000 }
const KEY = `SWMBAK-1-${'C'.repeat(43)}`

async function threeManagers(swarm: TestSwarm): Promise<readonly [TestNode, TestNode, TestNode]> {
  const one = await swarm.add()
  const two = await swarm.add()
  const three = await swarm.add()
  await one.init()
  const { manager } = await one.tokens()
  await two.join(one, manager)
  await three.join(one, manager)
  await until(
    'all vote',
    () => one.status(),
    ({ managerState }) => managerState?.managerCount === 3,
  )
  return [one, two, three]
}

async function becomesWorker(node: TestNode): Promise<void> {
  await until(
    'it is a worker',
    () => node.status(),
    ({ state, managerState }) =>
      state === 'active' && managerState === undefined && node.swarm.identity()?.role === 'worker',
  )
}

async function joinsAgain(by: TestNode, node: TestNode): Promise<void> {
  await by.setRole(node.id, NodeRole.MANAGER)
  await until(
    'the role is in the store',
    () => by.control.getNode({ reference: node.id }),
    ({ role }) => role === NodeRole.MANAGER,
  )
  node.noticeRole(NodeRole.MANAGER)
  await until(
    'it votes',
    () => by.status(),
    ({ managerState }) => managerState?.managerCount === 2,
  )
}

test('after a recovery, the old majority become workers and can be promoted', LIMIT, async () => {
  await using swarm = new TestSwarm()
  const [one, two, three] = await threeManagers(swarm)
  const tokens = await one.tokens()
  await two.stopDaemon()
  await three.stopDaemon()
  await one.init({ forceNewCluster: true })
  // The manager remembers the recovery after a restart.
  await one.stopDaemon()
  await Promise.all([two.start(), three.start(), one.start()])
  for (const node of [two, three]) await becomesWorker(node)
  assert.equal((await one.status()).managerState?.managerCount, 1)
  assert.deepEqual(await one.tokens(), tokens)
  await joinsAgain(one, two)
})

test(
  'after a restore at the address of a lost manager, the old majority become workers and can be promoted',
  LIMIT,
  async () => {
    await using swarm = new TestSwarm()
    const [one, two, three] = await threeManagers(swarm)
    const backup = await one.backup(KEY)
    const tokens = await one.tokens()
    for (const node of [two, three, one]) await node.stopDaemon()
    const spare = await swarm.add(one.address)
    await spare.restore(Readable.from(backup), KEY)
    await Promise.all([two.start(), three.start()])
    for (const node of [two, three]) await becomesWorker(node)
    assert.equal((await spare.status()).managerState?.managerCount, 1)
    assert.deepEqual(await spare.tokens(), tokens)
    await joinsAgain(spare, two)
  },
)
