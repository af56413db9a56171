/** What the replacement of a task learns from its kill for lack of memory. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Task_Predecessor, TaskState, type Task } from '../../../../proto/gen/objects.ts'
import { countKills, findPredecessor, roomBackoffMs } from '../../../../src/manager/task-rules/predecessor.ts'
import { NOW_MS, task } from './builders.ts'

const { FAILED, REMOVE, RUNNING, SHUTDOWN } = TaskState

function killed(reason: string, lifeSeconds: number, kills = 0, usedBytes = 0): Task {
  const status = { error: 'killed', cause: { code: 'evicted', reason, usedBytes: 100 } }
  return task('a', FAILED, {
    meta: { createdAtMs: NOW_MS - lifeSeconds * 1_000 },
    status,
    predecessor: { kills, usedBytes },
  })
}

for (const [sentence, failed, kills, usedBytes] of [
  ['a crash is no kill', task('a', FAILED, { status: { error: 'exit', cause: { code: 'exited' } } }), 0, 0],
  ['a task that had no room needs what it has used', killed('arrived', 60), 1, 100],
  ['a task needs the most that it has used in a row', killed('arrived', 60, 1, 300), 2, 300],
  ['a task that has run for ten minutes starts a new count', killed('arrived', 600, 4, 300), 1, 100],
  ['a task that grows after ten seconds has fitted', killed('grown', 10, 1), 0, 0],
  ['the wait for room does not count as a run', killed('grown', 15, 1, 50), 2, 50],
  ['two short runs may be bursts', killed('grown', 9, 1), 2, 0],
  ['after three short runs, the size at the kill is the need', killed('grown', 9, 2), 3, 100],
] as const)
  test(sentence, () => assert.deepEqual(countKills(failed), { kills, usedBytes }))

test('the wait for room doubles with each kill, up to five minutes', () => {
  const waits = [1, 2, 3, 9].map((kills) => roomBackoffMs(Task_Predecessor.fromPartial({ kills })) / 1_000)
  assert.deepEqual(waits, [10, 20, 40, 300])
})

test('the predecessor is the task that still runs, or else the newest one that had a node', () => {
  const older = { meta: { createdAtMs: 0 } }
  const stopped = { desiredState: SHUTDOWN }
  const find = (...tasks: readonly Task[]) => findPredecessor(tasks)?.taskId
  assert.equal(find(task('new', FAILED), task('old', RUNNING, older)), 'old')
  assert.equal(find(task('new', FAILED, stopped), task('old', FAILED, older)), 'old')
  assert.equal(find(task('old', FAILED, { ...older, ...stopped }), task('new', FAILED, stopped)), 'new')
  assert.equal(find(task('a', FAILED, { nodeId: '' }), task('b', RUNNING, { desiredState: REMOVE })), undefined)
})
