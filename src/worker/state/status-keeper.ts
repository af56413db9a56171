/**
 * Writes task statuses to the agent's database. Most writes are synced, and a task has six statuses while it starts. So
 * the newest status of each task is collected and written later.
 *
 * No task waits for these writes. If a killed process loses a status, the container still shows whether it was created,
 * runs or has ended.
 */
import { TaskState, type TaskStatus } from '../../../proto/gen/objects.ts'
import type { Clock, Timer } from '../../shared/base/clock.ts'

/** Delay after the first collected status. */
const GATHER_MS = 250

export class StatusKeeper {
  readonly #clock: Clock
  readonly #write: (statuses: ReadonlyMap<string, TaskStatus>) => void
  /** At most one status for each task of the node. */
  #waiting = new Map<string, TaskStatus>()
  #timer: Timer | undefined

  constructor(clock: Clock, write: (statuses: ReadonlyMap<string, TaskStatus>) => void) {
    this.#clock = clock
    this.#write = write
  }

  /**
   * Adds a status. A final status is written immediately with all others, because a rejected task has no container that
   * shows its state.
   */
  keep(taskId: string, status: TaskStatus): void {
    this.#waiting.set(taskId, status)
    if (status.state >= TaskState.COMPLETE) this.flush()
    else this.#timer ??= this.#clock.after(GATHER_MS, () => this.flush())
  }

  /** Discards the status of a task that no longer belongs to this node. */
  forget(taskId: string): void {
    this.#waiting.delete(taskId)
  }

  flush(): void {
    this.#timer?.clear()
    this.#timer = undefined
    if (this.#waiting.size === 0) return
    const statuses = this.#waiting
    this.#waiting = new Map()
    this.#write(statuses)
  }
}
