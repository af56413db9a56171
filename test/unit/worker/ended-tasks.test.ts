/** The container of a task that has ended does not keep running. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Task, TaskState } from '../../../proto/gen/objects.ts'
import type { TaskController } from '../../../src/worker/executor/contract.ts'
import { TaskRunner } from '../../../src/worker/tasks/runner.ts'
import { createBasics } from '../../kit/basics.ts'
import { settle } from '../../kit/manual-clock.ts'

/** Runs a task whose container cannot be watched, and returns the stops and reported states in their order. */
async function runFrom(state: TaskState): Promise<readonly unknown[]> {
  const events: unknown[] = []
  const controller: Partial<TaskController> = {
    wait: () => Promise.reject(new Error('i/o error')),
    stopIfRunning: async () => void events.push('stop'),
    facts: async () => ({ container: undefined, ports: [] }),
  }
  const runner = new TaskRunner(
    {
      ...createBasics(),
      bulkhead: { fail: () => assert.fail(), forget: () => undefined },
      networkSettled: () => Promise.resolve(),
      nodeId: 'node',
      controller: () => controller as TaskController,
      report: (_, status) => events.push(status.state),
      mayStart: () => Promise.resolve(),
      store: () => Promise.resolve(),
      hasManager: () => true,
    },
    Task.fromPartial({ desiredState: TaskState.RUNNING, status: { state } }),
    undefined,
  )
  runner.start()
  await settle()
  await runner.close()
  return events
}

test('a task stops its container before it reports a failure', async () => {
  assert.deepEqual(await runFrom(TaskState.RUNNING), ['stop', TaskState.FAILED])
})

test('a task that has ended in an earlier process stops its container', async () => {
  assert.deepEqual(await runFrom(TaskState.FAILED), ['stop'])
})
