/** The node's last checks before a container gets its volumes, with the real loop on a simulated disk. */
import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { OperationPhase, Task, Volume, type DeepPartial } from '../../../proto/gen/objects.ts'
import { seededRandom } from '../../../src/shared/base/random.ts'
import type { Executor, TaskController } from '../../../src/worker/index.ts'
import { NodeVolumes, withGate, type VolumeExtension } from '../../../src/worker/volumes/index.ts'
import { createBasics } from '../../kit/basics.ts'
import { ManualClock } from '../../kit/manual-clock.ts'
import { SimVolumeDisk } from '../../sim/volume-disk.ts'

const STOPPING = { operation: { id: 'move', nodeId: 'b', phase: OperationPhase.STOPPING } }

/** Returns node a, whose disk has the volume `data`. It has no assignments yet. */
function createNode(t: TestContext, extension: VolumeExtension = {}) {
  const clock = new ManualClock()
  const simulated = new SimVolumeDisk(seededRandom(1))
  simulated.provide({ name: 'data', labels: {}, driver: { name: 'local', options: {} } })
  const { dataId } = simulated.live.get('data')!
  const facts = { hasRival: false, quarantined: '', protectedNames: [] as readonly string[] }
  let assigned = { volumes: new Map<string, Volume>(), storeIndex: 1, confirmed: true }
  const volumes = new NodeVolumes({
    ...createBasics(clock),
    nodeId: 'a',
    disk: {
      ...simulated.open(async (action) => action()),
      isQuarantined: (key) => key === facts.quarantined,
      protect: (list) => void (facts.protectedNames = list.map(({ name }) => name)),
    },
    assigned: () => assigned,
    extensions: () => [extension],
    report: async () => undefined,
    isTaskContainer: async () => true,
    nameVolume: async () => false,
  })
  volumes.start()
  t.after(() => volumes.stop())

  const calls: string[] = []
  const container: Pick<TaskController, 'prepare' | 'start' | 'hasRival'> = {
    hasRival: async () => facts.hasRival,
    prepare: async () => void calls.push('create'),
    start: async () => void calls.push('start'),
  }
  const executor = withGate({ controller: (_task: () => Task) => container } as Executor, volumes, clock)
  const settle = async (): Promise<void> => {
    await setImmediate()
    await clock.advance(1_000)
    await setImmediate()
  }
  return {
    facts,
    calls,
    dataId,
    disk: simulated.live,
    staged: simulated.staged,
    executor,
    settle,
    async assign(fields: DeepPartial<Volume>, confirmed = true): Promise<void> {
      const volume = Volume.create({ id: 'v', name: 'data', nodeId: 'a', dataId, ...fields })
      assigned = { volumes: new Map([['v', volume]]), storeIndex: assigned.storeIndex + 1, confirmed }
      volumes.kick()
      await settle()
    },
  }
}

const { signal } = new AbortController()
const withVolume = (): Task => Task.create({ slot: 1, volumeIds: ['v'] })

type TestNode = ReturnType<typeof createNode>

const OBSTACLES: Readonly<Record<string, (node: TestNode) => Promise<void>>> = {
  'the record of its volume has not arrived': async () => undefined,
  'no manager has confirmed the stored assignments': (node) => node.assign({}, false),
  'the disk has other data under that name': (node) => node.assign({ dataId: 'other' }),
  'its volume is locked for a move': (node) => node.assign(STOPPING),
}

for (const [obstacle, arrange] of Object.entries(OBSTACLES))
  for (const step of ['prepare', 'start'] as const)
    test(`a task does not ${step} its container while ${obstacle}`, async (t) => {
      const node = createNode(t)
      await arrange(node)
      const done = node.executor.controller(withVolume)[step](signal)
      await node.settle()
      assert.deepEqual(node.calls, [])
      await node.assign({})
      await done
      assert.deepEqual(node.calls, step === 'start' ? ['create', 'start'] : ['create'])
    })

test('a task that has got a volume since its first start waits for that volume at its restart', async (t) => {
  const node = createNode(t)
  let task = Task.create({ slot: 1 })
  const controller = node.executor.controller(() => task)
  task = withVolume()
  const started = controller.start(signal)
  await node.settle()
  assert.deepEqual(node.calls, [])
  await node.assign({})
  await started
})

test('an exclusive task starts only when the earlier container of its slot has ended, also without volumes', async (t) => {
  const node = createNode(t)
  node.facts.hasRival = true
  const started = node.executor.controller(() => Task.create({ slot: 1, exclusive: true })).start(signal)
  await node.settle()
  assert.deepEqual(node.calls, [])
  node.facts.hasRival = false
  await node.settle()
  await started
})

test('a volume is not locked between the check of a task and the start of its container', async (t) => {
  const mayStart = Promise.withResolvers<undefined>()
  const node = createNode(t, { beforeStart: () => mayStart.promise })
  await node.assign({})
  const started = node.executor.controller(withVolume).start(signal)
  await node.settle()
  await node.assign(STOPPING)
  assert.equal(node.disk.get('data')?.lock, undefined)
  mayStart.resolve(undefined)
  await started
  await node.settle()
  assert.equal(node.disk.get('data')?.lock?.operationId, 'move')
})

test('a node removes a volume only when a manager has confirmed its assignments', async (t) => {
  const node = createNode(t)
  await node.assign({ removing: true }, false)
  assert.ok(node.disk.has('data'))
  await node.assign({ removing: true })
  assert.ok(!node.disk.has('data'))
})

test('a node leaves a volume alone while the record under its name or its data id cannot be read', async (t) => {
  const node = createNode(t)
  for (const key of ['data', node.dataId]) {
    node.facts.quarantined = key
    await node.assign({ removing: true })
    assert.ok(node.disk.has('data'))
  }
})

test('a volume is protected from a prune while a service needs it, or an operation works on it', async (t) => {
  const node = createNode(t)
  for (const [fields, names] of [
    [{ needed: true }, ['data']],
    [{}, []],
    [STOPPING, ['data']],
  ] as const) {
    await node.assign(fields)
    assert.deepEqual(node.facts.protectedNames, names)
  }
})

test('the copy of an operation that has ended is discarded only when nothing writes to it', async (t) => {
  const copying = Promise.withResolvers<undefined>()
  const copy = () => copying.promise
  const node = createNode(t, { operator: () => ({ prepare: copy, finish: copy }) })
  try {
    await node.assign({ operation: { id: 'restore', nodeId: 'a' } })
    await node.assign({})
    assert.equal(node.staged.size, 1)
  } finally {
    copying.resolve(undefined)
  }
  await node.settle()
  assert.equal(node.staged.size, 0)
})

test('a task whose data is still arriving is prepared without a container, which would create an empty volume', async (t) => {
  const node = createNode(t)
  await node.assign({ nodeId: 'b', operation: { id: 'move', nodeId: 'a', done: true } })
  await node.executor.controller(withVolume).prepare(signal)
  assert.deepEqual(node.calls, [])
})
