/**
 * Manages the disk space of restore points: offers them for eviction, and frees space for new points and for restores.
 * The eviction policy is in src/shared/disk.
 */
import { dirname } from 'node:path'
import { PointKind, type Volume } from '../../../proto/gen/objects.ts'
import { measureFreed, usedSpace } from '../../runtime/volume/index.ts'
import type { PointUsage } from '../../shared/api-types/system.ts'
import { bestEffort, bestEffortSync } from '../../shared/base/best-effort.ts'
import { readDate } from '../../shared/base/dates.ts'
import { DISK_LIMITS, findLack, type Amount, type Space } from '../../shared/base/disk-limits.ts'
import { writeDurably } from '../../shared/base/durable-file.ts'
import { ignoreErrno, resourceExhausted } from '../../shared/base/errors.ts'
import { whenSettled } from '../../shared/base/lifecycle.ts'
import { pathExists, readRecord } from '../../shared/base/read-state.ts'
import { formatSize } from '../../shared/base/units.ts'
import {
  computeCopyLack,
  COPY_TERMS,
  findGrowingStack,
  isLastingShortage,
  isRunningOut,
  listSignificant,
  POINT_RANKS,
} from '../../shared/disk/plan.ts'
import { planForCopy, planForLiveData, planForShortage } from '../../shared/disk/plan.ts'
import type { Baseline, CopyNeed, Place, PointRank, SpareKind } from '../../shared/disk/plan.ts'
import { findOverBudget, rankForDeletion } from '../../shared/disk/retention.ts'
import { REPLICATED } from '../../shared/replication/index.ts'
import type { PointComponents } from './contract.ts'
import { describePoint, type PointStore, type StoredPoint } from './store.ts'

/**
 * Returns where a driver stores its volumes and their restore points: in the pool for `replicated`, otherwise on the
 * disk.
 */
export const placeOf = (driver: string | undefined): Place => (driver === REPLICATED ? 'pool' : 'disk')

/** The pool comes first. It may be a directory on the disk, so evicting its points can free space on both. */
const PLACES = ['pool', 'disk'] as const

/**
 * How long the measured size of the caches is reused. Measuring scans all their directories, and the dashboard lists
 * restore points every few seconds.
 */
const CACHE_ESTIMATE_MS = 60_000
/**
 * The interval for measuring the volumes while space is low. It is long because measuring scans all their directories.
 */
const BASELINE_PERIOD_MS = 5 * 60_000
/** The timeout for finding the stack that is filling the disk. It is short because the disk keeps filling meanwhile. */
const GROWTH_TIMEOUT_MS = 3_000
/** How long the eviction of a protected restore point is reported to users. */
const LOSS_SHOWN_MS = 24 * 3_600_000
const LOSSES_KEPT = 10

interface Loss {
  readonly atMs: number
  /** A description of the evicted data, such as "the removed volume shop_db". */
  readonly what: string
}

/** The space that is freed by evicting each restore point of a volume, in the order of `dataIds`. */
interface Measurement {
  /** The data ids of the volume's other points and drafts. Files that are shared with them are not freed. */
  readonly others: string
  readonly dataIds: readonly string[]
  readonly amounts: readonly Amount[]
}

interface Expiring {
  /** A time on the monotonic clock. */
  readonly validUntilMs: number
}

export class PointSpace {
  readonly #components: PointComponents
  readonly #store: PointStore
  readonly #baselines = new Map<Place, Baseline & Expiring>()
  /** The volumes with their reported sizes, as they were before space became low. */
  readonly #beforeShortage = new Map<Place, readonly Volume[]>()
  /** Cached measurements, by place and volume id. They can be cached because the files of a point never change. */
  readonly #measurements = new Map<string, Measurement>()
  #caches: (Expiring & { readonly bytes: Promise<number> }) | undefined
  #losses: readonly Loss[] = []
  /**
   * The sizes of the temporary copies for which space was freed, by directory. An entry is dropped when its directory
   * is deleted or renamed at the end of the work.
   */
  readonly #temporary = new Map<string, number>()
  #preempt: (() => Promise<void>) | undefined

  constructor(components: PointComponents, store: PointStore) {
    this.#components = components
    this.#store = store
    bestEffortSync('read the list of evicted restore points', () => {
      this.#losses = readLosses(components.lossFile)
    })
    for (const place of PLACES)
      for (const rank of POINT_RANKS)
        components.evictions.register(rank, { evictOne: ({ stack }) => this.#evictOne(place, rank, stack) }, place)
  }

  /** Evicts restore points that exceed their budget, or whose space is needed. Call this every few seconds. */
  async enforce(signal: AbortSignal): Promise<void> {
    for (const directory of this.#temporary.keys()) if (!pathExists(directory)) this.#temporary.delete(directory)
    if (this.#store.list().length === 0) {
      this.#baselines.clear()
      return
    }
    await this.#enforceBudgets()
    for (const place of PLACES) await this.#endShortage(place)
    for (const place of PLACES) await this.#evictForLiveData(place, signal)
  }

  async #endShortage(place: Place): Promise<void> {
    const { evictions, assigned } = this.#components
    const isShort = isLastingShortage(evictions.measure(place), sum([...this.#temporary.values()]))
    if (!isShort) this.#beforeShortage.set(place, assigned())
    if (!isShort || (await this.#listEvictable(place, 'restore-points')).length === 0) return
    // Free space on the disk first, because a full disk may be keeping the pool from growing.
    if (place === 'pool') await evictions.apply(planForShortage('disk', 'old-logs'))
    await evictions.apply({ ...planForShortage(place, 'restore-points'), stack: await this.#findCause(place) })
  }

  /**
   * Returns the stack whose volumes are filling the disk or the pool. Skips the measurement, and returns undefined, if
   * all restore points belong to one stack.
   */
  async #findCause(place: Place): Promise<string | undefined> {
    const { assigned, disk } = this.#components
    const stacks = new Set(this.#listRanked(place, POINT_RANKS).map(({ volume }) => volume.origin?.stack))
    if (stacks.size < 2) return undefined
    const before = this.#beforeShortage.get(place) ?? assigned()
    const timeout = AbortSignal.timeout(GROWTH_TIMEOUT_MS)
    const volumes = []
    for (const { id, name, origin, sizeBytes } of assigned()) {
      const live = disk.find(name)
      if (live === undefined || placeOf(live.driver.name) !== place) continue
      let bytes = sizeBytes
      await bestEffort('measure a volume', async () => {
        bytes = await usedSpace(live.path, timeout)
      })
      const earlierBytes = before.find((volume) => volume.id === id)?.sizeBytes ?? 0
      volumes.push({ stack: origin?.stack ?? '', grownBytes: bytes - earlierBytes })
    }
    return findGrowingStack(volumes)
  }

  /**
   * Runs a periodic copy at the lowest priority. If another copy needs the space, the signal is aborted, and `work`
   * must then delete its draft.
   */
  async whileSpare(work: (signal: AbortSignal) => Promise<void>): Promise<void> {
    const needed = new AbortController()
    const working = work(needed.signal)
    this.#preempt = () => {
      needed.abort(resourceExhausted('no-space', 'another copy needs the space'))
      return whenSettled(working)
    }
    await working.finally(() => (this.#preempt = undefined))
  }

  fits(need: CopyNeed): boolean {
    return computeCopyLack(need, this.#components.evictions.measure(need.place)) <= 0
  }

  /**
   * Frees space for a new restore point.
   *
   * @throws resource-exhausted `no-space` if the point would still leave too little free space
   */
  async require(need: CopyNeed): Promise<void> {
    const { place } = need
    await this.#makeRoom(need)
    const lacking = computeCopyLack(need, this.#components.evictions.measure(place))
    if (lacking > 0)
      throw resourceExhausted(
        'no-space',
        `the ${place} of its node is too full; free ${formatSize(Math.ceil(lacking))} there`,
      )
  }

  /**
   * Tries to make `bytes` fit into a directory, by evicting caches and unprotected restore points, and by growing the
   * pool. The caller must still check the free space.
   */
  async makeRoomIn(
    directory: string,
    bytes: number,
    purpose: 'restore or backup' | 'move' | 'test copy' | 'data copy' = 'restore or backup',
  ): Promise<void> {
    const { snapshots, makeRoom } = this.#components
    const place = snapshots.isInPool(directory) ? 'pool' : 'disk'
    if (place === 'disk') this.#temporary.set(directory, bytes)
    await this.#makeRoom({ purpose, place, bytes })
    await makeRoom(directory, bytes)
  }

  /**
   * Evicts caches first, and then restore points. The size of the caches is only an estimate, so the second step
   * measures again whether evicting points would help.
   */
  async #makeRoom(need: CopyNeed): Promise<void> {
    const { evictions } = this.#components
    const { place } = need
    const { last } = COPY_TERMS[need.purpose]
    if (this.fits(need)) return
    if (place === 'disk' && need.purpose !== 'periodic point') await this.#preempt?.()
    const points = await this.#listEvictable(place, last)
    const pointBytes = sum(points.map(({ bytes }) => bytes))
    const spareBytes = pointBytes + (await evictions.measureSpare('disk'))
    await evictions.apply(planForCopy({ ...need, place: 'disk' }, evictions.measure('disk'), spareBytes, 'old-logs'))
    await evictions.apply(planForCopy(need, evictions.measure(place), pointBytes, last))
  }

  /** Estimates how many bytes a user must free before this point can be restored; 0 if it fits. */
  async measureLack(point: StoredPoint): Promise<number> {
    const { clock, evictions } = this.#components
    if (point.isSnapshot || point.kind === PointKind.REMOVED) return 0
    const lacking = computeCopyLack(
      { purpose: 'restore or backup', place: 'disk', bytes: point.sizeBytes },
      evictions.measure('disk'),
    )
    if (lacking <= 0) return 0
    const spare = await this.#listEvictable('disk', 'restore-points')
    // The point to restore cannot be evicted, and neither can the files that other points share with it.
    const keptBytes = spare.some(({ data }) => data.dataId === point.data.dataId) ? point.sizeBytes : 0
    const pointBytes = Math.max(0, sum(spare.map(({ bytes }) => bytes)) - keptBytes)
    if (this.#caches === undefined || this.#caches.validUntilMs <= clock.monotonicMs())
      this.#caches = { bytes: evictions.measureSpare('disk'), validUntilMs: clock.monotonicMs() + CACHE_ESTIMATE_MS }
    const spareBytes = pointBytes + (await this.#caches.bytes)
    return Math.max(0, Math.ceil(lacking - spareBytes))
  }

  /** Describes the protected restore points that were evicted in the last day, such as "the removed volume shop_db". */
  listLosses(): readonly string[] {
    const sinceMs = this.#components.clock.wallMs() - LOSS_SHOWN_MS
    return this.#losses.filter(({ atMs }) => atMs > sinceMs).map(({ what }) => what)
  }

  /**
   * Returns the space that restore points use, by volume and kind. Omits replaced data, which is counted as a volume.
   */
  listUsage(): readonly PointUsage[] {
    const points = this.#store.list().filter(({ kind }) => kind !== PointKind.REPLACED)
    const kindOf = ({ kind, isSnapshot }: StoredPoint): PointUsage['Kind'] => {
      if (kind === PointKind.REMOVED) return 'removed'
      return isSnapshot ? 'snapshots' : 'copies'
    }
    // Estimate an equal share for each snapshot. Exact sizes would need btrfs quotas, which slow down every write.
    const { usedBytes, volumeBytes } = this.#measurePool()
    const perSnapshot =
      Math.max(0, usedBytes - volumeBytes) / points.filter((point) => kindOf(point) === 'snapshots').length
    return [...Map.groupBy(points, ({ volume }) => volume.name)].flatMap(([Name, ofVolume]) =>
      [...Map.groupBy(ofVolume, kindOf)].map(([Kind, own]) => {
        const estimate = usedBytes === 0 ? -1 : Math.round(perSnapshot * own.length)
        return {
          Name,
          Kind,
          Count: own.length,
          Size: Kind === 'snapshots' ? estimate : sum(own.map(({ addedBytes }) => addedBytes)),
        }
      }),
    )
  }

  /**
   * Returns the used space in the pool's image file, and how much of it belongs to volumes, replicas and removed
   * volumes.
   */
  #measurePool(): { readonly usedBytes: number; readonly volumeBytes: number } {
    const { snapshots, assigned } = this.#components
    const removed = this.#store.list().filter(({ kind, isSnapshot }) => isSnapshot && kind === PointKind.REMOVED)
    const volumes = assigned().filter(({ driver }) => driver?.name === REPLICATED)
    const volumeBytes = sum([...volumes, ...removed].map(({ sizeBytes }) => sizeBytes))
    return { usedBytes: snapshots.measure()?.imageUsedBytes ?? 0, volumeBytes }
  }

  async #enforceBudgets(): Promise<void> {
    const { clock, assigned, evictions } = this.#components
    const pool = assigned().length === 0 ? undefined : this.#measurePool()
    const use = { pool, diskBytes: evictions.measure('disk').totalBytes }
    const point = findOverBudget(this.#store.list(), use, readDate(clock).earliestMs)
    if (point === undefined || this.#store.isInUse(point)) return
    await evictions.expire({ what: describePoint(point), reason: 'budget' }, () => this.#delete(point))
  }

  /**
   * Evicts even protected restore points if growing volumes are about to fill the disk. That is the case if more space
   * was consumed since the baseline than is still free, and volumes consumed most of it.
   */
  async #evictForLiveData(place: Place, signal: AbortSignal): Promise<void> {
    if (this.#listProtected(place).length === 0) {
      this.#baselines.delete(place)
      return
    }
    const { clock, evictions } = this.#components
    const space = evictions.measure(place)
    const before = this.#baselines.get(place)
    if (
      before === undefined ||
      findLack(space, DISK_LIMITS.critical) === undefined ||
      space.freeBytes > before.freeBytes
    ) {
      const isValid = before !== undefined && clock.monotonicMs() < before.validUntilMs
      // Renew the baseline after a cleanup, because the old baseline would hide new growth.
      if (!isValid || space.freeBytes > 2 * before.freeBytes) await this.#takeBaseline(place, space, signal)
      return
    }
    if (!isRunningOut(before, space)) return
    const now = await this.#takeBaseline(place, space, signal)
    if (place === 'pool') await evictions.apply(planForShortage('disk', 'old-logs'))
    await evictions.apply({ ...planForLiveData(place, before, now), stack: await this.#findCause(place) })
  }

  /**
   * Records the free space and the total size of the volumes, for detecting growth later.
   *
   * Measures the volumes only if space is low; otherwise their reported sizes are accurate enough. An unknown size
   * counts as infinite, so that it is never mistaken for growth.
   */
  async #takeBaseline(place: Place, space: Space, signal: AbortSignal): Promise<Baseline> {
    const { clock, disk, assigned } = this.#components
    const isShort = findLack(space, DISK_LIMITS.short) !== undefined
    const reported = new Map(assigned().map(({ dataId, sizeBytes }) => [dataId, sizeBytes]))
    const ofPreviews = assigned().flatMap(({ origin, dataId }) => (origin?.disposable ? dataId : []))
    const sizes: number[] = []
    for (const { driver, path, dataId } of disk.live())
      if (placeOf(driver.name) === place && !ofPreviews.includes(dataId))
        sizes.push(isShort ? await usedSpace(path, signal) : (reported.get(dataId) ?? Infinity))
    const validUntilMs = clock.monotonicMs() + (isShort ? BASELINE_PERIOD_MS : 0)
    const baseline = { freeBytes: space.freeBytes, liveBytes: sum(sizes), validUntilMs }
    this.#baselines.set(place, baseline)
    return baseline
  }

  async #noteLoss(what: string): Promise<void> {
    const { clock, lossFile } = this.#components
    this.#losses = [...this.#losses, { atMs: clock.wallMs(), what }].slice(-LOSSES_KEPT)
    // The disk may still be full, and that must not prevent the eviction of the next point.
    await writeDurably(lossFile, JSON.stringify(this.#losses)).catch(ignoreErrno('ENOSPC'))
  }

  /** Returns the points of these ranks that are not in use, in the order of their eviction. */
  #listRanked(place: Place, ranks: readonly PointRank[]): readonly StoredPoint[] {
    const ranked = rankForDeletion(this.#store.list(), readDate(this.#components.clock).earliestMs)
    return ranks
      .flatMap((rank) => ranked[rank])
      .filter((point) => placeOf(point.data.driver) === place && !this.#store.isInUse(point))
  }

  #listProtected(place: Place): readonly StoredPoint[] {
    return this.#listRanked(place, ['last-best-effort-points', 'protected-points'])
  }

  /**
   * Returns the points up to the rank `last` whose eviction would free significant space, in eviction order. The points
   * of a volume share files, so they are evaluated as a group.
   */
  async #listEvictable(place: Place, last: SpareKind): Promise<readonly (StoredPoint & Amount)[]> {
    const all = this.#listRanked(place, POINT_RANKS)
    const allowed = this.#listRanked(place, POINT_RANKS.slice(0, POINT_RANKS.findIndex((rank) => rank === last) + 1))
    const series = Map.groupBy(all, ({ volume }) => `${place}/${volume.id}`)
    for (const key of this.#measurements.keys())
      if (key.startsWith(place) && !series.has(key)) this.#measurements.delete(key)
    const groups = []
    for (const [key, own] of series) {
      const points = allowed.filter(({ volume }) => volume.id === own[0]?.volume.id)
      if (points.length === 0) continue
      const amounts = await this.#measureSeries(key, own)
      const measured = points.map((point, at) => ({ ...point, bytes: 0, files: 0, ...amounts[at] }))
      groups.push({
        measured,
        bytes: sum(measured.map(({ bytes }) => bytes)),
        files: sum(measured.map(({ files }) => files)),
      })
    }
    const helping = listSignificant(groups, this.#components.evictions.measure(place)).flatMap(
      ({ measured }) => measured,
    )
    return allowed.flatMap(({ data }) => helping.find((each) => each.data === data) ?? [])
  }

  /**
   * Measures the bytes and inodes that evicting each point would free. The recorded sizes are not enough, because they
   * ignore inodes and shared files. A cached result stays valid when its first points are evicted.
   */
  async #measureSeries(key: string, points: readonly StoredPoint[]): Promise<readonly Amount[]> {
    // There are too many periodic snapshots to scan, so assume that evicting them always helps.
    if (points.some(({ isSnapshot, kind }) => isSnapshot && kind === PointKind.PERIODIC))
      return points.map(() => ({ bytes: Number.MAX_SAFE_INTEGER, files: Number.MAX_SAFE_INTEGER }))
    const dataIds = points.map(({ data }) => data.dataId)
    const others = this.#components.kept
      .list()
      .flatMap(({ name, dataId }) => (name === points[0]?.data.name && !dataIds.includes(dataId) ? dataId : []))
      .join()
    const known = this.#measurements.get(key)
    if (known?.others === others && known.dataIds.slice(-points.length).join() === dataIds.join())
      return known.amounts.slice(-points.length)
    const amounts = await measureFreed(
      points.map(({ data }) => (data.point?.increment ? dirname(data.path) : data.path)),
    )
    this.#measurements.set(key, { others, dataIds, amounts })
    return amounts
  }

  async #evictOne(place: Place, last: PointRank, stack: string | undefined): Promise<string | false> {
    const points = (await this.#listEvictable(place, last)).filter((each) => !this.#store.isInUse(each))
    const point = points.find(({ volume }) => (volume.origin?.stack ?? '') === stack) ?? points[0]
    if (point === undefined) return false
    const isProtected = this.#listProtected(place).some(({ data }) => data.dataId === point.data.dataId)
    await this.#delete(point)
    if (isProtected) await this.#noteLoss(describePoint(point))
    return describePoint(point)
  }

  /** Deletes a restore point, and waits until its space is free. */
  async #delete(point: StoredPoint): Promise<void> {
    await this.#store.delete(point)
    if (point.isSnapshot) await this.#components.snapshots.settle()
  }
}

const sum = (sizes: readonly number[]): number => sizes.reduce((total, size) => total + Math.max(0, size), 0)

/** Reads the list of evicted points. A missing or corrupt file counts as empty, which only clears an alert early. */
function readLosses(file: string): readonly Loss[] {
  return readRecord(file, (text) => (JSON.parse(text) as Loss[]).map(({ atMs, what }) => ({ atMs, what }))).value ?? []
}
