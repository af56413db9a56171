import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  NodeState,
  NodeStatus,
  OperationPhase,
  Release,
  ReleaseState,
  TaskState,
  type DeepPartial,
  type Service,
  type Task,
  type VolumeOperation,
  type Volume,
} from '../../../../proto/gen/objects.ts'
import { systemRandom } from '../../../../src/shared/base/ids.ts'
import { silentLogger } from '../../../../src/shared/base/logger.ts'
import type { ControlParts } from '../../../../src/manager/control/parts.ts'
import { cancelMove, volumeHandlers } from '../../../../src/manager/control/volumes.ts'
import { findDeparture } from '../../../../src/manager/task-rules/departure.ts'
import { findObsoleteHoldings } from '../../../../src/manager/replication/loop.ts'
import { withContainer } from '../../../../src/manager/stacks/releases/model/specs.ts'
import { describeStranding } from '../../../../src/manager/volumes/displaced.ts'
import { isObsolete, VolumeLoop } from '../../../../src/manager/volumes/loop.ts'
import { groupOf, needsMove, planMove, startMove } from '../../../../src/manager/volumes/moves.ts'
import { decidePhase } from '../../../../src/manager/volumes/phases.ts'
import { formatStatus } from '../../../../src/manager/volumes/status.ts'
import { eventually } from '../../../kit/cluster.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'
import { node, service, storeWith, task, volume, type World } from './world.ts'

const db = service('db')
const own = volume('data@a', { db: [1] })
const DOWN = { state: NodeState.DOWN }
const failure = (nodeId: string, atMs: number) => ({
  operationId: 'o',
  nodeId,
  reason: 'no space',
  atMs,
  cancelled: false,
})
const large = ['db', 'web'].map((name) => service(name, { memoryBytes: 60 }))

const PLANS: Readonly<Record<string, readonly [World, RegExp]>> = {
  'a volume moves to the node with the fewest tasks': [{ tasks: [task(service('web'), 1, { nodeId: 'b' })] }, /^c$/],
  'a volume avoids a node to which another is moving, but not one that another leaves': [
    { volumes: [own, volume('up@c', {}, { operation: { id: 'o', nodeId: 'b' } })] },
    /^c$/,
  ],
  'a volume does not move during another operation': [
    { volumes: [volume('data@a', { db: [1] }, { operation: { id: 'o', nodeId: 'b' } })] },
    /^undecided$/,
  ],
  'a volume does not move onto one of the same name': [{ volumes: [own, volume('data@b')] }, /^c$/],
  'a volume avoids a node on which its move has just failed': [
    { volumes: [{ ...own, failures: [failure('b', 99_000)] }] },
    /^c$/,
  ],
  'a volume tries a node again a minute after a failure': [
    { volumes: [{ ...own, failures: [failure('b', 0), failure('c', 99_000)] }] },
    /^b$/,
  ],
  'a volume that a plain container uses stays': [
    { volumes: [{ ...own, hasContainers: true }] },
    /a container that belongs to no service/,
  ],
  'a volume that a global service uses stays': [
    { services: [db, service('agent')], volumes: [volume('data@a', { db: [1], agent: [0] })] },
    /the global service agent/,
  ],
  'a volume with the label never stays': [
    { volumes: [{ ...own, labels: { 'essaim.volume.move': 'never' } }] },
    /volume data has the label/,
  ],
  'the volume of a service with the label never stays': [
    { services: [service('db', { labels: { 'essaim.volume.move': 'never' } })] },
    /service db has the label/,
  ],
  'a volume whose data is missing stays': [{ volumes: [{ ...own, missing: true }] }, /is missing/],
  'a volume does not wait for nodes that are down': [
    { nodes: [node('b', DOWN), node('c', DOWN)] },
    /^no node can take it/,
  ],
  'a volume does not move off a node that is down': [{ nodes: [node('a', DOWN)] }, /node a is down/],
  'a volume does not move to a drained node or a nearly full disk': [
    { nodes: [node('b', { drained: true }), node('c', { description: { diskNearlyFull: true } })] },
    /b: it is not available for new tasks; c: its disk is nearly full/,
  ],
  'a volume does not move to a node whose disk hangs': [
    {
      nodes: [
        {
          ...node('b'),
          status: NodeStatus.create({ state: NodeState.READY, conditions: { items: [{ kind: 'disk-hung' }] } }),
        },
      ],
    },
    /^c$/,
  ],
  'a volume does not move to a node that its service excludes': [
    { services: [service('db', { constraints: ['node.id!=b'] })] },
    /^c$/,
  ],
  'a volume does not move to a node without its driver': [
    { volumes: [volume('data@a', { db: [1] }, { driver: { name: 'nfs' } })] },
    /b: it does not have the volume driver nfs/,
  ],
  'a volume does not move while it is being removed': [{ volumes: [{ ...own, removing: true }] }, /^undecided$/],
  'a volume does not move before it was created': [{ volumes: [{ ...own, dataId: '' }] }, /^undecided$/],
  'a volume does not move again before its last move is confirmed': [
    { volumes: [volume('data@a', { db: [1] }, { former: [{ nodeId: 'b', released: true }, { nodeId: 'c' }] })] },
    /^undecided$/,
  ],
  'a volume that is named after its node stays': [
    { services: [service('db', { sources: ['data-{{.Node.ID}}'] })], volumes: [volume('data-a@a', { db: [1] })] },
    /depends on its node/,
  ],
  'a volume stays if no node has room for all its tasks together': [
    { services: large, tasks: large.map((each) => task(each, 1)), volumes: [volume('data@a', { db: [1], web: [1] })] },
    /b: insufficient memory; c: insufficient memory/,
  ],
  'no task is stopped for a move while the only target is reconnecting': [
    { nodes: [node('b', DOWN), node('c', { state: NodeState.UNKNOWN })] },
    /^undecided$/,
  ],
}

for (const [sentence, [world, expected]] of Object.entries(PLANS))
  test(sentence, async () => {
    const store = await storeWith({ services: [db], volumes: [own], ...world })
    const plan = store.view((view) => planMove(view, groupOf(view, world.volumes?.[0] ?? own), 100_000))
    assert.match(plan.kind === 'move' ? plan.target.id : plan.kind === 'impossible' ? plan.reason : plan.kind, expected)
  })

test('volumes move together if slots connect them, even through a removed service', async () => {
  const volumes = [
    own,
    volume('up@a', { db: [1], gone: [1] }),
    volume('log@a', { gone: [1] }),
    volume('other@a', { gone: [2] }),
  ]
  const store = await storeWith({ services: [service('db', { sources: ['data', 'up'] })], volumes })
  assert.deepEqual(
    store.view((view) => groupOf(view, own).volumes.map(({ name }) => name)),
    ['data', 'up', 'log'],
  )
})

test('a volume that a slot no longer mounts does not move with it, although another service uses it', async () => {
  const volumes = [own, volume('up@a', { db: [1], web: [1] })]
  const store = await storeWith({ services: [db, service('web', { sources: ['up'] })], volumes })
  assert.deepEqual(
    store.view((view) => groupOf(view, own).volumes.map(({ name }) => name)),
    ['data'],
  )
})

const running = task(db, 1, { nodeId: 'a', volumeIds: [own.id] })
const onTarget = (state: TaskState): Task =>
  task(db, 1, { nodeId: 'b', volumeIds: [own.id], status: { state, error: 'no image', appliedAtMs: 1 } })
const MOVE = {
  id: 'move',
  nodeId: 'b',
  done: true,
  kind: { $case: 'move', value: { automatic: false, privileged: false } },
} as const

const PHASES: Readonly<Record<string, readonly [DeepPartial<VolumeOperation>, World, RegExp]>> = {
  'a copied volume waits until the new task is prepared': [
    {},
    { tasks: [running, onTarget(TaskState.PREPARING)] },
    /wait/,
  ],
  'the tasks of a copied volume stop when the new task is prepared': [
    {},
    { tasks: [running, onTarget(TaskState.READY)] },
    /"phase":1/,
  ],
  'the tasks keep running until the first copy is complete, although the new task is prepared': [
    { done: false },
    { tasks: [running, onTarget(TaskState.READY)] },
    /wait/,
  ],
  'a move ends if the target rejects the new task': [
    {},
    { tasks: [running, onTarget(TaskState.REJECTED)] },
    /cannot start on node b: no image/,
  ],
  'a move ends if the scheduler finds no room for the new task on the target': [
    {},
    { tasks: [running, task(db, 1, { volumeNodeId: 'b', status: { state: TaskState.PENDING, error: 'no memory' } })] },
    /cannot start on node b: no memory/,
  ],
  'a task that was prepared on the target, but has ended, does not let the running task stop': [
    {},
    { tasks: [running, onTarget(TaskState.FAILED)] },
    /wait/,
  ],
  'a move ends if its target is drained': [{}, { nodes: [node('b', { drained: true })] }, /no longer active/],
  'a move ends if the tasks now use a volume that would stay behind': [
    {},
    { services: [service('db', { sources: ['data', 'log'] })], volumes: [volume('log@a', { db: [1] })] },
    /now also use volume log/,
  ],
  'a move ends if its owner fails before it has locked the data': [
    { phase: OperationPhase.STOPPING, done: false },
    { nodes: [node('a', DOWN)] },
    /node a is down/,
  ],
  'an upgrade of a database is not committed after its release has ended': [
    { phase: OperationPhase.FINISHING, kind: { $case: 'upgrade', value: { releaseId: 'gone' } } },
    {},
    /its release has ended/,
  ],
  'the move for a drain ends when the node is active again': [
    { kind: { $case: 'move', value: { automatic: true, privileged: false } } },
    {},
    /"cancelled":true/,
  ],
  'the last copy waits for the lock of the owner': [{ phase: OperationPhase.STOPPING, done: false }, {}, /wait/],
  'a fenced operation does not wait for its owner': [
    { phase: OperationPhase.STOPPING, done: false, fenced: true },
    { nodes: [node('a', DOWN)] },
    /"phase":2/,
  ],
  'a complete copy is committed although the owner has just failed': [
    { phase: OperationPhase.FINISHING },
    { nodes: [node('a', DOWN)] },
    /commit/,
  ],
  'a complete copy is not committed to a target that is down': [
    { phase: OperationPhase.FINISHING },
    { nodes: [node('b', DOWN)] },
    /abort/,
  ],
}

for (const [sentence, [fields, world, expected]] of Object.entries(PHASES))
  test(sentence, async () => {
    const moving = volume('data@a', { db: [1] }, { operation: { ...MOVE, ...fields } })
    const store = await storeWith({ services: [db], ...world, volumes: [moving, ...(world.volumes ?? [])] })
    assert.match(
      JSON.stringify(store.view((view) => decidePhase(view, moving.operation as VolumeOperation, [moving]))),
      expected,
    )
  })

for (const [event, fields, reason] of [
  ['its data goes missing', { missing: true }, /is missing/],
  ['a plain container begins to use it', { hasContainers: true }, /belongs to no service/],
] as const)
  test(`the move of a volume ends if ${event}`, async () => {
    const moving = volume('data@a', { db: [1] }, { ...fields, operation: MOVE })
    const store = await storeWith({ services: [db], volumes: [moving] })
    assert.match(JSON.stringify(store.view((view) => decidePhase(view, moving.operation!, [moving]))), reason)
  })

for (const [what, phase, isNeedless] of [
  ['upgraded files', OperationPhase.FINISHING, false],
  ['files that need no upgrade', OperationPhase.PREPARING, true],
] as const)
  test(`${what} wait for their release, which changes the server together with them`, async () => {
    const kind = { $case: 'upgrade', value: { releaseId: 'shop/1', isNeedless } } as const
    const upgraded = volume('data@a', { db: [1] }, { operation: { id: 'o', nodeId: 'a', phase, done: true, kind } })
    const store = await storeWith({ services: [db], volumes: [upgraded] })
    await store.update((view) => view.create('release', Release.create({ id: 'shop/1', state: ReleaseState.RUNNING })))
    assert.equal(store.view((view) => decidePhase(view, upgraded.operation!, [upgraded])).type, 'wait')
  })

test('a restore of a lost volume and one in use waits until that one is locked', async () => {
  const store = await storeWith({})
  const steps = (done: boolean): readonly string[] => {
    const operation = { id: 'o', nodeId: 'a', phase: OperationPhase.STOPPING }
    const volumes = [
      volume('lost@a', {}, { missing: true, operation: { ...operation, fenced: true } }),
      volume('data@a', {}, { operation: { ...operation, done } }),
    ]
    return volumes.map((each) => store.view((view) => decidePhase(view, each.operation!, volumes)).type)
  }
  assert.deepEqual(steps(false), ['wait', 'wait'])
  assert.deepEqual(steps(true), ['enter', 'enter'])
})

test('a volume is needed by a service that mounts its name and has had no task, until that claims another', async (t) => {
  const store = await storeWith({ volumes: [volume('data@a'), volume('data@b')] })
  const loop = new VolumeLoop({ store, clock: store.clock, random: systemRandom, logger: silentLogger })
  await loop.start()
  t.after(() => loop.stop())
  const areNeeded = (expected: string): Promise<boolean> =>
    eventually(expected, async () => {
      const needed = store.view((view) => [...view.list('volume')].filter((each) => each.needed))
      return (
        needed
          .map(({ id }) => id)
          .sort()
          .join() === expected
      )
    })
  await store.update((view) => view.create('service', service('db', { replicas: 0 })))
  await areNeeded('data@a,data@b')
  await store.update((view) => view.update('volume', { ...view.get('volume', 'data@a')!, claims: own.claims }))
  await areNeeded('data@a')
  await store.update((view) => view.remove('service', 'db'))
  await areNeeded('')
})

/** Returns the volume as the leader's loop leaves it. */
async function reconcile(data: Volume, user: Service): Promise<Volume | undefined> {
  const clock = new ManualClock()
  const store = await storeWith({ clock, services: [user], volumes: [data] })
  const loop = new VolumeLoop({ store, clock, random: systemRandom, logger: silentLogger })
  await loop.start()
  await clock.advance(1_000)
  await loop.stop()
  return store.view((view) => view.get('volume', data.id))
}

test("the loop records the constraints of a volume's service, and drops the order of a release that is gone", async () => {
  const constraints = ['node.hostname!=c']
  const ordered = volume('data@a', { db: [1] }, { pointOrder: { releaseId: 'gone' } })
  const data = await reconcile(ordered, service('db', { constraints }))
  assert.deepEqual([data?.origin?.constraints, data?.pointOrder], [constraints, undefined])
})

test('the loop leaves a move alone while its node copies', async () => {
  const operation = {
    id: 'move',
    nodeId: 'b',
    phase: OperationPhase.PREPARING,
    kind: { $case: 'move', value: {} },
  } as const
  const data = await reconcile(volume('data@a', { db: [1] }, { operation }), service('db'))
  assert.equal(data?.operation?.phase, operation.phase)
})

test('a node is not told to delete its copy of a volume that a recovered store knows only as a local one', () => {
  const removing = volume('old@a', {}, { removing: true })
  const find = (id: string) => [own, removing].find((each) => each.id === id)
  assert.deepEqual(findObsoleteHoldings([own.id, removing.id], find, 'b', 7), {
    dropped: [removing.id],
    unknown: [own.id],
  })
})

test('a volume without claims is not forgotten with its owner or its data while another node has a copy', async () => {
  const store = await storeWith({})
  const areObsolete = (nodeId: string): readonly boolean[] => {
    const replication = { copies: [{ nodeId }] }
    const lost = [volume('data@gone', {}, { replication }), volume('data@a', {}, { replication, missing: true })]
    return lost.map((each) => store.view((view) => isObsolete(view, each)))
  }
  assert.deepEqual(areObsolete('b'), [false, false])
  assert.deepEqual(areObsolete('removed'), [true, true])
})

test('a restore and a conversion can be cancelled, but a failover cannot', async () => {
  const cancel = async ($case: 'restore' | 'convert' | 'takeover') => {
    const busy = volume('data@a', {}, { operation: { id: 'o', nodeId: 'a', kind: { $case, value: {} } } })
    const store = await storeWith({ volumes: [busy] })
    await store.update((view) => cancelMove(view, view.get('volume', busy.id)!, 0))
    return store.view((view) => view.get('volume', busy.id)?.operation)
  }
  assert.deepEqual([await cancel('restore'), await cancel('convert')], [undefined, undefined])
  await assert.rejects(cancel('takeover'), { code: 'volume-not-moving' })
})

test('the status of a volume says that a node is down only until it returns', async () => {
  const failed = { ...own, failures: [{ ...failure('b', 0), reason: 'node b is down' }] }
  const statusWith = async (b: ReturnType<typeof node>): Promise<string> =>
    (await storeWith({ nodes: [node('a'), b] })).view((view) => formatStatus(view, failed))
  assert.equal(await statusWith(node('b', DOWN)), 'failed on b: node b is down')
  assert.equal(await statusWith(node('b')), '')
})

test('the status of a volume names a move that has failed, but not one that was cancelled', async () => {
  const store = await storeWith({})
  const statusAfter = (cancelled: boolean): string =>
    store.view((view) => formatStatus(view, { ...own, failures: [{ ...failure('b', 0), cancelled }] }))
  assert.deepEqual([statusAfter(false), statusAfter(true)], ['failed on b: no space', ''])
})

test('a volume no longer says that it cannot move once it may stay', async (t) => {
  const store = await storeWith({ services: [db], volumes: [{ ...own, unmovable: 'no other node is available' }] })
  const loop = new VolumeLoop({ store, clock: store.clock, random: systemRandom, logger: silentLogger })
  await loop.start()
  t.after(() => loop.stop())
  await eventually(
    'the reason to go',
    async () => store.view((view) => view.get('volume', own.id)?.unmovable === ''),
    20_000,
  )
})

test('a broken constraint moves a task without data, but never one whose volume has to move first', async () => {
  const bound = service('db', { constraints: ['node.id==b'] })
  const free = service('web', { constraints: ['node.id==b'], sources: [] })
  const tasks = [task(bound, 1, { nodeId: 'a', volumeIds: [own.id] }), task(free, 1, { nodeId: 'a' })]
  const store = await storeWith({ services: [bound, free], tasks, volumes: [own] })
  const departures = store.view((view) => [bound, free].map((each, at) => findDeparture(view, each, tasks[at]!)))
  assert.deepEqual(departures, [undefined, 'constraint'])
})

for (const [what, container, privileged] of [
  ['a plain service', { capabilityAdd: [] }, false],
  ['a privileged service', { privileged: true }, true],
  ['a service with SYS_ADMIN', { capabilityAdd: ['NET_RAW', 'CAP_SYS_ADMIN'] }, true],
] as const)
  test(`a move for ${what} ${privileged ? 'copies' : 'leaves out'} privileged attributes`, async () => {
    const store = await storeWith({ services: [{ ...db, spec: withContainer(db.spec!, container) }], volumes: [own] })
    const move = { id: 'o', nodeId: 'b', automatic: true, nowMs: 1 }
    await store.update((view) => startMove(view, groupOf(view, view.get('volume', own.id)!), move))
    const { kind } = store.view((view) => view.get('volume', own.id)?.operation) ?? {}
    assert.deepEqual(kind, { $case: 'move', value: { automatic: true, privileged } })
  })

const on = (name: string, hostname: string, labels = {}) =>
  service(name, { constraints: [`node.hostname==${hostname}`], labels })
const shared = volume('data@a', { db: [1], backup: [1] })

for (const [what, world, expected] of [
  ['another service keeps it', { services: [on('db', 'b'), on('backup', 'a')], volumes: [shared] }, /needed by backup/],
  ['the other service moves too', { services: [on('db', 'b'), on('backup', 'b')], volumes: [shared] }, undefined],
  [
    'the other service may run anywhere',
    { services: [on('db', 'b'), service('backup')], volumes: [shared] },
    undefined,
  ],
  ['the new constraint is misspelt', { services: [on('db', 'bb')] }, /does not meet the constraints of service db/],
  [
    'the target has one of that name',
    { services: [on('db', 'b')], volumes: [own, volume('data@b')] },
    /another volume/,
  ],
  ['it may not move', { services: [on('db', 'b', { 'essaim.volume.move': 'never' })] }, /=never/],
  ['it is a cache', { services: [on('db', 'bb', { 'essaim.volume.move': 'cache' })] }, undefined],
  ['the constraint stays', { services: [on('db', 'a', { 'essaim.volume.move': 'never' })] }, undefined],
] satisfies [string, World, RegExp | undefined][])
  test(`a change of a service ${expected ? 'strands' : 'does not strand'} its volume if ${what}`, async () => {
    const store = await storeWith({ volumes: [own], ...world })
    assert.match(store.view((view) => describeStranding(view, on('db', 'a').spec, 0)) ?? '', expected ?? /^$/)
  })

test('a volume stays on a drained node for a global service, and for a cache', async () => {
  const mustMove = async (user: Service, slot: number): Promise<boolean> => {
    const store = await storeWith({ nodes: [node('a', { drained: true })], services: [user] })
    return store.view((view) => needsMove(view, volume('data@a', { db: [slot] })))
  }
  const cache = service('db', { labels: { 'essaim.volume.move': 'cache' } })
  assert.deepEqual([await mustMove(db, 1), await mustMove(db, 0), await mustMove(cache, 1)], [true, false, false])
})

for (const [obstacle, volumes, message] of [
  ['a plain container uses it', [{ ...own, hasContainers: true }], /belongs to no service/],
  ['its last move is not confirmed', [volume('data@a', {}, { former: [{ nodeId: 'c' }] })], /is being created, moved/],
  ['the target has a volume of that name', [own, volume('data@b')], /another volume named data/],
] as const)
  test(`a user cannot move a volume if ${obstacle}`, async () => {
    const store = await storeWith({ services: [db], volumes })
    const handlers = volumeHandlers({ store, clock: store.clock, random: systemRandom } as ControlParts)
    const context = { caller: { kind: 'local' }, signal: new AbortController().signal } as const
    await assert.rejects(handlers.moveVolume({ reference: own.id, node: 'b', cancel: false }, context), {
      code: 'volume-unmovable',
      message,
    })
  })
