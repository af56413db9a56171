import assert from 'node:assert/strict'
import { test } from 'node:test'
import { MountType, Network, TaskSpec, TaskState, type Task } from '../../../../proto/gen/objects.ts'
import { SchedulerCore, type Decisions } from '../../../../src/manager/scheduler/index.ts'
import { FAILURE_LIMIT, FAILURE_WINDOW_MS } from '../../../../src/manager/scheduler/failures.ts'
import { makeNetwork, makeNode, makeService, makeTask, type NodeOptions, type TaskOptions } from './builders.ts'

const GIB = 2 ** 30

function coreWith(nodes: Record<string, NodeOptions>, strategy = 'spread'): SchedulerCore {
  const core = new SchedulerCore()
  core.setStrategy(strategy)
  for (const [id, options] of Object.entries(nodes)) core.setNode(makeNode(id, options))
  return core
}

function add(core: SchedulerCore, count: number, options: TaskOptions = {}, prefix = 't'): Task[] {
  const tasks = Array.from({ length: count }, (_, index) => makeTask(`${prefix}${index}`, options))
  for (const task of tasks) core.setTask(task, 0)
  return tasks
}

const counts = (decisions: Decisions): Record<string, number> => {
  const result: Record<string, number> = {}
  for (const { nodeId } of decisions.assignments) result[nodeId] = (result[nodeId] ?? 0) + 1
  return result
}

test('spread gives each node equally many tasks of a service', () => {
  const core = coreWith({ a: {}, b: {}, c: {} })
  add(core, 9)
  assert.deepEqual(counts(core.decide(0, 100)), { a: 3, b: 3, c: 3 })
})

test('spread prefers the node with the fewest tasks of all services when a service has none', () => {
  const core = coreWith({ a: {}, b: {}, c: {} })
  add(core, 2, { service: 'other' }, 'o')
  core.decide(0, 100)
  add(core, 1)
  assert.deepEqual(counts(core.decide(0, 100)), { c: 1 })
})

test('binpack spreads a service over three nodes, then packs at most a third on each', () => {
  const core = coreWith({ a: {}, b: {}, c: {}, d: {}, e: {} }, 'binpack')
  core.setService(makeService('service', 9))
  add(core, 9, { cpus: 0.5, memory: GIB / 4 })
  assert.deepEqual(counts(core.decide(0, 100)), { a: 3, b: 3, c: 3 })
})

test('a node with a condition gets only the tasks that no healthy node can take', () => {
  for (const strategy of ['spread', 'binpack', 'pack'])
    for (const preferences of [[], ['node.labels.zone']]) {
      const core = coreWith(
        {
          hung: { condition: 'disk-hung', labels: { zone: 'a' } },
          late: { condition: 'clock-wrong', labels: { zone: 'b' } },
          healthy: { labels: { zone: 'c' } },
        },
        strategy,
      )
      for (const nodeId of ['healthy', 'late', 'hung']) {
        add(core, 4, { cpus: 1, preferences }, nodeId)
        assert.deepEqual(counts(core.decide(0, 100)), { [nodeId]: 4 })
      }
    }
})

test('binpack exceeds the third when nothing else fits', () => {
  const core = coreWith({ a: { cpus: 16 } }, 'binpack')
  core.setService(makeService('service', 6))
  add(core, 6, { cpus: 1 })
  assert.deepEqual(counts(core.decide(0, 100)), { a: 6 })
})

test('binpack puts a task of another service on the fullest node that fits', () => {
  const core = coreWith({ a: {}, b: {}, c: {} }, 'binpack')
  core.setService(makeService('one', 1))
  core.setService(makeService('two', 1))
  core.setTask(makeTask('x', { service: 'one', cpus: 2, node: 'b', state: TaskState.RUNNING }), 0)
  add(core, 1, { service: 'two', cpus: 1 })
  assert.deepEqual(counts(core.decide(0, 100)), { b: 1 })
})

test('binpack without reservations takes the node with the fewest tasks', () => {
  const core = coreWith({ a: {}, b: {} }, 'binpack')
  core.setService(makeService('service', 4))
  core.setTask(makeTask('x', { service: 'one', node: 'a', state: TaskState.RUNNING }), 0)
  core.setTask(makeTask('y', { service: 'one', node: 'a', state: TaskState.RUNNING }), 0)
  add(core, 4)
  assert.deepEqual(counts(core.decide(0, 100)), { a: 1, b: 3 })
})

test('pack leaves nodes empty', () => {
  const core = coreWith({ a: {}, b: {}, c: {} }, 'pack')
  add(core, 4, { cpus: 1 })
  assert.deepEqual(counts(core.decide(0, 100)), { a: 4 })
})

test('a strategy of the service overrules that of the cluster', () => {
  const core = coreWith({ a: {}, b: {} }, 'pack')
  add(core, 2, { cpus: 1, strategy: 'spread' })
  assert.deepEqual(counts(core.decide(0, 100)), { a: 1, b: 1 })
})

test('preferences balance between label values, and nodes without the label form one group', () => {
  const core = coreWith({
    a1: { labels: { dc: 'a' } },
    a2: { labels: { dc: 'a' } },
    a3: { labels: { dc: 'a' } },
    b1: { labels: { dc: 'b' } },
    n1: {},
  })
  add(core, 9, { preferences: ['node.labels.dc'] })
  assert.deepEqual(counts(core.decide(0, 100)), { a1: 1, a2: 1, a3: 1, b1: 3, n1: 3 })
})

test('preferences nest', () => {
  const core = coreWith({
    a1: { labels: { dc: 'a', rack: '1' } },
    a2: { labels: { dc: 'a', rack: '2' } },
    a3: { labels: { dc: 'a', rack: '2' } },
    b1: { labels: { dc: 'b', rack: '1' } },
  })
  add(core, 8, { preferences: ['node.labels.dc', 'node.labels.rack'] })
  assert.deepEqual(counts(core.decide(0, 100)), { a1: 2, a2: 1, a3: 1, b1: 4 })
})

test('a branch that is full is passed over', () => {
  const core = coreWith({ a: { labels: { dc: 'a' }, cpus: 1 }, b: { labels: { dc: 'b' }, cpus: 8 } })
  add(core, 5, { preferences: ['node.labels.dc'], cpus: 1 })
  assert.deepEqual(counts(core.decide(0, 100)), { a: 1, b: 4 })
})

const REFUSALS: readonly [string, Record<string, NodeOptions>, TaskOptions, string][] = [
  ['no node at all', {}, {}, 'no suitable node'],
  [
    'nodes that are down',
    { a: { down: true }, b: { down: true } },
    {},
    'no suitable node (2 nodes not available for new tasks)',
  ],
  ['too little memory', { a: {}, b: {} }, { memory: 16 * GIB }, 'no suitable node (insufficient memory on 2 nodes)'],
  ['no room on the disk', { a: { diskNearlyFull: true } }, {}, 'no suitable node (disk nearly full on 1 node)'],
  ['too little CPU', { a: {} }, { cpus: 8 }, 'no suitable node (insufficient CPU on 1 node)'],
  [
    'a constraint and memory, the commoner first',
    { a: { memory: GIB }, b: { memory: GIB }, c: {} },
    { memory: 2 * GIB, constraints: ['node.labels.disk==ssd'] },
    'no suitable node (insufficient memory on 2 nodes, constraint node.labels.disk==ssd not satisfied on 1 node)',
  ],
  ['the wrong platform', { a: {} }, { architecture: 'arm64' }, 'no suitable node (unsupported platform on 1 node)'],
  [
    'generic resources',
    { a: { gpus: ['g1'] } },
    { gpus: 2 },
    'no suitable node (insufficient generic resource gpu on 1 node)',
  ],
]
for (const [name, nodes, options, reason] of REFUSALS) {
  test(`the scheduler refuses for ${name}`, () => {
    const core = coreWith(nodes)
    add(core, 1, options)
    const { assignments, refusals } = core.decide(0, 100)
    assert.equal(assignments.length, 0)
    assert.deepEqual(
      refusals.map((refusal) => refusal.reason),
      [reason],
    )
  })
}

test('amd64 images run on x86_64 nodes', () => {
  const core = coreWith({ a: {} })
  add(core, 1, { architecture: 'amd64' })
  assert.equal(core.decide(0, 100).assignments.length, 1)
})

test('a fixed host-mode port goes to each node once', () => {
  const core = coreWith({ a: {}, b: {} })
  add(core, 3, { hostPort: 8080 })
  const { assignments, refusals } = core.decide(0, 100)
  assert.equal(assignments.length, 2)
  assert.equal(refusals[0]?.reason, 'no suitable node (host-mode port already in use on 2 nodes)')
})

test('max replicas per node is kept', () => {
  const core = coreWith({ a: {}, b: {} })
  add(core, 5, { maxReplicas: 2 })
  const { assignments, refusals } = core.decide(0, 100)
  assert.equal(assignments.length, 4)
  assert.equal(refusals[0]?.reason, 'no suitable node (max replicas per node limit exceed)')
})

test('a node that routes the subnet of a task’s overlay still gets the task', () => {
  const localSubnets = ['10.0.1.128/25']
  const core = coreWith({ b: {}, c: { localSubnets } })
  core.setNetwork(makeNetwork('net', '10.0.1.0/24'))
  add(core, 4, { networks: ['net'] })
  assert.deepEqual(counts(core.decide(0, 100)), { b: 2, c: 2 })
})

const makePluginNetwork = (subnet: string): Network =>
  Network.fromPartial({ id: 'net', spec: { driver: { name: 'lan' } }, ipam: { configs: [{ subnet }] } })

test('a task on the network of a plugin needs a node with that plugin', () => {
  const core = coreWith({ a: {} })
  core.setNetwork(Network.fromPartial({ id: 'net', spec: { driver: { name: 'lan' } } }))
  add(core, 1, { networks: ['net'] })
  assert.equal(core.decide(0, 100).refusals[0]?.reason, 'no suitable node (missing plugin on 1 node: lan)')
})

test('a task with a replicated volume says so if no node has btrfs', () => {
  const core = coreWith({ a: {} })
  const mounts = [{ type: MountType.VOLUME, source: 'db', target: '/d', volume: { driverName: 'replicated' } }]
  const spec = TaskSpec.fromPartial({ runtime: { $case: 'container', value: { image: 'busybox', mounts } } })
  core.setTask({ ...makeTask('t'), spec }, 0)
  assert.match(core.decide(0, 100).refusals[0]?.reason ?? '', /no btrfs for replicated volumes on 1 node/)
})

test('named generic resources are handed out once each and come back', () => {
  const core = coreWith({ a: { gpus: ['g1', 'g2', 'g3'] } })
  const [first] = add(core, 2, { gpus: 2 })
  const round = core.decide(0, 100)
  assert.deepEqual(round.assignments[0]?.generic, [
    { kind: 'gpu', named: 'g1' },
    { kind: 'gpu', named: 'g2' },
  ])
  assert.equal(round.assignments.length, 1)
  core.removeTask((first as Task).id)
  assert.equal(core.decide(0, 100).assignments.length, 1)
})

test('a waiting task is retried when the cluster changes in its favour', async (context) => {
  const cases: readonly [string, TaskOptions, (core: SchedulerCore) => void][] = [
    ['a node joins', { cpus: 8 }, (core) => core.setNode(makeNode('b', { cpus: 16 }))],
    ['resources grow', { cpus: 8 }, (core) => core.setNode(makeNode('a', { cpus: 16 }))],
    [
      'a label appears',
      { constraints: ['node.labels.x==1'] },
      (core) => core.setNode(makeNode('a', { labels: { x: '1' } })),
    ],
    [
      'a task ends',
      { cpus: 3 },
      (core) => core.setTask(makeTask('held', { cpus: 2, node: 'a', state: TaskState.SHUTDOWN }), 0),
    ],
    [
      'the network of a plugin moves',
      { networks: ['net'] },
      (core) => core.setNetwork(makePluginNetwork('10.9.0.0/24')),
    ],
  ]
  for (const [name, options, change] of cases) {
    await context.test(name, () => {
      const core = coreWith({ a: { localSubnets: ['10.8.0.0/24'], networkPlugin: 'lan' } })
      core.setNetwork(makePluginNetwork('10.8.0.0/16'))
      core.setTask(makeTask('held', { service: 'other', cpus: 2, node: 'a', state: TaskState.RUNNING }), 0)
      add(core, 1, options)
      assert.equal(core.decide(0, 100).assignments.length, 0)
      assert.equal(core.decide(0, 100).refusals.length, 0, 'nothing changed: nothing to say')
      change(core)
      assert.equal(core.decide(0, 100).assignments.length, 1)
    })
  }
})

test('a preassigned task is confirmed, refused with the reason, and tried again', () => {
  const core = coreWith({ a: {}, b: { cpus: 1 } })
  core.setTask(makeTask('g1', { node: 'a', cpus: 2 }), 0)
  core.setTask(makeTask('g2', { node: 'b', cpus: 2 }), 0)
  const { assignments, refusals } = core.decide(0, 100)
  assert.deepEqual(
    assignments.map(({ taskId, nodeId, preassigned }) => [taskId, nodeId, preassigned]),
    [['g1', 'a', true]],
  )
  assert.deepEqual(
    refusals.map(({ taskIds, reason }) => [taskIds(), reason]),
    [[['g2'], 'no suitable node (insufficient CPU on 1 node)']],
  )
  core.setNode(makeNode('b', { cpus: 4 }))
  assert.deepEqual(
    core.decide(0, 100).assignments.map(({ taskId }) => taskId),
    ['g2'],
  )
})

test('a node with five failures of a version in five minutes sorts last, for that version, until they are old', () => {
  const core = coreWith({ a: {}, b: {}, c: {} })
  const fail = (): void => {
    for (let index = 0; index < FAILURE_LIMIT; index += 1) {
      core.setTask(makeTask(`f${index}`, { node: 'a', state: TaskState.RUNNING }), 1_000)
      core.setTask(makeTask(`f${index}`, { node: 'a', state: TaskState.FAILED }), 1_000)
    }
  }
  fail()
  add(core, 4)
  assert.deepEqual(counts(core.decide(2_000, 100)), { b: 2, c: 2 })
  add(core, 1, { specVersion: 2 }, 'v2-')
  assert.deepEqual(counts(core.decide(2_000, 100)), { a: 1 })
  add(core, 1, {}, 'late')
  assert.deepEqual(counts(core.decide(2_000 + FAILURE_WINDOW_MS, 100)), { a: 1 })
})

test('a decision that is rejected frees the node and is made again', () => {
  const core = coreWith({ a: { cpus: 1 } })
  const [task] = add(core, 1, { cpus: 1 }) as [Task]
  assert.equal(core.decide(0, 100).assignments.length, 1)
  assert.equal(core.decide(0, 100).assignments.length, 0)
  core.reject(task.id, task, 0)
  assert.equal(core.decide(0, 100).assignments.length, 1)
  core.reject(task.id, undefined, 0)
  assert.equal(core.pendingCount, 0)
})

test('a round ends at its limit and says that there is more', () => {
  const core = coreWith({ a: {}, b: {} })
  add(core, 5)
  assert.deepEqual(
    [core.decide(0, 3), core.decide(0, 3)].map(({ assignments, more }) => [assignments.length, more]),
    [
      [3, true],
      [2, false],
    ],
  )
})
