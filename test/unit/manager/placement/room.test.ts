/** What a task counts for, and what a node has left. The nodes have 100 bytes of memory. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { NodeState, PublishMode, TaskState, type Task } from '../../../../proto/gen/objects.ts'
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
  ['a task that finishes its requests', onNode({ withdrawing: true }), false],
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
    assert.ok(refusalOfAll(view, [onNode({ withdrawing: true }), task(large, 2)], node('b')))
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

test('the replacement of a killed task counts for the size of that task, until it is measured itself', async () => {
  const replacement = onNode({ predecessor: { kills: 1, usedBytes: 80 } })
  const store = await storeWith({ services: [large], tasks: [replacement] })
  const weigh = (...tasks: { taskId: string; memoryBytes: number }[]) => {
    const samples = new Map([['a', NodeSample.fromPartial({ tasks })]])
    const { headroom, available } = store.view((view) => computeBalance(view, node('a'), samples))
    return { headroom, available }
  }
  assert.deepEqual(weigh(), { headroom: 8, available: 8 })
  assert.deepEqual(weigh({ taskId: replacement.id, memoryBytes: 20 }), { headroom: 40, available: 80 })
})

test('a node takes no tasks while it is down, drained or about to reboot', () => {
  const rebooting = { ...node('a'), plannedReboot: {} }
  const nodes = [node('a'), node('a', { state: NodeState.DOWN }), node('a', { drained: true }), rebooting]
  assert.deepEqual(nodes.map(takesTasks), [true, false, false, false])
})

type TaskFields = NonNullable<Parameters<typeof task>[2]>

const small = service('small')
const GPUS = { resources: { memoryBytes: 100, generic: [{ kind: 'nvidia.com/gpu', named: '0' }] } }
const withGpus = (count: number): TaskFields => ({
  spec: { resources: { devices: [{ count, capabilities: ['gpu'] }] } },
})
const withPorts = (...ports: readonly number[]): TaskFields => ({
  endpoint: { ports: ports.map((publishedPort) => ({ publishedPort, mode: PublishMode.HOST })) },
})
const withLogDriver = (name: string): TaskFields => ({ spec: { logDriver: { name } } })
const LOGS = {
  engine: {
    plugins: [
      { type: 'Log', name: 'syslog' },
      { type: 'Volume', name: 'gelf' },
    ],
  },
}
const LICENCES = { resources: { memoryBytes: 100, generic: [{ kind: 'licence', discrete: 2 }] } }
const withLicences = (discrete: number): TaskFields => ({
  spec: { resources: { reservations: { generic: [{ kind: 'licence', discrete }] } } },
})
const ONE_PER_NODE: TaskFields = { spec: { placement: { maxReplicasPerNode: 1 } } }

/** The node's description, a task of another service on it, the new task, and the reason for its refusal. */
const REFUSALS: Readonly<Record<string, readonly [object, TaskFields, TaskFields, RegExp | undefined]>> = {
  'a device that it has': [GPUS, {}, withGpus(1), undefined],
  'a device that it lacks': [{}, {}, withGpus(1), /missing device/],
  'a device that another task holds': [
    GPUS,
    { assignedGenericResources: GPUS.resources.generic },
    withGpus(1),
    /insufficient free devices/,
  ],
  'as many licences as it has': [LICENCES, {}, withLicences(2), undefined],
  'more licences than it has': [LICENCES, {}, withLicences(3), /insufficient/],
  'a log driver that it has': [LOGS, {}, withLogDriver('syslog'), undefined],
  'no log driver': [LOGS, {}, withLogDriver('none'), undefined],
  'any log driver, if it reports none': [{}, {}, withLogDriver('gelf'), undefined],
  'a log driver that it lacks': [LOGS, {}, withLogDriver('gelf'), /missing plugin.*gelf/],
  'two host ports, of which one is taken': [{}, withPorts(80), withPorts(80, 443), /port already in use/],
  'a random host port, as another task has': [{}, withPorts(0), withPorts(0), undefined],
  'a constraint that cannot be read': [{}, {}, { spec: { placement: { constraints: ['?'] } } }, /constraint/],
  'one replica per node, beside another service': [{}, {}, ONE_PER_NODE, undefined],
}

for (const [what, [description, other, fields, reason]] of Object.entries(REFUSALS))
  test(`a node ${reason ? 'refuses' : 'takes'} a task with ${what}`, async () => {
    const store = await storeWith({ tasks: [task(service('other'), 1, { nodeId: 'a', ...other })] })
    const refusal = store.view((view) => refusalOn(view, task(small, 1, fields), node('a', { description })))
    assert.match(refusal?.explain(1) ?? '', reason ?? /^$/)
  })
