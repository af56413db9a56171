/** Offers restore points for eviction, and asks for the space of new ones and of restores. src/shared/disk decides. */
import { PointKind } from '../../../proto/gen/objects.ts'
import { runFileJob } from '../../runtime/file-jobs/index.ts'
import { usedSpace, type DiskVolume } from '../../runtime/volume/index.ts'
import type { PointUsage } from '../../shared/api-types/system.ts'
import { bestEffortSync } from '../../shared/base/best-effort.ts'
import { readDate } from '../../shared/base/dates.ts'
import { DISK_LIMITS, findLack, type Amount, type Space } from '../../shared/base/disk-limits.ts'
import { writeDurably } from '../../shared/base/durable-file.ts'
import { ignoreErrno, resourceExhausted } from '../../shared/base/errors.ts'
import { readRecord } from '../../shared/base/read-state.ts'
import { formatSize } from '../../shared/base/units.ts'
import { computeCopyLack, exceedsPoolBudget, isRunningOut, listSignificant } from '../../shared/disk/plan.ts'
import { planForCopy, planForLiveData, planForShortage } from '../../shared/disk/plan.ts'
import type { Baseline, CopyNeed, Place } from '../../shared/disk/plan.ts'
import { REPLICATED } from '../../shared/replication/index.ts'
import type { PointComponents } from './contract.ts'
import { rankForDeletion } from './retention.ts'
import { describePoint, type PointStore, type StoredPoint } from './store.ts'

/** Local volumes and their copies are on the disk, replicated volumes and their snapshots in the pool. */
export const placeOf = (driver: string | undefined): Place => (driver === REPLICATED ? 'pool' : 'disk')

/** The pool may be a directory of the disk, so its points are evicted first. */
const PLACES = ['pool', 'disk'] as const

/** The dashboard lists points every few seconds, and measuring the caches reads all their directories. */
const CACHE_ESTIMATE_MS = 60_000
/** While space is short, the volumes are measured this often. That reads all their folders. */
const BASELINE_PERIOD_MS = 5 * 60_000
/** Younger points are exempt from the pool's budget, because the sizes of volumes may be this old. */
const BUDGET_AGE_MS = 15 * 60_000
/** A deletion of one of the last points is reported for this time. */
const LOSS_SHOWN_MS = 24 * 3_600_000
const LOSSES_KEPT = 10

interface Loss {
  readonly atMs: number
  /** "the removed volume shop_db" */
  readonly what: string
}

type Rank = 'spare' | 'last'

interface Expiring {
  /** Monotonic. */
  readonly validUntilMs: number
}

export class PointSpace {
  readonly #components: PointComponents
  readonly #store: PointStore
  readonly #baselines = new Map<Place, Baseline & Expiring>()
  /** By data id. The files of a point never change. */
  readonly #amounts = new Map<string, Amount>()
  #caches: (Expiring & { readonly bytes: Promise<number> }) | undefined
  #losses: readonly Loss[] = []

  constructor(components: PointComponents, store: PointStore) {
    this.#components = components
    this.#store = store
    bestEffortSync('read the list of evicted restore points', () => {
      this.#losses = readLosses(components.lossFile)
    })
    for (const place of PLACES) {
      components.evictions.register('restore-points', { yieldOne: () => this.#evictOne(place, 'spare') }, place)
      components.evictions.register('protected-points', { yieldOne: () => this.#evictOne(place, 'last') }, place)
    }
  }

  /** Call this every few seconds. */
  async enforce(signal: AbortSignal): Promise<void> {
    if (this.#store.list().length === 0) {
      this.#baselines.clear()
      return
    }
    await this.#limitPool()
    for (const place of PLACES) await this.#endShortage(place)
    for (const place of PLACES) await this.#yieldToLiveData(place, signal)
  }

  async #endShortage(place: Place): Promise<void> {
    const { evictions } = this.#components
    if (this.#rank(place).spare.length === 0 || findLack(evictions.measure(place), DISK_LIMITS.short) === undefined)
      return
    if ((await this.#listEvictable(place, 'spare')).length === 0) return
    // The disk may be what keeps the pool from growing.
    if (place === 'pool') await evictions.apply(planForShortage('disk', 'old-logs'))
    await evictions.apply(planForShortage(place, 'restore-points'))
  }

  /**
   * Makes room for a new point. A best-effort point evicts only caches, because other points may undo a migration.
   *
   * @throws resource-exhausted `no-space` if it would make space short
   */
  async require(place: Place, bytes: number, isBestEffort = false): Promise<void> {
    const need = { purpose: 'restore point', place, bytes } as const
    await this.#makeRoom(need, !isBestEffort)
    const lacking = computeCopyLack(need, this.#components.evictions.measure(place))
    if (lacking > 0)
      throw resourceExhausted(
        'no-space',
        `the ${place} of its node is too full; free ${formatSize(Math.ceil(lacking))} there`,
      )
  }

  /** Evicts caches and spare points, so that so many bytes fit into a staged volume, if that is possible. */
  makeRoomForRestore({ driver }: Pick<DiskVolume, 'driver'>, bytes: number): Promise<void> {
    return this.#makeRoom({ purpose: 'restore', place: placeOf(driver.name), bytes })
  }

  /** The caches' size is an estimate. So whether points would help is decided again when the caches are gone. */
  async #makeRoom(need: CopyNeed, mayEvictPoints = true): Promise<void> {
    const { evictions } = this.#components
    const { place } = need
    if (computeCopyLack(need, evictions.measure(place)) <= 0) return
    const points = mayEvictPoints ? await this.#listEvictable(place, 'spare') : []
    const pointBytes = sum(points.map(({ bytes }) => bytes))
    const spareBytes = pointBytes + (await evictions.measureSpare('disk'))
    await evictions.apply(planForCopy({ ...need, place: 'disk' }, evictions.measure('disk'), spareBytes, 'old-logs'))
    if (mayEvictPoints) await evictions.apply(planForCopy(need, evictions.measure(place), pointBytes, 'restore-points'))
  }

  /** Estimates how many bytes a user must free before this point can be restored; 0 if it fits. */
  async measureLack(point: StoredPoint): Promise<number> {
    const { clock, evictions } = this.#components
    if (point.isSnapshot || point.kind === PointKind.REMOVED) return 0
    const lacking = computeCopyLack(
      { purpose: 'restore', place: 'disk', bytes: point.sizeBytes },
      evictions.measure('disk'),
    )
    if (lacking <= 0) return 0
    const others = this.#rank('disk').spare.filter(({ id }) => id !== point.id)
    if (this.#caches === undefined || this.#caches.validUntilMs <= clock.monotonicMs())
      this.#caches = { bytes: evictions.measureSpare('disk'), validUntilMs: clock.monotonicMs() + CACHE_ESTIMATE_MS }
    const spareBytes = sum(others.map(({ sizeBytes }) => sizeBytes)) + (await this.#caches.bytes)
    return Math.max(0, Math.ceil(lacking - spareBytes))
  }

  /** Returns which of the last points were deleted within a day, such as "the removed volume shop_db". */
  listLosses(): readonly string[] {
    const sinceMs = this.#components.clock.wallMs() - LOSS_SHOWN_MS
    return this.#losses.filter(({ atMs }) => atMs > sinceMs).map(({ what }) => what)
  }

  /** Replaced data is left out, because it counts among the volumes. */
  listUsage(): readonly PointUsage[] {
    const points = this.#store.list().filter(({ kind }) => kind !== PointKind.REPLACED)
    const kindOf = ({ kind, isSnapshot }: StoredPoint): PointUsage['Kind'] => {
      if (kind === PointKind.REMOVED) return 'removed'
      return isSnapshot ? 'snapshots' : 'copies'
    }
    // Only btrfs's quotas would know each snapshot's space, and they slow every write down.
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
          Size: Kind === 'snapshots' ? estimate : sum(own.map(({ sizeBytes }) => sizeBytes)),
        }
      }),
    )
  }

  /** Returns the used space of the pool's file, and the part of it that volumes, their copies and removed ones explain. */
  #measurePool(): { readonly usedBytes: number; readonly volumeBytes: number } {
    const { snapshots, assigned } = this.#components
    const removed = this.#store.list().filter(({ kind, isSnapshot }) => isSnapshot && kind === PointKind.REMOVED)
    const volumes = assigned().filter(({ driver }) => driver?.name === REPLICATED)
    const volumeBytes = sum([...volumes, ...removed].map(({ sizeBytes }) => sizeBytes))
    return { usedBytes: snapshots.measure()?.imageUsedBytes ?? 0, volumeBytes }
  }

  async #limitPool(): Promise<void> {
    const { clock, assigned } = this.#components
    if (assigned().length === 0 || !exceedsPoolBudget(this.#measurePool())) return
    const old = this.#rank('pool').spare.filter(
      ({ kind, timeMs }) => kind === PointKind.PERIODIC && timeMs < readDate(clock).earliestMs - BUDGET_AGE_MS,
    )
    // An idle volume keeps its only point, which takes no space.
    const oldest = old.find((point) => point !== old.findLast(({ volume }) => volume.id === point.volume.id))
    if (oldest === undefined) return
    this.#components.logger.info(
      { what: describePoint(oldest) },
      'evicting a restore point that exceeds the budget of the pool',
    )
    await this.#delete(oldest)
  }

  /** Lets the last points yield if more space was used up than is left, and most of it by volumes. */
  async #yieldToLiveData(place: Place, signal: AbortSignal): Promise<void> {
    if (this.#rank(place).last.length === 0) {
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
      // After a clean-up, an old baseline would hide the next growth.
      if (!isValid || space.freeBytes > 2 * before.freeBytes) await this.#takeBaseline(place, space, signal)
      return
    }
    if (!isRunningOut(before, space)) return
    const now = await this.#takeBaseline(place, space, signal)
    if (place === 'pool') await evictions.apply(planForShortage('disk', 'old-logs'))
    await evictions.apply(planForLiveData(place, before, now))
  }

  /** With plenty of space, the sizes that the node has reported are exact enough. An unknown one proves no growth. */
  async #takeBaseline(place: Place, space: Space, signal: AbortSignal): Promise<Baseline> {
    const { clock, disk, assigned } = this.#components
    const isShort = findLack(space, DISK_LIMITS.short) !== undefined
    const reported = new Map(assigned().map(({ secretHash, sizeBytes }) => [secretHash, sizeBytes]))
    const ofPreviews = assigned().flatMap(({ origin, secretHash }) => (origin?.disposable ? secretHash : []))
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
    // The disk may still be full. The next point must yield all the same.
    await writeDurably(lossFile, JSON.stringify(this.#losses)).catch(ignoreErrno('ENOSPC'))
  }

  #rank(place: Place): Record<Rank, readonly StoredPoint[]> {
    const { spare, last } = rankForDeletion(this.#store.list())
    const mayGo = (point: StoredPoint): boolean => placeOf(point.data.driver) === place && !this.#store.isInUse(point)
    return { spare: spare.filter(mayGo), last: last.filter(mayGo) }
  }

  /** Returns the points whose eviction would help, in their order. */
  async #listEvictable(place: Place, rank: Rank): Promise<readonly (StoredPoint & Amount)[]> {
    const existing = new Set(this.#store.listRestorable().map(({ data }) => data.dataId))
    for (const dataId of this.#amounts.keys()) if (!existing.has(dataId)) this.#amounts.delete(dataId)
    const measured: (StoredPoint & Amount)[] = []
    for (const point of this.#rank(place)[rank])
      if (existing.has(point.data.dataId)) measured.push({ ...point, ...(await this.#measurePoint(point)) })
    return listSignificant(measured, this.#components.evictions.measure(place))
  }

  /** The recorded size may be outdated, and says nothing about inodes. Periodic snapshots are too many to read. */
  async #measurePoint({ kind, data }: StoredPoint): Promise<Amount> {
    if (kind === PointKind.PERIODIC) return { bytes: Number.MAX_SAFE_INTEGER, files: Number.MAX_SAFE_INTEGER }
    const options = { clock: this.#components.clock, mayHang: false }
    const amount =
      this.#amounts.get(data.dataId) ?? (await runFileJob('measureWritten', { root: data.path, sinceMs: 0 }, options))
    this.#amounts.set(data.dataId, amount)
    return amount
  }

  async #evictOne(place: Place, rank: Rank): Promise<string | false> {
    const point = (await this.#listEvictable(place, rank)).find((each) => !this.#store.isInUse(each))
    if (point === undefined) return false
    await this.#delete(point)
    if (rank === 'last') await this.#noteLoss(describePoint(point))
    return describePoint(point)
  }

  /** Resolves when the space is free. */
  async #delete(point: StoredPoint): Promise<void> {
    await this.#store.delete(point)
    if (point.isSnapshot) await this.#components.snapshots.settle()
  }
}

const sum = (sizes: readonly number[]): number => sizes.reduce((total, size) => total + Math.max(0, size), 0)

/** A missing or damaged file only ends an alert early. */
function readLosses(file: string): readonly Loss[] {
  return readRecord(file, (text) => (JSON.parse(text) as Loss[]).map(({ atMs, what }) => ({ atMs, what }))).value ?? []
}
