/**
 * The btrfs file system in which a node keeps its replicated volumes and its replicas of other nodes' volumes.
 *
 *     <pool>/data/<data id>                a volume that containers write, or a restore point
 *     <pool>/snapshots/<volume id>/<name>  see snapshot-store.ts
 *     <pool>/complete/<volume id>/<name>
 *     <pool>/readers/<random>              a snapshot that a backup reads
 *
 * If `--volume-pool` is set, the pool is in that directory. Otherwise the pool is `<data-root>/pool`. Unless the data
 * root is on btrfs, Essaim mounts the image file `<data-root>/pool.img` there.
 *
 * The image file grows with its content. All its blocks are allocated in advance, because btrfs does not survive
 * running out of space on the underlying disk.
 */
import { closeSync, mkdirSync, openSync, readdirSync, readFileSync, statfsSync, statSync } from 'node:fs'
import { rename, rm, writeFile } from 'node:fs/promises'
import { release } from 'node:os'
import { dirname, join } from 'node:path'
import { bestEffort } from '../../shared/base/best-effort.ts'
import { POOL_LIMITS } from '../../shared/base/disk-limits.ts'
import { syncDirectory } from '../../shared/base/durable-file.ts'
import { dataLoss, failedPrecondition, resourceExhausted } from '../../shared/base/errors.ts'
import { libc } from '../../shared/base/libc.ts'
import { SerialQueue } from '../../shared/base/lifecycle.ts'
import { pathExists } from '../../shared/base/read-state.ts'
import { BTRFS_MAGIC, deleteSubvolume, runDiskTool } from './btrfs.ts'

const MIB = 1024 ** 2
const GIB = 1024 ** 3
/** `nodiscard` keeps all blocks of the image file allocated. `noatime` keeps reads from counting as changes. */
const MOUNT_OPTIONS = 'loop,noatime,nodiscard'

type PoolArea = 'data' | 'snapshots' | 'complete' | 'readers'
const AREAS: readonly PoolArea[] = ['data', 'snapshots', 'complete', 'readers']

export interface PoolOptions {
  readonly dataRoot: string
  /** `--volume-pool`; '' if it is not set. */
  readonly directory: string
}

export class Pool {
  readonly #root: string
  /** The path of the image file. Undefined if `--volume-pool` is set. */
  readonly #image: string | undefined
  readonly #changes = new SerialQueue()
  /**
   * An open descriptor keeps the mount busy, so that systemd cannot unmount it before essaimd has sent the last
   * changes.
   */
  #fd: number | undefined

  constructor({ dataRoot, directory }: PoolOptions) {
    this.#root = directory === '' ? join(dataRoot, 'pool') : join(directory, 'essaim')
    this.#image = directory === '' ? join(dataRoot, 'pool.img') : undefined
  }

  /** Returns whether this node has ever used its pool. */
  get exists(): boolean {
    return pathExists(this.#root)
  }

  /**
   * Returns true if the machine has the programs and kernel support for a pool. `essaim system check` lists missing
   * parts.
   */
  get isAvailable(): boolean {
    if (!isInstalled('btrfs') || !isInstalled('bwrap')) return false
    if (this.isOpen) return true
    const directory = dirname(this.#root)
    if (pathExists(directory) && isBtrfs(directory)) return true
    const hasKernel =
      readFileSync('/proc/filesystems', 'utf8').includes('\tbtrfs') ||
      pathExists(`/lib/modules/${release()}/kernel/fs/btrfs`)
    return this.#image !== undefined && hasKernel && pathExists('/dev/loop-control')
  }

  get isOpen(): boolean {
    return this.#fd !== undefined
  }

  get probeFile(): string {
    return join(this.#root, 'write-probe')
  }

  contains(directory: string): boolean {
    return directory.startsWith(`${this.#root}/`)
  }

  path(area: PoolArea, ...names: readonly string[]): string {
    return join(this.#root, area, ...names)
  }

  /**
   * Opens the pool, after creating and mounting it if necessary. The pool stays mounted when essaimd exits, because
   * containers use it.
   *
   * @throws failed-precondition `no-btrfs`, `program-missing`; resource-exhausted `pool-full`; data-loss `pool-missing`
   */
  async open(): Promise<void> {
    if (this.isOpen) return
    await this.#changes.run(async () => {
      if (this.isOpen) return
      if (this.#image !== undefined) await this.#mountImage(this.#image)
      else if (!pathExists(dirname(this.#root)) || !isBtrfs(dirname(this.#root)))
        throw failedPrecondition('no-btrfs', `--volume-pool ${dirname(this.#root)} is not a directory on btrfs`)
      for (const area of AREAS) mkdirSync(this.path(area), { recursive: true, mode: 0o700 })
      for (const name of readdirSync(this.path('readers'))) await deleteSubvolume(this.path('readers', name))
      this.#fd = openSync(this.#root, 'r')
    })
  }

  close(): void {
    if (this.#fd !== undefined) closeSync(this.#fd)
    this.#fd = undefined
  }

  async #mountImage(image: string): Promise<void> {
    if (!pathExists(image)) {
      if (isBtrfs(this.exists ? this.#root : dirname(this.#root))) return
      // The mount point is created after the image file, so an image must have existed. Do not create a new pool, which
      // would be in the way when the user restores the old image.
      if (this.exists)
        throw dataLoss(
          'pool-missing',
          `${image} is missing: put it back, or remove the directory ${this.#root} to start with an empty pool`,
        )
      await createImage(image)
    }
    mkdirSync(this.#root, { recursive: true, mode: 0o700 })
    if (statSync(this.#root).dev === statSync(dirname(this.#root)).dev) {
      await mountImage(image, this.#root)
      // Without direct I/O, all data is cached twice. Some file systems do not support it, so a failure is ignored.
      await bestEffort('enable direct I/O for the pool', async () =>
        runDiskTool('losetup', '--direct-io=on', await this.#device()),
      )
    }
    // A previous process may have exited after growing the image file, but before resizing the file system.
    await this.#useWholeImage()
  }

  #device(): Promise<string> {
    return runDiskTool('findmnt', '--noheadings', '--output', 'SOURCE', '--mountpoint', this.#root)
  }

  async #useWholeImage(): Promise<void> {
    await runDiskTool('losetup', '--set-capacity', await this.#device())
    await runDiskTool('btrfs', 'filesystem', 'resize', 'max', this.#root)
  }

  /**
   * Flushes the pool to disk. This is cheap if nothing has changed.
   *
   * @throws data-loss `pool-failed`; the errors of `open`
   */
  async sync(): Promise<void> {
    await this.open()
    if ((await libc.syncfs(this.#fd ?? -1)) !== 0) throw dataLoss('pool-failed', `cannot write to ${this.#root}`)
  }

  /**
   * Waits until the space of deleted subvolumes is free. btrfs frees it in the background.
   *
   * @throws the errors of `runDiskTool` and `sync`
   */
  async settle(): Promise<void> {
    await runDiskTool('btrfs', 'filesystem', 'sync', this.#root)
    await runDiskTool('btrfs', 'subvolume', 'sync', this.#root)
    await this.sync()
  }

  /** The bytes in use inside the pool's image file, or 0 if the pool has no image. The file itself never shrinks. */
  get imageUsedBytes(): number {
    if (!this.isOpen || this.#image === undefined || !pathExists(this.#image)) return 0
    const { totalBytes, freeBytes } = measure(this.#root)
    return totalBytes - freeBytes
  }

  get isTight(): boolean {
    return measure(this.#root).freeBytes < POOL_LIMITS.tightBytes
  }

  /** The free space that the pool would have if it grew as far as the disk allows. */
  get roomBytes(): number {
    const image = this.#image
    const growthBytes =
      image !== undefined && pathExists(image) ? measure(image).freeBytes - POOL_LIMITS.diskReserveBytes : 0
    return measure(this.#root).freeBytes + Math.max(0, growthBytes)
  }

  /**
   * The size and free space that the pool would have if it grew as far as the disk allows. Growth of less than
   * `POOL_LIMITS.tightBytes` is ignored, because the pool never grows in such small steps.
   */
  get space(): { readonly totalBytes: number; readonly freeBytes: number } {
    const now = measure(this.#root)
    const growthBytes = this.roomBytes - now.freeBytes
    return growthBytes < POOL_LIMITS.tightBytes
      ? now
      : { totalBytes: now.totalBytes + growthBytes, freeBytes: now.freeBytes + growthBytes }
  }

  /**
   * Grows the pool to hold the reserved space plus some headroom, as far as the disk allows.
   *
   * @throws resource-exhausted `pool-full` if the reserved space does not fit; the errors of `open`
   */
  async provide(reservedBytes: number): Promise<void> {
    await this.open()
    await this.#changes.run(async () => {
      const { totalBytes, freeBytes } = measure(this.#root)
      const usedBytes = totalBytes - freeBytes
      const headroomBytes = Math.max(POOL_LIMITS.headroomBytes, usedBytes / 4)
      const missingBytes = Math.max(usedBytes, reservedBytes) + headroomBytes - totalBytes
      if (missingBytes <= 0) return
      // Grow only if the whole reservation fits, so that an impossible reservation does not fill the disk.
      const grownBytes = await this.#grow(reservedBytes - totalBytes, missingBytes + headroomBytes / 2)
      if (totalBytes + grownBytes >= reservedBytes) return
      if (freeBytes < headroomBytes) await this.#grow(0, headroomBytes)
      throw resourceExhausted(
        'pool-full',
        `the disk has no room for the ${Math.ceil(reservedBytes / GIB)} GiB that its replicated volumes reserve`,
      )
    })
  }

  /**
   * Grows the pool for data that is about to be written to `directory`. Does nothing if the directory is outside the
   * pool, or if the data cannot fit.
   *
   * @throws the errors of `open`
   */
  async makeRoom(directory: string, bytes: number): Promise<void> {
    if (!this.contains(directory)) return
    await this.open()
    await this.#changes.run(async () => {
      const missingBytes = bytes - measure(this.#root).freeBytes
      // Add a margin for the node's other volumes and for btrfs metadata.
      const desiredBytes = missingBytes + Math.max(POOL_LIMITS.headroomBytes, bytes / 4)
      if (desiredBytes > 0) await this.#grow(missingBytes, desiredBytes)
    })
  }

  /**
   * Grows the image file, and returns the number of bytes added. Adds nothing if the disk cannot spare `leastBytes`.
   */
  async #grow(leastBytes: number, desiredBytes: number): Promise<number> {
    const image = this.#image
    if (image === undefined || !pathExists(image)) return 0
    const bytes =
      Math.floor(Math.min(desiredBytes, measure(image).freeBytes - POOL_LIMITS.diskReserveBytes) / MIB) * MIB
    if (bytes < Math.max(leastBytes, POOL_LIMITS.tightBytes)) return 0
    await allocate(image, statSync(image).size + bytes)
    await this.#useWholeImage()
    return bytes
  }
}

function isInstalled(program: string): boolean {
  return (process.env['PATH'] ?? '').split(':').some((directory) => pathExists(join(directory, program)))
}

function isBtrfs(path: string): boolean {
  return statfsSync(path).type === BTRFS_MAGIC
}

function measure(path: string): { readonly totalBytes: number; readonly freeBytes: number } {
  const { blocks, bavail, bsize } = statfsSync(path)
  return { totalBytes: blocks * bsize, freeBytes: bavail * bsize }
}

/** Extends the file and syncs it, so that the new length is durable before btrfs relies on it. */
async function allocate(file: string, bytes: number): Promise<void> {
  await runDiskTool('fallocate', '--length', String(bytes), file)
  await syncDirectory(file)
}

/** @throws the errors of `runDiskTool` */
export async function formatImage(image: string): Promise<void> {
  await runDiskTool('mkfs.btrfs', '--quiet', '--nodiscard', '--metadata', 'single', '--label', 'essaim', image)
}

/** Mounts through a loop device, which is released with the last mount. @throws the errors of `runDiskTool` */
export async function mountImage(image: string, mountPoint: string): Promise<void> {
  await runDiskTool('mount', '-t', 'btrfs', '-o', MOUNT_OPTIONS, image, mountPoint)
}

async function createImage(image: string): Promise<void> {
  const bytes = 1.5 * POOL_LIMITS.headroomBytes
  const unfinished = `${image}.new`
  await rm(unfinished, { force: true })
  if (measure(dirname(image)).freeBytes < bytes + POOL_LIMITS.diskReserveBytes)
    throw resourceExhausted('pool-full', `replicated volumes need 2.5 GiB of free space in ${dirname(image)}`)
  try {
    await writeFile(unfinished, '', { mode: 0o600 })
    await allocate(unfinished, bytes)
    await formatImage(unfinished)
    await rename(unfinished, image)
  } finally {
    await rm(unfinished, { force: true })
  }
  await syncDirectory(dirname(image))
}
