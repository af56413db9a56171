/** What restore points need from the pool. */
import type { DiskVolume } from '../../runtime/volume/index.ts'
import { deleteSubvolume, readSubvolume, takeSnapshot } from './btrfs.ts'
import { refuseNested } from './capture.ts'
import type { Pool } from './pool.ts'

type Source = Pick<DiskVolume, 'name' | 'path'>

export class PointSnapshots {
  readonly #pool: Pool

  constructor(pool: Pool) {
    this.#pool = pool
  }

  isInPool(directory: string): boolean {
    return this.#pool.contains(directory)
  }

  /** Does the slow part of `take`, for which no container has to be frozen. */
  sync(): Promise<void> {
    return this.#pool.sync()
  }

  /** Returns a text that differs after each change of the volume's files. Call `sync` first. */
  readChangeMark({ path }: Source): string {
    const { uuid, changedIn } = readSubvolume(path)
    return `${uuid}/${changedIn}`
  }

  /** Replaces `target` by a snapshot. @throws failed-precondition `nested-subvolume` */
  async take(source: Source, target: string, access: 'read-only' | 'writable'): Promise<void> {
    await deleteSubvolume(target)
    await takeSnapshot(source.path, target, access)
    refuseNested([source])
  }

  /** See `Pool.settle`. */
  settle(): Promise<void> {
    return this.#pool.settle()
  }

  /** See `Pool.space` and `Pool.imageUsedBytes`. Undefined while the node has no pool. */
  measure(): (Pool['space'] & { readonly imageUsedBytes: number }) | undefined {
    return this.#pool.isOpen ? { ...this.#pool.space, imageUsedBytes: this.#pool.imageUsedBytes } : undefined
  }
}
