/**
 * Stores open files in the queue of a socket pair, as messages with descriptors (unix(7), SCM_RIGHTS) that are never
 * received. A process that keeps both ends of the pair open also keeps these files open, without running any code.
 */
import {
  HEADER_BYTES,
  SocketMessage,
  MSG_CMSG_CLOEXEC,
  encodeScmRights,
} from '../../shared/base/descriptor-messages.ts'
import { libc } from '../../shared/base/libc.ts'
import {
  AF_UNIX,
  check,
  lastErrno,
  SOCK_CLOEXEC,
  SOCK_NONBLOCK,
  SO_SNDBUFFORCE,
  SOCK_SEQPACKET,
  SOL_SOCKET,
  EAGAIN,
  MSG_DONTWAIT,
} from './libc.ts'

const MSG_PEEK = 2

/** Size of the queue: some 1,000 messages. `put` fails when it is full. */
const QUEUE_BYTES = 1 << 20
/**
 * Additional size during `walk`, which appends an end mark, and a copy of each message before it removes the original.
 * Without this room, nothing could be removed from a full queue.
 */
const WALK_BYTES = 64 << 10
/** Maximum number of steps of one walk. It is larger than the number of messages that fit. */
const WALK_LIMIT = 4_096
const NAME_BYTES = 256
/** Maximum number of descriptors per message. */
const DESCRIPTORS_LIMIT = 2

export interface Parked {
  readonly name: string
  readonly fds: readonly number[]
}

/** The action for a message. `take` keeps it in the queue and gives its descriptors to the caller. */
export type MessageAction = 'keep' | 'drop' | 'take'

export class DescriptorQueue {
  readonly #in: number
  readonly #out: number
  #walks = 0

  private constructor(descriptors: readonly [number, number]) {
    ;[this.#in, this.#out] = descriptors
  }

  static create(): DescriptorQueue {
    const pair = Buffer.alloc(8)
    check(libc.socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC | SOCK_NONBLOCK, 0, pair), 'create a descriptor queue')
    const queue = new DescriptorQueue([pair.readInt32LE(0), pair.readInt32LE(4)])
    queue.#resize(QUEUE_BYTES)
    return queue
  }

  /** Sets the size of the queue. Without CAP_NET_ADMIN this fails, and the queue keeps the smaller default size. */
  #resize(bytes: number): void {
    const size = Buffer.alloc(4)
    size.writeInt32LE(bytes)
    libc.setsockopt(this.#in, SOL_SOCKET, SO_SNDBUFFORCE, size, 4)
  }

  /** Returns a queue for the ends of another process's socket pair. */
  static of(descriptors: readonly [number, number]): DescriptorQueue {
    return new DescriptorQueue(descriptors)
  }

  get descriptors(): readonly [number, number] {
    return [this.#in, this.#out]
  }

  /**
   * Stores copies of the descriptors under a name.
   *
   * @throws `kernel-refused` with errno EAGAIN when the queue is full
   */
  put(parked: Parked): void {
    const message = new SocketMessage(Buffer.from(parked.name), encodeScmRights(parked.fds))
    check(libc.sendmsg(this.#in, message.header, MSG_DONTWAIT), `queue the descriptors of ${parked.name}`)
  }

  #next(flags: number, descriptors: boolean): Parked | undefined {
    const message = new SocketMessage(
      Buffer.alloc(NAME_BYTES),
      Buffer.alloc(descriptors ? HEADER_BYTES + 4 * DESCRIPTORS_LIMIT : 0),
    )
    const length = libc.recvmsg(this.#out, message.header, flags | MSG_DONTWAIT | MSG_CMSG_CLOEXEC)
    if (length > 0) return { name: message.data.toString('utf8', 0, length), fds: message.fds }
    if (length < 0 && lastErrno() !== EAGAIN) check(length, 'read a descriptor queue')
    return undefined
  }

  /**
   * Visits each stored message once. A message is added at the end again before it is removed from the front. If the
   * process is killed in between, the message is there twice, but never lost.
   */
  walk(visit: (parked: Parked) => MessageAction): void {
    this.#resize(QUEUE_BYTES + WALK_BYTES)
    try {
      this.#walk(visit)
    } finally {
      this.#resize(QUEUE_BYTES)
    }
  }

  #walk(visit: (parked: Parked) => MessageAction): void {
    this.#walks += 1
    const end = `end ${process.pid} ${this.#walks}`
    this.put({ name: end, fds: [] })
    for (let turn = 0; turn < WALK_LIMIT; turn += 1) {
      const parked = this.#next(MSG_PEEK, true)
      if (parked === undefined) return
      // End marks of interrupted walks have no descriptors. They are dropped.
      const verdict = parked.fds.length === 0 ? 'drop' : visit(parked)
      if (verdict !== 'drop') this.put(parked)
      this.#next(0, false)
      if (verdict !== 'take') for (const fd of parked.fds) libc.close(fd)
      if (parked.name === end) return
    }
  }

  close(): void {
    libc.close(this.#in)
    libc.close(this.#out)
  }
}
