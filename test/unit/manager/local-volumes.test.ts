import assert from 'node:assert/strict'
import { test } from 'node:test'
import { MountType, Node, NodeState, Service, Task, TaskState, type Mount } from '../../../proto/gen/objects.ts'
import { heldVolume } from '../../../src/manager/local-volumes.ts'
import { volumeNodes } from '../../../src/manager/orchestrator/service-loop.ts'
import { SchedulerCore } from '../../../src/manager/scheduler/index.ts'
import { createStore, type Store } from '../../../src/manager/store/index.ts'
import { ManualClock } from '../../kit/manual-clock.ts'
import { MemoryProposer } from '../../kit/memory-proposer.ts'

type VolumeMount = { readonly source: string; readonly volume?: Partial<Mount['volume']> }

const specWith = (mount: VolumeMount) => ({
  runtime: {
    $case: 'container' as const,
    value: { mounts: [{ type: MountType.VOLUME, target: '/data', ...mount }] },
  },
})
const node = (id: string, volumes: readonly string[], down = false): Node =>
  Node.fromPartial({
    id,
    spec: {},
    status: { state: down ? NodeState.DOWN : NodeState.READY },
    description: { hostname: `host-${id}`, volumes: [...volumes] },
  })
const service = (labels: Record<string, string> = {}): Service =>
  Service.fromPartial({ id: 's', spec: { annotations: { name: 'db', labels }, task: specWith({ source: 'data' }) } })
const task = (more: Parameters<typeof Task.fromPartial>[0] = {}): Task =>
  Task.fromPartial({
    id: 't',
    serviceId: 's',
    slot: 1,
    serviceAnnotations: { name: 'db' },
    spec: specWith({ source: 'data' }),
    desiredState: TaskState.RUNNING,
    status: { state: TaskState.PENDING },
    ...more,
  })

for (const [sentence, mount, held, expected] of [
  ['of the same name is the task’s', { source: 'data' }, ['data'], 'data'],
  ['of another name is not', { source: 'data' }, ['data-1'], undefined],
  ['may be named after the slot', { source: 'data-{{.Task.Slot}}' }, ['data-1', 'data-2'], 'data-2'],
  ['may be named after the node', { source: '{{ .Service.Name }}-{{.Node.Hostname}}' }, ['db-host-n'], 'db-host-n'],
  ['of each task’s own is nobody’s later', { source: 'data-{{.Task.ID}}' }, ['data-{{.Task.ID}}x'], undefined],
  [
    'on a file server may be used from everywhere',
    { source: 'data', volume: { driverName: 'local', driverOptions: { type: 'nfs', device: ':/data' } } },
    ['data'],
    undefined,
  ],
] as const) {
  test(`a volume ${sentence}`, () =>
    assert.equal(heldVolume(node('n', held), task({ slot: 2, spec: specWith(mount) })), expected))
}

const STAYS = 'volume data is on node host-a, which cannot take the task'

for (const [sentence, change, expected] of [
  ['waits for the node with its data', () => undefined, undefined],
  ['goes there when the node is back', (core) => core.setNode(node('a', ['data'])), 'a'],
  ['is free when the node has left the cluster', (core) => core.removeNode('a'), 'b'],
  ['is free when the volume was removed', (core) => core.setNode(node('a', [], true)), 'b'],
  ['is free when the user says so', (core) => core.setService(service({ 'essaim.volume.move': 'empty' })), 'b'],
] as readonly (readonly [string, (core: SchedulerCore) => void, string | undefined])[]) {
  test(`a task ${sentence}`, () => {
    const core = new SchedulerCore()
    core.setNode(node('a', ['data'], true))
    core.setNode(node('b', []))
    core.setService(service())
    core.setTask(task({ volumeNodeId: 'a' }), 0)
    const refused = core.decide(0, 10)
    assert.deepEqual(refused.assignments, [])
    assert.ok(refused.refusals[0]?.reason.startsWith(STAYS), refused.refusals[0]?.reason)
    change(core)
    assert.equal(core.decide(0, 10).assignments[0]?.nodeId, expected)
  })
}

async function storeWith(nodes: readonly Node[], tasks: readonly Task[]): Promise<Store> {
  const proposer = new MemoryProposer({ firstIndex: 0 })
  const store = createStore({ proposer, clock: new ManualClock() })
  proposer.attach(store)
  await store.update((view) => {
    for (const each of nodes) view.create('node', each)
    for (const each of tasks) view.create('task', each)
  })
  return store
}

test('a slot keeps its node; new slots take over volumes that no other slot uses, each its own', async () => {
  const store = await storeWith(
    [node('a', ['data']), node('b', ['data']), node('c', ['data'], true), node('d', [])],
    [task({ id: 'old', nodeId: 'b', desiredState: TaskState.SHUTDOWN }), task({ id: 'other', slot: 2, nodeId: 'a' })],
  )
  const nodeOf = store.view((view) => [1, 3, 4].map(volumeNodes(view, service())))
  assert.deepEqual(nodeOf, ['b', 'c', ''])
})

test('the nodes are read once for all new slots', async () => {
  const store = await storeWith([node('a', ['data']), node('b', ['data']), node('c', ['data'])], [])
  let lists = 0
  store.view((view) => {
    const counting = new Proxy(view, {
      get(target, key) {
        if (key === 'list') lists += 1
        const member: unknown = Reflect.get(target, key, target)
        return typeof member === 'function' ? (member.bind(target) as unknown) : member
      },
    })
    assert.deepEqual([1, 2, 3, 4].map(volumeNodes(counting, service())), ['a', 'b', 'c', ''])
  })
  assert.equal(lists, 1)
})
