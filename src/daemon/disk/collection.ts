/** Carries out the eviction plans of src/shared/disk, and logs what it evicts and why. See docs/design/disk.md. */
import type { Clock, Timer } from '../../shared/base/clock.ts'
import type { Space } from '../../shared/base/disk-limits.ts'
import { messageOf, systemErrorCode } from '../../shared/base/errors.ts'
import { KeyedQueue } from '../../shared/base/lifecycle.ts'
import type { Logger } from '../../shared/base/logger.ts'
import type { Evictions, Expiry, SpareData } from '../../shared/disk/contract.ts'
import { isCrowded, planCleanup, planForBuild, planForRetry } from '../../shared/disk/plan.ts'
import type { EvictionPlan, Place, SpareKind } from '../../shared/disk/plan.ts'

const FULL_DISK_CODES = ['no-space', 'no-room', 'ENOSPC']
const PERIOD_MS = 60_000
/** With less gain than this, another attempt would fail in the same way. */
const MIN_GAIN_BYTES = 2 ** 20

interface Offer {
  readonly kind: SpareKind
  readonly data: SpareData
  readonly place: Place
}

export interface DiskCollectionParts {
  readonly measure: (place: Place) => Space
  /** Returns true if the local volumes are on the file system of the data root. */
  readonly isOneDisk: () => boolean
  /** Resolves when the space of deleted data counts as free. */
  readonly settle: () => Promise<void>
  readonly clock: Clock
  readonly logger: Logger
}

export class DiskCollection implements Evictions {
  readonly #parts: DiskCollectionParts
  readonly #atPercent: number
  readonly #offers: Offer[] = []
  /** By kind, so that a slow deletion of restore points holds up no build that needs only caches. */
  readonly #deletions = new KeyedQueue()
  #timer: Timer | undefined

  /**
   * @param atPercent disk use at which a cleanup starts. With 0, no image or cache is evicted, and nothing for them.
   */
  constructor(parts: DiskCollectionParts, atPercent: number) {
    this.#parts = parts
    this.#atPercent = atPercent
  }

  register(kind: SpareKind, data: SpareData, place: Place = 'root'): void {
    this.#offers.push({ kind, data, place })
  }

  start(): void {
    this.#timer ??= this.#parts.clock.every(PERIOD_MS, () => {
      this.run().catch((error: unknown) => {
        this.#parts.logger.warn({ reason: messageOf(error) }, 'cannot measure the disk')
      })
    })
  }

  stop(): void {
    this.#timer?.clear()
    this.#timer = undefined
  }

  measure(place: Place): Space {
    return this.#parts.measure(place)
  }

  get isCrowded(): boolean {
    return isCrowded(this.measure('root'), this.#atPercent)
  }

  async run(): Promise<void> {
    await this.apply(planCleanup(this.measure('root'), this.#atPercent))
  }

  /** Deletes spare data until `bytes` fit without touching the node's reserve, as far as that is possible. */
  async makeRoom(bytes: number, isPreview = false): Promise<void> {
    await this.run()
    await this.apply(planForBuild(bytes, isPreview))
  }

  async measureSpare(place: Place = 'root'): Promise<number> {
    let bytes = 0
    for (const { data } of this.#listOffers(place)) bytes += (await data.measure?.()) ?? 0
    return bytes
  }

  /**
   * Runs work that a service needs. If it fails for lack of space, repeats it for as long as it can get more room than
   * it had. This happens at any disk use, because an image may be larger than the free space.
   */
  async withRoom<T>(work: () => Promise<T>, isPreview = false): Promise<T> {
    for (;;) {
      const before = this.measure('root')
      try {
        return await work()
      } catch (error) {
        const lacksSpace = FULL_DISK_CODES.includes(systemErrorCode(error) ?? '')
        if (!lacksSpace || !(await this.#gainRoom(before, isPreview))) throw error
      }
    }
  }

  /**
   * Deleting only the leftovers of the failed attempt does not count as a gain. Otherwise a build would be repeated for
   * ever.
   */
  async #gainRoom(before: Space, isPreview: boolean): Promise<boolean> {
    await this.#parts.settle()
    await this.apply(planForRetry(before, isPreview))
    return this.measure('root').freeBytes - before.freeBytes >= MIN_GAIN_BYTES
  }

  async apply(plan: EvictionPlan): Promise<void> {
    for (const kind of plan.kinds) {
      if (plan.computeLack(this.measure(plan.place), kind) <= 0) continue
      for (const offer of this.#listOffers(plan.place).filter((each) => each.kind === kind)) {
        // A deletion may fail on a full disk. The next kind must be evicted all the same.
        await this.#deletions
          .run(kind, () => this.#drain(offer, plan))
          .catch((error: unknown) =>
            this.#parts.logger.warn({ kind, reason: messageOf(error) }, 'cannot delete spare data'),
          )
      }
    }
  }

  async expire(expiry: Expiry, remove: () => Promise<void>): Promise<void> {
    await remove()
    this.#parts.logger[expiry.reason === 'thinning' ? 'debug' : 'info']({ ...expiry }, 'deleted expired data')
  }

  /** Returns the data whose eviction frees space in this place. */
  #listOffers(needed: Place): readonly Offer[] {
    const isShared = needed !== 'pool' && this.#parts.isOneDisk()
    return this.#offers
      .filter(({ place }) => this.#atPercent > 0 || (place !== 'root' && needed !== 'root'))
      .filter(({ place }) => place === needed || (isShared && place !== 'pool'))
  }

  async #drain({ kind, data }: Offer, plan: EvictionPlan): Promise<void> {
    const { settle, logger } = this.#parts
    const { place, minAgeMs, reason, stack } = plan
    for (;;) {
      const space = this.measure(place)
      const lackingBytes = plan.computeLack(space, kind)
      const evicted = lackingBytes > 0 && (await data.evictOne({ lackingBytes, minAgeMs, space, stack }))
      if (evicted === false) return
      await settle()
      const what = evicted === true ? undefined : evicted
      logger.info({ kind, what, reason, freeBytes: this.measure(place).freeBytes }, 'evicted to free disk space')
    }
  }
}
