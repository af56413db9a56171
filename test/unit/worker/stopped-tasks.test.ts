/** How a task ends whose container exits with 0. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Task, TaskState, type DeepPartial } from '../../../proto/gen/objects.ts'
import type { ControllerComponents } from '../../../src/worker/executor/components.ts'
import { containerController } from '../../../src/worker/executor/container-controller.ts'
import { afterExit } from '../../../src/worker/tasks/transitions.ts'

async function findEnd(wasStopped: boolean, fields: DeepPartial<Task> = {}): Promise<TaskState> {
  const task = Task.fromPartial({ id: 't', desiredState: TaskState.RUNNING, startsAsInCompose: true, ...fields })
  const Config = { Labels: { 'com.docker.swarm.task.id': 't' } }
  const engine = {
    hasUnknownRun: () => false,
    inspectBriefly: async () => ({ Id: 'c', State: { Running: false, Error: '' }, Config, wasStopped }),
    wait: async () => ({ exitCode: 0 }),
    events: () => () => undefined,
  }
  const controller = containerController({ engine } as unknown as ControllerComponents, () => task)
  return afterExit(await controller.wait(new AbortController().signal)).state
}

test('a task without a restart policy completes only if it has exited by itself', async () => {
  assert.equal(await findEnd(false), TaskState.COMPLETE)
  assert.equal(await findEnd(true), TaskState.FAILED)
})

test("a stopped task completes as in Swarm if it has a restart policy, is a job's, or is from Docker's client", async () => {
  for (const fields of [{ spec: { restart: {} } }, { desiredState: TaskState.COMPLETE }, { startsAsInCompose: false }])
    assert.equal(await findEnd(true, fields), TaskState.COMPLETE)
})
