import assert from 'node:assert/strict'
import { test } from 'node:test'
import { TaskState } from '../../../proto/gen/objects.ts'
import { afterExit, afterFailure, interrupts, nextStep } from '../../../src/worker/tasks/transitions.ts'

const S = TaskState

const STEPS: readonly [string, TaskState, TaskState, ReturnType<typeof nextStep>][] = [
  ['an assigned task is accepted', S.ASSIGNED, S.RUNNING, { kind: 'advance', state: S.ACCEPTED, message: 'accepted' }],
  [
    'an accepted task says that it prepares',
    S.ACCEPTED,
    S.RUNNING,
    { kind: 'advance', state: S.PREPARING, message: 'preparing' },
  ],
  ['a preparing task is prepared', S.PREPARING, S.RUNNING, { kind: 'prepare' }],
  ['a replacement is prepared before it may run', S.PREPARING, S.READY, { kind: 'prepare' }],
  ['a replacement holds at READY', S.READY, S.READY, { kind: 'idle' }],
  [
    'a prepared task starts once its desired state is running',
    S.READY,
    S.RUNNING,
    { kind: 'advance', state: S.STARTING, message: 'starting' },
  ],
  ['a starting task is started', S.STARTING, S.RUNNING, { kind: 'start' }],
  ['a running task is waited for', S.RUNNING, S.RUNNING, { kind: 'wait' }],
  ['a task of a job runs as well', S.READY, S.COMPLETE, { kind: 'advance', state: S.STARTING, message: 'starting' }],
  ['a running task of a job is waited for', S.RUNNING, S.COMPLETE, { kind: 'wait' }],
  ['a running task that is to end is shut down', S.RUNNING, S.SHUTDOWN, { kind: 'shutdown' }],
  ['a task that never ran is shut down too', S.ASSIGNED, S.REMOVE, { kind: 'shutdown' }],
  ['a task that failed is left alone', S.FAILED, S.RUNNING, { kind: 'idle' }],
  ['a task that completed is left alone when it is to go', S.COMPLETE, S.REMOVE, { kind: 'idle' }],
  ['a rejected task is left alone', S.REJECTED, S.SHUTDOWN, { kind: 'idle' }],
]

for (const [name, observed, desired, expected] of STEPS) {
  test(name, () => assert.deepEqual(nextStep(observed, desired), expected))
}

test('exit 0 completes a task', () => {
  assert.deepEqual(afterExit({ exitCode: 0, error: '' }), { state: S.COMPLETE, message: 'finished', error: '' })
})

test("a non-zero exit fails a task with Swarm's message", () => {
  assert.equal(afterExit({ exitCode: 1, error: '' }).error, 'task: non-zero exit (1)')
  assert.equal(
    afterExit({ exitCode: 137, error: 'dockerexec: unhealthy container' }).error,
    'task: non-zero exit (137): dockerexec: unhealthy container',
  )
  assert.equal(afterExit({ exitCode: 0, error: 'unhealthy' }).error, 'task: unhealthy')
  assert.equal(afterExit({ exitCode: 1, error: '' }).state, S.FAILED)
})

const FAILURES: readonly [string, TaskState, TaskState, TaskState][] = [
  ['a task that cannot be prepared is rejected', S.PREPARING, S.RUNNING, S.REJECTED],
  ['a task that cannot be started has failed', S.STARTING, S.RUNNING, S.FAILED],
  ['a task that breaks while it runs has failed', S.RUNNING, S.RUNNING, S.FAILED],
  ['a failure of the shutdown ends it all the same', S.RUNNING, S.SHUTDOWN, S.SHUTDOWN],
]

for (const [name, observed, desired, expected] of FAILURES) {
  test(name, () => {
    const outcome = afterFailure(observed, desired, 'No such image: x')
    assert.equal(outcome.state, expected)
    assert.equal(outcome.error, 'No such image: x')
  })
}

test('the observed state only grows, whatever is desired', () => {
  const states = Object.values(TaskState).filter((state) => state >= S.ASSIGNED)
  for (const observed of states) {
    for (const desired of states) {
      const step = nextStep(observed, desired)
      if (step.kind === 'advance') assert.ok(step.state > observed, `${observed} → ${step.state}`)
    }
  }
})

test('only a request to stop interrupts an operation', () => {
  assert.equal(interrupts('prepare', S.READY), false)
  assert.equal(interrupts('wait', S.RUNNING), false)
  assert.equal(interrupts('start', S.SHUTDOWN), true)
  assert.equal(interrupts('shutdown', S.REMOVE), false)
})
