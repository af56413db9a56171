/** A bug in a worker's work on one object stays with that object. test/e2e/worker-faults.test.ts has real daemons. */
import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import { HttpListeners, HttpService, TaskEndpoint } from '../../../proto/gen/dispatcher.ts'
import { Network, Task, TaskState } from '../../../proto/gen/objects.ts'
import type { Executor, TaskController } from '../../../src/worker/executor/contract.ts'
import type { HttpAssignment } from '../../../src/ingress/contract.ts'
import type { FeatureContext } from '../../../src/worker/features/contract.ts'
import { httpRoutes } from '../../../src/worker/features/http-routes.ts'
import { NetworkSync } from '../../../src/worker/network/network-sync.ts'
import { AgentStore } from '../../../src/worker/state/agent-store.ts'
import { AssignmentSet, type AssignedItems } from '../../../src/worker/state/assignment-set.ts'
import { AssignmentWriter } from '../../../src/worker/state/assignment-writer.ts'
import type { AgentDatabase } from '../../../src/worker/state/level-database.ts'
import { AttachmentTasks } from '../../../src/worker/tasks/attachment.ts'
import { TaskSet } from '../../../src/worker/tasks/task-set.ts'
import { createBasics } from '../../kit/basics.ts'
import { expectFaults } from '../../kit/expected-faults.ts'
import { FakeExecutor } from '../../kit/fake-executor.ts'
import { FakePlane } from '../../kit/fake-plane.ts'
import { assignedTask } from '../../kit/manager-group.ts'
import { settle } from '../../kit/manual-clock.ts'

const expectation = expectFaults()
after(() => expectation[Symbol.dispose]())

const LONG_MS = 120_000
const NEVER = new AbortController().signal

/** Returns a node on which the steps in `failing` throw for the task `bad`. */
function createNode(containers = new FakeExecutor()) {
  const basics = createBasics()
  const failing = new Set<string>()
  const states = new Map<string, TaskState>()
  const check = (step: string, taskId: string): void => {
    if (taskId === 'bad' && failing.has(step)) throw new TypeError(`injected error in ${step}`)
  }
  const executor: Executor = {
    leftovers: () => containers.leftovers(),
    removeLeftover: async (id) => (check('remove', id), containers.removeLeftover(id)),
    controller(task): TaskController {
      const { id } = task()
      check('controller', id)
      const real = containers.controller(task)
      return {
        ...real,
        prepare: async (signal) => (check('prepare', id), real.prepare(signal)),
        untilListening: async () => check('listen', id),
        wait: async (signal) => (check('wait', id), real.wait(signal)),
        shutdown: async (signal) => (check('shutdown', id), real.shutdown(signal)),
        isAlive: async () => containers.isRunning(id),
        stopIfRunning: () => real.shutdown(NEVER),
        remove: async () => (check('remove', id), real.remove()),
      }
    },
  }
  const tasks = new TaskSet(
    {
      ...basics,
      nodeId: 'w1',
      mayStart: () => Promise.resolve(),
      store: () => Promise.resolve(),
      hasManager: () => true,
      report: (id, { state }) => (check('report', id), void states.set(id, state)),
      attachments: new AttachmentTasks(),
      networkSettled: () => Promise.resolve(),
    },
    executor,
  )
  const listFailed = (): unknown[] => basics.faults.list().map(({ object }) => object?.id)
  return { ...basics, containers, failing, states, tasks, listFailed }
}

const toTask = (id: string, more: Partial<Task> = {}): Task => ({ ...assignedTask({ id, nodeId: 'w1' }), ...more })

for (const step of ['listen', 'wait', 'report'])
  for (const supervision of [undefined, Task.fromPartial({ supervision: {} }).supervision])
    test(`a bug in "${step}" leaves the container of a ${supervision ? 'supervised' : 'plain'} task running`, async () => {
      const { clock, containers, failing, states, tasks, listFailed } = createNode()
      failing.add(step)
      for (const id of ['bad', 'good']) tasks.put(toTask(id, { supervision }))
      await clock.advance(LONG_MS)
      assert.deepEqual([containers.isRunning('bad'), listFailed()], [true, ['bad']])
      assert.equal(states.get('good'), TaskState.RUNNING)
      failing.clear()
      await clock.advance(LONG_MS)
      assert.deepEqual([containers.isRunning('bad'), states.get('bad'), listFailed()], [true, TaskState.RUNNING, []])
    })

test('a task whose shutdown has a bug is not reported as shut down until it is', async () => {
  const { clock, containers, failing, states, tasks, listFailed } = createNode()
  tasks.put(toTask('bad'))
  await settle()
  failing.add('shutdown')
  tasks.put(toTask('bad', { desiredState: TaskState.SHUTDOWN }))
  await clock.advance(LONG_MS)
  assert.deepEqual([states.get('bad'), listFailed()], [TaskState.RUNNING, ['bad']])
  failing.clear()
  await clock.advance(LONG_MS)
  assert.deepEqual([containers.isRunning('bad'), states.get('bad'), listFailed()], [false, TaskState.SHUTDOWN, []])
})

test('a removed task whose shutdown has a bug loses its container, and only then is reported as shut down', async () => {
  const { clock, containers, failing, states, tasks, listFailed } = createNode()
  tasks.put(toTask('bad'))
  await settle()
  failing.add('shutdown').add('remove')
  tasks.put(toTask('bad', { desiredState: TaskState.REMOVE }))
  await clock.advance(LONG_MS)
  assert.deepEqual([states.get('bad'), listFailed()], [TaskState.RUNNING, ['bad']])
  failing.delete('remove')
  await clock.advance(LONG_MS)
  assert.deepEqual([containers.containers, states.get('bad'), listFailed()], [[], TaskState.SHUTDOWN, []])
})

test('a task that cannot be recovered keeps its container until the task is removed', async () => {
  const earlier = createNode()
  earlier.tasks.put(toTask('bad'))
  await settle()
  await earlier.tasks.close()
  const { clock, containers, failing, tasks, listFailed } = createNode(earlier.containers)
  failing.add('controller')
  tasks.put(toTask('bad'))
  await tasks.removeLeftovers()
  await clock.advance(LONG_MS)
  assert.deepEqual([containers.isRunning('bad'), tasks.liveCount(), listFailed()], [true, 1, ['bad']])
  tasks.drop('bad')
  await settle()
  assert.deepEqual([containers.containers, listFailed()], [[], []])
})

test('a removal that has a bug is a fault until it succeeds', async () => {
  const { clock, containers, failing, tasks, listFailed } = createNode()
  tasks.put(toTask('bad'))
  await settle()
  failing.add('remove')
  tasks.drop('bad')
  await clock.advance(LONG_MS)
  assert.deepEqual(listFailed(), ['bad'])
  failing.clear()
  await clock.advance(LONG_MS)
  assert.deepEqual([containers.containers, listFailed()], [[], []])
})

test("a bug in the preparation fails the task, and is its service's fault until another task starts", async () => {
  const { failing, states, tasks, listFailed } = createNode()
  failing.add('prepare')
  tasks.put(toTask('bad', { serviceId: 'web' }))
  await settle()
  assert.deepEqual([states.get('bad'), listFailed()], [TaskState.REJECTED, ['web']])
  tasks.put(toTask('next', { serviceId: 'web' }))
  await settle()
  assert.deepEqual(listFailed(), [])
})

/** Returns a copy whose field throws while `isBroken` says so. */
function withBrokenField<T extends object>(object: T, field: keyof T, isBroken: () => boolean): T {
  const get = (): unknown => (isBroken() ? assert.fail('injected error') : object[field])
  return Object.defineProperty({ ...object }, field, { get, enumerable: true })
}

test('a network that cannot be converted is named to the plane, and only its tasks wait', async () => {
  const basics = createBasics()
  const plane = new FakePlane()
  const sync = new NetworkSync(plane, basics, 0, () => undefined)
  let isBroken = true
  const networks = new Map([
    ['bad', withBrokenField(Network.fromPartial({ id: 'bad' }), 'ipam', () => isBroken)],
    ['good', Network.fromPartial({ id: 'good' })],
  ])
  const settled = (networkId: string) => sync.settled(NEVER, Task.fromPartial({ id: 't', networks: [{ networkId }] }))
  sync.apply(
    { ...new AssignmentSet().items, networks },
    { nodeId: 'w1', dataPathPort: 1, dataPathAddress: '' },
    1,
    true,
  )
  assert.deepEqual([plane.state?.networks.map(({ id }) => id), plane.omittedIds], [['good'], ['bad']])
  await settled('good')
  await assert.rejects(settled('bad'), { code: 'network-failed' })
  isBroken = false
  await basics.clock.advance(LONG_MS)
  await settled('bad')
  assert.deepEqual([plane.state?.networks.length, plane.omittedIds, basics.faults.list()], [2, [], []])
})

test("a task that cannot be converted for the proxy keeps its place, and others' tasks change", async () => {
  const { clock, faults, logger } = createBasics()
  let isBroken = false
  const toEndpoint = (serviceId: string, address: string): [string, TaskEndpoint] => {
    const endpoint = TaskEndpoint.fromPartial({ taskId: address, serviceId, networkId: 'in', address, serving: true })
    const isBad = (): boolean => isBroken && serviceId === 'bad'
    return [address, withBrokenField({ ...endpoint, address: `${address}/24` }, 'name', isBad)]
  }
  const toItems = (bad: readonly string[], good: string): AssignedItems => ({
    ...new AssignmentSet().items,
    httpListeners: new Map([['', HttpListeners.create()]]),
    httpServices: new Map(['bad', 'good'].map((id) => [id, HttpService.create({ id })])),
    networks: new Map([['in', Network.fromPartial({ id: 'in', spec: { ingress: true } })]]),
    endpoints: new Map([...bad.map((address) => toEndpoint('bad', address)), toEndpoint('good', good)]),
  })
  let items = toItems(['10.0.0.2', '10.0.0.3'], '10.0.0.4')
  let addresses: unknown
  const assign = async (assignment: HttpAssignment | undefined): Promise<void> => {
    addresses = [...assignment!.endpoints.values()].map((endpoints) => endpoints.map(({ address }) => address))
  }
  const context = { clock, faults, logger, routed: () => items, silentNodes: () => new Set() }
  const feature = httpRoutes({ assign, untilRequestsFinish: async () => undefined })(
    context as unknown as FeatureContext,
  )
  await feature.programmed?.()
  items = toItems(['10.0.0.2'], '10.0.0.3')
  isBroken = true
  await feature.programmed?.()
  assert.deepEqual([addresses, faults.list()[0]?.object?.id], [[['10.0.0.2'], ['10.0.0.3']], 'bad'])
})

function createDatabase(records: Map<string, Uint8Array>): AgentDatabase {
  const nothing = (): Promise<void> => Promise.resolve()
  return {
    open: nothing,
    close: nothing,
    remove: nothing,
    isCorruption: () => false,
    iterator: () => ReadableStream.from(records),
    async batch(operations) {
      for (const each of operations) if (each.type === 'put') records.set(each.key, each.value)
    },
  }
}

test('an assignment that cannot be encoded is stored later, and the others now', async () => {
  const basics = createBasics()
  const records = new Map<string, Uint8Array>()
  let isBroken = true
  const tasks = new Map([
    ['bad', withBrokenField(toTask('bad'), 'slot', () => isBroken)],
    ['good', toTask('good')],
  ])
  const set = new AssignmentSet({ items: { tasks }, seenStoreIndex: 1 })
  const store = new AgentStore(createDatabase(records))
  const writer = new AssignmentWriter({
    ...basics,
    nodeId: 'w1',
    store,
    assignments: () => set,
    keep: (write) => write,
  })
  await writer.write([...tasks.keys()].map((key) => ({ kind: 'tasks', key, removed: false })))
  assert.deepEqual([records.has('tasks:bad'), records.has('tasks:good'), basics.faults.list().length], [false, true, 1])
  isBroken = false
  await basics.clock.advance(LONG_MS)
  assert.deepEqual([records.has('tasks:bad'), basics.faults.list()], [true, []])
})

test('a stored item that cannot be decoded does not keep the others from being recovered', async () => {
  const records = new Map([
    ['fact:nodeId', Buffer.from('w1')],
    ['tasks:bad', Task.encode(toTask('bad')).finish().subarray(0, 3)],
    ['tasks:good', Task.encode(toTask('good')).finish()],
  ])
  const { items, errors } = await new AgentStore(createDatabase(records)).open('w1')
  assert.deepEqual([[...items.tasks.keys()], errors.length], [['good'], 1])
})
