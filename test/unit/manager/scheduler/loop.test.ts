/** The loop between the scheduler's core and the store, when writing decisions fails. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { NodeState, TaskState, type Node, type Task } from '../../../../proto/gen/objects.ts'
import { EssaimError } from '../../../../src/shared/base/errors.ts'
import { silentLogger } from '../../../../src/shared/base/logger.ts'
import { createScheduler } from '../../../../src/manager/scheduler/index.ts'
import { createStore, type LeaderLoop, type Store } from '../../../../src/manager/store/index.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'
import { MemoryProposer } from '../../../kit/memory-proposer.ts'
import { makeNode, makeService, makeTask } from './builders.ts'

interface Bench {
  readonly store: Store
  readonly clock: ManualClock
  readonly proposer: MemoryProposer
  readonly scheduler: LeaderLoop
}

async function bench(...nodes: readonly Node[]): Promise<Bench> {
  const clock = new ManualClock()
  const proposer = new MemoryProposer()
  const store = createStore({ proposer, clock })
  proposer.attach(store)
  await store.update((view) => {
    view.create('service', makeService('service', 3))
    for (const node of nodes) view.create('node', node)
  })
  const scheduler = createScheduler({ store, clock, logger: silentLogger })
  return { store, clock, proposer, scheduler }
}

const turns = async (): Promise<void> => {
  for (let turn = 0; turn < 20; turn += 1) await new Promise((resolve) => setImmediate(resolve))
}
const task = ({ store }: Bench, id: string): Task | undefined => store.view((view) => view.get('task', id))
const add = ({ store }: Bench, ...tasks: readonly Task[]): Promise<void> =>
  store.update((view) => {
    for (const item of tasks) view.create('task', item)
  })

test('tasks that waited before the start and tasks that come later are assigned', async () => {
  const it = await bench(makeNode('a'), makeNode('b'))
  await add(it, makeTask('t1'))
  await it.scheduler.start()
  await it.scheduler.start()
  await turns()
  await add(it, makeTask('t2'))
  await turns()
  assert.deepEqual(
    ['t1', 't2'].map((id) => [task(it, id)?.status?.state, task(it, id)?.status?.message]),
    [
      [TaskState.ASSIGNED, 'scheduler assigned task to node'],
      [TaskState.ASSIGNED, 'scheduler assigned task to node'],
    ],
  )
  await it.scheduler.stop()
})

test('decisions that were dropped are made again', async () => {
  const it = await bench(makeNode('a', { cpus: 1 }))
  await it.scheduler.start()
  await add(it, makeTask('t1', { cpus: 1 }))
  it.proposer.failure = {
    error: new EssaimError({ class: 'unavailable', code: 'proposal-dropped', message: 'dropped' }),
    commit: false,
  }
  await turns()
  assert.equal(task(it, 't1')?.status?.state, TaskState.PENDING)
  it.proposer.failure = undefined
  await it.clock.advance(100)
  await turns()
  assert.equal(task(it, 't1')?.nodeId, 'a')
  await it.scheduler.stop()
})

test('a decision that was written although its response was lost is counted once', async () => {
  const it = await bench(makeNode('a', { cpus: 2 }))
  await it.scheduler.start()
  await add(it, makeTask('t1', { cpus: 1 }))
  it.proposer.failure = {
    error: new EssaimError({ class: 'unavailable', code: 'lost-leadership', message: 'lost' }),
    commit: true,
  }
  await turns()
  it.proposer.failure = undefined
  await add(it, makeTask('t2', { cpus: 1 }), makeTask('t3', { cpus: 1 }))
  await it.clock.advance(100)
  await turns()
  const states = ['t1', 't2', 't3'].map((id) => task(it, id)?.status?.state)
  assert.deepEqual(states, [TaskState.ASSIGNED, TaskState.ASSIGNED, TaskState.PENDING])
  assert.equal(task(it, 't3')?.status?.error, 'no suitable node (insufficient CPU on 1 node)')
  await it.scheduler.stop()
})

test('a new leader still avoids a node on which the service failed in the last five minutes', async () => {
  const it = await bench(makeNode('a'), makeNode('b'))
  await it.clock.advance(1_000_000)
  const failedMs = it.clock.wallMs()
  const failed = Array.from({ length: 5 }, (_, at) => makeTask(`old${at}`, { node: 'a', state: TaskState.FAILED }))
  await add(
    it,
    ...failed.map((old) => ({
      ...old,
      desiredState: TaskState.SHUTDOWN,
      status: { ...(old.status as NonNullable<Task['status']>), appliedAtMs: failedMs },
    })),
  )
  await it.clock.advance(299_000)
  await it.scheduler.start()
  await add(it, makeTask('t1'), makeTask('t2'))
  await turns()
  assert.deepEqual(
    ['t1', 't2'].map((id) => task(it, id)?.nodeId),
    ['b', 'b'],
  )
  await it.scheduler.stop()
  await it.clock.advance(2_000)
  await it.scheduler.start()
  await add(it, makeTask('t3'))
  await turns()
  assert.equal(task(it, 't3')?.nodeId, 'a')
  await it.scheduler.stop()
})

test('a node that went down between decision and entry gets nothing', async () => {
  const it = await bench(makeNode('a'), makeNode('b', { down: true }))
  await it.scheduler.start()
  const down = it.store.update((view) => {
    view.create('task', makeTask('t1'))
    const node = view.get('node', 'a') as Node
    view.update('node', { ...node, status: { ...(node.status as NonNullable<Node['status']>), state: NodeState.DOWN } })
  })
  await down
  await turns()
  assert.equal(task(it, 't1')?.nodeId, '')
  assert.equal(task(it, 't1')?.status?.error, 'no suitable node (2 nodes not available for new tasks)')
  await it.scheduler.stop()
})

test('a reason that changes is written again, but at most every five seconds', async () => {
  const it = await bench(makeNode('a', { cpus: 1 }))
  await it.scheduler.start()
  await add(it, makeTask('t1', { cpus: 8 }))
  await turns()
  const reason = (): string | undefined => task(it, 't1')?.status?.error
  assert.equal(reason(), 'no suitable node (insufficient CPU on 1 node)')
  await it.store.update((view) => view.create('node', makeNode('b', { cpus: 1 })))
  await turns()
  assert.equal(reason(), 'no suitable node (insufficient CPU on 1 node)')
  await it.clock.advance(5_000)
  await turns()
  assert.equal(reason(), 'no suitable node (insufficient CPU on 2 nodes)')
  await it.scheduler.stop()
})

test('a loop that stopped decides no more', async () => {
  const it = await bench(makeNode('a'))
  await it.scheduler.start()
  await it.scheduler.stop()
  await it.scheduler.stop()
  await add(it, makeTask('t1'))
  await turns()
  assert.equal(task(it, 't1')?.status?.state, TaskState.PENDING)
})

test('a loop can be stopped while it writes a decision', async () => {
  const it = await bench(makeNode('a'))
  await it.scheduler.start()
  await add(it, makeTask('t1'))
  it.proposer.failure = {
    error: new EssaimError({ class: 'unavailable', code: 'lost-leadership', message: 'lost' }),
    commit: false,
  }
  await it.scheduler.stop()
  await turns()
  assert.equal(task(it, 't1')?.nodeId, '')
})
