/** Detects when the disk of the data root is nearly full, and when it has enough space again. */
import { statfs } from 'node:fs/promises'
import type { Clock, Timer } from '../../shared/base/clock.ts'
import { messageOf } from '../../shared/base/errors.ts'
import type { Logger } from '../../shared/base/logger.ts'

const PERIOD_MS = 5_000
/**
 * The disk is nearly full if its free space is below both limits. With the share alone, a large disk would count as
 * full with many gigabytes free. With the bytes alone, a very small disk would always count as full.
 */
const MIN_FREE_SHARE = 0.05
const MIN_FREE_BYTES = 256 * 2 ** 20
/** The same for inodes. */
const MIN_FREE_INODE_SHARE = 0.02
const MIN_FREE_INODES = 10_000
/** The disk has enough space again at this multiple of the limit. This prevents rapid changes. */
const RECOVERY_FACTOR = 2
/** Below this share of free space, data that is only kept as a precaution is deleted. */
const COMFORTABLE_SHARE = 0.1

export interface DiskSpace {
  readonly freeBytes: number
  readonly totalBytes: number
  /** Absent or 0 if the file system has no fixed number of inodes. */
  readonly freeInodes?: number
  readonly totalInodes?: number
}

export interface DiskWatchParts {
  readonly space: () => Promise<DiskSpace>
  readonly clock: Clock
  readonly logger: Logger
  /** Called at each change. */
  onChange(isNearlyFull: boolean, space: DiskSpace): void
}

export class DiskWatch {
  readonly #parts: DiskWatchParts
  #timer: Timer | undefined
  #isNearlyFull = false
  #isFillingUp = false

  constructor(parts: DiskWatchParts) {
    this.#parts = parts
  }

  get isNearlyFull(): boolean {
    return this.#isNearlyFull
  }

  get isFillingUp(): boolean {
    return this.#isFillingUp
  }

  async start(): Promise<void> {
    this.#timer ??= this.#parts.clock.every(PERIOD_MS, () => void this.check())
    await this.check()
  }

  stop(): void {
    this.#timer?.clear()
    this.#timer = undefined
  }

  /** Checks the free space. Never rejects: if it cannot be read, the state does not change. */
  async check(): Promise<void> {
    try {
      const space = await this.#parts.space()
      this.#isFillingUp = space.freeBytes < space.totalBytes * COMFORTABLE_SHARE
      const minFreeBytes = Math.min(space.totalBytes * MIN_FREE_SHARE, MIN_FREE_BYTES)
      const minFreeInodes = Math.min((space.totalInodes ?? 0) * MIN_FREE_INODE_SHARE, MIN_FREE_INODES)
      const factor = this.#isNearlyFull ? RECOVERY_FACTOR : 1
      const isNearlyFull = space.freeBytes < minFreeBytes * factor || (space.freeInodes ?? 0) < minFreeInodes * factor
      if (isNearlyFull === this.#isNearlyFull) return
      this.#isNearlyFull = isNearlyFull
      this.#parts.onChange(isNearlyFull, space)
    } catch (error) {
      this.#parts.logger.warn({ reason: messageOf(error) }, 'cannot read the free disk space')
    }
  }
}

/**
 * Returns the space of the file system that holds `path`. The part that is reserved for root is in neither figure, so their
 * difference and their ratio are those of df(1).
 */
export async function diskSpace(path: string): Promise<DiskSpace> {
  const { blocks, bfree, bavail, bsize, files, ffree } = await statfs(path)
  return {
    freeBytes: bavail * bsize,
    totalBytes: (blocks - bfree + bavail) * bsize,
    freeInodes: ffree,
    totalInodes: files,
  }
}
