/**
 * Connects to conmon's attach socket. The first byte of each received packet names the output stream. Sent packets are
 * standard input.
 */
import { closeSync, constants, openSync, readSync } from 'node:fs'
import { Socket } from 'node:net'
import { bestEffortSync } from '../../shared/base/best-effort.ts'
import { systemErrorCode, unlessErrno } from '../../shared/base/errors.ts'
import { SerialQueue } from '../../shared/base/lifecycle.ts'
import { connectSeqpacket } from './libc.ts'

export type OutputStream = 'stdout' | 'stderr'

export interface OutputChunk {
  readonly stream: OutputStream
  readonly data: Buffer
}

/**
 * conmon reads at most this much at a time and drops the rest of a larger packet. It sends no larger packets itself.
 */
const MAX_PACKET_BYTES = 8192
const STDERR_MARK = 3

export interface AttachListener {
  output(chunk: OutputChunk): void
  ended(): void
}

/** Passes socket options that Node's types do not declare. */
const socketOptions = (options: object): ConstructorParameters<typeof Socket>[0] => options

/**
 * Reads packets from conmon. When conmon closes the socket before it has read all input, the kernel reports ECONNRESET
 * before it delivers the packets that are still queued. Node would close the socket and lose them, so this class reads
 * them first.
 */
class OutputSocket extends Socket {
  readonly #fd: number

  constructor(fd: number) {
    // A paused socket may hold one packet at most: an error discards the packets that Node has buffered.
    super(socketOptions({ fd, readable: true, writable: false, pauseOnCreate: true, readableHighWaterMark: 1 }))
    this.#fd = fd
  }

  override _destroy(error: Error | null, done: (error?: Error | null) => void): void {
    if (systemErrorCode(error) === 'ECONNRESET')
      bestEffortSync("read a container's last output", () => {
        for (const packet of packetsLeft(this.#fd)) this.emit('data', packet)
      })
    super._destroy(error, done)
  }
}

function* packetsLeft(fd: number): Generator<Buffer> {
  for (;;) {
    const packet = Buffer.allocUnsafe(MAX_PACKET_BYTES + 1)
    const length = unlessErrno(['EAGAIN', 'ECONNRESET'], () => readSync(fd, packet)) ?? 0
    if (length === 0) return
    yield packet.subarray(0, length)
  }
}

export class AttachSocket {
  readonly #output: Socket
  /** Separate from the output socket, because a container can close its standard input and still write output. */
  readonly #input: Socket
  readonly #writes = new SerialQueue()

  private constructor(output: Socket, input: Socket, listener: AttachListener) {
    this.#output = output
    this.#input = input
    output.on('data', (packet: Buffer) => {
      if (packet.length > 1)
        listener.output({ stream: packet[0] === STDERR_MARK ? 'stderr' : 'stdout', data: packet.subarray(1) })
    })
    output.on('error', () => undefined)
    output.on('end', () => output.destroy())
    output.on('close', () => {
      input.destroy()
      listener.ended()
    })
    input.on('error', () => undefined)
  }

  /**
   * Connects to the socket in conmon's directory.
   *
   * @throws the system's error (ENOENT, ECONNREFUSED) when no conmon listens in `directory`
   */
  static connect(directory: string, listener: AttachListener): AttachSocket {
    // The directory's path can be longer than a socket address allows. The path through its descriptor is short.
    const directoryFd = openSync(directory, constants.O_RDONLY | constants.O_DIRECTORY)
    try {
      const [output, input] = connectSeqpacket(
        `/proc/self/fd/${directoryFd}/attach`,
        (reading, writing) =>
          [
            new OutputSocket(reading),
            new Socket(socketOptions({ fd: writing, readable: false, writable: true })),
          ] as const,
      )
      const attached = new AttachSocket(output, input, listener)
      output.resume()
      return attached
    } finally {
      closeSync(directoryFd)
    }
  }

  /**
   * Resolves when conmon has read all of `data`, or reads no more input. Each packet waits for the one before, so that
   * packets never merge.
   */
  write(data: Buffer): Promise<void> {
    return this.#writes.run(async () => {
      for (let offset = 0; offset < data.length && this.#input.writable; offset += MAX_PACKET_BYTES) {
        const packet = data.subarray(offset, offset + MAX_PACKET_BYTES)
        await new Promise<void>((resolve) => {
          this.#input.write(packet, () => {
            resolve()
          })
        })
      }
    })
  }

  /** Closes standard input after everything that was written. */
  closeStdin(): void {
    void this.#writes.run(async () => this.#input.end())
  }

  /** Stops reading. The container blocks when its pipes are full. */
  pause(): void {
    this.#output.pause()
  }

  resume(): void {
    this.#output.resume()
  }

  close(): void {
    this.#output.destroy()
  }
}
