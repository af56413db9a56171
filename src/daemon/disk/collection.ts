/**
 * The node's one policy for disk space: what is kept for convenience yields to what is needed now. The parts of the node
 * register what they can delete, and this file decides when and in which order. docs/design/disk.md gives the reasons.
 */
import type { Clock, Timer } from '../../shared/base/clock.ts'
import { computeRoom, type DiskStats } from '../../shared/base/disk-reserve.ts'
import { messageOf, systemErrorCode } from '../../shared/base/errors.ts'
import { KeyedQueue } from '../../shared/base/lifecycle.ts'
import type { Logger } from '../../shared/base/logger.ts'

/** The first kind yields first. */
export const SPARE_KINDS = [
  'ended-tasks',
  'unpacked-layers',
  'uploads',
  'build-caches',
  'unused-images',
  'old-releases',
  'old-logs',
  'restore-points',
] as const
export type SpareKind = (typeof SPARE_KINDS)[number]

/** Nobody misses these, so they go even while a large disk has `PLENTY_BYTES` free. */
const LEFTOVERS: readonly SpareKind[] = ['ended-tasks', 'unused-images']
/** Just above the limit at which restore points begin to yield. */
const PLENTY_BYTES = 12e9

const FULL_DISK_CODES = ['no-space', 'no-room', 'ENOSPC']

const PERIOD_MS = 60_000
/** A run frees this much beyond `--collect-at`, so that the next run has nothing to do. A retry gets as much more. */
const MARGIN_PERCENT = 5
const MAX_RETRY_BYTES = 5e9
/** With less gain than this, another attempt would fail in the same way. */
const MIN_GAIN_BYTES = 2 ** 20
/**
 * Younger leftovers may still be needed: an image whose container is not created yet, or an ended task that a user
 * inspects.
 */
const MIN_AGE_MS = 10 * 60_000
/** At this disk use, even logs may soon fail to be written. */
const URGENT_PERCENT = 95
const MIN_AGE_WHEN_URGENT_MS = 60_000

export interface Shortage {
  readonly lackingBytes: number
  /** Younger leftovers of tasks stay. */
  readonly minAgeMs: number
}

/** Something that a part of the node can do without. */
export interface SpareData {
  /** Deletes the least valuable piece. Returns false if another call would delete nothing more. */
  yieldOne(shortage: Shortage): Promise<boolean>
  /** Estimates how many bytes it could free in all. */
  measure?(): Promise<number> | number
}

type Stats = DiskStats & { readonly bfree: number }

interface Goal {
  /** The last kind that may yield. */
  readonly through: SpareKind
  readonly minAgeMs: number
  /** Returns how many bytes this kind should still free. */
  computeLack(stats: Stats, kind: SpareKind): number
}

export interface DiskCollectionParts {
  /** Measures the disk of the data root. */
  readonly measure: () => Stats
  /** Resolves when the space of what was deleted counts as free. */
  readonly settle: () => Promise<void>
  readonly clock: Clock
  readonly logger: Logger
}

const countFree = ({ bavail, bsize }: Stats): number => bavail * bsize
/** As in df(1), the part that is reserved for root does not count. */
const toBytes = ({ blocks, bfree, bavail, bsize }: Stats, percent: number): number =>
  ((blocks - bfree + bavail) * bsize * percent) / 100

export class DiskCollection {
  readonly #parts: DiskCollectionParts
  readonly #atPercent: number
  readonly #spares: { readonly kind: SpareKind; readonly data: SpareData }[] = []
  /** One queue for all kinds would deadlock: the restore points wait for the earlier kinds while they hold their own. */
  readonly #deletions = new KeyedQueue()
  #timer: Timer | undefined

  /** @param atPercent disk use at which removal starts; 0: nothing is ever removed */
  constructor(parts: DiskCollectionParts, atPercent: number) {
    this.#parts = parts
    this.#atPercent = atPercent
  }

  /** Within a kind, what is registered first yields first. */
  register(kind: SpareKind, data: SpareData): void {
    if (this.#atPercent > 0) this.#spares.push({ kind, data })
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

  /** Whether the disk is about as full as a run leaves it. More spare data would only push other data out. */
  get isCrowded(): boolean {
    const stats = this.#parts.measure()
    const comfortable = toBytes(stats, 100 - this.#atPercent + 3 * MARGIN_PERCENT)
    return this.#atPercent > 0 && countFree(stats) < Math.min(comfortable, 2 * PLENTY_BYTES)
  }

  /** Brings the disk below `--collect-at`. Logs and restore points cannot be made again, so they wait for a real need. */
  async run(): Promise<void> {
    const before = this.#parts.measure()
    if (countFree(before) > toBytes(before, 100 - this.#atPercent)) return
    const wanted = toBytes(before, 100 - this.#atPercent + MARGIN_PERCENT)
    const isUrgent = countFree(before) <= toBytes(before, 100 - URGENT_PERCENT)
    await this.#reach({
      through: 'old-releases',
      minAgeMs: isUrgent ? MIN_AGE_WHEN_URGENT_MS : MIN_AGE_MS,
      computeLack: (stats, kind) =>
        (LEFTOVERS.includes(kind) ? wanted : Math.min(wanted, PLENTY_BYTES)) - countFree(stats),
    })
  }

  /** Deletes spare data until `bytes` fit without touching the node's reserve, as far as that is possible. */
  async makeRoom(bytes: number): Promise<void> {
    await this.run()
    await this.#reach({
      through: 'restore-points',
      minAgeMs: MIN_AGE_WHEN_URGENT_MS,
      computeLack: (stats) => bytes - computeRoom(stats),
    })
  }

  /** Frees `bytes` more than are free now, as far as that is possible. @param through the last kind that may yield */
  async free(bytes: number, through: SpareKind): Promise<void> {
    const wanted = countFree(this.#parts.measure()) + bytes
    await this.#reach({ through, minAgeMs: MIN_AGE_WHEN_URGENT_MS, computeLack: (stats) => wanted - countFree(stats) })
  }

  /** Estimates the bytes that caches and old releases could free. It reads all folders of the build caches. */
  async measureSpare(): Promise<number> {
    let bytes = 0
    for (const { data } of this.#spares) bytes += (await data.measure?.()) ?? 0
    return bytes
  }

  /**
   * Runs work that a service needs. If it fails for lack of space, repeats it for as long as it can get more room than it
   * had. This happens at any disk use, because an image may be larger than the free space.
   */
  async withRoom<T>(work: () => Promise<T>): Promise<T> {
    for (;;) {
      const before = this.#parts.measure()
      try {
        return await work()
      } catch (error) {
        const lacksSpace = FULL_DISK_CODES.includes(systemErrorCode(error) ?? '')
        if (!lacksSpace || !(await this.#gainRoom(before))) throw error
      }
    }
  }

  /** Deleting only what the failed attempt has left is no gain, or a build would be repeated for ever. */
  async #gainRoom(before: Stats): Promise<boolean> {
    const { measure, settle } = this.#parts
    const measureGain = (): number => countFree(measure()) - countFree(before)
    await settle()
    await this.free(Math.min(toBytes(before, MARGIN_PERCENT), MAX_RETRY_BYTES) - measureGain(), 'restore-points')
    return measureGain() >= MIN_GAIN_BYTES
  }

  async #reach(goal: Goal): Promise<void> {
    const { measure, logger } = this.#parts
    for (const kind of SPARE_KINDS.slice(0, SPARE_KINDS.indexOf(goal.through) + 1)) {
      for (const { data } of this.#spares.filter((spare) => spare.kind === kind)) {
        if (goal.computeLack(measure(), kind) <= 0) continue
        // A deletion may fail on a full disk. The next kind must yield all the same.
        await this.#deletions
          .run(kind, () => this.#drain(kind, data, goal))
          .catch((error: unknown) => logger.warn({ kind, reason: messageOf(error) }, 'cannot delete spare data'))
      }
    }
  }

  async #drain(kind: SpareKind, data: SpareData, { minAgeMs, computeLack }: Goal): Promise<void> {
    const { measure, settle, logger } = this.#parts
    for (;;) {
      const lackingBytes = computeLack(measure(), kind)
      if (lackingBytes <= 0 || !(await data.yieldOne({ lackingBytes, minAgeMs }))) return
      await settle()
      logger.info({ kind, freeBytes: countFree(measure()) }, 'deleted spare data, because space is short')
    }
  }
}
