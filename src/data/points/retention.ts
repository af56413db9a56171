/** Decides how long restore points are kept, and in which order they yield when space is short. Pure. */
import { PointKind, type DataOrigin } from '../../../proto/gen/objects.ts'
import type { DateRange } from '../../shared/base/clock.ts'

const MINUTE_MS = 60_000
const HOUR_MS = 60 * MINUTE_MS
const WEEK_MS = 7 * 24 * HOUR_MS

/** Within each span, the data can be restored as of every multiple of the step. That makes at most 68 points. */
const THINNING = [
  { spanMs: 30 * MINUTE_MS, stepMs: 1 },
  { spanMs: 3 * HOUR_MS, stepMs: 10 * MINUTE_MS },
  { spanMs: 24 * HOUR_MS, stepMs: HOUR_MS },
]
/** The number of releases whose points a volume keeps. A copy takes as much space as the volume. */
const RELEASES_KEPT = { snapshots: 10, copies: 3 }

export interface Retained {
  readonly kind: PointKind
  readonly timeMs: number
  readonly beforeRelease: number
  readonly isSnapshot: boolean
  /** Such points are counted separately, so that they never expire the point of a declared migration. */
  readonly isBestEffort: boolean
  readonly volume: { readonly id: string; readonly origin?: Pick<DataOrigin, 'disposable' | 'release'> | undefined }
}

/** Returns each point with the later ones of its volume and kind. @param points the oldest first */
function withLater<Point extends Retained>(points: readonly Point[]) {
  const series = [...Map.groupBy(points, ({ volume, kind }) => `${volume.id}/${kind}`).values()]
  return series.flatMap((own) => own.map((point, index) => ({ point, later: own.slice(index + 1) })))
}

/**
 * Counts for each point of a release how many releases have made a later one of its volume. Retries do not count against
 * the first point after a complete release: the first attempt of a bad migration has done the damage.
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

/** Like `listExpired`, for a clock that may have jumped. Periodic points from after the jump are thinned too, or they would pile up. */
export function listExpiredAt<Point extends Retained>(
  { earliestMs, latestMs }: DateRange,
  points: readonly Point[],
  isLive: (point: Point) => boolean,
): readonly Point[] {
  const sinceJump = points.filter(({ kind, timeMs }) => kind === PointKind.PERIODIC && timeMs > earliestMs)
  return [...new Set([...listExpired(points, earliestMs, isLive), ...listExpired(sinceJump, latestMs, isLive)])]
}

/** A point stands for the time until the next one. So that of a volume that was idle for a week survives the next change. */
function coversStep(fromMs: number, untilMs: number, nowMs: number): boolean {
  return THINNING.some(({ spanMs, stepMs }) => Math.ceil(Math.max(fromMs, nowMs - spanMs) / stepMs) * stepMs < untilMs)
}

/**
 * Returns the points in the order in which they yield. `spare` ones yield to anything, and `last` ones only to live data.
 * Replaced data is in neither list.
 *
 * @param points the oldest first
 */
export function rankForDeletion<Point extends Retained>(
  points: readonly Point[],
): Record<'spare' | 'last', readonly Point[]> {
  const ofKind = (wanted: PointKind): readonly Point[] => points.filter(({ kind }) => kind === wanted)
  const releases = ofKind(PointKind.RELEASE).toSorted((a, b) => Number(b.isBestEffort) - Number(a.isBestEffort))
  const laterReleases = countLaterReleases(points)
  const newest = new Set(releases.filter((point) => laterReleases.get(point) === 0))
  return {
    spare: [...ofKind(PointKind.PERIODIC), ...releases.filter((point) => !newest.has(point))],
    // A removed volume may be the only copy of its data.
    last: [...ofKind(PointKind.MANUAL), ...releases.filter((point) => newest.has(point)), ...ofKind(PointKind.REMOVED)],
  }
}
