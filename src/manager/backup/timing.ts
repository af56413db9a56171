/** Decides when a backup starts, and when it is overdue. Pure. */
import type { BackupFailure } from '../../../proto/gen/objects.ts'
import { computeBackoffMs, type BackoffSchedule } from '../../shared/base/backoff.ts'
import type { Times } from '../automation/index.ts'

const MINUTE_MS = 60_000
/** Grows fourfold with each failure, because every attempt may pause the service. */
const RETRY_BACKOFF: BackoffSchedule = { firstMs: 2 * MINUTE_MS, factor: 4, maxMs: 360 * MINUTE_MS }
/** A backup is overdue when the one after it is due too, within these limits. */
const SHORTEST_GRACE_MS = MINUTE_MS
const LONGEST_GRACE_MS = 360 * MINUTE_MS

export interface BackupHistory {
  /** The time of the newest backup. */
  readonly lastMs: number | undefined
  /** When the first backup is due at the latest. */
  readonly firstMs: number
  readonly failure: BackupFailure | undefined
}

/** Any number of missed times leads to one backup. */
export function planBackup(
  schedules: readonly Times[],
  { lastMs, firstMs, failure }: BackupHistory,
): { readonly dueMs: number; readonly overdueMs: number } {
  const after = (ms: number): number => Math.min(...schedules.map((times) => times.after(ms)))
  const plannedMs = lastMs === undefined ? firstMs : after(lastMs)
  const overdueMs = plannedMs + Math.max(SHORTEST_GRACE_MS, Math.min(after(plannedMs) - plannedMs, LONGEST_GRACE_MS))
  if (failure === undefined) return { dueMs: plannedMs, overdueMs }
  const retryMs = failure.atMs + computeBackoffMs(RETRY_BACKOFF, failure.count)
  return { dueMs: Math.min(retryMs, after(failure.atMs)), overdueMs }
}
