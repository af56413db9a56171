/** What a task counts for, and what a node has left. The nodes have 100 bytes of memory. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { NodeState, TaskState, type Task } from '../../../../proto/gen/objects.ts'
import { NodeSample } from '../../../../proto/gen/usage.ts'
import {
  computeBalance,
  refusalOfAll,
  refusalOn,
  takesTasks,
  toFootprint,
} from '../../../../src/manager/placement/index.ts'
import { node, service, storeWith, task } from '../volumes/world.ts'

const NOTHING = { cpu: 0, memory: 0, cpuLimit: 0, memoryLimit: 0 }
const ESTIMATE = { memoryBytes: 40, nanoCpus: 4 }

for (const [sentence, declared, estimate, measured, [peakMemory, currentMemory, cpu]] of [
  ['128 MiB at its peak if nothing is known', {}, undefined, undefined, [128 * 2 ** 20, 0, 0]],
  ['its reservation until it is measured', { memory: 10, cpu: 1 }, undefined, undefined, [10, 0, 1]],
  ['its measured use until there is an estimate', { memory: 10 }, undefined, 30, [30, 30, 0]],
  ['its estimate before it starts', {}, ESTIMATE, undefined, [40, 40, 4]],
  ['at most its limits', { memoryLimit: 20, cpuLimit: 2 }, ESTIMATE, undefined, [20, 20, 2]],
  ['at least its reservations at its peak', { memory: 60, cpu: 6 }, ESTIMATE, 30, [60, 30, 6]],
  ['its measured use if that exceeds the estimate', {}, ESTIMATE, 50, [50, 50, 4]],
] as const)
  test(`a task counts for ${sentence}`, () => {
    assert.deepEqual(toFootprint({ ...NOTHING, ...declared }, estimate, measured), { peakMemory, currentMemory, cpu })
  })

const large = service('large', { memoryBytes: 60 })
const onNode = (more: Parameters<typeof task>[2] = {}): Task => task(large, 1, { nodeId: 'a', ...more })

for (const [sentence, other, holdsRoom] of [
  ['a running task', onNode(), true],
  ['an assigned task', onNode({ status: { state: TaskState.ASSIGNED } }), true],
  ['the task of a job', onNode({ desiredState: TaskState.COMPLETE }), true],
  ['a task that has ended', onNode({ status: { state: TaskState.COMPLETE } }), false],
  ['a task that is stopping', onNode({ desiredState: TaskState.SHUTDOWN }), false],
  ['a task that finishes its requests', onNode({ draining: true }), false],
] as const)
  test(`${sentence} ${holdsRoom ? 'takes' : 'leaves'} room on its node`, async () => {
    const store = await storeWith({ services: [large], tasks: [other] })
    store.view((view) => {
      assert.equal(refusalOn(view, task(large, 2), node('a')) !== undefined, holdsRoom)
      assert.equal(computeBalance(view, node('a'), new Map()).headroom, holdsRoom ? 40 : 100)
    })
  })

test('a task does not compete with itself or with the task that it replaces, but with those that move with it', async () => {
  const store = await storeWith({ services: [large], tasks: [onNode()] })
  store.view((view) => {
    assert.equal(refusalOn(view, onNode(), node('a')), undefined)
    assert.equal(refusalOn(view, task(large, 2), node('a'), onNode()), undefined)
    assert.equal(refusalOfAll(view, [task(large, 2)], node('b')), undefined)
    assert.ok(refusalOfAll(view, [onNode({ draining: true }), task(large, 2)], node('b')))
  })
})

test("a node's memory is reduced by its reserve, its other containers and its own tasks, but not by foreign ones", async () => {
  const foreign = task(large, 2, { nodeId: 'b' })
  const store = await storeWith({ services: [large], tasks: [onNode(), foreign] })
  const tasks = [onNode(), foreign].map(({ id }) => ({ taskId: id, memoryBytes: 20 }))
  const samples = new Map([['a', NodeSample.fromPartial({ tasks, otherMemoryBytes: 5 })]])
  const reserving = node('a', { description: { reservedMemoryBytes: 10 } })
  const { capacity, headroom, available } = store.view((view) => computeBalance(view, reserving, samples))
  assert.deepEqual({ capacity, headroom, available }, { capacity: 90, headroom: 25, available: 65 })
})

test('a node takes no tasks while it is down, drained or about to reboot', () => {
  const rebooting = { ...node('a'), eviction: { taskIds: [], global: false } }
  const nodes = [node('a'), node('a', { state: NodeState.DOWN }), node('a', { drained: true }), rebooting]
  assert.deepEqual(nodes.map(takesTasks), [true, false, false, false])
})
