/** Moves for memory and for `--rebalance`, with the leader's real loops and simulated nodes. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  MountType,
  NodeAvailability,
  NodeSpec,
  NodeStatus,
  RestartCondition,
  TaskState,
  UpdateOrder,
} from '../../../../proto/gen/objects.ts'
import { PackingCluster, replicas, type PartialSpec } from '../../../sim/packing-cluster.ts'
import { HOUR_MS, MIB, MINUTE_MS, steady } from '../../../sim/packing-workloads.ts'

/** Both causes make the first node give up one of two tasks of `web`, once there is a second node. */
const CAUSES = {
  memory: { mebibytes: 470, rebalance: false },
  rebalance: { mebibytes: 50, rebalance: true },
}
const SERVING: PartialSpec = {
  update: { order: UpdateOrder.START_FIRST },
  endpoint: { ports: [{ targetPort: 80, publishedPort: 8080 }] },
}

async function start(cause: keyof typeof CAUSES, spec: PartialSpec = {}, settings = {}) {
  const { mebibytes, rebalance } = CAUSES[cause]
  const cluster = await PackingCluster.start([1_000 * MIB], settings)
  await cluster.deploy('web', steady(mebibytes * MIB), { ...replicas(2), rebalance, ...spec })
  await cluster.clock.run(2 * MINUTE_MS)
  return { cluster, ids: cluster.tasks('web').map(({ id }) => id) }
}

async function setSpec(cluster: PackingCluster, id: string, spec: Parameters<typeof NodeSpec.fromPartial>[0]) {
  await cluster.store.update((view) =>
    view.update('node', { ...view.get('node', id)!, spec: NodeSpec.fromPartial(spec) }),
  )
}

const STAYING: Readonly<Record<string, PartialSpec>> = {
  'the label essaim.task.move=never': { annotations: { labels: { 'essaim.task.move': 'never' } } },
  'an anonymous volume': {
    task: { runtime: { $case: 'container', value: { mounts: [{ type: MountType.VOLUME, target: '/data' }] } } },
  },
  'the restart policy on-failure': { task: { restart: { condition: RestartCondition.ON_FAILURE } } },
  'a constraint for its node': { task: { placement: { constraints: ['node.id==n1'] } } },
}

for (const cause of ['memory', 'rebalance'] as const) {
  for (const [what, spec] of Object.entries(STAYING))
    test(`a task with ${what} is not moved for ${cause}`, async () => {
      const { cluster } = await start(cause, { ...spec, rebalance: false })
      // A command would be refused, but a release can set it.
      await cluster.store.update((view) => {
        const service = view.byName('service', 'web')[0]!
        view.update('service', { ...service, spec: { ...service.spec!, rebalance: CAUSES[cause].rebalance } })
      })
      await cluster.addNode(1_000 * MIB)
      await cluster.clock.run(5 * MINUTE_MS)
      assert.deepEqual([cluster.moves, cluster.homes('web')], [[], ['n1', 'n1']])
    })

  test(`no task is moved for ${cause} to a node with a condition`, async () => {
    const { cluster } = await start(cause)
    await cluster.addNode(1_000 * MIB)
    await cluster.store.update((view) => {
      const target = view.get('node', 'n2')!
      const status = NodeStatus.fromPartial({ ...target.status, conditions: { items: [{ kind: 'clock-wrong' }] } })
      view.update('node', { ...target, status })
    })
    await cluster.clock.run(5 * MINUTE_MS)
    assert.deepEqual(cluster.moves, [])
  })

  test(`a move for ${cause} skips tasks with files, also under a new leader, and takes one whose files are gone`, async () => {
    const { cluster, ids } = await start(cause)
    const listCandidates = () => cluster.tasks('web').filter(({ isMoveCandidate }) => isMoveCandidate)
    for (const id of ids) cluster.withFiles.add(id)
    await cluster.addNode(1_000 * MIB)
    await cluster.clock.run(5 * MINUTE_MS)
    await cluster.elect()
    await cluster.clock.run(5 * MINUTE_MS)
    assert.deepEqual([cluster.moves, listCandidates().length], [[], 2])
    cluster.withFiles.delete(ids[0]!)
    await cluster.clock.run(MINUTE_MS)
    assert.deepEqual(
      cluster.moves.map(({ predecessor }) => predecessor?.taskId),
      [ids[0]],
    )
    assert.deepEqual([cluster.homes('web'), listCandidates()], [['n1', 'n2'], []])
    assert.equal(cluster.moves[0]?.predecessor?.isRebalance === true, cause === 'rebalance')
  })

  for (const [order, spec] of Object.entries({ 'stop-first': {}, 'start-first': SERVING }))
    test(`a ${order} move for ${cause} stops if its task writes files while the replacement is prepared`, async () => {
      const { cluster, ids } = await start(cause, spec)
      cluster.busyNodes.add('n2')
      await cluster.addNode(1_000 * MIB)
      assert.ok(await cluster.clock.runUntil(() => cluster.moves.length > 0, HOUR_MS))
      for (const id of ids) cluster.withFiles.add(id)
      await cluster.clock.run(MINUTE_MS)
      cluster.busyNodes.clear()
      // Any commit wakes the nodes.
      await setSpec(cluster, 'n2', { annotations: { labels: { pulled: 'true' } } })
      await cluster.clock.run(MINUTE_MS)
      assert.deepEqual([...cluster.nodes.get('n1')!.containers.keys()].sort(), ids.toSorted())
      assert.deepEqual(cluster.homes('web'), ['n1', 'n1'])
    })

  for (const end of ['its last request', 'five minutes', 'a drain'] as const)
    test(`a task that has moved for ${cause} keeps running until ${end}`, async () => {
      const { cluster, ids } = await start(cause, SERVING)
      for (const id of ids) cluster.withRequests.add(id)
      await cluster.addNode(1_000 * MIB)
      assert.ok(await cluster.clock.runUntil(() => cluster.homes('web').length === 3, HOUR_MS))
      await cluster.clock.run(4 * MINUTE_MS)
      const old = () => cluster.view.get('task', cluster.moves[0]!.predecessor!.taskId)!
      assert.deepEqual([old().withdrawing, old().status?.state], [true, TaskState.RUNNING])
      if (end === 'its last request') cluster.withRequests.clear()
      if (end === 'a drain') await setSpec(cluster, 'n1', { availability: NodeAvailability.DRAIN })
      await cluster.clock.run(end === 'five minutes' ? 65_000 : 5_000)
      assert.equal(old().status?.state, TaskState.SHUTDOWN)
    })
}

test('the old task stays if its replacement in an optional move never starts', async () => {
  const { cluster, ids } = await start('rebalance', SERVING)
  cluster.busyNodes.add('n2')
  await cluster.addNode(1_000 * MIB)
  await cluster.clock.run(25 * MINUTE_MS)
  assert.ok(cluster.moves.length > 0)
  assert.deepEqual([...cluster.nodes.get('n1')!.containers.keys()].sort(), ids.toSorted())
})

test('a drain moves tasks that have written files', async () => {
  const { cluster, ids } = await start('rebalance')
  for (const id of ids) cluster.withFiles.add(id)
  await cluster.addNode(1_000 * MIB)
  await setSpec(cluster, 'n1', { availability: NodeAvailability.DRAIN })
  await cluster.clock.run(MINUTE_MS)
  assert.deepEqual(cluster.homes('web'), ['n2', 'n2'])
})

test('--rebalance spreads a service one task at a time, until nodes differ by at most one, also after a failure', async () => {
  const { cluster } = await start('rebalance', replicas(7))
  for (const size of [1_000, 1_000]) await cluster.addNode(size * MIB)
  await cluster.clock.run(5 * MINUTE_MS)
  assert.deepEqual([cluster.homes('web').join(), cluster.moves.length], ['n1,n1,n1,n2,n2,n3,n3', 4])
  assert.equal(new Set(cluster.moves.map(({ meta }) => meta?.createdAtMs)).size, 4)
  for (const isUp of [false, true]) {
    await cluster.setPower('n3', isUp)
    await cluster.clock.run(5 * MINUTE_MS)
  }
  assert.equal(cluster.homes('web').filter((id) => id === 'n3').length, 2)
})

test('--rebalance gives a new node only the tasks that fit there', async () => {
  const cluster = await PackingCluster.start([4_000 * MIB])
  await cluster.deploy('web', steady(300 * MIB), { ...replicas(6), rebalance: true })
  await cluster.clock.run(30_000)
  await cluster.addNode(500 * MIB)
  await cluster.clock.run(5 * MINUTE_MS)
  assert.deepEqual([cluster.homes('web').join(), cluster.kills], ['n1,n1,n1,n1,n1,n2', []])
})

test('--rebalance keeps the branches of a placement preference even, and skips a drained node', async () => {
  const cluster = await PackingCluster.start([1_000 * MIB, 1_000 * MIB])
  const setZone = (id: string, zone: string) => setSpec(cluster, id, { annotations: { labels: { zone } } })
  await setZone('n1', 'east')
  await setZone('n2', 'west')
  const task = { placement: { preferences: [{ spreadDescriptor: 'node.labels.zone' }] } }
  await cluster.deploy('web', steady(50 * MIB), { ...replicas(4), rebalance: true, task })
  await cluster.clock.run(30_000)
  for (const id of ['n3', 'n4', 'n5']) await cluster.addNode(1_000 * MIB).then(() => setZone(id, 'west'))
  await setSpec(cluster, 'n3', { availability: NodeAvailability.DRAIN })
  await cluster.clock.run(5 * MINUTE_MS)
  assert.equal(cluster.homes('web').join(), 'n1,n1,n2,n4')
})

/** Returns a cluster with two nodes in each of two zones. `web` has one replica on each. */
async function startInZones(spec: PartialSpec = SERVING): Promise<PackingCluster> {
  const cluster = await PackingCluster.start(Array<number>(4).fill(1_000 * MIB))
  for (const [id, zone] of Object.entries({ n1: 'east', n2: 'east', n3: 'west', n4: 'west' }))
    await setSpec(cluster, id, { annotations: { labels: { zone } } })
  const task = { placement: { preferences: [{ spreadDescriptor: 'node.labels.zone' }] }, ...spec.task }
  await cluster.deploy('web', steady(50 * MIB), { ...replicas(2), ...spec, task })
  await cluster.clock.run(MINUTE_MS)
  return cluster
}

const countInWest = (cluster: PackingCluster): number => cluster.homes('web').filter((id) => id >= 'n3').length

async function cutOffWest(cluster: PackingCluster, thenMs: number): Promise<void> {
  for (const id of ['n3', 'n4']) await cluster.setPower(id, false)
  await cluster.clock.run(20_000)
  for (const id of ['n3', 'n4']) await cluster.setPower(id, true)
  await cluster.clock.run(thenMs)
}

test('a service with placement preferences is back in a zone within five minutes after its return', async () => {
  const cluster = await startInZones({ ...SERVING, ...replicas(4) })
  await cutOffWest(cluster, 5 * MINUTE_MS)
  assert.deepEqual([countInWest(cluster), cluster.moves.length], [2, 2])
})

test('a zone that keeps failing gets no replicas back', async () => {
  const cluster = await startInZones()
  for (let round = 0; round < 5; round += 1) await cutOffWest(cluster, 2 * MINUTE_MS)
  assert.deepEqual(cluster.moves, [])
})

test('a new leader does not take a zone that has just returned for stable', async () => {
  const cluster = await startInZones()
  await cutOffWest(cluster, 5_000)
  await cluster.elect()
  await cluster.clock.run(2 * MINUTE_MS)
  assert.equal(countInWest(cluster), 0)
  await cluster.clock.run(2 * MINUTE_MS)
  assert.equal(countInWest(cluster), 1)
})

const START_FIRST: PartialSpec = { update: { order: UpdateOrder.START_FIRST } }
const WITH_CHECK: PartialSpec = {
  task: { runtime: { $case: 'container', value: { healthCheck: { test: ['CMD', 'check'] } } } },
}

for (const [reason, spec] of Object.entries({
  'a health check': { ...START_FIRST, ...WITH_CHECK },
  '--rebalance': { rebalance: true },
}))
  test(`a replica without a port moves back to its zone with ${reason}`, async () => {
    const cluster = await startInZones(spec)
    await cutOffWest(cluster, 5 * MINUTE_MS)
    assert.equal(countInWest(cluster), 1)
  })

for (const [sockets, what, expected] of [
  [2, 'moves, and its successor must open as many', [2]],
  [0, 'stays', []],
] as const)
  test(`a replica without a port or a check, whose node counts ${sockets} sockets, ${what}`, async () => {
    const cluster = await startInZones(START_FIRST)
    await cutOffWest(cluster, 5 * MINUTE_MS)
    const listCandidates = () => cluster.tasks('web').filter(({ isMoveCandidate }) => isMoveCandidate)
    assert.deepEqual([listCandidates().length, cluster.moves], [1, []])
    await cluster.store.update((view) => {
      for (const task of cluster.tasks('web'))
        view.update('task', { ...task, status: { ...task.status!, links: { sockets, serviceIds: [] } } })
    })
    await cluster.clock.run(MINUTE_MS)
    assert.deepEqual(
      cluster.moves.map(({ awaitedSockets }) => awaitedSockets),
      expected,
    )
    assert.deepEqual(listCandidates(), [])
  })

for (const [when, spec] of [
  ['without preferences', { ...SERVING, task: { placement: {} } }],
  ['if its successor could not prove that it works', START_FIRST],
  ['if it would stop first', { ...SERVING, update: { order: UpdateOrder.STOP_FIRST } }],
] as const)
  test(`no replica moves back unasked ${when}`, async () => {
    const cluster = await startInZones(spec)
    await cutOffWest(cluster, 10 * MINUTE_MS)
    assert.deepEqual([countInWest(cluster), cluster.moves], [0, []])
  })

test('a move for memory goes to the node with the largest share of room', async () => {
  const cluster = await PackingCluster.start([1_000 * MIB, 2_000 * MIB, 2_000 * MIB])
  const setOthers = (availability: NodeAvailability) =>
    Promise.all(['n2', 'n3'].map((id) => setSpec(cluster, id, { availability })))
  await cluster.deploy('other', steady(500 * MIB), { task: { placement: { constraints: ['node.id==n2'] } } })
  await cluster.clock.run(MINUTE_MS)
  await setOthers(NodeAvailability.PAUSE)
  await cluster.deploy('web', steady(470 * MIB), replicas(2))
  await cluster.clock.run(2 * MINUTE_MS)
  await setOthers(NodeAvailability.ACTIVE)
  await cluster.clock.run(5 * MINUTE_MS)
  assert.deepEqual(cluster.homes('web'), ['n1', 'n3'])
})

test('no task is moved to a node that it would leave short of memory', async () => {
  const { cluster } = await start('memory')
  await cluster.addNode(600 * MIB)
  await cluster.clock.run(5 * MINUTE_MS)
  assert.deepEqual(cluster.moves, [])
})
