/** What the leader's real loops do with the tasks of a service that has data. The tests report for the nodes. */
import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import {
  Cluster,
  Node,
  NodeAvailability,
  NodeState,
  RestartCondition,
  Service,
  Task,
  TaskState,
  type DeepPartial,
} from '../../../../proto/gen/objects.ts'
import { createOrchestration, newTask } from '../../../../src/manager/orchestrator/index.ts'
import { maybeRevive } from '../../../../src/manager/task-rules/revival.ts'
import { silentLogger } from '../../../../src/shared/base/logger.ts'
import { seededRandom } from '../../../../src/shared/base/random.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'
import { node, service, storeWith, task, volume, type World } from '../volumes/world.ts'

const { ASSIGNED, READY, RUNNING, COMPLETE, SHUTDOWN, FAILED } = TaskState
const HOUR_MS = 3_600_000

const db = service('db')
const DATA = volume('data@a', { db: [1] })
const SUPERVISED = { ...db, behavesAsInCompose: true, followsFile: true }
const SERVER = { supervision: { isServer: true } }

/** Returns a task of slot 1 that has the volume `DATA` on node a. */
const onData = (of: Service, more: DeepPartial<Task> = {}): Task =>
  task(of, 1, { id: 'old', nodeId: 'a', volumeIds: [DATA.id], exclusive: true, ...more })

async function lead(t: TestContext, world: World) {
  const clock = new ManualClock()
  const store = await storeWith({ clock, volumes: [DATA], ...world })
  const programmed = { allProgrammedSince: () => true, onChange: () => () => undefined }
  const loops = createOrchestration({ store, clock, random: seededRandom(1), logger: silentLogger, programmed })
  for (const loop of loops) await loop.start()
  t.after(() => Promise.all(loops.map((loop) => loop.stop())))
  await clock.advance(20_000)
  const get = (id: string) => store.view((view) => view.get('task', id))
  return {
    clock,
    store,
    get,
    /** Returns the tasks that are meant to run. */
    listWanted: () =>
      store.view((view) => [...view.list('task')]).filter(({ desiredState }) => desiredState <= COMPLETE),
    async report(id: string, status: DeepPartial<Task['status']>): Promise<void> {
      await store.update((view) => view.update('task', Task.create({ ...get(id), status })))
      await clock.advance(1_000)
    },
  }
}

const toIds = (tasks: readonly Task[]): readonly string[] => tasks.map(({ id }) => id)

test('a task on a node with a hung disk is displaced, unless its data is on that node', async (t) => {
  const hung = Node.create({
    ...node('a'),
    status: { state: NodeState.READY, conditions: { items: [{ kind: 'disk-hung' }] } },
  })
  const world = { nodes: [hung], services: [db] }
  const status = { state: ASSIGNED }
  const bound = await lead(t, { ...world, tasks: [onData(db, { status })] })
  assert.deepEqual(toIds(bound.listWanted()), ['old'])
  const free = await lead(t, { ...world, volumes: [], tasks: [onData(db, { status, volumeIds: [] })] })
  assert.notDeepEqual(toIds(free.listWanted()), ['old'])
})

test('a service with volumes gives up its highest slot, although another one is not serving', async (t) => {
  const tasks = [task(db, 1, { nodeId: 'a', status: { state: ASSIGNED } }), task(db, 2, { nodeId: 'b' })]
  const { listWanted } = await lead(t, { services: [db], tasks })
  assert.deepEqual(
    listWanted().map(({ slot }) => slot),
    [1],
  )
})

test('a new task of a stopped service is only prepared', () => {
  const stopped = Service.create({ ...SUPERVISED, stop: { isWhole: true, order: { id: 'stop' } } })
  const place = { slot: 1, nodeId: '', containment: undefined, cluster: undefined }
  const start = { desiredState: RUNNING, startAfterMs: 0, nowMs: 0 }
  assert.equal(newTask({ service: stopped, ...place, ...start, random: seededRandom(1) }).desiredState, READY)
})

test('a service whose replicas have their own names also gives up its highest slot', async (t) => {
  const named = Service.create({ ...service('db', { sources: [] }), identities: {} })
  const tasks = [task(named, 1, { nodeId: 'a', status: { state: ASSIGNED } }), task(named, 2, { nodeId: 'b' })]
  const { listWanted } = await lead(t, { services: [named], tasks })
  assert.deepEqual(
    listWanted().map(({ slot }) => slot),
    [1],
  )
})

const GLOBAL = Service.create({ ...db, spec: { ...db.spec, mode: { mode: { $case: 'global', value: {} } } } })

for (const [what, of, slot] of [
  ['a replica with a volume', db, 1],
  ['a global replica', GLOBAL, 0],
] as const)
  test(`${what} is stopped for a planned reboot, and keeps its container`, async (t) => {
    const nodes = [{ ...node('a'), plannedReboot: {} }]
    const isGlobal = slot === 0
    const tasks = [onData(of, { ...SERVER, slot, ...(isGlobal && { volumeIds: [] }) })]
    const { get } = await lead(t, { nodes, services: [of], tasks, ...(isGlobal && { volumes: [] }) })
    assert.equal(get('old')?.stop?.id, 'reboot')
  })

const RUNS_ONCE = Service.create({
  ...db,
  spec: { ...db.spec, task: { ...db.spec?.task, restart: { condition: RestartCondition.NONE } } },
})
const MOVING = volume('data@a', { db: [1] }, { operation: { id: 'move', nodeId: 'b' } })

test('a task that nothing would replace keeps running on a drained node, until its volume moves', async (t) => {
  const world = { nodes: [node('a', { drained: true })], services: [RUNS_ONCE], tasks: [onData(RUNS_ONCE)] }
  assert.deepEqual(toIds((await lead(t, world)).listWanted()), ['old'])
})

test('a task that has ended permanently does not run again because its volume moves', async (t) => {
  const tasks = [onData(RUNS_ONCE, { status: { state: FAILED } })]
  const { listWanted } = await lead(t, { services: [RUNS_ONCE], tasks, volumes: [MOVING] })
  assert.deepEqual(listWanted(), [])
})

test('a command that has begun its only run does not begin again because its volume moves', async (t) => {
  const supervision = { condition: RestartCondition.NONE }
  const tasks = [onData(RUNS_ONCE, { supervision, status: { state: RUNNING, process: {} } })]
  const { listWanted } = await lead(t, { services: [RUNS_ONCE], tasks, volumes: [MOVING] })
  assert.deepEqual(
    toIds(listWanted()).filter((id) => id !== 'old'),
    [],
  )
})

for (const [what, data, stays] of [
  ['its volume is still there', DATA, true],
  ['its volume has been restored on another node', { ...DATA, nodeId: 'b' }, false],
] as const)
  test(`a global task ${stays ? 'continues' : 'does not continue'} when its node returns, if ${what}`, async (t) => {
    const nodes = [node('a', { state: NodeState.DOWN })]
    const { get } = await lead(t, { nodes, services: [GLOBAL], tasks: [onData(GLOBAL, { slot: 0 })], volumes: [data] })
    assert.equal(get('old')?.desiredState, stays ? RUNNING : SHUTDOWN)
  })

test('a short history keeps a task that is still stopping, so that its successor waits for it', async (t) => {
  const { store, clock, get, listWanted } = await lead(t, { services: [db], tasks: [onData(db)] })
  await store.update((view) => {
    const cluster = view.cluster()!
    view.update('cluster', Cluster.create({ ...cluster, spec: { taskHistoryLimit: 1 } }))
    view.update('task', { ...get('old')!, desiredState: SHUTDOWN, terminatingSinceMs: clock.wallMs() })
    view.create('task', onData(db, { id: 'new', desiredState: READY, status: { state: READY } }))
  })
  await clock.advance(1_000)
  assert.equal(get('old')?.status?.state, RUNNING)
  assert.deepEqual(
    listWanted().map(({ desiredState }) => desiredState),
    [READY],
  )
})

test('a node that has returned in between gets a whole day before its tasks are orphaned', async (t) => {
  const { store, clock, get } = await lead(t, { services: [db], tasks: [onData(db)] })
  for (const state of [NodeState.DOWN, NodeState.READY, NodeState.DOWN]) {
    await store.update((view) => view.update('node', { ...node('a', { state }), meta: view.get('node', 'a')?.meta }))
    await clock.advance(1_000)
    await clock.advance(13 * HOUR_MS)
  }
  assert.equal(get('old')?.status?.state, RUNNING)
})

const ENDED = { ...SERVER, desiredState: SHUTDOWN, isRevivable: true, status: { state: COMPLETE } }

test('a container that has ended can still be started after its node was down for a day', async (t) => {
  const world = { nodes: [node('a', { state: NodeState.DOWN })], services: [RUNS_ONCE] }
  const { clock, get } = await lead(t, { ...world, tasks: [onData(RUNS_ONCE, ENDED)] })
  await clock.advance(25 * HOUR_MS)
  assert.equal(get('old')?.status?.state, COMPLETE)
})

test('a stopped global replica keeps its container while its node is down, although its service has changed', async (t) => {
  const stop = { isWhole: true, order: { id: 'stop' } }
  const spec = { ...GLOBAL.spec, task: { ...GLOBAL.spec?.task, forceUpdate: 1 } }
  const changed = Service.create({ ...GLOBAL, spec, specVersion: 2, stop })
  const stopped = onData(GLOBAL, {
    ...SERVER,
    slot: 0,
    stop: stop.order,
    desiredState: READY,
    status: { state: READY },
  })
  const nodes = [node('a', { state: NodeState.DOWN })]
  const { get } = await lead(t, { nodes, services: [changed], tasks: [stopped] })
  assert.equal(get('old')?.desiredState, READY)
})

test('a paused node keeps no global replica once a release has migrated beyond its stopped one', async (t) => {
  const spec = { ...GLOBAL.spec, task: service('db', { sources: ['data', 'logs'] }).spec?.task }
  const released = Service.create({ ...GLOBAL, spec, specVersion: 2, unverified: { specVersion: 2 } })
  const stopped = onData(GLOBAL, {
    ...SERVER,
    slot: 0,
    stop: { id: 'stop' },
    desiredState: READY,
    status: { state: READY },
  })
  const nodes = [Node.create({ ...node('a'), spec: { availability: NodeAvailability.PAUSE } })]
  const { listWanted } = await lead(t, { nodes, services: [released], tasks: [stopped] })
  assert.deepEqual(toIds(listWanted().filter(({ nodeId }) => nodeId === 'a')), [])
})

const REVIVALS: readonly (readonly [string, World, boolean])[] = [
  ['with its volume', {}, true],
  ['after its volume was removed', { volumes: [] }, false],
  ['on a node that is down', { nodes: [node('a', { state: NodeState.DOWN })] }, false],
  ['while it is being removed', { tasks: [onData(db, { ...ENDED, desiredState: TaskState.REMOVE })] }, false],
  [
    'beside a task that was created before its end',
    { tasks: [onData(db, { ...ENDED, status: { state: COMPLETE, appliedAtMs: 2e12 } }), onData(db, { id: 'new' })] },
    false,
  ],
]

for (const [when, world, isRevived] of REVIVALS)
  test(`a container that has ended ${isRevived ? 'starts' : 'does not start'} again ${when}`, async () => {
    const tasks = [onData(db, { ...ENDED, status: { state: COMPLETE, appliedAtMs: 2e12 } })]
    const store = await storeWith({ services: [db], volumes: [DATA], tasks, ...world })
    assert.equal(await store.update((view) => maybeRevive(view, view.get('task', 'old')!)), isRevived)
  })

const POSTGRES = { container: { database: 'postgres' } }
const PLACE = { kind: 'postgres', source: 'data', path: '/data', version: '16', slot: 1, nodeId: 'a' }

test('a task becomes a server as soon as its node finds a database in it', async (t) => {
  const { get, report } = await lead(t, { services: [SUPERVISED], tasks: [onData(db, { supervision: {} })] })
  assert.equal(get('old')?.supervision?.isServer, false)
  await report('old', { state: RUNNING, ...POSTGRES })
  assert.equal(get('old')?.supervision?.isServer, true)
})

test('a task learns of its database at its start, if the report of the files has overtaken its status', async (t) => {
  const services = [Service.create({ ...SUPERVISED, data: { places: [PLACE] } })]
  const tasks = [onData(db, { ...SERVER, status: { state: READY, ...POSTGRES } })]
  const { get, report } = await lead(t, { services, tasks })
  assert.equal(get('old')?.earlierDatabase, undefined)
  await report('old', { state: RUNNING, ...POSTGRES })
  assert.equal(get('old')?.earlierDatabase?.version, '16')
})
