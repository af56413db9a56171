/** Tasks as clients see them. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Task, TaskState } from '../../../../proto/gen/objects.ts'
import { taskToJson } from '../../../../src/api/convert/tasks.ts'

const slotOf = (task: Parameters<typeof Task.fromPartial>[0]): number | undefined =>
  taskToJson(Task.fromPartial(task), {}, new Map()).Slot

test('slots of a service begin at 1, those of a replicated job at 0, where docker looks for them', () => {
  assert.equal(slotOf({ slot: 1 }), 1)
  // Go omits a zero, and reads a missing field as zero.
  assert.equal(slotOf({ slot: 1, jobIteration: 0 }), undefined)
  assert.equal(slotOf({ slot: 5, jobIteration: 3 }), 4)
})

test('tasks of a node have no slot', () => {
  assert.equal(slotOf({ nodeId: 'n' }), undefined)
  assert.equal(slotOf({ nodeId: 'n', jobIteration: 1 }), undefined)
})

test("states have swarm's numbers, so that the later state is the greater", () => {
  const { UNRECOGNIZED: _, ...states } = TaskState as Readonly<Record<string, number>>
  const numbers = Object.fromEntries(
    Object.entries(states).map(([name, state]) => [
      taskToJson(Task.fromPartial({ status: { state: state as TaskState } }), {}, new Map()).Status?.State ?? name,
      state,
    ]),
  )
  assert.deepEqual(numbers, {
    new: 0,
    pending: 64,
    assigned: 192,
    accepted: 256,
    preparing: 320,
    ready: 384,
    starting: 448,
    running: 512,
    complete: 576,
    shutdown: 640,
    failed: 704,
    rejected: 768,
    remove: 800,
    orphaned: 832,
  })
})
