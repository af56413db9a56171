/** Tries the host's btrfs programs on a small pool of their own, because the node may have none. */
import { mkdir, readFile, truncate, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { PassThrough } from 'node:stream'
import { detachMount } from '../../runtime/container/index.ts'
import { deleteTree } from '../../runtime/tree/index.ts'
import { failedPrecondition } from '../../shared/base/errors.ts'
import { allOrNone } from '../../shared/base/lifecycle.ts'
import type { Transfer } from '../../shared/replication/index.ts'
import { createSubvolume } from './btrfs.ts'
import { formatImage, mountImage, Pool } from './pool.ts'
import { SnapshotStore } from './snapshot-store.ts'

/** mkfs.btrfs needs about this much. The file is sparse. */
const IMAGE_BYTES = 128 * 1024 ** 2
const FIRST = '1-1-00000000'
const SECOND = '1-2-00000000'

/** Calls for one mount point must not overlap. */
export class ReplicationTrial {
  readonly #mountPoint: string

  constructor(mountPoint: string) {
    this.#mountPoint = mountPoint
  }

  /**
   * Sends a whole volume to a replica, and then the content as a change. Returns what the replica has.
   *
   * @param image the path for a temporary file, which the caller deletes
   * @throws failed-precondition `program-missing` if the machine cannot have a pool; the errors of `SnapshotStore`
   */
  async echo(content: string, image: string, signal: AbortSignal): Promise<string> {
    if (!new Pool({ dataRoot: dirname(this.#mountPoint), directory: '' }).isAvailable)
      throw failedPrecondition('program-missing', 'this machine lacks btrfs or loop devices')
    await using opened = new AsyncDisposableStack()
    opened.defer(() => this.remove())
    await writeFile(image, '')
    await truncate(image, IMAGE_BYTES)
    await formatImage(image)
    await mkdir(this.#mountPoint, { recursive: true, mode: 0o700 })
    await mountImage(image, this.#mountPoint)
    const pool = new Pool({ dataRoot: '', directory: this.#mountPoint })
    opened.defer(() => pool.close())

    const store = new SnapshotStore(pool)
    await store.prepare('owner')
    const volume = pool.path('data', 'owner')
    await createSubvolume(volume)
    await replicate(store, volume, { snapshot: FIRST, parent: undefined }, signal)
    await writeFile(join(volume, 'file'), content)
    await replicate(store, volume, { snapshot: SECOND, parent: FIRST }, signal)
    return await readFile(join(store.path('replica', SECOND), 'file'), 'utf8')
  }

  /** Removes the pool, also that of an essaimd that was killed during a trial. */
  async remove(): Promise<void> {
    detachMount(this.#mountPoint)
    await deleteTree(this.#mountPoint)
  }
}

async function replicate(store: SnapshotStore, volume: string, transfer: Transfer, limit: AbortSignal): Promise<void> {
  await store.take('owner', transfer.snapshot, volume)
  const data = new PassThrough()
  const ends = [
    (signal: AbortSignal) => {
      const sender = store.send('owner', transfer, signal)
      sender.data.pipe(data)
      return sender.ended
    },
    (signal: AbortSignal) => store.receive('replica', transfer.snapshot, data, signal),
  ]
  await allOrNone(ends, limit, (run, signal) => run(signal))
  await store.mark('replica', transfer.snapshot)
}
