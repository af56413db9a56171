/** Sends async iterables of chunks over a message port. The reader requests each chunk. */
import { bestEffort } from '../../../shared/base/best-effort.ts'
import { errorFromWire, errorToWire, type StreamMessage } from './protocol.ts'

type Post = (message: StreamMessage, transfer: readonly ArrayBuffer[]) => void

interface Pull {
  resolve(chunk: Uint8Array | undefined): void
  reject(error: Error): void
}

export class ChunkStreams {
  readonly #post: Post
  #next = 0
  readonly #serving = new Map<number, AsyncIterator<Uint8Array>>()
  readonly #pulls = new Map<number, Pull>()

  constructor(post: Post) {
    this.#post = post
  }

  /** Offers `chunks` to the other side and returns the number of the stream. */
  serve(chunks: AsyncIterable<Uint8Array>): number {
    this.#next += 1
    this.#serving.set(this.#next, chunks[Symbol.asyncIterator]())
    return this.#next
  }

  /** Reads the chunks that the other side offers as `stream`. */
  async *read(stream: number): AsyncGenerator<Uint8Array> {
    let ended = false
    try {
      for (;;) {
        const chunk = await new Promise<Uint8Array | undefined>((resolve, reject) => {
          this.#pulls.set(stream, { resolve, reject })
          this.#post({ kind: 'chunk-pull', stream }, [])
        })
        if (chunk === undefined) {
          ended = true
          return
        }
        yield chunk
      }
    } finally {
      if (!ended) this.#post({ kind: 'chunk-cancel', stream }, [])
    }
  }

  receive(message: StreamMessage): void {
    if (message.kind === 'chunk-pull') void this.#respond(message.stream)
    else if (message.kind === 'chunk-cancel') void this.#cancel(message.stream)
    else {
      const pull = this.#pulls.get(message.stream)
      this.#pulls.delete(message.stream)
      if (message.error !== undefined) pull?.reject(errorFromWire(message.error))
      else pull?.resolve(message.chunk)
    }
  }

  async #respond(stream: number): Promise<void> {
    try {
      const next = await this.#serving.get(stream)?.next()
      if (next === undefined || next.done === true) {
        this.#serving.delete(stream)
        this.#post({ kind: 'chunk', stream, chunk: undefined, error: undefined }, [])
        return
      }
      // Copied, because transferring a view would transfer its whole buffer.
      const chunk = new Uint8Array(next.value)
      this.#post({ kind: 'chunk', stream, chunk, error: undefined }, [chunk.buffer])
    } catch (error) {
      this.#serving.delete(stream)
      this.#post({ kind: 'chunk', stream, chunk: undefined, error: errorToWire(error) }, [])
    }
  }

  async #cancel(stream: number): Promise<void> {
    const serving = this.#serving.get(stream)
    this.#serving.delete(stream)
    // The reader has stopped, so there is no one to report the error to.
    await bestEffort('close a stream', async () => serving?.return?.())
  }

  /** Ends all streams, because the other side has stopped. */
  failAll(error: Error): void {
    for (const pull of this.#pulls.values()) pull.reject(error)
    this.#pulls.clear()
    for (const stream of this.#serving.keys()) void this.#cancel(stream)
  }
}
