/** The pool operations that restore points need. */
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

  /**
   * Flushes the pool. Call this before freezing containers for `take`, to keep the freeze short.
   *
   * @throws the errors of `Pool.sync`
   */
  sync(): Promise<void> {
    return this.#pool.sync()
  }

  /**
   * Returns a value that changes whenever the volume's files change. Call `sync` first.
   *
   * @throws the error of a system call
   */
  readChangeMark({ path }: Source): string {
    const { uuid, changedIn } = readSubvolume(path)
    return `${uuid}/${changedIn}`
  }

  /**
   * Replaces `target` with a snapshot of `source`.
   *
   * @throws failed-precondition `nested-subvolume`
   */
  async take(source: Source, target: string, access: 'read-only' | 'writable'): Promise<void> {
    await deleteSubvolume(target)
    await takeSnapshot(source.path, target, access)
    refuseNested([source])
  }

  /** Waits until the space of deleted snapshots is free. See `Pool.settle`. */
  settle(): Promise<void> {
    return this.#pool.settle()
  }

  /** Returns `Pool.space` and `Pool.imageUsedBytes`, or undefined while the node has no pool. */
  measure(): (Pool['space'] & { readonly imageUsedBytes: number }) | undefined {
    return this.#pool.isOpen ? { ...this.#pool.space, imageUsedBytes: this.#pool.imageUsedBytes } : undefined
  }
}
