/**
 * Sends task statuses to the manager. Collects new ones while others are being sent, keeps them until they are
 * acknowledged, and sends them again in a new session.
 *
 * Only the newest status of each task is kept, so the number of tasks limits the memory.
 */
import type { StatusBatch } from '../../../proto/gen/dispatcher.ts'
import type { TaskStatus } from '../../../proto/gen/objects.ts'
import { computeBackoffMs, DEFAULT_BACKOFF } from '../../shared/base/backoff.ts'
import type { Clock, Timer } from '../../shared/base/clock.ts'

/** Delay if no batch is waiting for its acknowledgement. It is short, and combines statuses that arrive together. */
const FIRST_MS = 2
/**
 * Delay for a state that the task soon leaves by itself. Each report costs the managers a write. States that last long,
 * such as a pull, are still reported.
 */
const PASSING_MS = 250
/**
 * Limit for batches without acknowledgement. Each acknowledgement takes a commit, so more batches would only wait at
 * the manager.
 */
const MAX_IN_FLIGHT = 16

export class StatusReporter {
  readonly #clock: Clock
  readonly #mergeMs: number
  /** Statuses that are not acknowledged yet. */
  readonly #kept = new Map<string, TaskStatus>()
  readonly #unsent = new Set<string>()
  /** Whether a status that must not be delayed is among the unsent ones. */
  #isUrgent = false
  #inFlight: { readonly sequence: number; readonly sent: Map<string, TaskStatus> }[] = []
  #send: ((batch: StatusBatch) => void) | undefined
  #sequence = 0
  #timer: Timer | undefined
  #timerIsUrgent = false
  /** Sends the statuses again that the leader could not store. */
  #retry: Timer | undefined
  #failures = 0

  constructor(clock: Clock, mergeMs: number) {
    this.#clock = clock
    this.#mergeMs = mergeMs
  }

  /** Adds a status. `isPassing`: the task leaves this state by itself. */
  report(taskId: string, status: TaskStatus, isPassing = false): void {
    this.#kept.set(taskId, status)
    this.#unsent.add(taskId)
    this.#isUrgent ||= !isPassing
    this.#arm()
  }

  /** Discards a task's status, because the task is no longer in the cluster's store. */
  forget(taskId: string): void {
    this.#kept.delete(taskId)
    this.#unsent.delete(taskId)
  }

  /** Starts sending in a new session. All statuses without acknowledgement are sent, even if they were sent before. */
  attach(send: (batch: StatusBatch) => void): void {
    this.#send = send
    this.#inFlight = []
    for (const taskId of this.#kept.keys()) this.#unsent.add(taskId)
    this.#isUrgent = this.#kept.size > 0
    this.#arm()
  }

  detach(): void {
    this.#send = undefined
    this.#timer?.clear()
    this.#timer = undefined
    this.#retry?.clear()
    this.#retry = undefined
  }

  /** Exempts the tasks' statuses from their acknowledgement, and sends them again after a pause. */
  unwritten(taskIds: readonly string[]): void {
    for (const { sent } of this.#inFlight) for (const taskId of taskIds) sent.delete(taskId)
    if (this.#retry !== undefined) return
    this.#failures += 1
    this.#retry = this.#clock.after(computeBackoffMs(DEFAULT_BACKOFF, this.#failures), () => {
      this.#retry = undefined
      for (const taskId of this.#kept.keys()) this.#unsent.add(taskId)
      this.#arm()
    })
  }

  acknowledged(sequence: number): void {
    const remaining = this.#inFlight.filter((batch) => batch.sequence > sequence)
    for (const batch of this.#inFlight) {
      if (batch.sequence > sequence) continue
      for (const [taskId, status] of batch.sent) if (this.#kept.get(taskId) === status) this.#kept.delete(taskId)
    }
    this.#inFlight = remaining
    if (this.#kept.size === 0) this.#failures = 0
    this.#arm()
  }

  /** Returns true if the task has a status that the managers have not stored yet. */
  isPending(taskId: string): boolean {
    return this.#kept.has(taskId)
  }

  get pendingCount(): number {
    return this.#kept.size
  }

  #arm(): void {
    if (this.#send === undefined || this.#unsent.size === 0 || this.#inFlight.length >= MAX_IN_FLIGHT) return
    if (this.#timer !== undefined) {
      if (this.#timerIsUrgent || !this.#isUrgent) return
      this.#timer.clear()
    }
    const urgentMs = this.#inFlight.length === 0 ? Math.min(FIRST_MS, this.#mergeMs) : this.#mergeMs
    this.#timerIsUrgent = this.#isUrgent
    this.#timer = this.#clock.after(this.#isUrgent ? urgentMs : PASSING_MS, () => {
      this.#timer = undefined
      this.#flush()
    })
  }

  #flush(): void {
    if (this.#send === undefined) return
    const sent = new Map<string, TaskStatus>()
    for (const taskId of this.#unsent) {
      const status = this.#kept.get(taskId)
      if (status !== undefined) sent.set(taskId, status)
    }
    this.#unsent.clear()
    this.#isUrgent = false
    if (sent.size === 0) return
    this.#sequence += 1
    this.#inFlight.push({ sequence: this.#sequence, sent })
    this.#send({ sequence: this.#sequence, updates: [...sent].map(([taskId, status]) => ({ taskId, status })) })
  }
}
