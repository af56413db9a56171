/** Stops the one-off tasks that cannot continue, and removes those that are no longer needed. */
import { TaskState, type Task } from '../../../../proto/gen/objects.ts'
import type { Clock } from '../../../shared/base/clock.ts'
import type { Logger } from '../../../shared/base/logger.ts'
import { hasRunEnded } from '../../../shared/service-spec/runs.ts'
import { RoundLoop, type Cleanup } from '../../loop/round-loop.ts'
import { listStoredRuns, type OneOffTask } from '../../facts/service-state.ts'
import type { Change, ReadView, Store, WriteView } from '../../store/index.ts'
import { endRun, withShorterTimeout } from '../../task-rules/runs.ts'
import { newestFirst } from '../../task-rules/task-life.ts'
import { findEndReason, findRemoval, stackOfTask } from './status.ts'

/** A client counts as gone when it was not seen for this long. That happens when its manager dies. */
const ABANDONED_AFTER_MS = 60_000
/** A run is listed this long after its end, so that a user who has lost the connection can read its exit status. */
const KEPT_MS = 24 * 3_600_000
/** A stack keeps so many runs that have ended. Older ones are removed early, because each has a container. */
const MAX_KEPT = 20
const PERIOD_MS = 1_000
/** The period while all runs have ended. */
const IDLE_PERIOD_MS = 10_000
/** A longer time between two checks means that the clock has jumped, or that the leader has stalled. */
const MAX_PAUSE_MS = 15_000

export class RunLoop extends RoundLoop {
  readonly #store: Store
  /**
   * A client's absence counts only from this time. Clients could not check in while the cluster had no leader, or
   * during time that the clock skipped.
   */
  #awakeSinceMs = 0
  #checkedAtMs = 0

  constructor(components: { readonly store: Store; readonly clock: Clock; readonly logger: Logger }) {
    super(components, { name: 'runs' })
    this.#store = components.store
  }

  protected follow(): readonly Cleanup[] {
    this.#awakeSinceMs = this.#store.clock.wallMs()
    this.onChange((change) => {
      if (concernsRuns(change)) this.wake()
    })
    return []
  }

  protected async round(signal: AbortSignal): Promise<void> {
    const tasks = this.#store.view((view) => listStoredRuns(view))
    if (tasks.length > 0) this.wakeWithin(tasks.every(hasRunEnded) ? IDLE_PERIOD_MS : PERIOD_MS)
    const surplus = listSurplus(tasks)
    const reconcile = ({ id }: Task) => this.#store.update((view) => this.#reconcile(view, id, surplus.has(id)), signal)
    await Promise.all(tasks.map(reconcile))
  }

  #reconcile(view: WriteView, id: string, isSurplus: boolean): void {
    const task = findOneOffTask(view, id)
    if (task === undefined) return
    const { oneOff } = task
    const nowMs = this.#store.clock.wallMs()
    if (nowMs - this.#checkedAtMs > MAX_PAUSE_MS) this.#awakeSinceMs = nowMs
    this.#checkedAtMs = nowMs
    const isSilent = nowMs - Math.max(oneOff.seenAtMs, this.#awakeSinceMs) > ABANDONED_AFTER_MS
    const hasClient = oneOff.seenAtMs !== 0 && !isSilent
    const isAbandoned = !hasClient && (isSurplus || !outlivesClient(view, task, nowMs))
    if (isAbandoned) {
      removeOneOffTask(view, task)
      return
    }
    const endReason = hasRunEnded(task) ? undefined : findEndReason(view, task, nowMs)
    if (endReason) endRun(view, task, endReason)
  }
}

function concernsRuns({ kind, type, object }: Change): boolean {
  if (kind === 'task') return (object as Task).oneOff !== undefined
  return type === 'remove' && (kind === 'service' || kind === 'network')
}

/** Returns the ids of the ended runs that exceed `MAX_KEPT` in their stack. */
function listSurplus(tasks: readonly Task[]): ReadonlySet<string> {
  const byStack = Map.groupBy(tasks.filter(hasRunEnded).sort(lastEndedFirst), stackOfTask)
  return new Set([...byStack.values()].flatMap((ended) => ended.slice(MAX_KEPT)).map(({ id }) => id))
}

const updatedAtMs = ({ meta }: Task): number => meta?.updatedAtMs ?? 0

const lastEndedFirst = (left: Task, right: Task): number =>
  updatedAtMs(right) - updatedAtMs(left) || newestFirst(left, right)

/** Returns whether a task stays although it has no client. */
export function outlivesClient(view: ReadView, task: OneOffTask, nowMs: number): boolean {
  const { detachment, earlier } = task.oneOff
  // Nobody would start the first, and the second can deliver its results only to its client.
  if (task.desiredState < TaskState.COMPLETE || earlier !== undefined) return false
  if (!hasRunEnded(task)) return true
  if (detachment?.autoRemove === true || findRemoval(view, task) !== undefined) return false
  return nowMs - updatedAtMs(task) < KEPT_MS
}

/** Returns the one-off task with this id, or undefined if it does not exist or is being removed. */
export function findOneOffTask(view: ReadView, id: string): OneOffTask | undefined {
  const task = view.get('task', id)
  return task?.oneOff && task.desiredState < TaskState.REMOVE ? { ...task, oneOff: task.oneOff } : undefined
}

/**
 * Marks the task for removal: its node stops it, and the reaper deletes it. No list or quota counts it from now on, so
 * it loses the long timeout of an earlier stop.
 */
export function removeOneOffTask(view: WriteView, task: OneOffTask): void {
  view.update('task', { ...withShorterTimeout(task), desiredState: TaskState.REMOVE })
}
