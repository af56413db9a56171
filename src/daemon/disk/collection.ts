/** Carries out the plans of src/shared/disk, and logs what it deletes and why. See docs/design/memory.md. */
import { computeRoom, type Space } from '../../shared/base/disk-limits.ts'
import { messageOf, systemErrorCode } from '../../shared/base/errors.ts'
import { KeyedQueue } from '../../shared/base/lifecycle.ts'
import type { Logger } from '../../shared/base/logger.ts'
import type { DiskCleanup, Expiry, Shortage, SpareData } from '../../shared/disk/contract.ts'
import { computeLack, DATA_CLASSES, isCrowded, planDeletions, PURPOSES } from '../../shared/disk/plan.ts'
import { toBuildPurpose, toCleanupNeed, toNeed, toShortageNeed } from '../../shared/disk/plan.ts'
import type { CopyNeed, DataClass, SpaceNeed, Place, TemporaryWork } from '../../shared/disk/plan.ts'

const FULL_DISK_CODES = ['no-space', 'no-room', 'ENOSPC']
/** A retry gets this much more room than the failed attempt had. */
const RETRY_STEP = { share: 0.05, bytes: 5e9 }
/** With less gain than this, another attempt would fail in the same way. */
const MIN_GAIN = { bytes: 2 ** 20, files: 100 }
const NO_LACK = { bytes: 0, files: 0 }

interface Offer {
  readonly id: string
  readonly dataClass: DataClass
  readonly source: SpareData
  readonly place: Place
}

export interface DiskCollectionParts {
  readonly measure: (place: Place) => Space
  /** Returns true if the local volumes are on the file system of the data root. */
  readonly isOneDisk: () => boolean
  /** Resolves when the space of deleted data counts as free. */
  readonly settle: () => Promise<void>
  /** Tells users that this data was deleted. */
  readonly alert: (what: string) => Promise<void>
  readonly logger: Logger
}

export class DiskCollection implements DiskCleanup {
  readonly #parts: DiskCollectionParts
  readonly #atPercent: number
  readonly #offers: Offer[] = []
  /** By offer, so that a slow deletion of restore points holds up no build that needs only caches. */
  readonly #deletions = new KeyedQueue()
  readonly #borrowers = new Set<{ readonly aborted: AbortSignal | undefined }>()

  /** @param atPercent disk use at which a cleanup starts. With 0, no image or build cache is ever deleted. */
  constructor(parts: DiskCollectionParts, atPercent: number) {
    this.#parts = parts
    this.#atPercent = atPercent
  }

  register(dataClass: DataClass, source: SpareData, place: Place = 'root'): void {
    if (this.#atPercent === 0 && dataClass === 'caches' && place === 'root') return
    this.#offers.push({ id: String(this.#offers.length), dataClass, source, place })
  }

  measure(place: Place): Space {
    return this.#parts.measure(place)
  }

  get isCrowded(): boolean {
    return isCrowded(this.measure('root'), this.#atPercent)
  }

  borrow(aborted?: AbortSignal): Disposable {
    const borrower = { aborted }
    this.#borrowers.add(borrower)
    return { [Symbol.dispose]: () => void this.#borrowers.delete(borrower) }
  }

  get temporaryWork(): TemporaryWork {
    if (this.#borrowers.size === 0) return 'none'
    return this.#borrowers.values().some(({ aborted }) => aborted?.aborted) ? 'ending' : 'running'
  }

  /** Deletes caches if the disk is as full as `--collect-at`. */
  async cleanUp(): Promise<void> {
    const need = toCleanupNeed(this.measure('root'), this.#atPercent)
    if (need) await this.free(need)
  }

  /** Frees space for the writes of containers. A class is deleted in all these places before the next one. */
  async endShortage(places: readonly Place[]): Promise<void> {
    for (const dataClass of DATA_CLASSES) {
      await this.#parts.settle()
      for (const place of places) {
        const need = toShortageNeed(place, dataClass, this.temporaryWork)
        if (need) await this.free(need)
      }
    }
  }

  /** Deletes caches until `bytes` of a build or an upload fit, as far as that is possible. */
  makeRoom(bytes: number, isPreview = false): Promise<void> {
    return this.free(toNeed({ purpose: toBuildPurpose(isPreview), place: 'root', bytes }))
  }

  async measureSpare(need: SpaceNeed): Promise<number> {
    return await this.#measureOffers(this.#plan(need), need)
  }

  /**
   * Runs work whose size is not known. If it fails for lack of space, repeats it for as long as it can get more room
   * than it had. This happens at any disk use, because an image may be larger than the free space.
   */
  async withRoom<T>(work: () => Promise<T>, purpose: CopyNeed['purpose'] = 'build'): Promise<T> {
    using _borrowed = this.borrow()
    for (;;) {
      const before = this.measure('root')
      try {
        return await work()
      } catch (error) {
        const lacksSpace = FULL_DISK_CODES.includes(systemErrorCode(error) ?? '')
        if (!lacksSpace || !(await this.#gainRoom(before, purpose))) throw error
      }
    }
  }

  /** Deleting only the leftovers of the failed attempt is no gain. Otherwise a build would be repeated for ever. */
  async #gainRoom(before: Space, purpose: CopyNeed['purpose']): Promise<boolean> {
    const roomBytes = Math.max(0, computeRoom(before, PURPOSES[purpose].limit))
    const bytes = roomBytes + Math.min(before.totalBytes * RETRY_STEP.share, RETRY_STEP.bytes)
    await this.#parts.settle()
    await this.free(toNeed({ purpose, place: 'root', bytes }))
    const { freeBytes, freeInodes = 0 } = this.measure('root')
    return freeBytes - before.freeBytes >= MIN_GAIN.bytes || freeInodes - (before.freeInodes ?? 0) >= MIN_GAIN.files
  }

  async free(need: SpaceNeed): Promise<void> {
    const offers = this.#plan(need)
    for (const [at, offer] of offers.entries()) {
      const lack = computeLack(need, this.measure(need.place))
      if (lack === undefined) return
      // A deletion may fail on a full disk. The next data must be deleted all the same.
      try {
        const mustSuffice = need.isExact && offer.source.measure !== undefined
        if (mustSuffice && (await this.#measureOffers(offers.slice(at), need)) < lack.bytes) return
        await this.#deletions.run(offer.id, () => this.#deleteFrom(offer, need))
      } catch (error) {
        this.#parts.logger.warn({ class: offer.dataClass, reason: messageOf(error) }, 'cannot free disk space')
      }
    }
  }

  async expire(expiry: Expiry, remove: () => Promise<void>): Promise<void> {
    await remove()
    this.#parts.logger[expiry.reason === 'thinning' ? 'debug' : 'info']({ ...expiry }, 'deleted expired data')
  }

  #plan(need: SpaceNeed): readonly Offer[] {
    const isShared = need.place !== 'pool' && this.#parts.isOneDisk()
    const offers = this.#offers.filter(({ place }) => place === need.place || (isShared && place !== 'pool'))
    return planDeletions(need, offers)
  }

  #describe(need: SpaceNeed): Shortage {
    const space = this.measure(need.place)
    return { space, lack: computeLack(need, space) ?? NO_LACK, isUrgent: need.isUrgent }
  }

  async #measureOffers(offers: readonly Offer[], need: SpaceNeed): Promise<number> {
    let bytes = 0
    for (const { source } of offers) bytes += (await source.measure?.(this.#describe(need))) ?? 0
    return bytes
  }

  async #deleteFrom({ dataClass, source }: Offer, need: SpaceNeed): Promise<void> {
    const { settle, alert, logger } = this.#parts
    for (let shortage = this.#describe(need); shortage.lack !== NO_LACK; shortage = this.#describe(need)) {
      const deleted = await source.deleteOne(shortage)
      if (deleted === false) return
      const what = deleted === true ? undefined : deleted
      if (what !== undefined && source.raisesAlert) await alert(what)
      await settle()
      const { freeBytes } = this.measure(need.place)
      logger.info({ class: dataClass, what, need: need.purpose, freeBytes }, 'deleted data to free disk space')
    }
  }
}
