/** Makes one restore point of several volumes, in the same way as a backup captures them. */
import type { Volume } from '../../../proto/gen/objects.ts'
import { claimSpace, usedSpace, type KeptData, type LiveVolume, type PointFacts } from '../../runtime/volume/index.ts'
import { readDate } from '../../shared/base/dates.ts'
import { resourceExhausted } from '../../shared/base/errors.ts'
import { formatSize } from '../../shared/base/units.ts'
import { copyOnce, requireVolume, toWanted, whileUnchanged, type FolderCopy } from '../backup/capture.ts'
import type { PointComponents } from './contract.ts'
import { placeOf, type PointSpace } from './space.ts'
import { toDescription } from './store.ts'

/** A pass copies each changed file as a whole, and a database keeps changing its largest ones. So an early repetition gains nothing. */
const REPEAT_AFTER_MS = 15_000

interface Draft {
  readonly volume: Volume
  readonly live: LiveVolume
  readonly data: KeptData
  /** Undefined if the volume has snapshots. */
  readonly copy: FolderCopy | undefined
}

/** Calls must not overlap. Disposing deletes what was prepared and not taken. */
export class PointCapture implements AsyncDisposable {
  readonly #components: PointComponents
  readonly #space: PointSpace
  /** By the data id of the volume. */
  readonly #drafts = new Map<string, Draft>()

  constructor(components: PointComponents, space: PointSpace) {
    this.#components = components
    this.#space = space
  }

  /**
   * Does as much as is possible while containers write. A further call copies only the changes.
   *
   * @throws resource-exhausted `too-large`, `no-space`; failed-precondition `volume-changed`
   */
  async prepare(volume: Volume, maxBytes: number, signal: AbortSignal): Promise<void> {
    const { clock, disk } = this.#components
    const live = requireVolume(disk, toWanted(volume))
    const { copy } = this.#drafts.get(live.dataId) ?? (await this.#createDraft(volume, live, maxBytes, signal))
    if (copy === undefined) return
    if (copy.since !== undefined) {
      const grownBytes = (await usedSpace(copy.source, signal)) - (await usedSpace(copy.target, signal))
      if (grownBytes > 0) await this.#space.require('disk', grownBytes, volume.pointOrder?.isBestEffort)
      if (!live.isMounted || clock.wallMs() - copy.since.wallMs < REPEAT_AFTER_MS) return
    }
    await this.#copy(copy, { live: true, signal })
  }

  /** @throws resource-exhausted `no-space` before the pass takes the space that the services need */
  async #copy(copy: FolderCopy, { live, signal }: { readonly live: boolean; readonly signal: AbortSignal }) {
    const { clock } = this.#components
    using claim = await claimSpace(clock, copy.target, { bytes: 0, purpose: 'the restore point' })
    await copyOnce(clock, [copy], { live, signal: AbortSignal.any([signal, claim.signal]) })
  }

  async #createDraft(volume: Volume, live: LiveVolume, maxBytes: number, signal: AbortSignal): Promise<Draft> {
    const place = placeOf(live.driver.name)
    const bytes = place === 'pool' ? 0 : await usedSpace(live.path, signal)
    if (bytes > maxBytes) throw resourceExhausted('too-large', `it is larger than ${formatSize(maxBytes)}`)
    await this.#space.require(place, bytes, volume.pointOrder?.isBestEffort)
    const data = await this.#components.kept.createDraft(live)
    const draft = { volume, live, data, copy: place === 'pool' ? undefined : { source: live.path, target: data.path } }
    this.#drafts.set(live.dataId, draft)
    return draft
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
    const { clock, kept, snapshots, assigned } = this.#components
    const drafts = volumes.flatMap(({ secretHash }) => this.#drafts.get(secretHash) ?? [])
    const copies = drafts.flatMap(({ copy }) => copy ?? [])
    const inPool = drafts.filter(({ copy }) => copy === undefined)
    const capture = async (signal: AbortSignal): Promise<void> => {
      for (const { live, data } of inPool) await snapshots.take(live, data.path, 'read-only')
      for (const copy of copies) await this.#copy(copy, { live: false, signal })
    }
    // One snapshot is atomic, so nothing has to pause.
    if (copies.length === 0 && inPool.length <= 1) await capture(options.signal)
    else {
      if (inPool.length > 0) await snapshots.sync()
      await whileUnchanged(this.#components, volumes.map(toWanted), options, capture)
    }
    await kept.correctDates()
    // Read afterwards, so that a point has no write from after its time, nor from a migration that it does not name.
    const timeMs = Math.ceil(readDate(clock).latestMs)
    const current = assigned()
    for (const { volume: earlier, live, data, copy } of drafts) {
      const volume = current.find(({ secretHash }) => secretHash === live.dataId) ?? earlier
      const sizeBytes = copy ? await usedSpace(data.path, options.signal) : volume.sizeBytes
      await kept.seal(data, toDescription(volume), { ...facts, timeMs, sizeBytes })
      this.#drafts.delete(live.dataId)
    }
  }

  /** Frees the space of a volume that gets no point. */
  async discard({ secretHash }: Volume): Promise<void> {
    const draft = this.#drafts.get(secretHash)
    if (draft) await this.#components.kept.delete(draft.data)
    this.#drafts.delete(secretHash)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const { volume } of this.#drafts.values()) await this.discard(volume)
  }
}
