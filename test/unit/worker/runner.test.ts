import assert from 'node:assert/strict'
import { test } from 'node:test'
import { TaskState, type Task, type TaskStatus } from '../../../proto/gen/objects.ts'
import { AttachmentTasks } from '../../../src/worker/tasks/attachment.ts'
import { TaskSet } from '../../../src/worker/tasks/task-set.ts'
import { FakeExecutor, type FakeBehaviour } from '../../kit/fake-executor.ts'
import { ManualClock, settle } from '../../kit/manual-clock.ts'
import { assignedTask } from '../../kit/manager-group.ts'
import { createBasics } from '../../kit/basics.ts'

const S = TaskState

function setUp(
  behaviour: FakeBehaviour = {},
  clock = new ManualClock(),
): {
  readonly executor: FakeExecutor
  readonly tasks: TaskSet
  readonly reported: { readonly id: string; readonly status: TaskStatus }[]
  states(id: string): readonly TaskState[]
} {
  const reported: { id: string; status: TaskStatus }[] = []
  const executor = new FakeExecutor(behaviour)
  const tasks = new TaskSet(
    {
      ...createBasics(clock),
      nodeId: 'w1',
      mayStart: () => Promise.resolve(),
      store: () => Promise.resolve(),
      hasManager: () => true,
      report: (id, status) => void reported.push({ id, status }),
      attachments: new AttachmentTasks(),
      networkSettled: () => Promise.resolve(),
    },
    executor,
  )
  return {
    executor,
    tasks,
    reported,
    states: (id) => reported.filter((report) => report.id === id).map((report) => report.status.state),
  }
}

const withDesired = (task: Task, desiredState: TaskState): Task => ({ ...task, desiredState })

test('a task goes through its states one by one', async () => {
  const { tasks, states, executor } = setUp()
  tasks.put(assignedTask({ id: 't1', nodeId: 'w1' }))
  await settle()
  assert.deepEqual(states('t1'), [S.ACCEPTED, S.PREPARING, S.READY, S.STARTING, S.RUNNING])
  executor.exit('t1', { exitCode: 0, error: '' })
  await settle()
  assert.equal(states('t1').at(-1), S.COMPLETE)
})

test('a task names its container before it runs', async () => {
  const { tasks, reported } = setUp()
  tasks.put(assignedTask({ id: 't1', nodeId: 'w1' }))
  await settle()
  assert.equal(reported.find(({ status }) => status.state === S.STARTING)?.status.container?.containerId, 'c-t1')
})

test('a replacement stays READY until it is to run', async () => {
  const { tasks, states } = setUp()
  const task = assignedTask({ id: 't1', nodeId: 'w1', desiredState: S.READY })
  tasks.put(task)
  await settle()
  assert.equal(states('t1').at(-1), S.READY)
  tasks.put(withDesired(task, S.RUNNING))
  await settle()
  assert.equal(states('t1').at(-1), S.RUNNING)
})

test('an image that does not exist rejects the task with the reason', async () => {
  const { tasks, reported } = setUp({
    prepare: () => {
      throw new Error('No such image: nope:latest')
    },
  })
  tasks.put(assignedTask({ id: 't1', nodeId: 'w1' }))
  await settle()
  const last = reported.at(-1)?.status
  assert.equal(last?.state, S.REJECTED)
  assert.equal(last.error, 'No such image: nope:latest')
  assert.equal(last.message, 'preparing')
})

test('a task that is shut down during its preparation ends immediately', async () => {
  const { tasks, states, executor } = setUp({ prepare: () => new Promise(() => undefined) })
  const task = assignedTask({ id: 't1', nodeId: 'w1' })
  tasks.put(task)
  await settle()
  assert.equal(states('t1').at(-1), S.PREPARING)
  tasks.put(withDesired(task, S.SHUTDOWN))
  await settle()
  assert.equal(states('t1').at(-1), S.SHUTDOWN)
  assert.deepEqual(executor.calls, ['prepare t1', 'shutdown t1'])
})

test('a running task is shut down on request and reports it', async () => {
  const { tasks, reported, executor } = setUp()
  const task = assignedTask({ id: 't1', nodeId: 'w1' })
  tasks.put(task)
  await settle()
  tasks.put(withDesired(task, S.SHUTDOWN))
  await settle()
  assert.equal(reported.at(-1)?.status.state, S.SHUTDOWN)
  assert.equal(executor.isRunning('t1'), false)
  assert.deepEqual(executor.containers, ['t1'], 'its container stays for the logs until the task is removed')
})

test('a container from an earlier process is not started twice', async () => {
  const { tasks, executor, reported } = setUp()
  const first = setUp()
  first.tasks.put(assignedTask({ id: 't1', nodeId: 'w1' }))
  await settle()
  const kept = first.reported.at(-1)?.status
  tasks.put(assignedTask({ id: 't1', nodeId: 'w1' }), kept)
  await settle()
  assert.deepEqual(executor.calls, [], 'a task that ran and has no container any more is not made again')
  assert.equal(reported.at(-1)?.status.state, S.FAILED)
})

test('a task that is no longer assigned is ended and removed', async () => {
  const { tasks, executor } = setUp()
  tasks.put(assignedTask({ id: 't1', nodeId: 'w1' }))
  await settle()
  tasks.drop('t1')
  await settle()
  assert.deepEqual(executor.containers, [])
  assert.deepEqual(executor.calls.slice(-2), ['shutdown t1', 'remove t1'])
})

test('unassigned containers are removed once, after the first complete set', async () => {
  const { tasks, executor } = setUp()
  tasks.put(assignedTask({ id: 'old', nodeId: 'w1' }))
  tasks.put(assignedTask({ id: 'new', nodeId: 'w1' }))
  await settle()
  const other = new TaskSet(
    {
      ...createBasics(),
      mayStart: () => Promise.resolve(),
      store: () => Promise.resolve(),
      hasManager: () => true,
      nodeId: 'w1',
      report: () => undefined,
      attachments: new AttachmentTasks(),
      networkSettled: () => Promise.resolve(),
    },
    executor,
  )
  other.put(assignedTask({ id: 'new', nodeId: 'w1' }))
  await other.removeLeftovers()
  assert.deepEqual(executor.containers, ['new'])
})

test('a container that cannot be removed for minutes is removed when the disk works again', async () => {
  const clock = new ManualClock()
  const { tasks, executor } = setUp({}, clock)
  await executor.controller(() => assignedTask({ id: 'old', nodeId: 'w1' })).prepare(new AbortController().signal)
  const remove = executor.removeLeftover.bind(executor)
  executor.removeLeftover = () => Promise.reject(new Error('read-only file system'))
  await tasks.removeLeftovers()
  await clock.advance(300_000)
  assert.deepEqual(executor.containers, ['old'])
  executor.removeLeftover = remove
  await clock.advance(60_000)
  assert.deepEqual(executor.containers, [])
})

test('a status that a manager missed is sent again', async () => {
  const { tasks, reported } = setUp()
  const task = assignedTask({ id: 't1', nodeId: 'w1' })
  tasks.put(task)
  await settle()
  const before = reported.length
  tasks.put(task)
  assert.equal(reported.length, before + 1)
  assert.equal(reported.at(-1)?.status.state, S.RUNNING)
})

test("a status with the container of a node's copy is corrected", async () => {
  const { tasks, reported } = setUp()
  const task = assignedTask({ id: 't1', nodeId: 'w1' })
  tasks.put(task)
  await settle()
  const own = reported.splice(0).at(-1)!.status
  tasks.put({ ...task, status: own })
  assert.equal(reported.length, 0)
  tasks.put({ ...task, status: { ...own, container: { ...own.container!, containerId: 'of-the-copy' } } })
  assert.deepEqual(reported, [{ id: 't1', status: own }])
})

test('stopping the worker leaves the containers alone', async () => {
  const { tasks, executor } = setUp()
  tasks.put(assignedTask({ id: 't1', nodeId: 'w1' }))
  await settle()
  await tasks.close()
  assert.ok(executor.isRunning('t1'))
})

test('the task of a standalone container is RUNNING while it holds its address, and never has a container of its own', async () => {
  const { tasks, states, executor } = setUp()
  const task = assignedTask({
    id: 't1',
    nodeId: 'w1',
    spec: { runtime: { $case: 'attachment', value: { containerId: 'c1' } } },
  })
  tasks.put(task)
  await settle()
  assert.equal(states('t1').at(-1), S.RUNNING)
  tasks.put(withDesired(task, S.SHUTDOWN))
  await settle()
  assert.equal(states('t1').at(-1), S.SHUTDOWN)
  assert.deepEqual(executor.calls, [])
})
