/** The arithmetic of leases: how long they last for the owner, for the kernel, and for the node that grants them. */
import type { Replication } from '../../../proto/gen/objects.ts'

/** The granter waits so much longer than the owner serves, because their clocks may run at different rates. */
const DRIFT_MARGIN = 1.2

/** The lease across a planned restart of essaimd. A package upgrade takes about 10 s. */
const RESTART_LEASE_MS = 60_000

/** A failover can lose data, so an owner's read-only or hung disk gets this long to recover. */
export const FAILED_DISK_MS = 60_000

/** Time that the kernel may take to start a timeout. */
const FENCE_SLACK_MS = 1_000

/** Returns the length of a lease. With the granter's margin, it ends within the option `wait`. */
export function toLeaseMs(waitMs: number): number {
  return Math.floor(waitMs * 0.8)
}

/** Returns the length of the lease that an owner asks for. */
export function desiredLeaseMs(leaseMs: number, isRestarting: boolean): number {
  return isRestarting ? Math.max(leaseMs, RESTART_LEASE_MS) : leaseMs
}

/** Returns the pause between renewals. Two renewals in a row may fail without an effect. */
export function renewalPeriodMs(leaseMs: number): number {
  return Math.min(leaseMs / 4, 6_000)
}

/** Returns the nodes whose promises together are a lease. */
export function listStandbys(record: Replication): readonly string[] {
  return record.copies.filter(({ standbySince }) => standbySince > 0).map(({ nodeId }) => nodeId)
}

/** The leases that one granter, the leader or a standby, has granted for one volume. */
export class Grants {
  #untilMs: number
  #longestMs: number

  /**
   * @param longestMs the stored result of `longestToStore`. An earlier process, or an earlier leader, may have granted
   * such a lease just before `startedAtMs`.
   */
  constructor(startedAtMs: number, longestMs: number) {
    this.#untilMs = startedAtMs + longestMs * DRIFT_MARGIN
    this.#longestMs = longestMs
  }

  /** Counts a lease as granted. Call this after the request has arrived, and before the response is sent. */
  add(nowMs: number, leaseMs: number): void {
    this.#untilMs = Math.max(this.#untilMs, nowMs + leaseMs * DRIFT_MARGIN)
    this.#longestMs = Math.max(this.#longestMs, leaseMs)
  }

  /** Returns the time until no owner can rely on these grants any longer. */
  remainingMs(nowMs: number): number {
    return Math.max(0, this.#untilMs - nowMs)
  }

  /**
   * Returns the length that must be stored before a lease is granted. It changes only when a lease is longer than the
   * ordinary one, and when that lease has nearly ended. So ordinary renewals write nothing.
   */
  longestToStore(nowMs: number, ordinaryMs: number): number {
    if (this.#untilMs <= nowMs + ordinaryMs * DRIFT_MARGIN) this.#longestMs = ordinaryMs
    return this.#longestMs
  }
}

/**
 * Returns the timeout for the kernel, or undefined if the lease is over.
 *
 * The kernel's timeouts are relative, and essaimd may be stopped for any time before its call arrives. So the timeout
 * is started first without an effect, and is put into use only if `isInTime`.
 */
export function planFence(deadlineMs: number, nowMs: number): number | undefined {
  const remainingMs = deadlineMs - nowMs
  const timeoutMs = Math.floor(remainingMs - Math.min(FENCE_SLACK_MS, remainingMs / 8))
  return timeoutMs > 0 ? timeoutMs : undefined
}

/** Returns whether a timeout that was started before `nowMs` ends within the lease. */
export function isInTime(deadlineMs: number, timeoutMs: number, nowMs: number): boolean {
  return nowMs + timeoutMs <= deadlineMs
}
