import assert from 'node:assert/strict'
import { mkdtemp } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import type { LogsReply } from '../../../proto/gen/control.ts'
import type { DispatcherFrame } from '../../../proto/gen/dispatcher.ts'
import { NodeState, TaskState, TaskStatus } from '../../../proto/gen/objects.ts'
import { FEATURE_LEVEL } from '../../../src/shared/base/feature-level.ts'
import { AgentStore } from '../../../src/worker/state/agent-store.ts'
import { dispatcherClient } from '../../../src/worker/agent/connection.ts'
import { ManagerGroup } from '../../kit/manager-group.ts'
import { TestAgent } from '../../kit/test-agent.ts'
import { eventually } from '../../kit/cluster.ts'
import { settle } from '../../kit/manual-clock.ts'

const LIMIT = { timeout: 20_000 }

test(
  'a task that is assigned in the store reaches its agent, and its status comes back into the store',
  LIMIT,
  async () => {
    await using group = await ManagerGroup.start(1)
    await group.addNode('w1')
    await using agent = await TestAgent.start(group, 'w1')
    const node = await group.node('w1', (value) => value?.status?.state === NodeState.READY)
    assert.equal(node?.description?.hostname, 'w1')
    assert.deepEqual(node.status, {
      state: NodeState.READY,
      message: '',
      address: '127.0.0.1',
      restartGraceMs: 0,
      conditions: undefined,
    })

    await group.addTask({ id: 't1', nodeId: 'w1' })
    const task = await group.task('t1', (value) => value?.status?.state === TaskState.RUNNING)
    assert.equal(task?.status?.container?.containerId, 'c-t1')
    assert.equal(task.status.appliedBy, 'w1')
    assert.ok(agent.executor.isRunning('t1'))

    agent.executor.exit('t1', { exitCode: 1, error: '' })
    const failed = await group.task('t1', (value) => value?.status?.state === TaskState.FAILED)
    assert.equal(failed?.status?.error, 'task: non-zero exit (1)')
    assert.equal(failed.status.container?.exitCode, 1)
  },
)

test('agents of every manager are served from its own store, and their statuses reach the leader', LIMIT, async () => {
  await using group = await ManagerGroup.start(3)
  await group.addNode('w2')
  await group.addNode('w3')
  await using second = await TestAgent.start(group, 'w2', { managers: [2] })
  await using third = await TestAgent.start(group, 'w3', { managers: [3] })
  await group.node('w2', (node) => node?.status?.state === NodeState.READY)
  await group.node('w3', (node) => node?.status?.state === NodeState.READY)
  assert.equal(second.worker.manager()?.nodeId, 'm2')
  await group.addTask({ id: 't2', nodeId: 'w2' })
  await group.addTask({ id: 't3', nodeId: 'w3' })
  await group.task('t2', (task) => task?.status?.state === TaskState.RUNNING)
  await group.task('t3', (task) => task?.status?.state === TaskState.RUNNING)
  assert.deepEqual(third.executor.containers, ['t3'])
})

test('a change of leader ends no session, and what was reported meanwhile arrives', LIMIT, async () => {
  await using group = await ManagerGroup.start(3)
  await group.addNode('w1')
  await using agent = await TestAgent.start(group, 'w1', { managers: [2] })
  await group.addTask({ id: 't1', nodeId: 'w1' })
  await group.task('t1', (task) => task?.status?.state === TaskState.RUNNING)
  const sessions = group.manager(2).dispatcher.sessionNodes()

  group.lead(undefined)
  agent.executor.exit('t1', { exitCode: 3, error: '' })
  group.lead(group.manager(3))
  const task = await group.task('t1', (value) => value?.status?.state === TaskState.FAILED)
  assert.equal(task?.status?.error, 'task: non-zero exit (3)')
  assert.deepEqual(group.manager(2).dispatcher.sessionNodes(), sessions)
  assert.equal(agent.worker.manager()?.nodeId, 'm2')
})

test('when its manager dies, an agent continues with another and its tasks run on', LIMIT, async () => {
  await using group = await ManagerGroup.start(3)
  await group.addNode('w1')
  await using agent = await TestAgent.start(group, 'w1', { managers: [2] })
  await group.addTask({ id: 't1', nodeId: 'w1' })
  await group.task('t1', (task) => task?.status?.state === TaskState.RUNNING)
  await group.manager(2).stop()
  await group.addTask({ id: 't2', nodeId: 'w1', slot: 2 })
  await group.task('t2', (task) => task?.status?.state === TaskState.RUNNING)
  assert.ok(agent.executor.isRunning('t1'))
  assert.equal(agent.executor.calls.filter((call) => call === 'start t1').length, 1)
  assert.notEqual(agent.worker.manager()?.nodeId, 'm2')
})

test('an agent leaves a manager without a leader for one that has one', LIMIT, async () => {
  await using group = await ManagerGroup.start(2, { leaderlessAfterMs: 100 })
  await group.addNode('w1')
  await using agent = await TestAgent.start(group, 'w1', { managers: [2] })
  await group.node('w1', (node) => node?.status?.state === NodeState.READY)
  group.manager(2).follow(undefined)
  await group.addTask({ id: 't1', nodeId: 'w1' })
  await group.task('t1', (task) => task?.status?.state === TaskState.RUNNING)
  assert.equal(agent.worker.manager()?.nodeId, 'm1')
})

test('a silent node becomes down after the timeout, and ready with its next heartbeat', LIMIT, async () => {
  await using group = await ManagerGroup.start(1, { heartbeatMs: 100, downAfterMs: 600, unknownAfterMs: 300 })
  await group.addNode('w1')
  const agent = await TestAgent.start(group, 'w1')
  await group.node('w1', (node) => node?.status?.state === NodeState.READY)
  await agent[Symbol.asyncDispose]()
  const down = await group.node('w1', (node) => node?.status?.state === NodeState.DOWN)
  assert.equal(down?.status?.message, 'heartbeat failure')
  await using again = await TestAgent.start(group, 'w1')
  await group.addTask({ id: 't1', nodeId: again.nodeId })
  await group.node('w1', (node) => node?.status?.state === NodeState.READY)
  await group.task('t1', (task) => task?.status?.state === TaskState.RUNNING)
  assert.equal(again.worker.node()?.id, 'w1')
})

test('only a node that announces its restart stays ready during it, under any leader', LIMIT, async () => {
  await using group = await ManagerGroup.start(3, {
    heartbeatMs: 100,
    downAfterMs: 600,
    massDownAfterMs: 600,
    unknownAfterMs: 300,
  })
  for (const id of ['w1', 'w2', 'w3']) await group.addNode(id)
  const first = await TestAgent.start(group, 'w1', { managers: [2] })
  const second = await TestAgent.start(group, 'w2', { managers: [3] })
  await using third = await TestAgent.start(group, 'w3', { managers: [3] })
  for (const { nodeId } of [first, second, third])
    await group.node(nodeId, (node) => node?.status?.state === NodeState.READY)
  await first.worker.announceRestart(30_000)
  await first[Symbol.asyncDispose]()
  const away = await group.node('w1', (node) => node?.status?.message === 'restarting')
  assert.deepEqual(away?.status, {
    state: NodeState.UNKNOWN,
    message: 'restarting',
    address: '127.0.0.1',
    restartGraceMs: 30_000,
    conditions: undefined,
  })
  // Both nodes are silent for longer than either leader waits for a node that vanished without notice.
  await second[Symbol.asyncDispose]()
  await group.node('w2', (node) => node?.status?.state === NodeState.DOWN)
  assert.equal((await group.node('w1', () => true))?.status?.state, NodeState.UNKNOWN)
  group.lead(group.manager(3))
  await third[Symbol.asyncDispose]()
  await group.node('w3', (node) => node?.status?.state === NodeState.DOWN)
  assert.equal((await group.node('w1', () => true))?.status?.state, NodeState.UNKNOWN)
  await using again = await TestAgent.start(group, 'w1', { managers: [2] })
  const back = await group.node(again.nodeId, (node) => node?.status?.state === NodeState.READY)
  assert.deepEqual(back?.status, {
    state: NodeState.READY,
    message: '',
    address: '127.0.0.1',
    restartGraceMs: 0,
    conditions: undefined,
  })
})

test(
  'a node that does not return from a restart is down after a grace period that the leader limits',
  LIMIT,
  async () => {
    await using group = await ManagerGroup.start(1, { heartbeatMs: 100, downAfterMs: 300, unknownAfterMs: 200 })
    await group.addNode('w1')
    const agent = await TestAgent.start(group, 'w1')
    await group.node('w1', (node) => node?.status?.state === NodeState.READY)
    await agent.worker.announceRestart(1)
    await agent[Symbol.asyncDispose]()
    await group.node('w1', (node) => node?.status?.state === NodeState.DOWN)
  },
)

test('a heartbeat thread keeps a node alive', LIMIT, async () => {
  await using group = await ManagerGroup.start(1)
  await group.addNode('w1')
  await using agent = await TestAgent.start(group, 'w1', { thread: true })
  await group.addTask({ id: 't1', nodeId: 'w1' })
  await group.task('t1', (task) => task?.status?.state === TaskState.RUNNING)
  assert.equal(agent.worker.liveTasks(), 1)
})

test('a removed node is cut off, and no task of it is served', LIMIT, async () => {
  await using group = await ManagerGroup.start(2)
  await group.addNode('w1')
  await using agent = await TestAgent.start(group, 'w1', { managers: [2] })
  await group.node('w1', (node) => node?.status?.state === NodeState.READY)
  await group.write((view) => {
    view.remove('node', 'w1')
  })
  assert.deepEqual(group.manager(2).dispatcher.sessionNodes(), [])
  assert.equal(agent.executor.containers.length, 0)
})

test('the status of another node is refused', LIMIT, async () => {
  await using group = await ManagerGroup.start(1)
  await group.addNode('w1')
  await group.addNode('w2')
  await using honest = await TestAgent.start(group, 'w1')
  await using other = await TestAgent.start(group, 'w2')
  await group.addTask({ id: 't1', nodeId: 'w1' })
  await group.task('t1', (task) => task?.status?.state === TaskState.RUNNING)
  const client = dispatcherClient(group.manager(1).address, await group.credentials('w2', 'worker'))
  const stream = client.session()
  const acknowledged = new Promise<void>((resolve, reject) => {
    stream.on('data', (frame: DispatcherFrame) => {
      if (frame.frame?.$case === 'statusAck') resolve()
    })
    stream.on('error', reject)
  })
  acknowledged.catch(() => undefined)
  stream.write({
    frame: {
      $case: 'hello',
      value: { description: undefined, seenStoreIndex: 0, featureLevel: FEATURE_LEVEL },
    },
  })
  const status = TaskStatus.fromPartial({ state: TaskState.FAILED, error: 'forged' })
  stream.write({ frame: { $case: 'statuses', value: { sequence: 1, updates: [{ taskId: 't1', status }] } } })
  await acknowledged
  client.close()
  assert.equal(
    group.leader.store.view((view) => view.get('task', 't1')?.status?.state),
    TaskState.RUNNING,
  )
  assert.ok(honest.executor.isRunning('t1') && other.executor.containers.length === 0)
})

test('logs of tasks come from the agents of all managers, and a missing node is named', LIMIT, async () => {
  await using group = await ManagerGroup.start(3)
  for (const node of ['w1', 'w2', 'w3']) await group.addNode(node)
  await using first = await TestAgent.start(group, 'w1', { managers: [1] })
  await using second = await TestAgent.start(group, 'w2', { managers: [2] })
  await group.addTask({ id: 't1', nodeId: 'w1' })
  await group.addTask({ id: 't2', nodeId: 'w2', slot: 2 })
  await group.addTask({ id: 't3', nodeId: 'w3', slot: 3, status: { state: TaskState.RUNNING } })
  await group.task('t1', (task) => task?.status?.state === TaskState.RUNNING)
  await group.task('t2', (task) => task?.status?.state === TaskState.RUNNING)
  first.executor.log('t1', 'one\n', 1_700_000_000_000_000_000n)
  second.executor.log('t2', 'two\n', 1_700_000_000_000_000_000n)
  const replies: LogsReply[] = []
  await group
    .manager(3)
    .broker.logs(
      { serviceIds: ['web'], taskIds: [], options: undefined },
      { write: (reply) => Promise.resolve(void replies.push(reply)) },
      { signal: AbortSignal.timeout(LIMIT.timeout) },
    )
  const lines = replies
    .flatMap((reply) => reply.lines.map((line) => `${line.taskId} ${line.nodeId} ${line.data.toString()}`))
    .sort()
  assert.deepEqual(lines, ['t1 w1 one\n', 't2 w2 two\n'])
  assert.deepEqual(
    replies.flatMap((reply) => reply.missing),
    [{ taskId: 't3', nodeId: 'w3', reason: 'node w3 is not available' }],
  )
})

test(
  'a worker that restarts without any manager takes its tasks up again, and reports when one is back',
  LIMIT,
  async () => {
    const dataRoot = await mkdtemp(join(tmpdir(), 'essaim-restart-'))
    await using group = await ManagerGroup.start(1)
    await group.addNode('w1')
    await group.addTask({ id: 't1', nodeId: 'w1' })
    const first = await TestAgent.start(group, 'w1', { dataRoot })
    await group.task('t1', (task) => task?.status?.state === TaskState.RUNNING)
    await first.worker.stop()
    assert.ok(first.executor.isRunning('t1'))

    group
      .manager(1)
      .dispatcher.stop()
      .catch(() => undefined)
    const second = await TestAgent.start(group, 'w1', { dataRoot, executor: first.executor })
    assert.equal(second.worker.liveTasks(), 1)
    assert.equal(first.executor.calls.filter((call) => call === 'start t1').length, 1)
    first.executor.exit('t1', { exitCode: 5, error: '' })
    await group.manager(1).dispatcher.start()
    const task = await group.task('t1', (value) => value?.status?.state === TaskState.FAILED)
    assert.equal(task?.status?.error, 'task: non-zero exit (5)')
    await second[Symbol.asyncDispose]()
  },
)

test('a node that leaves ends its tasks and forgets everything', LIMIT, async () => {
  const dataRoot = await mkdtemp(join(tmpdir(), 'essaim-leave-'))
  await using group = await ManagerGroup.start(1)
  await group.addNode('w1')
  await group.addTask({ id: 't1', nodeId: 'w1' })
  const agent = await TestAgent.start(group, 'w1', { dataRoot })
  await group.task('t1', (task) => task?.status?.state === TaskState.RUNNING)
  await agent.worker.leave()
  await agent.worker.stop()
  assert.deepEqual(agent.executor.containers, [])
  assert.equal(agent.plane.state, undefined)
  const store = new AgentStore(join(dataRoot, 'worker'))
  assert.equal((await store.open('w1')).items.tasks.size, 0)
  await store.close()
  await agent[Symbol.asyncDispose]()
})

test('a task starts only after a leader has confirmed the assignments of its node', LIMIT, async () => {
  await using group = await ManagerGroup.start(1)
  await group.addNode('w1')
  await group.addTask({ id: 'desired', nodeId: 'w1' })
  group.lead(undefined)
  await using agent = await TestAgent.start(group, 'w1')
  await eventually('the task to be prepared', async () => agent.executor.containers.length === 1)
  // A task that is prepared would start within the same turn of the event loop.
  await settle()
  assert.ok(!agent.executor.isRunning('desired'))
  group.lead(group.manager(1))
  await group.task('desired', (task) => task?.status?.state === TaskState.RUNNING)
})
