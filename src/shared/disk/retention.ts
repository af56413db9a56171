/** Decides how long the earlier data of volumes is kept, and in which order it is evicted. Pure. */
import { PointKind, type DataOrigin } from '../../../proto/gen/objects.ts'
import type { DateRange } from '../base/clock.ts'
import type { PointRank } from './plan.ts'

const MINUTE_MS = 60_000
const HOUR_MS = 60 * MINUTE_MS
const WEEK_MS = 7 * 24 * HOUR_MS

/** Within each span, the data can be restored as of every multiple of the step. That makes at most 68 points. */
const THINNING = [
  { spanMs: 30 * MINUTE_MS, stepMs: 1 },
  { spanMs: 3 * HOUR_MS, stepMs: 10 * MINUTE_MS },
  { spanMs: 24 * HOUR_MS, stepMs: HOUR_MS },
]
/** The number of releases whose points a volume keeps. A copy may take as much space as the volume. */
const RELEASES_KEPT = { snapshots: 10, copies: 3 }

/**
 * Protects removed volumes from a wrong clock at the first start, when the node has no earlier date to compare it with.
 */
const REMOVAL_GRACE_MS = HOUR_MS

/** Returns for how much monotonic time a point must have been expired, before it is deleted. */
export const graceMsOf = ({ kind }: Retained): number => (kind === PointKind.REMOVED ? REMOVAL_GRACE_MS : 0)

/** The node that a volume has left keeps its old copy for a day. */
export const hasMovedCopyExpired = (movedAtMs: number, nowMs: number): boolean => nowMs - movedAtMs > 24 * HOUR_MS

export interface Retained {
  readonly kind: PointKind
  readonly timeMs: number
  readonly beforeRelease: number
  readonly isSnapshot: boolean
  /** Such points are counted separately, so that they never expire the point of a declared migration. */
  readonly isBestEffort: boolean
  /** A replicated volume also joins the rarer points of its task's other volumes. Those are thinned separately. */
  readonly isOfEachMinute?: boolean
  readonly volume: { readonly id: string; readonly origin?: Pick<DataOrigin, 'disposable' | 'release'> | undefined }
}

/** Returns each point with the later ones of its volume and kind. @param points the oldest first */
function withLater<Point extends Retained>(points: readonly Point[]) {
  const series = [
    ...Map.groupBy(points, ({ volume, kind, isOfEachMinute }) => [volume.id, kind, isOfEachMinute].join()).values(),
  ]
  return series.flatMap((own) => own.map((point, index) => ({ point, later: own.slice(index + 1) })))
}

/**
 * Counts for each point of a release how many releases have made a later point of its volume. Retries do not count
 * against the first point after a complete release: the first attempt of a bad migration has done the damage.
 */
function countLaterReleases<Point extends Retained>(points: readonly Point[]): ReadonlyMap<Point, number> {
  const counts = new Map<Point, number>()
  const ofReleases = points.filter(({ kind }) => kind === PointKind.RELEASE)
  for (const own of Map.groupBy(
    ofReleases,
    ({ volume, isBestEffort }) => `${volume.id}/${String(isBestEffort)}`,
  ).values()) {
    const firstAttempts = own.filter(({ volume }, index) => {
      return volume.origin === undefined || volume.origin.release !== own[index - 1]?.volume.origin?.release
    })
    for (const point of own) {
      const series = firstAttempts.includes(point) ? firstAttempts : own
      const releases = new Set(series.slice(series.indexOf(point)).map(({ beforeRelease }) => beforeRelease))
      counts.set(point, releases.size - 1)
    }
  }
  return counts
}

/**
 * Returns the points that are no longer kept, however much space there is.
 *
 * @param points the oldest first
 * @param isLive returns true if this node still has the point's volume
 */
export function listExpired<Point extends Retained>(
  points: readonly Point[],
  nowMs: number,
  isLive: (point: Point) => boolean,
): readonly Point[] {
  const laterReleases = countLaterReleases(points)
  const hasExpired = (point: Point, later: readonly Point[]): boolean => {
    const { kind, timeMs, volume, isSnapshot } = point
    const isOld = nowMs - timeMs > WEEK_MS
    if (kind === PointKind.REPLACED) return false
    if (kind === PointKind.REMOVED) return isOld
    if (!isLive(point) && (isOld || volume.origin?.disposable === true)) return true
    if (kind === PointKind.MANUAL) return false
    if (kind === PointKind.PERIODIC) return later[0] !== undefined && !coversStep(timeMs, later[0].timeMs, nowMs)
    const releases = laterReleases.get(point) ?? 0
    return releases >= RELEASES_KEPT[isSnapshot ? 'snapshots' : 'copies'] || (releases > 0 && isOld)
  }
  return withLater(points).flatMap(({ point, later }) => (hasExpired(point, later) ? [point] : []))
}

/**
 * Like `listExpired`, for a clock that may have jumped. Periodic points from after the jump are thinned too, or they
 * would pile up.
 */
export function listExpiredAt<Point extends Retained>(
  { earliestMs, latestMs }: DateRange,
  points: readonly Point[],
  isLive: (point: Point) => boolean,
): readonly Point[] {
  const sinceJump = points.filter(({ kind, timeMs }) => kind === PointKind.PERIODIC && timeMs > earliestMs)
  return [...new Set([...listExpired(points, earliestMs, isLive), ...listExpired(sinceJump, latestMs, isLive)])]
}

/**
 * A point covers the time until the next point. So the point of a volume that was idle for a week survives the next
 * change.
 */
function coversStep(fromMs: number, untilMs: number, nowMs: number): boolean {
  return THINNING.some(({ spanMs, stepMs }) => Math.ceil(Math.max(fromMs, nowMs - spanMs) / stepMs) * stepMs < untilMs)
}

/**
 * Returns the points of each rank, in the order of their eviction. Replaced data has no rank.
 *
 * @param points the oldest first
 */
export function rankForDeletion<Point extends Retained>(
  points: readonly Point[],
  nowMs = Infinity,
): Record<PointRank, readonly Point[]> {
  const ofKind = (expected: PointKind): readonly Point[] => points.filter(({ kind }) => kind === expected)
  const laterReleases = countLaterReleases(points)
  const ofReleases = (expected: { isBestEffort: boolean; isLast: boolean }): readonly Point[] =>
    ofKind(PointKind.RELEASE)
      .filter(({ isBestEffort }) => isBestEffort === expected.isBestEffort)
      .filter((point) => (laterReleases.get(point) === 0) === expected.isLast)
  const periodic = ofKind(PointKind.PERIODIC)
  // After a mistake, the newest point is useless, because it already contains the mistake.
  const old = new Set(
    withLater(periodic).flatMap(({ point, later }) =>
      later[0] && later[0].timeMs <= nowMs - BUDGET_AGE_MS ? point : [],
    ),
  )
  return {
    'old-periodic-points': periodic.filter((point) => old.has(point)),
    'best-effort-points': [
      ...periodic.filter((point) => !old.has(point)),
      ...ofReleases({ isBestEffort: true, isLast: false }),
    ],
    'restore-points': ofReleases({ isBestEffort: false, isLast: false }),
    'last-best-effort-points': ofReleases({ isBestEffort: true, isLast: true }),
    'protected-points': [
      ...ofKind(PointKind.MANUAL),
      ...ofReleases({ isBestEffort: false, isLast: true }),
      // A removed volume may be the only copy of its data.
      ...ofKind(PointKind.REMOVED),
    ],
  }
}

/** Limits the changed data that the periodic copies of one volume may keep. `share` is a fraction of the disk. */
const COPY_BUDGET = { bytes: 500e6, factor: 4, share: 0.1 }
/** The pool's file never shrinks. So periodic points may fill only this much of it, compared with its volumes. */
const POOL_BUDGET = { bytes: 2e9, factor: 4 }
/**
 * Younger points are exempt from both budgets. A user needs this long to notice a mistake, and sizes may be this old.
 */
const BUDGET_AGE_MS = 15 * MINUTE_MS

export interface BudgetUse {
  readonly diskBytes: number
  /** The used space of the pool's file, and the part of it that volumes explain. Undefined while that is not known. */
  readonly pool: { readonly usedBytes: number; readonly volumeBytes: number } | undefined
}

/**
 * Returns the next periodic point that exceeds a budget. Ask again after its deletion.
 *
 * @param points the oldest first
 */
export function findOverBudget<Point extends Retained & Record<'sizeBytes' | 'addedBytes', number>>(
  points: readonly Point[],
  { diskBytes, pool }: BudgetUse,
  nowMs: number,
): Point | undefined {
  const isPoolOver = pool !== undefined && pool.usedBytes > POOL_BUDGET.bytes + POOL_BUDGET.factor * pool.volumeBytes
  const periodic = points.filter(({ kind }) => kind === PointKind.PERIODIC)
  const series = Map.groupBy(periodic, ({ volume, isSnapshot }) => [volume.id, isSnapshot].join())
  for (const [oldest, ...later] of series.values()) {
    // A point covers the time until the next point.
    if (oldest === undefined || later[0] === undefined || later[0].timeMs > nowMs - BUDGET_AGE_MS) continue
    const sizeBytes = Math.max(oldest.sizeBytes, ...later.map((point) => point.sizeBytes))
    const budget = Math.min(COPY_BUDGET.bytes + COPY_BUDGET.factor * sizeBytes, COPY_BUDGET.share * diskBytes)
    const changedBytes = later.reduce((sum, { addedBytes }) => sum + addedBytes, 0)
    if (oldest.isSnapshot ? isPoolOver : changedBytes > budget) return oldest
  }
  return undefined
}
