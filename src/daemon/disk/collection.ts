/**
 * Frees disk space that services no longer need. Removes first the containers of ended tasks with their logs, then
 * images that only tasks have used. Images that a user built, pulled, loaded or tagged are kept.
 */
import { statfs } from 'node:fs/promises'
import type { Clock, Timer } from '../../shared/base/clock.ts'
import { hasClass, hasCode, messageOf } from '../../shared/base/errors.ts'
import type { Logger } from '../../shared/base/logger.ts'
import type { ContainerEngine } from '../../engine/contract.ts'
import type { ImageService } from '../../runtime/image/contract.ts'

const PERIOD_MS = 60_000
/** A run removes objects until disk use is this far below `--collect-at`, so that the next run has nothing to do. */
const MARGIN_PERCENT = 5
/**
 * Younger objects may still be needed: an image whose container is not created yet, or an ended task that a user
 * inspects.
 */
const MIN_AGE_MS = 10 * 60_000
/** At this disk use, even logs may soon fail to be written. */
const URGENT_PERCENT = 95
const MIN_AGE_WHEN_URGENT_MS = 60_000

export interface DiskCollectionParts {
  readonly engine: Pick<ContainerEngine, 'endedTaskContainers' | 'remove'>
  readonly images: Pick<ImageService, 'removeOldestOfTasks'>
  /** Returns the disk use in percent. */
  readonly usage: () => Promise<number>
  readonly clock: Clock
  readonly logger: Logger
}

export class DiskCollection {
  readonly #parts: DiskCollectionParts
  readonly #atPercent: number
  #timer: Timer | undefined
  #busy = false
  #lastResort: (() => Promise<boolean>) | undefined

  /** @param atPercent disk use at which removal starts; 0: never */
  constructor(parts: DiskCollectionParts, atPercent: number) {
    this.#parts = parts
    this.#atPercent = atPercent
  }

  /** Sets what `withRoom` frees when no container and no image is left. It returns false if it has nothing either. */
  setLastResort(free: () => Promise<boolean>): void {
    this.#lastResort = free
  }

  start(): void {
    if (this.#atPercent === 0) return
    this.#timer ??= this.#parts.clock.every(PERIOD_MS, () => {
      this.run().catch((error: unknown) => {
        this.#parts.logger.warn({ reason: messageOf(error) }, 'cannot remove old task containers and unused images')
      })
    })
  }

  stop(): void {
    this.#timer?.clear()
    this.#timer = undefined
  }

  /** Runs once. Returns at once if another run is active. */
  async run(): Promise<void> {
    if (this.#busy) return
    this.#busy = true
    try {
      const percent = await this.#parts.usage()
      if (percent < this.#atPercent) return
      await this.#collect(
        this.#atPercent - MARGIN_PERCENT,
        percent >= URGENT_PERCENT ? MIN_AGE_WHEN_URGENT_MS : MIN_AGE_MS,
      )
    } finally {
      this.#busy = false
    }
  }

  /**
   * Runs work that needs disk space for a service. If it fails with `no-space`, frees some space and tries again, until
   * nothing is left to remove. This happens at any disk use, because an image may be larger than the free space.
   */
  async withRoom<T>(work: () => Promise<T>): Promise<T> {
    for (;;) {
      try {
        return await work()
      } catch (error) {
        if (!hasCode(error, 'no-space') || this.#atPercent === 0) throw error
        const percent = await this.#parts.usage()
        const removed = await this.#collect(percent - MARGIN_PERCENT, MIN_AGE_WHEN_URGENT_MS)
        if (removed === 0 && (await this.#lastResort?.()) !== true) throw error
      }
    }
  }

  /** Removes objects until disk use is below `toPercent`. @returns the number of removed objects */
  async #collect(toPercent: number, minAgeMs: number): Promise<number> {
    const { clock, logger, engine, images, usage } = this.#parts
    const enough = async (): Promise<boolean> => (await usage()) < toPercent
    let containers = 0
    let removedImages = 0
    for (const { id, finishedMs } of engine.endedTaskContainers()) {
      if (finishedMs > clock.wallMs() - minAgeMs || (await enough())) break
      if (await this.#removed(engine.remove(id, { force: false, volumes: true }))) containers += 1
    }
    const beforeMs = clock.monotonicMs() - minAgeMs
    while (!(await enough()) && (await images.removeOldestOfTasks(beforeMs)) !== undefined) removedImages += 1
    const percent = Math.round(await usage())
    if (containers + removedImages > 0)
      logger.info(
        { containers, images: removedImages, percent },
        'disk is nearly full; removed old task containers and unused images',
      )
    return containers + removedImages
  }

  /** Returns false if the object was already removed, or is in use. */
  async #removed(removal: Promise<void>): Promise<boolean> {
    try {
      await removal
      return true
    } catch (error) {
      if (hasClass(error, 'conflict', 'not-found')) return false
      throw error
    }
  }
}

/** Returns the used part of the file system that holds `path`, in percent, as `df` computes it. */
export async function percentInUse(path: string): Promise<number> {
  const { blocks, bfree, bavail } = await statfs(path)
  const used = blocks - bfree
  return used + bavail === 0 ? 0 : (100 * used) / (used + bavail)
}
