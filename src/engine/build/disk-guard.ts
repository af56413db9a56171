/**
 * Keeps a build away from the node's reserve of disk space. overlayfs has no quotas, so this watches the free space,
 * and other writers count too.
 */
import type { HostConfig } from '../../shared/api-types/containers.ts'
import type { Clock, Timer } from '../../shared/base/clock.ts'
import {
  chooseBuildLimit,
  computeRoom,
  computeThreshold,
  DISK_LIMITS,
  type SpaceLimit,
} from '../../shared/base/disk-limits.ts'
import { diskSpaceSync } from '../../shared/base/disk-reserve.ts'
import { hasCode, resourceExhausted } from '../../shared/base/errors.ts'
import { formatSize } from '../../shared/base/units.ts'

/** The node's policy for disk space. */
export interface BuildDisk {
  /** Deletes spare data until `bytes` fit without touching the reserve, as far as that is possible. */
  makeRoom(bytes: number, isPreview: boolean): Promise<void>
  /** Estimates how many bytes `makeRoom` can free. It may take seconds. */
  measureSpare(): Promise<number>
}

interface GuardParts {
  readonly dataRoot: string
  readonly clock: Clock
  readonly disk: BuildDisk
}

const CHECK_MS = 50
/** Deleting takes time. So a build gets as much room in advance as it has used during this many checks. */
const CHECKS_AHEAD = 40
/** With this much room, the limit for one file is not worth measuring the spare data. */
const AMPLE_BYTES = 2 * 2 ** 30
/** The exit code of a command that SIGXFSZ has killed. */
const FILE_TOO_LARGE = 153

const ADVICE = '"essaim system df" on the node shows what uses the space'

export class DiskGuard implements Disposable {
  readonly #parts: GuardParts
  readonly #isPreview: boolean
  readonly #full = new AbortController()
  /** The bytes that were used up before each of the last checks. */
  #written: readonly number[] = []
  #limit: SpaceLimit = DISK_LIMITS.builds
  #reserveBytes = 0
  #roomBytes = 0
  #maxFileBytes: number | undefined
  #isMakingRoom = false
  #timer: Timer | undefined

  constructor(parts: GuardParts, isPreview: boolean) {
    this.#parts = parts
    this.#isPreview = isPreview
  }

  /** Aborts with resource-exhausted `no-space`. */
  get signal(): AbortSignal {
    return this.#full.signal
  }

  /** @throws resource-exhausted `no-space` */
  async start(): Promise<void> {
    const { disk, dataRoot, clock } = this.#parts
    await disk.makeRoom(0, this.#isPreview)
    const space = diskSpaceSync(dataRoot)
    this.#limit = chooseBuildLimit(space, this.#isPreview)
    this.#reserveBytes = computeThreshold(space, this.#limit).bytes
    this.#roomBytes = computeRoom(space, this.#limit)
    if (this.#roomBytes < 0) throw this.#noSpace()
    this.#timer = clock.every(CHECK_MS, () => this.#check())
  }

  /**
   * Limits the size of a file to what the disk could take. `fallocate` is faster than any check, and a huge sparse file
   * would push out all spare data before its layer fails.
   */
  async limitFiles(container: Partial<HostConfig>): Promise<Partial<HostConfig>> {
    const spareBytes = this.#roomBytes < AMPLE_BYTES ? await this.#parts.disk.measureSpare() : 0
    const bytes = Math.max(0, Math.floor(this.#roomBytes + spareBytes))
    const given = container.Ulimits ?? []
    // With -1, an admin allows sparse files of any size.
    if (given.some(({ Name, Hard }) => Name === 'fsize' && Hard < bytes)) return container
    this.#maxFileBytes = bytes
    const others = given.filter(({ Name }) => Name !== 'fsize')
    return { ...container, Ulimits: [...others, { Name: 'fsize', Soft: bytes, Hard: bytes }] }
  }

  /** Returns the error to report for a failed build. */
  explain(error: unknown): unknown {
    if (this.signal.aborted) return this.signal.reason
    const isTooLarge = hasCode(error, 'command-failed') && error.facts['exitCode'] === FILE_TOO_LARGE
    if (!isTooLarge || this.#maxFileBytes === undefined) return error
    const problem = `a file of the build is larger than the ${formatSize(this.#maxFileBytes)} that the node's disk can spare`
    return resourceExhausted('file-too-large', `${problem}; ${ADVICE}`)
  }

  [Symbol.dispose](): void {
    this.#timer?.clear()
  }

  #check(): void {
    const room = computeRoom(diskSpaceSync(this.#parts.dataRoot), this.#limit)
    const written = Math.max(0, this.#roomBytes - room)
    this.#roomBytes = room
    this.#written = [...this.#written, written].slice(-CHECKS_AHEAD)
    const ahead = this.#written.reduce((sum, bytes) => sum + bytes, 0)
    if (written > 0 && room < ahead + this.#reserveBytes) this.#makeRoom(ahead)
    // At this speed, the next check would come too late.
    if (room < Math.min(written, this.#reserveBytes)) this.#full.abort(this.#noSpace())
  }

  #makeRoom(bytes: number): void {
    if (this.#isMakingRoom) return
    this.#isMakingRoom = true
    void this.#parts.disk
      .makeRoom(bytes, this.#isPreview)
      .catch((error: unknown) => this.#full.abort(error))
      .finally(() => (this.#isMakingRoom = false))
  }

  #noSpace(): Error {
    const problem = `the node's disk is nearly full, and builds leave ${formatSize(Math.round(this.#reserveBytes))} of it to the services`
    return resourceExhausted('no-space', `${problem}; ${ADVICE}`)
  }
}
