/**
 * Shares the standard streams of one container or exec between all attached clients.
 *
 * There is one connection to conmon. A subscriber that reads slowly delays the others, and finally blocks the
 * container, as a terminal does. No output is dropped.
 */
import { AttachSocket, type OutputChunk, type OutputStream } from './attach-socket.ts'

/** When more than this waits for one subscriber, the hub stops reading from the container. */
const QUEUE_LIMIT_BYTES = 1 << 20
/** Memory of a waiting chunk besides its bytes. A container can write one byte at a time. */
const CHUNK_OVERHEAD_BYTES = 256
/** Input that is kept for a container that has not started. Writers of more input wait for the start. */
const EARLY_LIMIT_BYTES = 1 << 20
/** Enough for a program's last error. */
const TAIL_BYTES = 4_096

export interface Subscription {
  readonly output: AsyncIterable<OutputChunk>
  close(): void
  /** Returns true when the subscriber has closed the subscription itself. */
  closed(): boolean
}

class Subscriber implements AsyncIterator<OutputChunk> {
  readonly streams: ReadonlySet<OutputStream>
  queuedBytes = 0
  readonly #queue: OutputChunk[] = []
  #wake: ((result: IteratorResult<OutputChunk>) => void) | undefined
  #done = false
  readonly #onDrained: () => void

  constructor(streams: ReadonlySet<OutputStream>, onDrained: () => void) {
    this.streams = streams
    this.#onDrained = onDrained
  }

  push(chunk: OutputChunk): void {
    if (this.#done) return
    if (this.#wake) {
      const wake = this.#wake
      this.#wake = undefined
      wake({ done: false, value: chunk })
      return
    }
    this.#queue.push(chunk)
    this.queuedBytes += chunk.data.length + CHUNK_OVERHEAD_BYTES
  }

  end(): void {
    this.#done = true
    this.#wake?.({ done: true, value: undefined })
    this.#wake = undefined
  }

  next(): Promise<IteratorResult<OutputChunk>> {
    const chunk = this.#queue.shift()
    if (chunk) {
      this.queuedBytes -= chunk.data.length + CHUNK_OVERHEAD_BYTES
      if (this.queuedBytes < QUEUE_LIMIT_BYTES / 2) this.#onDrained()
      return Promise.resolve({ done: false, value: chunk })
    }
    if (this.#done) return Promise.resolve({ done: true, value: undefined })
    return new Promise((resolve) => {
      this.#wake = resolve
    })
  }

  return(): Promise<IteratorResult<OutputChunk>> {
    this.end()
    return Promise.resolve({ done: true, value: undefined })
  }
}

export class StreamHub {
  /** The end of the output that clients have received. It is kept only once this has a value. */
  tail: Buffer | undefined
  readonly #subscribers = new Set<Subscriber>()
  #socket: AttachSocket | undefined
  #paused = false
  #finished = false
  /** `finish` was called for the run that the socket belongs to. */
  #isEndKnown = false
  /** Input that came before the container started. */
  readonly #early: Buffer[] = []
  #earlyBytes = 0
  #earlyEnd = false
  /** Callbacks of writers whose input exceeds the limit before the start. */
  readonly #waiting = new Set<() => void>()

  /**
   * True when a client waits for output or has sent input. The hub must then be connected before the container runs.
   */
  get hasClients(): boolean {
    return this.#subscribers.size > 0 || this.#early.length > 0 || this.#earlyEnd
  }

  get connected(): boolean {
    return this.#socket !== undefined
  }

  /** @throws the system's error when conmon does not respond */
  connect(directory: string): void {
    if (this.#socket) return
    this.#finished = false
    this.#isEndKnown = false
    this.#socket = AttachSocket.connect(directory, {
      output: (chunk) => {
        this.#distribute(chunk)
      },
      ended: () => {
        if (this.#socket === undefined) return
        this.#socket = undefined
        this.#finished = true
        // Clients inspect the exit code as soon as their streams end, so the streams wait for `finish`.
        if (this.#isEndKnown) this.#endAll()
      },
    })
    for (const data of this.#early) void this.#socket.write(data)
    if (this.#earlyEnd) this.#socket.closeStdin()
    this.#forgetEarly()
  }

  #forgetEarly(): void {
    this.#early.length = 0
    this.#earlyBytes = 0
    this.#earlyEnd = false
    for (const resume of this.#waiting) resume()
    this.#waiting.clear()
  }

  /** Prepares for the container's next run. Input that is written from now on belongs to that run. */
  expectRun(): void {
    this.#finished = false
  }

  subscribe(streams: readonly OutputStream[]): Subscription {
    const subscriber = new Subscriber(new Set(streams), () => {
      this.#maybeResume()
    })
    this.#subscribers.add(subscriber)
    let isClosed = false
    const close = (): void => {
      isClosed = true
      subscriber.end()
      this.#subscribers.delete(subscriber)
      this.#maybeResume()
    }
    return { output: { [Symbol.asyncIterator]: () => subscriber }, close, closed: () => isClosed }
  }

  async write(data: Buffer): Promise<void> {
    if (this.#socket) await this.#socket.write(data)
    else if (!this.#finished) await this.#keep(data)
  }

  /**
   * Stores input for the start. Resolves immediately while there is room, otherwise when the container starts or ends.
   */
  async #keep(data: Buffer): Promise<void> {
    this.#early.push(data)
    this.#earlyBytes += data.length
    if (this.#earlyBytes > EARLY_LIMIT_BYTES) await new Promise<void>((resolve) => this.#waiting.add(resolve))
  }

  closeStdin(): void {
    if (this.#socket) this.#socket.closeStdin()
    else if (!this.#finished) this.#earlyEnd = true
  }

  /**
   * Tells the hub that the container has ended or never started. Subscribers read the remaining output, then the end.
   *
   * conmon closes its connection before it reports the exit code. A connection that is still open therefore has unread
   * output, and it closes by itself.
   */
  finish(): void {
    this.#finished = true
    this.#isEndKnown = true
    this.#forgetEarly()
    if (!this.#socket) this.#endAll()
  }

  /** Disconnects from conmon and ends all subscriptions immediately. The container keeps running. */
  abandon(): void {
    const socket = this.#socket
    this.#socket = undefined
    socket?.close()
    this.#endAll()
  }

  #endAll(): void {
    for (const subscriber of this.#subscribers) subscriber.end()
    this.#subscribers.clear()
    this.#paused = false
  }

  #distribute(chunk: OutputChunk): void {
    this.tail &&= Buffer.concat([this.tail, chunk.data.subarray(-TAIL_BYTES)]).subarray(-TAIL_BYTES)
    let full = false
    for (const subscriber of this.#subscribers) {
      if (!subscriber.streams.has(chunk.stream)) continue
      subscriber.push(chunk)
      full ||= subscriber.queuedBytes > QUEUE_LIMIT_BYTES
    }
    if (full && !this.#paused) {
      this.#paused = true
      this.#socket?.pause()
    }
  }

  #maybeResume(): void {
    if (!this.#paused) return
    for (const subscriber of this.#subscribers) if (subscriber.queuedBytes > QUEUE_LIMIT_BYTES / 2) return
    this.#paused = false
    this.#socket?.resume()
  }
}
