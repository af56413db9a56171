/** Runs the scheduler on the leader: passes changes of the store to the core and writes its decisions. */
import { StoredTaskCause, TaskState, type Task } from '../../../proto/gen/objects.ts'
import type { Clock } from '../../shared/base/clock.ts'
import type { Logger } from '../../shared/base/logger.ts'
import { newClusterObjectId } from '../../shared/base/ids.ts'
import type { Random } from '../../shared/base/random.ts'
import { listDataMounts } from '../../shared/service-spec/data-mounts.ts'
import { chooseHostname } from '../identity/index.ts'
import { findEstimate, NO_SAMPLES, takesTasks } from '../placement/index.ts'
import { RoundLoop, type Cleanup } from '../round-loop.ts'
import type { WriteView } from '../store/contract.ts'
import {
  MAX_TRANSACTION_CHANGES,
  batch,
  type Change,
  type Commit,
  type LeaderLoop,
  type ReadView,
  type Store,
} from '../store/index.ts'
import type { SampleFeed } from '../usage.ts'
import { bindingOf, claimVolumes, hasRemoteDatabase, findEarlierDatabase } from '../volumes/index.ts'
import { SchedulerCore, type Assignment, type Decisions, type Refusal } from './core.ts'
import { needsRoom } from '../task-rules/predecessor.ts'
import { isStuck } from '../task-rules/task-life.ts'
import { loadCore } from './load.ts'

export interface SchedulerComponents {
  readonly store: Store
  readonly clock: Clock
  readonly logger: Logger
  /** For the ids of new volumes. */
  readonly random?: Random
  /** Without it, nodes count with the estimates of their tasks. */
  readonly usage?: SampleFeed
}

/** Limit of assignments per round. They take some tens of milliseconds, and then other work gets its turn. */
const ROUND_LIMIT = 4_000
/** Minimum time between two reasons written for the same waiting tasks. The first reason is written immediately. */
const EXPLAIN_PERIOD_MS = 5_000
/** Pause after a proposal was dropped. */
const RETRY_DELAY_MS = 100

export function createScheduler(components: SchedulerComponents): LeaderLoop {
  return new SchedulerLoop(components)
}

class SchedulerLoop extends RoundLoop {
  readonly #store: Store
  readonly #clock: Clock
  readonly #random: Random | undefined
  readonly #usage: SampleFeed | undefined
  #core = new SchedulerCore()
  /** Pending tasks with volumes. Their bindings are computed at the start of a round. */
  readonly #withVolumes = new Set<string>()
  #bindingsChanged = false
  /** The newest unwritten reason of each group. */
  readonly #refusals = new Map<string, Refusal>()
  /** When the last reason of each group was written. */
  readonly #explainedAtMs = new Map<string, number>()

  constructor({ store, clock, logger, random, usage }: SchedulerComponents) {
    super({ clock, logger }, { name: 'scheduler', retryMs: RETRY_DELAY_MS })
    this.#store = store
    this.#clock = clock
    this.#random = random
    this.#usage = usage
  }

  protected follow(): readonly Cleanup[] {
    this.#store.view((view) => this.#load(view))
    const unsubscribe = this.#store.onCommit((commit) => this.#take(commit))
    const stopSamples = this.#usage?.onSample((nodeId, sample) => {
      this.#core.setSample(nodeId, sample)
      if (this.#core.nextRetryAtMs < Infinity) this.wakeWithin(RETRY_DELAY_MS)
    })
    return [unsubscribe, () => stopSamples?.(), () => this.#refusals.clear(), () => this.#explainedAtMs.clear()]
  }

  #load(view: ReadView): void {
    const now = { monotonicMs: this.#clock.monotonicMs(), wallMs: this.#clock.wallMs() }
    this.#withVolumes.clear()
    const samples = this.#usage?.samples() ?? NO_SAMPLES
    this.#core = loadCore(view, samples, now, (core, task) => this.#setTask(task, now.monotonicMs, core))
  }

  #setTask(task: Task, nowMs: number, core = this.#core): void {
    const waits = task.status?.state === TaskState.PENDING && task.desiredState <= TaskState.COMPLETE
    const isServer = hasRemoteDatabase(task)
    this.#bindingsChanged ||= isServer
    if (waits && (isServer || listDataMounts(task.spec).length > 0)) {
      this.#withVolumes.add(task.id)
      this.#bindingsChanged = true
      return
    }
    this.#withVolumes.delete(task.id)
    core.setTask(task, nowMs)
  }

  #bindTasks(view: ReadView): void {
    this.#bindingsChanged = false
    for (const id of this.#withVolumes) {
      const task = view.get('task', id)
      if (task === undefined) this.#withVolumes.delete(id)
      else this.#core.setTask(task, this.#clock.monotonicMs(), bindingOf(view, task))
    }
  }

  #take(commit: Commit): void {
    const nowMs = this.#clock.monotonicMs()
    for (const change of commit.changes) this.#takeChange(change, nowMs)
    if (this.#core.pendingCount > 0 || this.#withVolumes.size > 0) this.wake()
  }

  #takeChange(change: Change, nowMs: number): void {
    const removed = change.type === 'remove'
    if (change.kind !== 'task' || removed) this.#bindingsChanged = true
    if (!removed && (change.kind === 'service' || change.kind === 'estimate')) {
      const { id } = change.object
      this.#store.view((view) => this.#core.setEstimate(id, findEstimate(view, id)))
    }
    if (isKind(change, 'task')) {
      if (removed) this.#core.removeTask(change.object.id)
      else this.#setTask(change.object, nowMs)
    } else if (isKind(change, 'node')) {
      if (removed) this.#core.removeNode(change.object.id)
      else this.#core.setNode(change.object)
    } else if (isKind(change, 'service')) {
      if (removed) this.#core.removeService(change.object.id)
      else this.#core.setService(change.object)
    } else if (isKind(change, 'network')) {
      if (removed) this.#core.removeNetwork(change.object.id)
      else this.#core.setNetwork(change.object)
    } else if (isKind(change, 'cluster')) this.#core.setStrategy(change.object.spec?.schedulerStrategy ?? '')
  }

  /** Changes that arrive while the decisions are written are handled in the next round. */
  protected async round(signal: AbortSignal): Promise<void> {
    if (this.#bindingsChanged) this.#store.view((view) => this.#bindTasks(view))
    if (this.#core.pendingCount === 0) return
    const { assignments, refusals, more } = this.#decide()
    if (more) this.wake()
    const { nextRetryAtMs } = this.#core
    if (nextRetryAtMs < Infinity) this.wakeWithin(nextRetryAtMs - this.#clock.monotonicMs())
    for (const refusal of refusals) this.#refusals.set(refusal.group, refusal)
    const writes: Promise<void>[] = []
    for (let at = 0; at < assignments.length; at += MAX_TRANSACTION_CHANGES)
      writes.push(this.#write(assignments.slice(at, at + MAX_TRANSACTION_CHANGES), signal))
    const results = await Promise.allSettled(writes)
    await this.#explain(signal)
    for (const result of results) if (result.status === 'rejected') throw result.reason
  }

  #decide(): Decisions {
    try {
      return this.#core.decide(this.#clock.monotonicMs(), ROUND_LIMIT)
    } catch (error) {
      // Only a bug gets here. The core may be half updated, so the next round needs a new one.
      this.#store.view((view) => this.#load(view))
      throw error
    }
  }

  async #write(assignments: readonly Assignment[], signal: AbortSignal): Promise<void> {
    let stale = assignments
    try {
      const nowMs = this.#clock.wallMs()
      const newId = (): string => newClusterObjectId(this.#random)
      const written = await batch(this.#store, assignments, (view, item) => writeAssignment(view, item, nowMs, newId), {
        signal,
      })
      stale = assignments.filter((_, index) => written[index] !== true)
    } finally {
      const nowMs = this.#clock.monotonicMs()
      this.#store.view((view) => {
        for (const { taskId } of stale) {
          const task = view.get('task', taskId)
          this.#core.reject(taskId, task, nowMs, task && bindingOf(view, task))
        }
      })
      if (stale.length > 0) this.wake()
    }
  }

  /** Writes the reasons that are due: the first of each group immediately, later ones once per period. */
  async #explain(signal: AbortSignal): Promise<void> {
    if (this.#refusals.size === 0 || signal.aborted) return
    const nowMs = this.#clock.monotonicMs()
    const due = [...this.#refusals.values()].filter(
      ({ group }) => nowMs - (this.#explainedAtMs.get(group) ?? -Infinity) >= EXPLAIN_PERIOD_MS,
    )
    for (const [group, atMs] of this.#explainedAtMs)
      if (nowMs - atMs >= EXPLAIN_PERIOD_MS) this.#explainedAtMs.delete(group)
    for (const { group } of due) {
      this.#explainedAtMs.set(group, nowMs)
      this.#refusals.delete(group)
    }
    if (this.#refusals.size > 0) this.wakeWithin(EXPLAIN_PERIOD_MS)
    const texts = due.flatMap((refusal) => refusal.taskIds().map((taskId) => ({ taskId, refusal })))
    await batch(
      this.#store,
      texts,
      (view, { taskId, refusal }) => writeRefusal(view, taskId, refusal, this.#clock.wallMs()),
      { signal },
    )
  }
}

function isKind<K extends Change['kind']>(change: Change, kind: K): change is Change<K> {
  return change.kind === kind
}

/** Writes an assignment. Returns false if the task or the node has changed, so that it is no longer valid. */
function writeAssignment(view: WriteView, assignment: Assignment, nowMs: number, newId: () => string): boolean {
  const task = view.get('task', assignment.taskId)
  if (task === undefined || !stillHolds(view, task, assignment)) return false
  const node = view.get('node', assignment.nodeId)
  const volumeIds = node ? claimVolumes(view, task, node, newId) : []
  const earlierDatabase = findEarlierDatabase(view, task)
  const placed = { ...assigned(task, assignment, nowMs), volumeIds, ...(earlierDatabase && { earlierDatabase }) }
  const hostname = chooseHostname(view, placed)
  view.update('task', hostname === undefined ? placed : { ...placed, hostname })
  return true
}

/** Writes why a task has no node, unless the status already contains that reason. */
function writeRefusal(view: WriteView, taskId: string, { reason, cause, boundTo = '' }: Refusal, nowMs: number): void {
  const task = view.get('task', taskId)
  if (task?.status?.state !== TaskState.PENDING || task.status.error === reason) return
  if (bindingOf(view, task).nodeId !== boundTo) return
  const node = view.get('node', boundTo)
  // Only claimed volumes move away from a node that refuses their tasks.
  if (node !== undefined) claimVolumes(view, task, node)
  const status = { ...task.status, timestampMs: nowMs, error: reason, cause: StoredTaskCause.create(cause) }
  view.update('task', { ...task, volumeNodeId: boundTo, status })
}

function stillHolds(view: WriteView, task: Task, assignment: Assignment): boolean {
  if (task.status?.state !== TaskState.PENDING || task.desiredState > TaskState.COMPLETE) return false
  if (task.nodeId !== '' && task.nodeId !== assignment.nodeId) return false
  const node = view.get('node', assignment.nodeId)
  if (node === undefined) return false
  if (task.spec?.runtime?.$case === 'attachment') return true
  const binding = bindingOf(view, task)
  if (binding.waitsFor !== undefined || !['', node.id].includes(binding.nodeId)) return false
  return takesTasks(node)
}

function assigned(task: Task, { nodeId, generic, preassigned }: Assignment, nowMs: number): Task {
  // A task that had no node can start only now. Waiting for memory does not renew the deadline of one that was killed.
  const getsNewDeadline = task.unreadySinceMs !== undefined && isStuck(task) && !needsRoom(task)
  return {
    ...task,
    ...(getsNewDeadline && { unreadySinceMs: nowMs }),
    nodeId,
    assignedGenericResources: generic,
    status: {
      timestampMs: nowMs,
      state: TaskState.ASSIGNED,
      message: preassigned ? 'scheduler confirmed task can run on preassigned node' : 'scheduler assigned task to node',
      error: '',
      container: task.status?.container,
      ports: task.status?.ports ?? [],
      appliedBy: '',
      appliedAtMs: nowMs,
    },
  }
}
