/**
 * How long the replacements of evicted tasks wait for room. After that they start anyway: the measured need may be
 * wrong, for example after a leak. The times are not stored, so a new leader begins each wait again.
 */
import type { Task } from '../../../proto/gen/objects.ts'
import { evictionBackoffMs, followsEviction } from '../task-rules/predecessor.ts'

export class EvictionBackoffs {
  /** By task id, on the scheduler's clock. */
  readonly #endsMs = new Map<string, number>()
  /** Tasks whose wait is over, and that are pending for another reason. */
  readonly #expired = new Set<string>()

  /** Begins the wait of a pending task, once. Does nothing unless its predecessor was evicted. */
  start(task: Task, nowMs: number): void {
    const { id, predecessor } = task
    if (predecessor === undefined || !followsEviction(task) || this.#endsMs.has(id) || this.#expired.has(id)) return
    this.#endsMs.set(id, nowMs + evictionBackoffMs(predecessor))
  }

  forget(taskId: string): void {
    if (this.#endsMs.size > 0) this.#endsMs.delete(taskId)
    if (this.#expired.size > 0) this.#expired.delete(taskId)
  }

  isWaiting(taskId: string): boolean {
    return this.#endsMs.has(taskId)
  }

  /** Infinity if no task waits. */
  get nextEndMs(): number {
    return this.#endsMs.values().reduce((left, right) => Math.min(left, right), Infinity)
  }

  /** Ends the waits that are over, and returns the ids of their tasks. */
  expire(nowMs: number): readonly string[] {
    const taskIds = [...this.#endsMs].filter(([, endMs]) => endMs <= nowMs).map(([id]) => id)
    for (const id of taskIds) {
      this.#endsMs.delete(id)
      this.#expired.add(id)
    }
    return taskIds
  }
}
