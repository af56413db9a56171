/** Stops the one-off tasks that cannot continue, and removes those that are no longer needed. */
import { TaskState, type Task } from '../../../../proto/gen/objects.ts'
import type { Clock } from '../../../shared/base/clock.ts'
import type { Logger } from '../../../shared/base/logger.ts'
import { RoundLoop, type Cleanup } from '../../round-loop.ts'
import { listOneOffTasks, type OneOffTask } from '../../service-state.ts'
import type { ReadView, Store, WriteView } from '../../store/index.ts'
import { isDead } from '../../task-rules/task-life.ts'
import { findEndReason } from './status.ts'

/** A command is removed when its client was not seen for this long. That happens when the client's manager dies. */
const ABANDONED_AFTER_MS = 60_000
/** A detached command stays this long after its end, so that its user can read its log and its exit status. */
const DETACHED_KEPT_MS = 3_600_000
const PERIOD_MS = 1_000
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
    const unsubscribe = this.#store.onCommit(({ changes }) => {
      if (changes.some(({ kind, object }) => kind === 'task' && (object as Task).oneOff !== undefined)) this.wake()
    })
    return [unsubscribe]
  }

  protected async round(signal: AbortSignal): Promise<void> {
    const tasks = this.#store.view((view) => listOneOffTasks(view))
    if (tasks.length > 0) this.wakeWithin(PERIOD_MS)
    await Promise.all(tasks.map(({ id }) => this.#store.update((view) => this.#reconcile(view, id), signal)))
  }

  #reconcile(view: WriteView, id: string): void {
    const task = findOneOffTask(view, id)
    if (task === undefined) return
    const { oneOff } = task
    const nowMs = this.#store.clock.wallMs()
    if (nowMs - this.#checkedAtMs > MAX_PAUSE_MS) this.#awakeSinceMs = nowMs
    this.#checkedAtMs = nowMs
    const hasLostClient = nowMs - Math.max(oneOff.seenAtMs, this.#awakeSinceMs) > ABANDONED_AFTER_MS
    const isAbandoned = hasLostClient && !outlivesClient(task, nowMs)
    if (isAbandoned) {
      removeOneOffTask(view, task)
      return
    }
    const endReason = oneOff.endReason === '' && !isDead(task) ? findEndReason(view, task, nowMs) : undefined
    if (endReason) view.update('task', { ...task, desiredState: TaskState.SHUTDOWN, oneOff: { ...oneOff, endReason } })
  }
}

/** Returns whether a task stays although its client has left. */
export function outlivesClient(task: OneOffTask, nowMs: number): boolean {
  const { detachment, endReason } = task.oneOff
  if (detachment === undefined || task.desiredState === TaskState.READY) return false
  const hasEnded = isDead(task) || endReason !== ''
  if (!hasEnded) return true
  return !detachment.autoRemove && nowMs - (task.meta?.updatedAtMs ?? 0) < DETACHED_KEPT_MS
}

/** Returns the one-off task with this id, or undefined if it does not exist or is being removed. */
export function findOneOffTask(view: ReadView, id: string): OneOffTask | undefined {
  const task = view.get('task', id)
  return task?.oneOff && task.desiredState < TaskState.REMOVE ? { ...task, oneOff: task.oneOff } : undefined
}

/** Marks the task for removal: its node stops it, and the reaper deletes it. */
export function removeOneOffTask(view: WriteView, task: OneOffTask): void {
  view.update('task', { ...task, desiredState: TaskState.REMOVE })
}
