import assert from 'node:assert/strict'
import { test } from 'node:test'
import { TaskState, TaskStatus } from '../../../proto/gen/objects.ts'
import { StatusKeeper } from '../../../src/worker/state/status-keeper.ts'
import { ManualClock } from '../../kit/manual-clock.ts'

const status = (state: TaskState): TaskStatus => TaskStatus.fromPartial({ state })

function keeper(): {
  readonly clock: ManualClock
  readonly statuses: StatusKeeper
  readonly written: (readonly [string, TaskState])[][]
} {
  const clock = new ManualClock()
  const written: (readonly [string, TaskState])[][] = []
  const statuses = new StatusKeeper(clock, (batch) => {
    written.push([...batch].map(([taskId, { state }]) => [taskId, state]))
  })
  return { clock, statuses, written }
}

test('the newest status of each task is written in batches', async () => {
  const { clock, statuses, written } = keeper()
  statuses.keep('t1', status(TaskState.PREPARING))
  statuses.keep('t2', status(TaskState.ACCEPTED))
  statuses.keep('t1', status(TaskState.RUNNING))
  assert.deepEqual(written, [])
  await clock.advance(250)
  assert.deepEqual(written, [
    [
      ['t1', TaskState.RUNNING],
      ['t2', TaskState.ACCEPTED],
    ],
  ])
  await clock.advance(1_000)
  assert.equal(written.length, 1)
})

test('a final status is written immediately, with all pending ones', async () => {
  const { clock, statuses, written } = keeper()
  statuses.keep('t1', status(TaskState.RUNNING))
  statuses.keep('t2', status(TaskState.REJECTED))
  assert.deepEqual(written, [
    [
      ['t1', TaskState.RUNNING],
      ['t2', TaskState.REJECTED],
    ],
  ])
  await clock.advance(1_000)
  assert.equal(written.length, 1, 'nothing waits any more')
})

test("a task that is no longer this node's is not written again", async () => {
  const { clock, statuses, written } = keeper()
  statuses.keep('t1', status(TaskState.RUNNING))
  statuses.forget('t1')
  await clock.advance(250)
  assert.deepEqual(written, [])
})
