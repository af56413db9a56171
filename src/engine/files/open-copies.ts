/**
 * Tracks the `docker cp` requests of one container. Each holds the container's mounts. After the container's end, it
 * would keep the memory of a tmpfs, and could write to a volume that has moved.
 */
import { endsWithin, type Clock } from '../../shared/base/clock.ts'
import { conflict } from '../../shared/base/errors.ts'

/** A copy may finish within this time, because a container often ends as soon as it sees a copied file. */
const GRACE_MS = 5_000
/** An aborted copy ends immediately, unless its file system hangs. The container's end is then reported without it. */
const ABORT_TIMEOUT_MS = 5_000

export interface OpenCopy {
  readonly signal: AbortSignal
  /** Call this when the copy has let go of the files. */
  close(): void
}

export class OpenCopies {
  /** Each promise resolves when its copy is closed. */
  readonly #open = new Map<AbortController, Promise<undefined>>()

  open(): OpenCopy {
    const abort = new AbortController()
    const closed = Promise.withResolvers<undefined>()
    this.#open.set(abort, closed.promise)
    const close = (): void => {
      this.#open.delete(abort)
      closed.resolve(undefined)
    }
    return { signal: abort.signal, close }
  }

  /** Lets the copies finish, or aborts them with conflict `container-ended`. Never rejects. */
  async end(clock: Clock): Promise<void> {
    if (this.#open.size === 0) return
    const allClosed = Promise.all(this.#open.values())
    if (await endsWithin(clock, GRACE_MS, allClosed)) return
    const reason = conflict('container-ended', 'the container has stopped or was removed before the copy was complete')
    for (const abort of this.#open.keys()) abort.abort(reason)
    await endsWithin(clock, ABORT_TIMEOUT_MS, allClosed)
  }
}
