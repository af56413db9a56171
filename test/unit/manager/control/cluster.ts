/**
 * Store, allocator, scheduler and control API of one manager, in memory. Entries are applied as soon as they are
 * proposed.
 */
import { createAllocator } from '../../../../src/manager/allocator/index.ts'
import { createControlHandlers, type ControlHandlers } from '../../../../src/manager/control/index.ts'
import { createScheduler } from '../../../../src/manager/scheduler/index.ts'
import { createStore, type LeaderLoop, type Store } from '../../../../src/manager/store/index.ts'
import {
  Cluster,
  type Service,
  type ServiceSpec,
  ServiceSpec as Spec,
  Task,
  TaskState,
  type Node,
} from '../../../../proto/gen/objects.ts'
import type { CallContext } from '../../../../src/manager/rpc/contract.ts'
import { seededRandom } from '../../../../src/shared/base/random.ts'
import { silentLogger } from '../../../../src/shared/base/logger.ts'
import { systemClock, type Clock, type Timer } from '../../../../src/shared/base/clock.ts'

/** A clock that only the test advances. */
export class ManualClock implements Clock {
  nowMs = 1_700_000_000_000
  readonly #timers = new Set<{ atMs: number; action: () => void }>()

  wallMs(): number {
    return this.nowMs
  }

  monotonicMs(): number {
    return this.nowMs
  }

  after(delayMs: number, action: () => void): Timer {
    const timer = { atMs: this.nowMs + delayMs, action }
    this.#timers.add(timer)
    return { clear: () => this.#timers.delete(timer) }
  }

  every(): Timer {
    throw new Error('nothing here asks for a period')
  }

  advance(byMs: number): void {
    this.nowMs += byMs
    for (const timer of [...this.#timers]) {
      if (timer.atMs > this.nowMs) continue
      this.#timers.delete(timer)
      timer.action()
    }
  }
}

export const call: CallContext = { caller: { kind: 'local' }, signal: new AbortController().signal }

export interface TestCluster {
  readonly store: Store
  readonly clock: ManualClock
  readonly control: ControlHandlers
  readonly allocator: LeaderLoop
  readonly scheduler: LeaderLoop
  addNode(node: Node): Promise<void>
  addTask(service: Service, slot: number): Promise<Task>
  settle(): Promise<void>
  stop(): Promise<void>
}

export function memoryStore(clock = systemClock()): Store {
  let index = 0
  const store: Store = createStore({
    clock,
    proposer: {
      propose(data) {
        index += 1
        store.apply(index, data)
        return Promise.resolve({ index })
      },
    },
  })
  return store
}

export interface ClusterOptions {
  readonly pool?: readonly string[]
  readonly subnetSize?: number
  readonly loops?: boolean
  /** Defaults to the store's clock. */
  readonly machineClock?: Clock | undefined
}

export async function startCluster(options: ClusterOptions = {}): Promise<TestCluster> {
  const clock = new ManualClock()
  const store = memoryStore(clock)
  const components = { store, clock, logger: silentLogger, random: seededRandom(7) }
  const control = createControlHandlers({
    ...components,
    systemClock: options.machineClock ?? store.clock,
    logBroker: { logs: () => Promise.resolve() },
  })
  const allocator = createAllocator(components)
  const scheduler = createScheduler(components)
  await store.update((view) =>
    view.create(
      'cluster',
      Cluster.fromPartial({
        id: 'cluster',
        spec: { annotations: { name: 'default' } },
        defaultAddressPool: [...(options.pool ?? [])],
        subnetSize: options.subnetSize ?? 0,
      }),
    ),
  )
  if (options.loops !== false) {
    await allocator.start()
    await scheduler.start()
  }
  const settle = async (): Promise<void> => {
    // Each turn runs all pending microtasks. The loops are idle when the index no longer changes.
    for (let before = -1; before !== store.view((view) => view.index);) {
      before = store.view((view) => view.index)
      for (let turn = 0; turn < 5; turn += 1) await new Promise((resolve) => setImmediate(resolve))
    }
  }
  let tasks = 0
  return {
    store,
    clock,
    control,
    allocator,
    scheduler,
    settle,
    async addNode(node) {
      await store.update((view) => view.create('node', node))
      await settle()
    },
    async addTask(service, slot) {
      tasks += 1
      const task = Task.fromPartial({
        id: `task${String(tasks).padStart(4, '0')}`,
        serviceId: service.id,
        slot,
        specVersion: service.specVersion,
        spec: service.spec?.task,
        serviceAnnotations: service.spec?.annotations,
        desiredState: TaskState.RUNNING,
        status: { state: TaskState.NEW, message: 'created' },
      })
      await store.update((view) => view.create('task', task))
      return task
    },
    async stop() {
      await scheduler.stop()
      await allocator.stop()
    },
  }
}

type SpecChanges = Parameters<typeof Spec.fromPartial>[0]

export function serviceSpec(name: string, changes: SpecChanges = {}): ServiceSpec {
  return Spec.fromPartial({
    annotations: { name },
    task: { runtime: { $case: 'container', value: { image: 'busybox' } } },
    mode: { mode: { $case: 'replicated', value: { replicas: 1 } } },
    ...changes,
  })
}
