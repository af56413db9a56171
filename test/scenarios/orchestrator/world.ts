/**
 * The leader's orchestrator with a real store and a manual clock. Allocator, scheduler and agents are minimal
 * substitutes: a task goes to the first suitable node with the fewest tasks, and agents respond immediately.
 *
 * The image's name selects a container's behaviour: `…crash` fails at the start, `…crash-3s` fails after three seconds,
 * `…missing` cannot be pulled, `…done` succeeds, `…slow-stop` takes ten seconds to stop, and `…slow-pull` takes four
 * seconds to prepare. `…slow-start` is ready after three seconds, and `…never-on-n2` never gets ready on that node.
 * The pull of `…no-pull-on-n2` hangs there.
 */
import {
  Node,
  NodeAvailability,
  NodeState,
  ServiceSpec,
  TaskState,
  UpdateState,
  type Service,
  type Task,
} from '../../../proto/gen/objects.ts'
import { silentLogger } from '../../../src/shared/base/logger.ts'
import { seededRandom } from '../../../src/shared/base/random.ts'
import { meetsConstraints } from '../../kit/constraints.ts'
import { createOrchestration } from '../../../src/manager/orchestrator/index.ts'
import {
  createStore,
  type Change,
  type LeaderLoop,
  type Store,
  type WriteView,
} from '../../../src/manager/store/index.ts'
import { ManualClock, settle } from '../../kit/manual-clock.ts'
import { MemoryProposer } from '../../kit/memory-proposer.ts'

const START_MS = 1_000_000
const STOP_SLOWLY_MS = 10_000
const PULL_SLOWLY_MS = 4_000
const START_SLOWLY_MS = 3_000

function nameOfState(state: number): string {
  return (Object.entries(TaskState).find(([, value]) => value === state)?.[0] ?? String(state)).toLowerCase()
}

export class World {
  readonly clock = new ManualClock(START_MS)
  readonly store: Store
  readonly #random = seededRandom(7)
  readonly #proposer = new MemoryProposer({ keepLog: false })
  readonly #aliases = new Map<string, string>()
  readonly #perSlot = new Map<string, number>()
  readonly #runningSince = new Map<string, number>()
  readonly #toldToStop = new Map<string, number>()
  readonly #preparingSince = new Map<string, number>()
  #loops: readonly LeaderLoop[] = []
  #events: string[] = []
  #programmed = true
  #programmedListeners = new Set<() => void>()

  constructor() {
    this.store = createStore({ proposer: this.#proposer, clock: this.clock })
    this.#proposer.attach(this.store)
    this.store.onCommit(({ changes }) => {
      for (const change of changes) this.#record(change)
    })
  }

  /** A new leader: new loops over the same store. */
  async lead(): Promise<void> {
    await this.resign()
    const programmed = {
      allProgrammedSince: () => this.#programmed,
      onChange: (listener: () => void) => {
        this.#programmedListeners.add(listener)
        return () => this.#programmedListeners.delete(listener)
      },
    }
    const components = { store: this.store, clock: this.clock, random: this.#random, logger: silentLogger, programmed }
    this.#loops = createOrchestration(components)
    for (const loop of this.#loops) await loop.start()
  }

  async resign(): Promise<void> {
    for (const loop of this.#loops) await loop.stop()
    this.#loops = []
  }

  setProgrammed(programmed: boolean): void {
    this.#programmed = programmed
    for (const listener of this.#programmedListeners) listener()
  }

  /** Returns the events since the last call. */
  takeEvents(): readonly string[] {
    const events = this.#events
    this.#events = []
    return events
  }

  alias(taskId: string): string {
    return this.#aliases.get(taskId) ?? taskId
  }

  /** Advances the time in small steps, and lets the cluster settle after each. */
  async advance(byMs: number): Promise<void> {
    await this.rest()
    for (let passedMs = 0; passedMs < byMs; passedMs += 100) {
      await this.clock.advance(Math.min(100, byMs - passedMs))
      await this.rest()
    }
  }

  /** Advances the time in one step. */
  async leap(byMs: number): Promise<void> {
    await this.clock.advance(byMs)
    await this.rest()
  }

  async rest(): Promise<void> {
    for (let round = 0; round < 1_000; round += 1) {
      await settle()
      const index = this.store.view((view) => view.index)
      await this.store.update((view) => this.#environment(view))
      await settle()
      if (this.store.view((view) => view.index) === index) return
    }
    throw new Error('the cluster does not come to rest')
  }

  async putNode(id: string, change: (node: Node) => Node): Promise<void> {
    await this.store.update((view) => {
      const stored = view.get('node', id)
      if (stored !== undefined) view.update('node', change(stored))
      else view.create('node', change(readyNode(id)))
    })
  }

  removeNode(id: string): Promise<void> {
    return this.store.update((view) => {
      view.remove('node', id)
    })
  }

  createService(spec: ServiceSpec): Promise<void> {
    const id = spec.annotations?.name ?? ''
    return this.store.update((view) => {
      view.create('service', {
        ...blankService(id),
        spec,
        jobStatus: isJob(spec) ? { iteration: 0, lastExecutionMs: 0 } : undefined,
      })
    })
  }

  /** Updates a service as the control API does: keeps the previous spec and clears the update status. */
  updateService(id: string, change: (spec: ServiceSpec) => ServiceSpec): Promise<void> {
    return this.store.update((view) => {
      const service = view.get('service', id) as Service
      view.update('service', {
        ...service,
        spec: change(service.spec as ServiceSpec),
        specVersion: service.meta?.version ?? 0,
        previousSpec: service.spec,
        previousSpecVersion: service.specVersion,
        updateStatus: undefined,
        jobStatus: service.jobStatus && {
          iteration: service.jobStatus.iteration + 1,
          lastExecutionMs: this.clock.wallMs(),
        },
      })
    })
  }

  removeService(id: string): Promise<void> {
    return this.store.update((view) => {
      view.remove('service', id)
    })
  }

  show(serviceId: string): readonly string[] {
    const rows = this.store.view((view) => [...view.tasks({ serviceId })])
    const row = (task: Task): string =>
      [
        this.alias(task.id).padEnd(12),
        (task.nodeId || '-').padEnd(4),
        `${nameOfState(task.status?.state ?? 0)} (desired ${nameOfState(task.desiredState)})`,
        ...(task.withdrawing && task.desiredState <= TaskState.RUNNING ? ['withdrawing'] : []),
        ...(task.status?.error ? [`"${task.status.error}"`] : []),
      ].join(' ')
    const collator = new Intl.Collator('en', { numeric: true })
    return rows.map(row).sort((left, right) => collator.compare(left, right))
  }

  // ---------------------------------------------------------------------------------------------- the rest of the
  // cluster

  #environment(view: WriteView): void {
    let budget = 150
    for (const task of [...view.list('task')]) {
      const next = this.#step(view, task)
      if (next === undefined) continue
      view.update('task', next)
      budget -= 1
      if (budget === 0) return
    }
  }

  #step(view: WriteView, task: Task): Task | undefined {
    const state = task.status?.state ?? 0
    if (state > TaskState.RUNNING) return undefined
    if (state === TaskState.NEW) return this.#with(this.#allocated(task), TaskState.PENDING)
    if (state === TaskState.PENDING) return this.#schedule(view, task)
    const node = view.get('node', task.nodeId)
    if (node === undefined || node.status?.state === NodeState.DOWN || node.status?.conditions) return undefined
    return this.#agent(task, state)
  }

  #allocated(task: Task): Task {
    const published = (task.endpoint?.spec?.ports.length ?? 0) > 0
    return published
      ? { ...task, networks: [{ networkId: 'ingress', addresses: ['10.0.0.5/16'], aliases: [], driverOptions: {} }] }
      : task
  }

  #with(task: Task, state: TaskState, error = ''): Task {
    return {
      ...task,
      status: {
        ...(task.status as NonNullable<Task['status']>),
        state,
        error,
        timestampMs: this.clock.wallMs(),
        appliedAtMs: this.clock.wallMs(),
      },
    }
  }

  #schedule(view: WriteView, task: Task): Task | undefined {
    if (task.desiredState > TaskState.COMPLETE) return undefined
    const constraints = task.spec?.placement?.constraints ?? []
    const ready = [...view.list('node')].filter(
      (node) =>
        (task.nodeId === '' || task.nodeId === node.id) &&
        node.status?.state === NodeState.READY &&
        node.spec?.availability === NodeAvailability.ACTIVE &&
        meetsConstraints(constraints, node),
    )
    const load = (node: Node): number =>
      [...view.tasks({ nodeId: node.id })].filter((other) => (other.status?.state ?? 0) <= TaskState.RUNNING).length
    const healthy = ready.filter(({ status }) => status?.conditions === undefined)
    const chosen = (healthy.length > 0 ? healthy : ready).sort(
      (left, right) => load(left) - load(right) || (left.id < right.id ? -1 : 1),
    )[0]
    if (chosen !== undefined) return this.#with({ ...task, nodeId: chosen.id }, TaskState.ASSIGNED)
    return task.status?.error ? undefined : this.#with(task, TaskState.PENDING, 'no suitable node')
  }

  #agent(task: Task, state: number): Task | undefined {
    const image = task.spec?.runtime?.$case === 'container' ? task.spec.runtime.value.image : ''
    const nowMs = this.clock.wallMs()
    if (task.desiredState > TaskState.COMPLETE) return this.#stopAgent(task, image, nowMs)
    if (state < TaskState.READY) {
      if (image.endsWith('missing')) return this.#with(task, TaskState.REJECTED, 'No such image')
      const since = this.#preparingSince.get(task.id) ?? nowMs
      this.#preparingSince.set(task.id, since)
      if (image.endsWith('slow-pull') && nowMs < since + PULL_SLOWLY_MS) return undefined
      if (image.endsWith(`no-pull-on-${task.nodeId}`)) return undefined
      return this.#with(task, TaskState.READY)
    }
    if (state === TaskState.READY)
      return task.desiredState >= TaskState.RUNNING ? this.#startAgent(task, image, nowMs) : undefined
    if (state === TaskState.STARTING) {
      const isUp = image.endsWith('slow-start') && nowMs >= (task.status?.appliedAtMs ?? 0) + START_SLOWLY_MS
      return isUp ? this.#with(task, TaskState.RUNNING) : undefined
    }
    if (task.reportsSockets === true && task.status !== undefined && task.status.links === undefined)
      return { ...task, status: { ...task.status, links: { sockets: 1, serviceIds: [] } } }
    const crashes = image.endsWith('crash-3s') && nowMs >= (this.#runningSince.get(task.id) ?? nowMs) + 3_000
    return crashes ? this.#with(task, TaskState.FAILED, 'task: non-zero exit (1)') : undefined
  }

  #startAgent(task: Task, image: string, nowMs: number): Task {
    if (image.endsWith('crash')) return this.#with(task, TaskState.FAILED, 'task: non-zero exit (1)')
    if (image.endsWith('done')) return this.#with(task, TaskState.COMPLETE)
    if (image.endsWith('slow-start') || image.endsWith(`never-on-${task.nodeId}`))
      return this.#with(task, TaskState.STARTING)
    this.#runningSince.set(task.id, nowMs)
    return this.#with(task, TaskState.RUNNING)
  }

  #stopAgent(task: Task, image: string, nowMs: number): Task | undefined {
    const told = this.#toldToStop.get(task.id) ?? nowMs
    this.#toldToStop.set(task.id, told)
    return image.endsWith('slow-stop') && nowMs < told + STOP_SLOWLY_MS
      ? undefined
      : this.#with(task, TaskState.SHUTDOWN)
  }

  // ---------------------------------------------------------------------------------------------- the transcript

  #record(change: Change): void {
    if (change.kind === 'service') this.#recordService(change as Change<'service'>)
    if (change.kind !== 'task') return
    const { object: task, previous, type } = change as Change<'task'>
    if (type === 'create') this.#name(task)
    if (type === 'remove') this.#event(`${this.alias(task.id)} is gone`)
    else for (const news of taskEvents(task, previous)) this.#event(`${this.alias(task.id)} ${news}`)
  }

  #recordService({ type, object, previous }: Change<'service'>): void {
    const status = type === 'remove' ? undefined : object.updateStatus
    if (
      status === undefined ||
      (status.state === previous?.updateStatus?.state && status.message === previous.updateStatus.message)
    )
      return
    const state = Object.entries(UpdateState).find(([, value]) => value === status.state)?.[0] ?? ''
    const message = status.message.replace(/\S{25}/g, (id) => this.alias(id))
    this.#event(`${object.id} ${state.toLowerCase()}: ${message}`)
  }

  #name(task: Task): void {
    const place = `${task.serviceId}.${task.slot > 0 ? String(task.slot) : task.nodeId}`
    const number = (this.#perSlot.get(place) ?? 0) + 1
    this.#perSlot.set(place, number)
    this.#aliases.set(task.id, `${place}/${String(number)}`)
  }

  #event(text: string): void {
    this.#events.push(`${((this.clock.wallMs() - START_MS) / 1000).toFixed(1)}s ${text}`)
  }
}

/** Yields the changes that a transcript shows: new tasks, desired states, and states that other tasks wait for. */
function* taskEvents(task: Task, previous: Task | undefined): Generator<string, void> {
  const state = task.status?.state ?? 0
  if (previous === undefined) {
    yield `is made, to be ${nameOfState(task.desiredState)}${task.startAfterMs > 0 ? ` from ${String((task.startAfterMs - START_MS) / 1000)}s` : ''}`
    return
  }
  if (task.withdrawing && !previous.withdrawing) yield `withdraws, then ${nameOfState(task.afterWithdrawal)}`
  if (task.desiredState !== previous.desiredState) yield `is told to be ${nameOfState(task.desiredState)}`
  const before = previous.status?.state ?? 0
  if (
    state !== before &&
    (state === TaskState.READY ? task.desiredState === TaskState.READY : state >= TaskState.RUNNING)
  ) {
    yield `is ${nameOfState(state)}${task.nodeId === '' || state > TaskState.RUNNING ? '' : ` on ${task.nodeId}`}`
  } else if (task.status?.error && task.status.error !== previous.status?.error) yield `waits: ${task.status.error}`
}

function isJob(spec: ServiceSpec): boolean {
  const mode = spec.mode?.mode?.$case
  return mode === 'replicatedJob' || mode === 'globalJob'
}

function readyNode(id: string): Node {
  return Node.fromPartial({
    id,
    spec: { annotations: { name: id } },
    description: { hostname: id, resources: { nanoCpus: 8e9, memoryBytes: 8 * 2 ** 30 } },
    status: { state: NodeState.READY },
  })
}

function blankService(id: string): Service {
  return {
    id,
    meta: undefined,
    spec: undefined,
    previousSpec: undefined,
    specVersion: 0,
    previousSpecVersion: 0,
    endpoint: undefined,
    updateStatus: undefined,
    jobStatus: undefined,
    scaling: undefined,
    schedule: undefined,
    imageUpdate: undefined,
  }
}
