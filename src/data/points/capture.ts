/** Makes one restore point of several volumes, in the same way as a backup captures them. */
import assert from 'node:assert/strict'
import { dirname } from 'node:path'
import type { Volume } from '../../../proto/gen/objects.ts'
import { claimSpace, DirectoryCopy, measureFreed, PointCopy, usedSpace } from '../../runtime/volume/index.ts'
import type { KeptData, LiveVolume, PointFacts } from '../../runtime/volume/index.ts'
import { bestEffort } from '../../shared/base/best-effort.ts'
import { readDate } from '../../shared/base/dates.ts'
import { DISK_LIMITS, type SpaceLimit } from '../../shared/base/disk-limits.ts'
import { hasCode, resourceExhausted } from '../../shared/base/errors.ts'
import { formatSize } from '../../shared/base/units.ts'
import type { CopyNeed } from '../../shared/disk/plan.ts'
import { copyAhead, copyLastChanges, requireVolume, toWanted, whileUnchanged } from '../backup/capture.ts'
import type { PointComponents } from './contract.ts'
import { placeOf, type PointSpace } from './space.ts'
import { toDescription, type PointStore } from './store.ts'

/** The checksums of all blocks are in memory. A larger volume gets a plain copy. */
const MAX_INCREMENTAL_BYTES = 20e9
/** A point reads the blocks that it shares this often, unless a hotfix may be waiting for it. */
const VERIFY_PERIOD_MS = 24 * 3_600_000

interface Draft {
  readonly volume: Volume
  readonly live: LiveVolume
  readonly data: KeptData
  /** Undefined if the volume has snapshots. */
  readonly copy: DirectoryCopy | undefined
  sizeBytes: number
  verifiedAtMs: number
}

interface Terms {
  readonly purpose: CopyNeed['purpose']
  readonly maxBytes: number
  readonly signal: AbortSignal
}

/** Calls must not overlap. Disposing deletes what was prepared and not taken. */
export class PointCapture implements AsyncDisposable {
  readonly #components: PointComponents
  readonly #store: PointStore
  readonly #space: PointSpace
  /** By the data id of the volume. */
  readonly #drafts = new Map<string, Draft>()
  /** A copy that outgrows its estimate is stopped here. */
  #limit: SpaceLimit = DISK_LIMITS.copies

  constructor(components: PointComponents, store: PointStore, space: PointSpace) {
    this.#components = components
    this.#store = store
    this.#space = space
  }

  /**
   * Makes a first copy while containers write. A further call only makes room for the changes since then.
   *
   * @throws resource-exhausted `too-large`, `no-space`; failed-precondition `volume-changed`
   */
  async prepare(volume: Volume, terms: Terms): Promise<void> {
    const { purpose, maxBytes, signal } = terms
    // Beyond that limit, other points would be evicted for it.
    if (purpose === 'periodic point') this.#limit = DISK_LIMITS.short
    const live = requireVolume(this.#components.disk, toWanted(volume))
    const place = placeOf(live.driver.name)
    const bytes = place === 'pool' ? 0 : await usedSpace(live.path, signal)
    const known = this.#drafts.get(live.dataId)
    if (known !== undefined) return this.#requireGrowth(known, bytes, terms)
    if (bytes > maxBytes) throw resourceExhausted('too-large', `it is larger than ${formatSize(maxBytes)}`)
    let draft = await this.#continueNewest(volume, live, bytes, terms)
    if (draft === undefined) {
      await this.#space.require({ purpose, place, bytes, stack: volume.origin?.stack })
      draft = await this.#createDraft(volume, live, bytes)
    }
    const { copy } = draft
    if (copy) await this.#guardSpace([copy], signal, (either) => copy.pass({ live: true, signal: either }))
  }

  /** Returns a draft that shares the files of the volume's newest point, if there is one, and the changes fit beside it. */
  async #continueNewest(volume: Volume, live: LiveVolume, bytes: number, terms: Terms): Promise<Draft | undefined> {
    const { purpose, signal } = terms
    if (!isIncremental(volume, live, bytes) || this.#store.listIncremental(volume.id).length === 0) return undefined
    await this.#space.require({ purpose, place: 'disk', bytes: 0, stack: volume.origin?.stack })
    const newest = this.#store.listIncremental(volume.id).at(-1)
    if (newest === undefined) return undefined
    try {
      const draft = await this.#link(volume, live, bytes, { ...terms, baseId: newest.id })
      await this.#requireGrowth(draft, bytes, terms)
      return draft
    } catch (error) {
      signal.throwIfAborted()
      if (!hasCode(error, 'no-space')) throw error
      // A full copy may still fit in the place of the earlier points, which this draft keeps on the disk.
      await this.discard(volume)
      return undefined
    }
  }

  async #link(volume: Volume, live: LiveVolume, bytes: number, terms: Terms & { readonly baseId: string }) {
    using base = this.#store.open(volume, terms.baseId)
    const draft = await this.#createDraft(volume, live, bytes)
    const { copy } = draft
    assert(copy instanceof PointCopy)
    const { verifiedAtMs = 0 } = base.data.point?.increment ?? {}
    const verifies =
      terms.purpose !== 'best-effort point' && Math.abs(draft.verifiedAtMs - verifiedAtMs) > VERIFY_PERIOD_MS
    if (!verifies) draft.verifiedAtMs = verifiedAtMs
    await this.#guardSpace([copy], terms.signal, (signal) => copy.continueFrom(base.data, live, { verifies, signal }))
    return draft
  }

  async #createDraft(volume: Volume, live: LiveVolume, bytes: number): Promise<Draft> {
    const { clock } = this.#components
    const data = await this.#store.createDraft(live)
    const Copy = isIncremental(volume, live, bytes) ? PointCopy : DirectoryCopy
    const copy = placeOf(live.driver.name) === 'pool' ? undefined : new Copy(live.path, data.path, clock)
    const draft = { volume, live, data, copy, sizeBytes: copy ? bytes : volume.sizeBytes, verifiedAtMs: clock.wallMs() }
    this.#drafts.set(live.dataId, draft)
    return draft
  }

  /** Measures the changes only if the whole volume would not fit. @throws resource-exhausted `no-space` */
  async #requireGrowth(draft: Draft, volumeBytes: number, { purpose, signal }: Terms): Promise<void> {
    const { copy } = draft
    if (copy === undefined) return
    draft.sizeBytes = volumeBytes
    if (this.#space.fits({ purpose, place: 'disk', bytes: volumeBytes })) return
    const bytes =
      copy instanceof PointCopy
        ? await copy.measureGrowth(signal)
        : volumeBytes - (await usedSpace(copy.target, signal))
    if (bytes > 0) await this.#space.require({ purpose, place: 'disk', bytes, stack: draft.volume.origin?.stack })
  }

  /** @throws resource-exhausted `no-space` before `work` takes the space that the services need */
  async #guardSpace(
    [copy]: readonly DirectoryCopy[],
    signal: AbortSignal,
    work: (signal: AbortSignal) => Promise<unknown>,
  ) {
    const { clock } = this.#components
    using claim =
      copy && (await claimSpace(clock, copy.target, { bytes: 0, purpose: 'the restore point', limit: this.#limit }))
    await work(claim ? AbortSignal.any([signal, claim.signal]) : signal)
  }

  /**
   * Captures prepared volumes at one moment. The points are on the disk when this resolves.
   *
   * @throws deadline-exceeded `pause-too-long`; `volume-changed`
   */
  async take(
    volumes: readonly Volume[],
    facts: Omit<PointFacts, 'timeMs' | 'sizeBytes'>,
    options: { readonly maxPauseMs: number; readonly signal: AbortSignal },
  ): Promise<void> {
    const { clock, disk, kept, snapshots, assigned } = this.#components
    const drafts = volumes.flatMap(({ secretHash }) => this.#drafts.get(secretHash) ?? [])
    const copies = drafts.flatMap(({ copy }) => copy ?? [])
    const inPool = drafts.filter(({ copy }) => copy === undefined)
    const capture = async (signal: AbortSignal): Promise<void> => {
      for (const { live, data } of inPool) await snapshots.take(live, data.path, 'read-only')
      await copyLastChanges(copies, signal)
    }
    await this.#guardSpace(copies, options.signal, async (signal) => {
      // One snapshot is atomic, so nothing has to pause.
      if (copies.length === 0 && inPool.length <= 1) return capture(signal)
      if (volumes.some(({ name }) => disk.find(name)?.isMounted)) await copyAhead(clock, copies, signal)
      if (inPool.length > 0) await snapshots.sync()
      await whileUnchanged(this.#components, volumes.map(toWanted), { ...options, signal }, capture)
    })
    await kept.correctDates()
    // Read afterwards, so that a point has no write from after its time, nor from a migration that it does not name.
    const timeMs = Math.ceil(readDate(clock).latestMs)
    const current = assigned()
    for (const draft of drafts) {
      const { live, data, sizeBytes } = draft
      const volume = current.find(({ secretHash }) => secretHash === live.dataId) ?? draft.volume
      const isBestEffort = facts.beforeRelease === undefined ? undefined : draft.volume.pointOrder?.isBestEffort
      const point = { ...facts, timeMs, sizeBytes, isBestEffort, ...(await finishCopy(draft)) }
      await kept.seal(data, toDescription(volume), point)
      this.#drafts.delete(live.dataId)
      this.#store.releaseDraft(data)
    }
  }

  /** Frees the space of a volume that gets no point. */
  async discard({ secretHash }: Volume): Promise<void> {
    const draft = this.#drafts.get(secretHash)
    if (draft === undefined) return
    this.#drafts.delete(secretHash)
    this.#store.releaseDraft(draft.data)
    // `PointStore.deleteAbandoned` tries again.
    await bestEffort('delete an incomplete restore point', () => this.#components.kept.delete(draft.data))
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const { volume } of this.#drafts.values()) await this.discard(volume)
  }
}

const isIncremental = ({ origin }: Volume, { driver }: LiveVolume, bytes: number): boolean =>
  origin?.incremental === true && placeOf(driver.name) === 'disk' && bytes <= MAX_INCREMENTAL_BYTES

async function finishCopy({ copy, live, data, verifiedAtMs }: Draft): Promise<Pick<PointFacts, 'increment'>> {
  if (!(copy instanceof PointCopy)) return {}
  assert(copy.state !== undefined)
  await copy.finish()
  const [added] = await measureFreed([dirname(data.path)])
  return { increment: { sourceId: live.dataId, mark: copy.state.mark, addedBytes: added?.bytes ?? 0, verifiedAtMs } }
}
