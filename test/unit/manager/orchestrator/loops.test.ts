/** Complete loops with a real store, for cases that the transcripts do not cover. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Node, NodeState, Service, ServiceStop, Task, TaskState } from '../../../../proto/gen/objects.ts'
import { silentLogger } from '../../../../src/shared/base/logger.ts'
import { seededRandom } from '../../../../src/shared/base/random.ts'
import { createOrchestration } from '../../../../src/manager/orchestrator/index.ts'
import { createStore, type LeaderLoop, type Store } from '../../../../src/manager/store/index.ts'
import { ManualClock, settle } from '../../../kit/manual-clock.ts'
import { MemoryProposer } from '../../../kit/memory-proposer.ts'

interface Kit {
  readonly store: Store
  readonly proposer: MemoryProposer
  readonly clock: ManualClock
  readonly loops: readonly LeaderLoop[]
}

/** `before` is the store of a manager that led before this one. */
async function start(before?: Store, clock = new ManualClock()): Promise<Kit> {
  const firstIndex = before?.view((view) => view.index) ?? 0
  const proposer = new MemoryProposer({ firstIndex })
  const store = createStore({ proposer, clock })
  proposer.attach(store)
  if (before !== undefined) await store.restore(firstIndex, before.snapshot().chunks)
  const programmed = { allProgrammedSince: () => true, onChange: () => () => undefined }
  const loops = createOrchestration({
    store,
    clock: store.clock,
    random: seededRandom(3),
    logger: silentLogger,
    programmed,
  })
  for (const loop of loops) await loop.start()
  return { store, proposer, clock, loops }
}

const web = (replicas: number): Service =>
  Service.fromPartial({
    id: 's',
    spec: { annotations: { name: 'web' }, task: {}, mode: { mode: { $case: 'replicated', value: { replicas } } } },
  })

async function rest(store: Store): Promise<void> {
  for (let before = -1; before !== store.view((view) => view.index);) {
    before = store.view((view) => view.index)
    await settle()
    await settle()
  }
}

async function stopAll(loops: readonly LeaderLoop[]): Promise<void> {
  for (const loop of loops) await loop.stop()
}

test('a large service is created in entries within the size limit, each slot once', async () => {
  const { store, proposer, loops } = await start()
  await store.update((view) => view.create('service', web(1_000)))
  await rest(store)
  const slots = store.view((view) => [...view.tasks({ serviceId: 's' })].map(({ slot }) => slot))
  assert.deepEqual(
    slots.sort((left, right) => left - right),
    Array.from({ length: 1_000 }, (_, at) => at + 1),
  )
  assert.ok(proposer.log.length >= 5)
  await stopAll(loops)
})

test('failed writes are retried without creating duplicates', async () => {
  const { store, proposer, clock, loops } = await start()
  await store.update((view) => view.create('service', web(4)))
  proposer.failure = { error: new Error('no quorum'), commit: false }
  await settle()
  assert.equal(
    store.view((view) => view.count('task')),
    0,
  )
  proposer.failure = { error: new Error('lost leadership'), commit: true }
  await clock.advance(200)
  proposer.failure = undefined
  await clock.advance(200)
  await rest(store)
  assert.equal(
    store.view((view) => view.count('task')),
    4,
  )
  await stopAll(loops)
})

test('a loop that was stopped writes nothing more, and may be started again', async () => {
  const { store, clock, loops } = await start()
  await stopAll(loops)
  await stopAll(loops)
  await store.update((view) => view.create('service', web(2)))
  await clock.advance(1_000)
  assert.equal(
    store.view((view) => view.count('task')),
    0,
  )
  for (const loop of loops) {
    await loop.start()
    await loop.start()
  }
  await rest(store)
  assert.equal(
    store.view((view) => view.count('task')),
    2,
  )
  await stopAll(loops)
  await clock.advance(0)
  assert.equal(clock.pending, 0)
})

test('setting the clock back delays no restart, under this leader or the next', async () => {
  const { store, clock, loops } = await start()
  const running = (of = store): number =>
    of.view(
      (view) =>
        [...view.tasks({ serviceId: 's' })].filter(({ desiredState }) => desiredState === TaskState.RUNNING).length,
    )
  const fails = async (): Promise<void> => {
    await store.update((view) => {
      for (const task of [...view.tasks({ serviceId: 's' })])
        if (task.desiredState === TaskState.RUNNING)
          view.update('task', { ...task, status: { ...task.status!, state: TaskState.FAILED } })
    })
    await rest(store)
    assert.equal(running(), 0)
  }
  await store.update((view) => view.create('service', web(1)))
  await rest(store)
  await fails()
  clock.aheadMs = -3_600_000
  await clock.advance(6_000)
  assert.equal(running(), 1)
  await fails()
  await stopAll(loops)
  const next = await start(store, clock)
  await clock.advance(6_000)
  assert.equal(running(next.store), 1)
  await stopAll(next.loops)
})

test('services with nothing to do are not written', async () => {
  const { store, proposer, clock, loops } = await start()
  await store.update((view) => view.create('service', web(3)))
  await rest(store)
  const entries = proposer.log.length
  await store.update((view) => view.create('node', Node.fromPartial({ id: 'n1', status: { state: 2 } })))
  await clock.advance(60_000)
  assert.equal(proposer.log.length, entries + 1)
  await stopAll(loops)
})

test('tasks of a service that was removed while there was no leader are removed', async () => {
  const { store, loops } = await start()
  await store.update((view) => view.create('service', web(3)))
  await rest(store)
  await stopAll(loops)
  await store.update((view) => view.remove('service', 's'))
  const [first] = store.view((view) => [...view.list('task')])
  assert.equal(first?.desiredState, TaskState.RUNNING)
  for (const loop of loops) await loop.start()
  await rest(store)
  assert.equal(
    store.view((view) => view.count('task')),
    0,
  )
  await stopAll(loops)
})

test('a manager that leads again counts the day until tasks are orphaned from the start', async () => {
  const HOUR_MS = 3_600_000
  const { store, clock, loops } = await start()
  const running = { desiredState: TaskState.RUNNING, status: { state: TaskState.RUNNING } }
  await store.update((view) => {
    view.create('node', Node.fromPartial({ id: 'n', status: { state: NodeState.DOWN } }))
    view.create('service', web(1))
    view.create('task', Task.fromPartial({ id: 't', serviceId: 's', slot: 1, nodeId: 'n', ...running }))
  })
  const stateAfter = async (hours: number): Promise<TaskState | undefined> => {
    await rest(store)
    await clock.advance(hours * HOUR_MS)
    await rest(store)
    return store.view((view) => view.get('task', 't')?.status?.state)
  }
  assert.equal(await stateAfter(23), TaskState.RUNNING)
  // Under another leader, the node may return and fail again. Stopped loops do not see that.
  await stopAll(loops)
  for (const loop of loops) await loop.start()
  assert.equal(await stateAfter(23), TaskState.RUNNING)
  assert.equal(await stateAfter(2), TaskState.ORPHANED)
  await stopAll(loops)
})

test('a stopped replica is not orphaned while it waits for its node, but is once it has been given up', async () => {
  const { store, clock, loops } = await start()
  const stopped = { desiredState: TaskState.READY, status: { state: TaskState.READY }, stop: {}, supervision: {} }
  await store.update((view) => {
    view.create('node', Node.fromPartial({ id: 'n', status: { state: NodeState.DOWN } }))
    view.create('service', { ...web(1), stop: ServiceStop.create({ order: {}, isWhole: true }) })
    view.create('task', Task.fromPartial({ id: 't', serviceId: 's', slot: 1, nodeId: 'n', ...stopped }))
  })
  const readState = async (): Promise<TaskState | undefined> => {
    await rest(store)
    return store.view((view) => view.get('task', 't')?.status?.state)
  }
  await rest(store)
  await clock.advance(25 * 3_600_000)
  assert.equal(await readState(), TaskState.READY)
  await store.update((view) => view.remove('service', 's'))
  assert.equal(await readState(), TaskState.ORPHANED)
  await stopAll(loops)
})
