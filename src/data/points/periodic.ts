/** Makes restore points of the volumes that have changed: snapshots every minute, and copies every five. */
import { PointKind, type Volume } from '../../../proto/gen/objects.ts'
import { hasChangedSince } from '../../runtime/volume/index.ts'
import { readDate } from '../../shared/base/dates.ts'
import { hasCode, messageOf, resourceExhausted } from '../../shared/base/errors.ts'
import { newLocalId } from '../../shared/base/ids.ts'
import { MAX_COPIED_POINT_BYTES } from '../../shared/base/volume-limits.ts'
import { REPLICATED } from '../../shared/replication/index.ts'
import { requireVolume, toWanted } from '../backup/capture.ts'
import { PointCapture } from './capture.ts'
import type { PointComponents } from './contract.ts'
import type { PointSpace } from './space.ts'
import type { PointStore } from './store.ts'

/** Only a task with several volumes pauses for snapshots, as it does for their replication. */
const MAX_PAUSE_MS = { snapshots: 5_000, copies: 500 }
const COPY_PERIOD_MS = 5 * 60_000
/** Other volumes wait meanwhile, and reading a huge sparse file can take hours. */
const COPY_TIMEOUT_MS = 10 * 60_000
/** The wait for the next copy is at least this multiple of the time that the last one took. */
const REST_FACTOR = 30
/** Reading the directories of an idle volume gains nothing, so it may cost less. */
const IDLE_REST_FACTOR = 300
/** The wait doubles with each failure in a row, up to this. */
const MAX_WAIT_MS = 12 * 3_600_000
/** These pass by themselves, and have paused nothing in vain, or only until a task stopped. */
const PASSING_ERRORS = ['no-space', 'volume-changed', 'pause-interrupted']

type PeriodicObstacle = 'too-large' | 'too-busy' | 'no-space' | 'failed'
const OBSTACLES = new Map<string, PeriodicObstacle>([
  ['too-large', 'too-large'],
  ['pause-too-long', 'too-busy'],
  ['no-space', 'no-space'],
])

/** Times are monotonic. */
interface Progress {
  dueMs: number
  failures: number
  /** When the volume was last found equal to this point. */
  unchanged?: { readonly pointId: string; readonly atMs: number }
  obstacle?: PeriodicObstacle | undefined
}

const hasSnapshots = ({ driver }: Volume): boolean => driver?.name === REPLICATED
const isTooLarge = (volume: Volume): boolean => !hasSnapshots(volume) && volume.sizeBytes > MAX_COPIED_POINT_BYTES

export class PeriodicPoints {
  readonly #components: PointComponents
  readonly #store: PointStore
  readonly #space: PointSpace
  /** By the data id of the volume. */
  readonly #progress = new Map<string, Progress>()

  constructor(components: PointComponents, store: PointStore, space: PointSpace) {
    this.#components = components
    this.#store = store
    this.#space = space
  }

  /** Returns for each volume the span of the changes that no point has, and why periodic points fail. */
  listCoverage() {
    const { clock } = this.#components
    const points = this.#store.listRestorable().filter(({ data }) => data.state === 'point')
    return this.#listOwned().map((volume) => {
      const newest = points.findLast((point) => point.volume.id === volume.id)
      const { unchanged, obstacle } = this.#progress.get(volume.secretHash) ?? {}
      const isKept = points.some((point) => point.volume.id === volume.id && point.id === unchanged?.pointId)
      const checkedMs = unchanged && isKept ? clock.monotonicMs() - unchanged.atMs : Infinity
      const ageMs = newest && Math.max(0, Math.min(checkedMs, readDate(clock).latestMs - newest.timeMs))
      const isRefused = volume.origin?.periodicCopies === true && isTooLarge(volume)
      return { volumeId: volume.id, ageMs, obstacle: isRefused ? ('too-large' as const) : obstacle }
    })
  }

  /** Call this every minute. */
  async takeSnapshots(signal: AbortSignal): Promise<void> {
    const { snapshots, disk } = this.#components
    const volumes = this.#listOwned().filter((each) => hasSnapshots(each) && each.needed && each.origin?.periodic)
    if (volumes.length === 0) return
    await snapshots.sync()
    const earlier = this.#store.list().filter(({ kind }) => kind === PointKind.PERIODIC)
    for (const group of groupBySlot(volumes))
      await this.#attempt(group, signal, async () => {
        const marks = group.map((volume) => snapshots.readChangeMark(requireVolume(disk, toWanted(volume))))
        const changeMark = marks.sort().join()
        const current = group.map(({ id }) =>
          earlier.findLast(({ volume, data }) => volume.id === id && data.point?.changeMark === changeMark),
        )
        if (current[0] !== undefined && !current.includes(undefined)) this.#noteUnchanged(group, current[0].id)
        else await this.#take(group, { changeMark }, MAX_PAUSE_MS.snapshots, signal)
      })
  }

  /** Copies the volumes that are due, the smallest first. Replicated volumes of the same task get the same point. */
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
      // A release or an operation must not wait for this point, nor lose its space to it.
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

  /** Returns the id of the volumes' newest point, if they have it in common, and none of them has changed since. */
  async #findCurrentPoint(volumes: readonly Volume[], signal: AbortSignal): Promise<string | undefined> {
    const { clock, disk } = this.#components
    let pointId: string | undefined
    for (const volume of volumes) {
      const newest = this.#store.list().findLast((point) => point.volume.id === volume.id && point.data.point)
      pointId ??= newest?.id
      if (newest === undefined || newest.id !== pointId) return undefined
      // After a change, it would have a later snapshot.
      if (hasSnapshots(volume)) continue
      const increment = newest.data.point?.increment
      if (increment?.sourceId !== volume.secretHash) return undefined
      const { path } = requireVolume(disk, toWanted(volume))
      if (await hasChangedSince(path, increment.mark, clock, signal)) return undefined
    }
    return pointId
  }

  async #take(group: readonly Volume[], facts: { changeMark?: string }, maxPauseMs: number, signal: AbortSignal) {
    await using capture = new PointCapture(this.#components, this.#store, this.#space)
    for (const volume of group) {
      // A snapshot takes no space at first, so it is made on a fuller disk.
      const purpose = hasSnapshots(volume) ? 'best-effort point' : 'periodic point'
      await capture.prepare(volume, { purpose, maxBytes: MAX_COPIED_POINT_BYTES, signal })
    }
    await capture.take(group, { ...facts, id: newLocalId().slice(0, 12) }, { maxPauseMs, signal })
  }

  /** Records the outcome of `work`. Its failure does not keep other volumes from their points. */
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

  /** The first copy waits for a period, because a task that has just started is busiest. */
  #progressOf({ secretHash }: Volume): Progress {
    const dueMs = this.#components.clock.monotonicMs() + COPY_PERIOD_MS
    const progress = this.#progress.get(secretHash) ?? { dueMs, failures: 0 }
    this.#progress.set(secretHash, progress)
    return progress
  }

  #listOwned(): readonly Volume[] {
    const { assigned, nodeId } = this.#components
    return assigned().filter((volume) => volume.nodeId === nodeId())
  }
}

/** A database may have its tables and its log in two volumes. So those that one slot claims are captured together. */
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
