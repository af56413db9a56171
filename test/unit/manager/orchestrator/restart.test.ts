import assert from 'node:assert/strict'
import { test } from 'node:test'
import { RestartCondition, TaskState, type RestartPolicy, type Task } from '../../../../proto/gen/objects.ts'
import { restartDelayMs, shouldRestart } from '../../../../src/manager/task-rules/restart.ts'
import { NOW_MS, task } from './builders.ts'

const { COMPLETE, FAILED } = TaskState
const { ANY, NONE, ON_FAILURE } = RestartCondition

/** Creates the tasks of one slot with these ages in seconds. The last one has just ended. */
function slot(
  policy: Partial<RestartPolicy>,
  ended: TaskState,
  agesS: readonly number[],
  specVersions: readonly number[] = [],
): readonly Task[] {
  return agesS.map((ageS, at) =>
    task(`t${String(at)}`, ended, {
      specVersion: specVersions[at] ?? 1,
      meta: { createdAtMs: NOW_MS - ageS * 1000 },
      status: { appliedAtMs: NOW_MS - (agesS[at + 1] ?? 0) * 1000 },
      spec: { restart: policy },
    }),
  )
}

const cases: readonly (readonly [string, readonly Task[], boolean])[] = [
  ['by default whatever ends is restarted', slot({}, COMPLETE, [1]), true],
  ['on-failure: what failed is', slot({ condition: ON_FAILURE }, FAILED, [1]), true],
  ['on-failure: what ended well is not', slot({ condition: ON_FAILURE }, COMPLETE, [1]), false],
  ['none: nothing is', slot({ condition: NONE }, FAILED, [1]), false],
  ['the first restart of two', slot({ maxAttempts: 2 }, FAILED, [9]), true],
  ['the second restart of two', slot({ maxAttempts: 2 }, FAILED, [9, 6]), true],
  [
    'a task is not restarted a third time when two attempts are allowed',
    slot({ maxAttempts: 2 }, FAILED, [9, 6, 3]),
    false,
  ],
  ['a new spec version starts anew', slot({ maxAttempts: 2 }, FAILED, [9, 6, 3, 1], [1, 1, 1, 2]), true],
  ['restarts before the window do not count', slot({ maxAttempts: 2, windowNs: 5e9 }, FAILED, [20, 15, 3]), true],
  ['restarts within the window do', slot({ maxAttempts: 2, windowNs: 5e9 }, FAILED, [20, 4, 3]), false],
  ["the slot's first task is no restart", slot({ maxAttempts: 1, windowNs: 60e9 }, FAILED, [3]), true],
]

for (const [name, tasks, expected] of cases) {
  test(name, () => {
    assert.equal(shouldRestart(tasks.at(-1) as Task, tasks), expected)
  })
}

test('moves and lost nodes use up no attempt', () => {
  const spec = { restart: { maxAttempts: 1 } }
  const moved = task('moved', TaskState.SHUTDOWN, { spec })
  const lost = task('lost', FAILED, { spec, status: { error: 'its node went down', cause: { code: 'node-down' } } })
  const crashed = task('crashed', FAILED, { spec })
  const crashedAgain = task('again', FAILED, { spec })
  const leaving = task('leaving', TaskState.RUNNING, { spec })
  assert.equal(shouldRestart(crashed, [moved, lost, crashed]), true)
  assert.equal(shouldRestart(leaving, [crashed, leaving]), true)
  assert.equal(shouldRestart(crashedAgain, [crashed, moved, crashedAgain]), false)
})

test('a job treats the condition any as on-failure', () => {
  const tasks = slot({ condition: ANY }, COMPLETE, [1])
  assert.equal(shouldRestart(tasks[0] as Task, tasks, true), false)
})

test('the delay defaults to five seconds and can be zero', () => {
  assert.equal(restartDelayMs(task('a', FAILED)), 5_000)
  assert.equal(restartDelayMs(task('a', FAILED, { spec: { restart: { delayNs: 0 } } })), 0)
  assert.equal(restartDelayMs(task('a', FAILED, { spec: { restart: { delayNs: 2.5e8 } } })), 250)
})
