/** Deletes restore points when space is short. retention.ts has the order and the limits. */
import { PointKind } from '../../../proto/gen/objects.ts'
import { usedSpace } from '../../runtime/volume/index.ts'
import type { PointUsage } from '../../shared/api-types/system.ts'
import { readDate } from '../../shared/base/dates.ts'
import { writeDurably } from '../../shared/base/durable-file.ts'
import { ignoreErrno, resourceExhausted } from '../../shared/base/errors.ts'
import { SerialQueue } from '../../shared/base/lifecycle.ts'
import { readRecord } from '../../shared/base/read-state.ts'
import { formatSize } from '../../shared/base/units.ts'
import { REPLICATED } from '../../shared/replication/index.ts'
import type { PointComponents, Space } from './contract.ts'
import { computeRoom, CRITICAL, rankForDeletion, SHORT } from './retention.ts'
import type { PointStore, StoredPoint } from './store.ts'

/** Local volumes and their copies are on the disk, replicated volumes and their snapshots in the pool. */
export type Place = 'disk' | 'pool'
export const placeOf = (driver: string | undefined): Place => (driver === REPLICATED ? 'pool' : 'disk')

/** While space is short, the volumes are measured this often. That reads all their folders. */
const BASELINE_PERIOD_MS = 5 * 60_000
/** The pool's file never shrinks. So periodic points may fill only this much of it, compared with its volumes. */
const POOL_BUDGET = { bytes: 2e9, factor: 4 }
/** Younger points are exempt, because the sizes of volumes may be this old. */
const BUDGET_AGE_MS = 15 * 60_000
/** A deletion of one of the last points is reported for this time. */
const LOSS_SHOWN_MS = 24 * 3_600_000
const LOSSES_KEPT = 10

interface Loss {
  readonly atMs: number
  /** "the removed volume shop_db" */
  readonly what: string
}

/** An earlier state of a place, which shows who has used its space since. */
interface Baseline {
  readonly freeBytes: number
  /** The size of all its volumes. */
  readonly liveBytes: number
  /** Monotonic. */
  readonly validUntilMs: number
}

export class PointSpace {
  readonly #components: PointComponents
  readonly #store: PointStore
  readonly #deletions = new SerialQueue()
  readonly #baselines = new Map<Place, Baseline>()
  #losses: readonly Loss[]

  constructor(components: PointComponents, store: PointStore) {
    this.#components = components
    this.#store = store
    this.#losses = readLosses(components.lossFile)
  }

  /** Call this every few seconds. */
  async enforce(signal: AbortSignal): Promise<void> {
    if (this.#store.list().length === 0) {
      this.#baselines.clear()
      return
    }
    await this.#limitPool()
    // The pool may be a folder of the disk, so the spare points of both go first.
    for (const place of ['pool', 'disk'] as const) await this.makeRoom(place, 0)
    for (const place of ['pool', 'disk'] as const) await this.#yieldToLiveData(place, signal)
  }

  /** Deletes caches and spare points until `bytes` fit without making space short, as far as that is possible. */
  makeRoom(place: Place, bytes: number): Promise<void> {
    return this.#deletions.run(async () => {
      const { spare } = this.#rank(place)
      if (bytes === 0 && spare.length === 0) return
      const measureLack = async (): Promise<number> => bytes - (await this.#measureRoom(place))
      if ((await measureLack()) <= 0) return
      // Nothing must go for a copy that would not fit anyway.
      const spareBytes = sum(spare.map(({ sizeBytes }) => sizeBytes))
      if (bytes > 0 && (await measureLack()) > spareBytes + (await this.#components.measureCaches())) return
      await this.#freeCaches(bytes)
      if (bytes > 0 && (await measureLack()) > spareBytes) return
      for (const point of spare) if ((await this.#measureRoom(place)) < bytes) await this.#delete(point)
    })
  }

  /** Caches are on the disk. They help the pool only if the disk is what keeps it from growing. */
  async #freeCaches(bytes: number): Promise<void> {
    await this.#components.freeCaches(Math.max(0, bytes - (await this.#measureRoom('disk'))))
  }

  /** Makes room for a new point. @throws resource-exhausted `no-space` if it would make space short */
  async require(place: Place, bytes: number): Promise<void> {
    await this.makeRoom(place, bytes)
    const lacking = bytes - (await this.#measureRoom(place))
    if (lacking > 0)
      throw resourceExhausted(
        'no-space',
        `the ${place} of its node is too full; free ${formatSize(Math.ceil(lacking))} there`,
      )
  }

  /** Deletes one spare point of the disk, for an image or a build. Returns false if there is none. */
  yieldOne(): Promise<boolean> {
    return this.#deletions.run(async () => {
      const [point] = this.#rank('disk').spare
      return point !== undefined && (await this.#delete(point))
    })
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
    const { usedBytes, volumeBytes } = this.#measurePool()
    if (assigned().length === 0 || usedBytes <= POOL_BUDGET.bytes + POOL_BUDGET.factor * volumeBytes) return
    const old = this.#rank('pool').spare.filter(
      ({ kind, timeMs }) => kind === PointKind.PERIODIC && timeMs < readDate(clock).earliestMs - BUDGET_AGE_MS,
    )
    // An idle volume keeps its only point, which takes no space.
    const oldest = old.find((point) => point !== old.findLast(({ volume }) => volume.id === point.volume.id))
    if (oldest) await this.#delete(oldest)
  }

  /** Lets the last points yield if more space was used up than is left, and most of it by volumes. */
  async #yieldToLiveData(place: Place, signal: AbortSignal): Promise<void> {
    if (this.#rank(place).last.length === 0) {
      this.#baselines.delete(place)
      return
    }
    const space = await this.#measure(place)
    const before = this.#baselines.get(place)
    if (before === undefined || computeRoom(space, CRITICAL) >= 0 || space.freeBytes > before.freeBytes) {
      const isValid = before !== undefined && this.#components.clock.monotonicMs() < before.validUntilMs
      // After a clean-up, an old baseline would hide the next growth.
      if (!isValid || space.freeBytes > 2 * before.freeBytes) await this.#takeBaseline(place, space, signal)
      return
    }
    const usedBytes = before.freeBytes - space.freeBytes
    if (usedBytes <= space.freeBytes) return
    const { liveBytes } = await this.#takeBaseline(place, space, signal)
    if (liveBytes - before.liveBytes < usedBytes / 2) return
    await this.#freeCaches(0)
    for (const each of this.#rank(place).last)
      if (computeRoom(await this.#measure(place), CRITICAL) < 0 && (await this.#delete(each)))
        await this.#noteLoss(each)
  }

  /** With plenty of space, the sizes that the node has reported are exact enough. An unknown one proves no growth. */
  async #takeBaseline(place: Place, space: Space, signal: AbortSignal): Promise<Baseline> {
    const { clock, disk, assigned } = this.#components
    const isShort = computeRoom(space, SHORT) < 0
    const reported = new Map(assigned().map(({ secretHash, sizeBytes }) => [secretHash, sizeBytes]))
    const sizes: number[] = []
    for (const { driver, path, dataId } of disk.live())
      if (placeOf(driver.name) === place)
        sizes.push(isShort ? await usedSpace(path, signal) : (reported.get(dataId) ?? Infinity))
    const validUntilMs = clock.monotonicMs() + (isShort ? BASELINE_PERIOD_MS : 0)
    const baseline = { freeBytes: space.freeBytes, liveBytes: sum(sizes), validUntilMs }
    this.#baselines.set(place, baseline)
    return baseline
  }

  async #noteLoss({ kind, volume, beforeRelease }: StoredPoint): Promise<void> {
    const { clock, lossFile } = this.#components
    const what =
      kind === PointKind.REMOVED
        ? `the removed volume ${volume.name}`
        : `the restore point of ${volume.name} from before release ${beforeRelease}`
    this.#losses = [...this.#losses, { atMs: clock.wallMs(), what }].slice(-LOSSES_KEPT)
    // The disk may still be full. The next point must yield all the same.
    await writeDurably(lossFile, JSON.stringify(this.#losses)).catch(ignoreErrno('ENOSPC'))
  }

  #rank(place: Place): Record<'spare' | 'last', readonly StoredPoint[]> {
    const { spare, last } = rankForDeletion(this.#store.list())
    const mayGo = (point: StoredPoint): boolean => placeOf(point.data.driver) === place && !this.#store.isInUse(point)
    return { spare: spare.filter(mayGo), last: last.filter(mayGo) }
  }

  /** Resolves when the space is free. Returns false if the point has come into use. */
  async #delete(point: StoredPoint): Promise<boolean> {
    const { logger, snapshots } = this.#components
    if (this.#store.isInUse(point)) return false
    logger.info({ volume: point.volume.name, point: point.id }, 'deleting a restore point, because space is short')
    await this.#store.delete(point)
    if (point.isSnapshot) await snapshots.settle()
    return true
  }

  async #measure(place: Place): Promise<Space> {
    if (place === 'disk') return await this.#components.measureDisk()
    return this.#components.snapshots.measure() ?? { freeBytes: 0, totalBytes: 0 }
  }

  async #measureRoom(place: Place): Promise<number> {
    return computeRoom(await this.#measure(place), SHORT)
  }
}

const sum = (sizes: readonly number[]): number => sizes.reduce((total, size) => total + Math.max(0, size), 0)

/** A missing or damaged file only ends an alert early. */
function readLosses(file: string): readonly Loss[] {
  return readRecord(file, (text) => (JSON.parse(text) as Loss[]).map(({ atMs, what }) => ({ atMs, what }))).value ?? []
}
