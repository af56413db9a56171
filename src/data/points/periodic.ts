/** Takes periodic restore points of changed volumes: snapshots every minute, and copies every five minutes. */
import { PointKind, type Volume } from '../../../proto/gen/objects.ts'
import { hasChangedSince } from '../../runtime/volume/index.ts'
import { readDate } from '../../shared/base/dates.ts'
import { hasCode, messageOf, resourceExhausted } from '../../shared/base/errors.ts'
import { newLocalId } from '../../shared/base/ids.ts'
import { MAX_COPIED_POINT_BYTES } from '../../shared/volumes/volume-limits.ts'
import { REPLICATED } from '../../shared/replication/index.ts'
import { requireVolume, toExpectedVolume } from '../backup/capture.ts'
import { PointCapture } from './capture.ts'
import type { PointComponents } from './contract.ts'
import type { PointSpace } from './space.ts'
import type { PointStore } from './store.ts'

/** The longest allowed pause of a task. Snapshots pause only tasks with several volumes, as replication does. */
const MAX_PAUSE_MS = { snapshots: 5_000, copies: 500 }
const COPY_PERIOD_MS = 5 * 60_000
/** A copy needs a timeout because it delays other volumes, and reading a huge sparse file can take hours. */
const COPY_TIMEOUT_MS = 10 * 60_000
/** The interval between two copies is at least this multiple of the duration of the last copy. */
const REST_FACTOR = 30
/** Replaces `REST_FACTOR` for an unchanged volume. Scanning an idle volume gains nothing, so it gets less time. */
const IDLE_REST_FACTOR = 300
/** The maximum backoff. The interval doubles with each consecutive failure. */
const MAX_WAIT_MS = 12 * 3_600_000
/**
 * Transient errors, which cause no backoff. They either paused no container, or paused it only until its task stopped.
 */
const PASSING_ERRORS = ['no-space', 'volume-changed', 'pause-interrupted']

type PeriodicObstacle = 'too-large' | 'too-busy' | 'no-space' | 'failed'
const OBSTACLES = new Map<string, PeriodicObstacle>([
  ['too-large', 'too-large'],
  ['pause-too-long', 'too-busy'],
  ['no-space', 'no-space'],
])

/** The schedule and the last result for one volume. Times are monotonic. */
interface Progress {
  dueMs: number
  failures: number
  /** The restore point that the volume was last found to be identical to, and the time of that check. */
  unchanged?: { readonly pointId: string; readonly atMs: number }
  obstacle?: PeriodicObstacle | undefined
}

const hasSnapshots = ({ driver }: Volume): boolean => driver?.name === REPLICATED
const isTooLarge = (volume: Volume): boolean => !hasSnapshots(volume) && volume.sizeBytes > MAX_COPIED_POINT_BYTES

export class PeriodicPoints {
  readonly #components: PointComponents
  readonly #store: PointStore
  readonly #space: PointSpace
  /** The progress of each volume, by data id. */
  readonly #progress = new Map<string, Progress>()

  constructor(components: PointComponents, store: PointStore, space: PointSpace) {
    this.#components = components
    this.#store = store
    this.#space = space
  }

  /**
   * Returns, for each volume, the time span of the changes that no restore point covers, and the reason if its periodic
   * points fail.
   */
  listCoverage() {
    const { clock } = this.#components
    const all = this.#store.listRestorable()
    const points = all.filter(({ data }) => data.state === 'point')
    return this.#listOwned().map((volume) => {
      const isReplaced = all.some(({ data }) => data.state === 'replaced' && data.dataId === volume.dataId)
      const newest = points.findLast((point) => point.volume.id === volume.id)
      const { unchanged, obstacle } = this.#progress.get(volume.dataId) ?? {}
      const isKept = points.some((point) => point.volume.id === volume.id && point.id === unchanged?.pointId)
      const checkedMs = unchanged && isKept ? clock.monotonicMs() - unchanged.atMs : Infinity
      const ageMs = newest && Math.max(0, Math.min(checkedMs, readDate(clock).latestMs - newest.timeMs))
      const isRefused = volume.origin?.periodicCopies === true && isTooLarge(volume)
      return { volumeId: volume.id, ageMs, isReplaced, obstacle: isRefused ? ('too-large' as const) : obstacle }
    })
  }

  /**
   * Takes snapshots of the replicated volumes that have changed. Call this every minute.
   *
   * @throws the errors of `Pool.sync`; the signal's reason
   */
  async takeSnapshots(signal: AbortSignal): Promise<void> {
    const { snapshots, disk } = this.#components
    const volumes = this.#listOwned().filter((each) => hasSnapshots(each) && each.needed && each.origin?.periodic)
    if (volumes.length === 0) return
    await snapshots.sync()
    const earlier = this.#store.list().filter(({ kind }) => kind === PointKind.PERIODIC)
    for (const group of groupBySlot(volumes))
      await this.#attempt(group, signal, async () => {
        const marks = group.map((volume) => snapshots.readChangeMark(requireVolume(disk, toExpectedVolume(volume))))
        const changeMark = marks.sort().join()
        const current = group.map(({ id }) =>
          earlier.findLast(({ volume, data }) => volume.id === id && data.point?.changeMark === changeMark),
        )
        if (current[0] !== undefined && !current.includes(undefined)) this.#noteUnchanged(group, current[0].id)
        else await this.#take(group, { changeMark }, MAX_PAUSE_MS.snapshots, signal)
      })
  }

  /**
   * Copies the volumes that are due, smallest first. Replicated volumes of the same task are included in the point.
   *
   * @throws the signal's reason
   */
  async takeCopies(signal: AbortSignal): Promise<void> {
    const { clock, disk } = this.#components
    if (this.#progress.size > 0) {
      const live = new Set(disk.live().map(({ dataId }) => dataId))
      for (const dataId of this.#progress.keys()) if (!live.has(dataId)) this.#progress.delete(dataId)
    }
    const volumes = this.#listOwned()
      .filter((volume) => volume.origin?.periodicCopies === true && volume.needed && !isTooLarge(volume))
      .sort((a, b) => a.sizeBytes - b.sizeBytes)
    for (const group of groupBySlot(volumes)) {
      const copied = group.filter((volume) => !hasSnapshots(volume))
      const dueMs = Math.min(...copied.map((volume) => this.#progressOf(volume).dueMs))
      // Skip volumes that a release or an operation is using. A periodic point must not delay them or take their space.
      const isOccupied = this.#listOwned().some(
        ({ id, pointOrder, operation }) => (pointOrder ?? operation) && group.some((each) => each.id === id),
      )
      if (dueMs <= clock.monotonicMs() && !isOccupied) await this.#copyIfChanged(group, copied, signal)
    }
  }

  async #copyIfChanged(group: readonly Volume[], copied: readonly Volume[], signal: AbortSignal): Promise<void> {
    const { clock } = this.#components
    const startMs = clock.monotonicMs()
    let restFactor = REST_FACTOR
    const late = new AbortController()
    const timer = clock.after(COPY_TIMEOUT_MS, () =>
      late.abort(resourceExhausted('too-large', 'the copy takes too long')),
    )
    const copy = async (preempted: AbortSignal): Promise<void> => {
      const either = AbortSignal.any([signal, late.signal, preempted])
      const pointId = await this.#findCurrentPoint(group, either)
      if (pointId === undefined) return this.#take(group, {}, MAX_PAUSE_MS.copies, either)
      this.#noteUnchanged(copied, pointId)
      restFactor = IDLE_REST_FACTOR
    }
    await this.#attempt(copied, signal, () => this.#space.whileSpare(copy)).finally(() => timer.clear())
    const restMs = Math.max(COPY_PERIOD_MS, (clock.monotonicMs() - startMs) * restFactor)
    for (const progress of copied.map((volume) => this.#progressOf(volume)))
      progress.dueMs = startMs + Math.min(restMs * 2 ** progress.failures, MAX_WAIT_MS)
  }

  /**
   * Returns the id of the newest restore point if it is the same for all the volumes, and no volume has changed since.
   */
  async #findCurrentPoint(volumes: readonly Volume[], signal: AbortSignal): Promise<string | undefined> {
    const { clock, disk } = this.#components
    let pointId: string | undefined
    for (const volume of volumes) {
      const newest = this.#store.list().findLast((point) => point.volume.id === volume.id && point.data.point)
      pointId ??= newest?.id
      if (newest === undefined || newest.id !== pointId) return undefined
      // A replicated volume needs no scan: if it had changed, it would have a newer snapshot.
      if (hasSnapshots(volume)) continue
      const increment = newest.data.point?.increment
      if (increment?.sourceId !== volume.dataId) return undefined
      const { path } = requireVolume(disk, toExpectedVolume(volume))
      if (await hasChangedSince(path, increment.mark, clock, signal)) return undefined
    }
    return pointId
  }

  async #take(group: readonly Volume[], facts: { changeMark?: string }, maxPauseMs: number, signal: AbortSignal) {
    await using capture = new PointCapture(this.#components, this.#store, this.#space)
    for (const volume of group) {
      // A new snapshot uses no space, so it is allowed on a fuller disk than a copy is.
      const purpose = hasSnapshots(volume) ? 'best-effort point' : 'periodic point'
      await capture.prepare(volume, { purpose, maxBytes: MAX_COPIED_POINT_BYTES, signal })
    }
    await capture.take(group, { ...facts, id: newLocalId().slice(0, 12) }, { maxPauseMs, signal })
  }

  /**
   * Runs `work` and records its outcome. Logs an error instead of throwing it, so that other volumes still get their
   * points.
   */
  async #attempt(volumes: readonly Volume[], signal: AbortSignal, work: () => Promise<void>): Promise<void> {
    const all = volumes.map((volume) => this.#progressOf(volume))
    try {
      await work()
      for (const progress of all) Object.assign(progress, { failures: 0, obstacle: undefined })
    } catch (error) {
      signal.throwIfAborted()
      const isPassing = PASSING_ERRORS.some((code) => hasCode(error, code))
      const known = OBSTACLES.entries().find(([code]) => hasCode(error, code))?.[1]
      const obstacle = known ?? (isPassing ? undefined : 'failed')
      const level = obstacle !== undefined && obstacle !== all[0]?.obstacle ? 'warn' : 'debug'
      const facts = { volumes: volumes.map(({ name }) => name), reason: known ?? messageOf(error) }
      this.#components.logger[level](facts, 'cannot make a periodic restore point')
      for (const progress of all) {
        progress.obstacle = obstacle
        if (!isPassing) progress.failures += 1
      }
    }
  }

  #noteUnchanged(volumes: readonly Volume[], pointId: string): void {
    const atMs = this.#components.clock.monotonicMs()
    for (const volume of volumes) this.#progressOf(volume).unchanged = { pointId, atMs }
  }

  /**
   * Returns the volume's progress, and creates it on first use. The first copy is delayed by one period, because a task
   * is busiest just after it starts.
   */
  #progressOf({ dataId }: Volume): Progress {
    const dueMs = this.#components.clock.monotonicMs() + COPY_PERIOD_MS
    const progress = this.#progress.get(dataId) ?? { dueMs, failures: 0 }
    this.#progress.set(dataId, progress)
    return progress
  }

  #listOwned(): readonly Volume[] {
    const { assigned, nodeId } = this.#components
    return assigned().filter((volume) => volume.nodeId === nodeId())
  }
}

/**
 * Groups the volumes that the same slot claims. They must be captured together, because a database may keep its tables
 * and its log in separate volumes.
 */
export function groupBySlot(volumes: readonly Volume[]): readonly (readonly Volume[])[] {
  const listSlots = ({ claims }: Volume): readonly string[] =>
    claims.flatMap(({ serviceName, slots }) => slots.map((slot) => `${serviceName}.${slot}`))
  let groups: (readonly Volume[])[] = []
  for (const volume of volumes) {
    const own = new Set(listSlots(volume))
    const joined = groups.filter((group) => group.flatMap(listSlots).some((slot) => own.has(slot)))
    groups = [...groups.filter((group) => !joined.includes(group)), [...joined.flat(), volume]]
  }
  return groups
}
