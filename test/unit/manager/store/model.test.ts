/** Compares the store with a simple model: a map that is copied and scanned. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { Network, Service, Task, TaskState } from '../../../../proto/gen/objects.ts'
import { createStore, type ReadView, type Store, type WriteView } from '../../../../src/manager/store/index.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'
import { MemoryProposer } from '../../../kit/memory-proposer.ts'

const small = (prefix: string, max: number): fc.Arbitrary<string> =>
  fc.integer({ min: 0, max }).map((value) => prefix + String(value))

const operation = fc.oneof(
  fc.record({
    type: fc.constant('task' as const),
    id: small('t', 30),
    serviceId: small('s', 3),
    slot: fc.integer({ min: 0, max: 3 }),
    nodeId: fc.oneof(fc.constant(''), small('n', 3)),
    network: small('w', 2),
  }),
  fc.record({ type: fc.constant('drop' as const), id: small('t', 30) }),
  fc.record({
    type: fc.constant('service' as const),
    id: small('s', 3),
    name: small('name', 3),
    network: small('w', 2),
  }),
  fc.record({ type: fc.constant('network' as const), id: small('w', 4), name: small('net', 3) }),
)
type Operation = typeof operation extends fc.Arbitrary<infer T> ? T : never

/** Applies the change, or throws as the store does. */
function perform(view: WriteView, change: Operation): void {
  if (change.type === 'drop') view.remove('task', change.id)
  else if (change.type === 'task') put(view, 'task', taskOf(change, view.get('task', change.id)))
  else if (change.type === 'service') put(view, 'service', serviceOf(change))
  else put(view, 'network', Network.fromPartial({ id: change.id, spec: { annotations: { name: change.name } } }))
}

function put<K extends 'task' | 'service' | 'network'>(
  view: WriteView,
  kind: K,
  object: Parameters<typeof view.create<K>>[1],
): void {
  const stored = view.get(kind, object.id)
  if (stored === undefined) view.create(kind, object)
  else view.update(kind, { ...object, meta: stored.meta })
}

const STATES = [TaskState.PENDING, TaskState.ASSIGNED, TaskState.RUNNING, TaskState.FAILED]

function taskOf(
  { id, serviceId, slot, nodeId, network }: Extract<Operation, { type: 'task' }>,
  before: Task | undefined,
): Task {
  const place = { serviceId: before?.serviceId ?? serviceId, slot: before?.slot ?? slot }
  const status = nodeId === '' ? undefined : { state: STATES[Number(nodeId.slice(1))] ?? TaskState.NEW }
  return Task.fromPartial({ id, ...place, nodeId, status, networks: [{ networkId: network }] })
}

function serviceOf({ id, name, network }: Extract<Operation, { type: 'service' }>): Service {
  return Service.fromPartial({ id, spec: { annotations: { name }, task: { networks: [{ target: network }] } } })
}

class Model {
  readonly tasks = new Map<string, Task>()
  readonly services = new Map<string, Service>()
  readonly networks = new Map<string, string>()

  /** False when the store must refuse it. */
  perform(change: Operation): boolean {
    const named = (id: string, name: string, all: Iterable<readonly [string, string]>): boolean =>
      [...all].some(([other, taken]) => other !== id && taken === name)
    if (change.type === 'drop') return this.tasks.delete(change.id)
    if (change.type === 'task') this.tasks.set(change.id, taskOf(change, this.tasks.get(change.id)))
    else if (change.type === 'service') {
      if (
        named(
          change.id,
          change.name,
          [...this.services].map(([id, { spec }]) => [id, spec?.annotations?.name ?? ''] as const),
        )
      )
        return false
      this.services.set(change.id, serviceOf(change))
    } else {
      if (named(change.id, change.name, this.networks)) return false
      this.networks.set(change.id, change.name)
    }
    return true
  }

  copy(): Model {
    const copy = new Model()
    for (const [id, task] of this.tasks) copy.tasks.set(id, task)
    for (const [id, service] of this.services) copy.services.set(id, service)
    for (const [id, name] of this.networks) copy.networks.set(id, name)
    return copy
  }
}

const sorted = (ids: Iterable<string>): string[] => [...ids].sort()
const idsOf = (objects: Iterable<{ readonly id: string }>): string[] => [...objects].map(({ id }) => id)

function compare(view: ReadView, model: Model): void {
  const tasks = [...model.tasks.values()]
  const where = (test: (task: Task) => boolean): string[] => sorted(idsOf(tasks.filter(test)))
  assert.deepEqual(idsOf(view.list('task')), sorted(model.tasks.keys()))
  assert.equal(view.count('task'), model.tasks.size)
  for (const state of [TaskState.NEW, ...STATES]) {
    assert.equal(view.countTasksIn(state), where((task) => (task.status?.state ?? TaskState.NEW) === state).length)
  }
  for (const key of ['0', '1', '2', '3']) {
    const serviceId = `s${key}`
    const nodeId = `n${key}`
    const networkId = `w${key}`
    const name = `name${key}`
    assert.deepEqual(
      idsOf(view.tasks({ serviceId })),
      where((task) => task.serviceId === serviceId),
    )
    assert.deepEqual(
      idsOf(view.tasks({ nodeId })),
      where((task) => task.nodeId === nodeId),
    )
    assert.deepEqual(
      idsOf(view.tasks({ serviceId, nodeId })),
      where((task) => task.serviceId === serviceId && task.nodeId === nodeId),
    )
    assert.deepEqual(
      idsOf(view.tasks({ serviceId, slot: Number(key) })),
      where((task) => task.serviceId === serviceId && task.slot === Number(key)),
    )
    assert.deepEqual(
      idsOf(view.tasks({ networkId })),
      where((task) => task.networks.some((network) => network.networkId === networkId)),
    )
    assert.deepEqual(
      idsOf(view.byIdPrefix('task', `t${key}`, 4)),
      where(({ id }) => id.startsWith(`t${key}`)).slice(0, 4),
    )
    const services = [...model.services.values()]
    assert.deepEqual(
      idsOf(view.byName('service', name)),
      idsOf(services.filter(({ spec }) => spec?.annotations?.name === name)),
    )
    assert.deepEqual(
      idsOf(view.servicesUsing('network', networkId)),
      sorted(idsOf(services.filter(({ spec }) => spec?.task?.networks[0]?.target === networkId))),
    )
  }
}

function open(): { readonly leader: Store; readonly follower: Store } {
  const proposer = new MemoryProposer({ keepLog: false })
  const [leader, follower] = [0, 1].map(() => createStore({ proposer, clock: instantClock })) as [Store, Store]
  proposer.attach(leader)
  proposer.attach(follower)
  return { leader, follower }
}

/** Snapshots yield between chunks. This clock continues immediately. */
const instantClock = new (class extends ManualClock {
  override after(_delayMs: number, action: () => void): { clear(): void } {
    queueMicrotask(action)
    return { clear: () => undefined }
  }
})()

test('reads match the model inside transactions, on the leader and on a follower', async () => {
  await fc.assert(
    fc.property(
      fc.array(fc.array(operation, { maxLength: 6 }), { maxLength: 25, size: 'max' }),
      async (transactions) => {
        const { leader, follower } = open()
        let model = new Model()
        const written = transactions.map((operations) =>
          leader
            .update((view) => {
              const next = model.copy()
              for (const change of operations) {
                const allowed = next.perform(change)
                if (allowed) perform(view, change)
                else assert.throws(() => perform(view, change))
              }
              compare(view, next)
              model = next
            })
            .catch((error: unknown) => assert.fail(error as Error)),
        )
        await Promise.all(written)
        leader.view((view) => compare(view, model))
        follower.view((view) => compare(view, model))
      },
    ),
    { numRuns: 60 },
  )
})

test('a snapshot is not affected by concurrent writes, and restores the same state', async () => {
  await fc.assert(
    fc.property(
      fc.array(operation, { maxLength: 80, size: 'max' }),
      fc.array(operation, { maxLength: 80, size: 'max' }),
      async (before, during) => {
        const { leader } = open()
        const model = new Model()
        const writeAll = async (changes: readonly Operation[], into: Model): Promise<void> => {
          for (const change of changes) {
            if (into.perform(change)) await leader.update((view) => perform(view, change))
          }
        }
        await writeAll(before, model)
        const cut = leader.snapshot()
        const expected = leader.view((view) => [...view.list('task'), ...view.list('service'), ...view.list('network')])
        const rest = writeAll(during, model.copy())
        const other = createStore({ proposer: new MemoryProposer(), clock: instantClock })
        await other.restore(cut.index, cut.chunks)
        await rest
        other.view((view) => compare(view, model))
        assert.deepEqual(
          other.view((view) => [...view.list('task'), ...view.list('service'), ...view.list('network')]),
          expected,
        )
        assert.equal(
          other.view((view) => view.index),
          cut.index,
        )
      },
    ),
    { numRuns: 60 },
  )
})
