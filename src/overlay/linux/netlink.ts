/**
 * Encodes and decodes netlink messages, and provides a socket for one namespace and protocol. All supported machines
 * are little endian.
 */
import { libc } from '../../shared/base/libc.ts'
import {
  kernelError,
  check,
  lastErrno,
  AF_NETLINK,
  SOCK_RAW,
  SOCK_CLOEXEC,
  SOL_NETLINK,
  SOL_SOCKET,
  SO_RCVTIMEO,
  SO_SNDBUFFORCE,
  MSG_DONTWAIT,
  EAGAIN,
  NETLINK_CAP_ACK,
  NETLINK_EXT_ACK,
} from './libc.ts'

export const NETLINK_ROUTE = 0
export const NETLINK_SOCK_DIAG = 4
export const NETLINK_NETFILTER = 12
export const NETLINK_GENERIC = 16

export const NLM_F_REQUEST = 1
export const NLM_F_ACK = 4
export const NLM_F_DUMP = 0x300
export const NLM_F_REPLACE = 0x100
export const NLM_F_EXCL = 0x200
export const NLM_F_CREATE = 0x400
export const NLM_F_APPEND = 0x800

const NLMSG_ERROR = 2
const NLMSG_DONE = 3
const NLM_F_CAPPED = 0x100
const NLM_F_ACK_TLVS = 0x200
const NLMSGERR_ATTR_MSG = 1
const NLA_F_NESTED = 0x8000
const NLA_TYPE_MASK = 0x3fff

/** Writes numbers, bytes and attributes one after the other. The buffer grows as needed. */
export class AttributeWriter {
  #buffer: Buffer
  #length = 0

  constructor(expectedBytes: number) {
    this.#buffer = Buffer.alloc(expectedBytes)
  }

  /** The bytes written so far. This view is valid until more is written. */
  get written(): Buffer {
    return this.#buffer.subarray(0, this.#length)
  }

  get length(): number {
    return this.#length
  }

  #reserve(count: number): number {
    const start = this.#length
    const end = start + count
    if (end > this.#buffer.length) {
      const grown = Buffer.alloc(Math.max(this.#buffer.length * 2, end))
      this.#buffer.copy(grown, 0, 0, start)
      this.#buffer = grown
    }
    this.#length = end
    return start
  }

  u8(value: number): this {
    const start = this.#reserve(1)
    this.#buffer.writeUInt8(value, start)
    return this
  }

  u16(value: number): this {
    const start = this.#reserve(2)
    this.#buffer.writeUInt16LE(value, start)
    return this
  }

  u32(value: number): this {
    return this.#put32(value, true)
  }

  i32(value: number): this {
    const start = this.#reserve(4)
    this.#buffer.writeInt32LE(value, start)
    return this
  }

  bytes(data: Uint8Array): this {
    const start = this.#reserve(data.length)
    this.#buffer.set(data, start)
    return this
  }

  attr(type: number, data: Uint8Array): this {
    const start = this.#reserve(4 + ((data.length + 3) & ~3))
    this.#buffer.fill(0, start, this.#length)
    this.#buffer.writeUInt16LE(4 + data.length, start)
    this.#buffer.writeUInt16LE(type, start + 2)
    this.#buffer.set(data, start + 4)
    return this
  }

  attrU8(type: number, value: number): this {
    return this.attr(type, Uint8Array.of(value))
  }

  attrU16(type: number, value: number): this {
    return this.attr(type, Uint8Array.of(value & 255, value >>> 8))
  }

  attrU16BE(type: number, value: number): this {
    return this.attr(type, Uint8Array.of(value >>> 8, value & 255))
  }

  attrU32(type: number, value: number): this {
    return this.#attr4(type).#put32(value, true)
  }

  attrU32BE(type: number, value: number): this {
    return this.#attr4(type).#put32(value, false)
  }

  #attr4(type: number): this {
    const start = this.#reserve(4)
    this.#buffer.writeUInt16LE(8, start)
    this.#buffer.writeUInt16LE(type, start + 2)
    return this
  }

  #put32(value: number, little: boolean): this {
    const start = this.#reserve(4)
    if (little) this.#buffer.writeUInt32LE(value >>> 0, start)
    else this.#buffer.writeUInt32BE(value >>> 0, start)
    return this
  }

  /** Writes a string that ends with a zero byte. The text must be ASCII. */
  attrString(type: number, text: string): this {
    const bytes = 4 + text.length + 1
    const start = this.#reserve((bytes + 3) & ~3)
    this.#buffer.fill(0, start + 4, this.#length)
    this.#buffer.writeUInt16LE(bytes, start)
    this.#buffer.writeUInt16LE(type, start + 2)
    this.#buffer.write(text, start + 4, 'latin1')
    return this
  }

  nest(type: number, fill: (writer: this) => void): this {
    const start = this.#reserve(4)
    fill(this)
    this.#buffer.writeUInt16LE(this.#length - start, start)
    this.#buffer.writeUInt16LE(type | NLA_F_NESTED, start + 2)
    return this
  }
}

/** Builds one message. Most have a few hundred bytes. */
export class MessageWriter extends AttributeWriter {
  constructor(type: number, flags: number) {
    super(512)
    this.u32(0)
      .u16(type)
      .u16(flags | NLM_F_REQUEST)
      .u32(0)
      .u32(0)
  }

  addFlags(flags: number): this {
    this.written.writeUInt16LE(this.written.readUInt16LE(6) | flags, 6)
    return this
  }

  finish(sequence: number): Buffer {
    const data = this.written
    data.writeUInt32LE(data.length, 0)
    data.writeUInt32LE(sequence, 8)
    return data
  }
}

export type Attributes = ReadonlyMap<number, Buffer>

/**
 * Returns the attributes of a payload by type. If a type occurs twice, the last one is used. Stops at the first
 * malformed attribute.
 */
export function parseAttributes(data: Buffer): Attributes {
  const attributes = new Map<number, Buffer>()
  let offset = 0
  while (offset + 4 <= data.length) {
    const length = data.readUInt16LE(offset)
    if (length < 4 || offset + length > data.length) break
    attributes.set(data.readUInt16LE(offset + 2) & NLA_TYPE_MASK, data.subarray(offset + 4, offset + length))
    offset += (length + 3) & ~3
  }
  return attributes
}

/**
 * Returns a nested attribute, given its type at each level. For a few attributes, this is several times faster than
 * `parseAttributes`.
 */
export function findAttribute(data: Buffer, path: readonly number[]): Buffer | undefined {
  let start = 0
  let end = data.length
  for (const type of path) {
    for (;;) {
      const length = start + 4 <= end ? data.readUInt16LE(start) : 0
      if (length < 4 || start + length > end) return undefined
      if ((data.readUInt16LE(start + 2) & NLA_TYPE_MASK) === type) break
      start += (length + 3) & ~3
    }
    end = start + data.readUInt16LE(start)
    start += 4
  }
  return data.subarray(start, end)
}

/** Returns the items of a list, whose attributes all have the same type. */
export function parseList(data: Buffer | undefined): readonly Buffer[] {
  const items: Buffer[] = []
  for (let offset = 0; data !== undefined && offset + 4 <= data.length;) {
    const length = Math.max(4, data.readUInt16LE(offset))
    items.push(data.subarray(offset + 4, offset + length))
    offset += (length + 3) & ~3
  }
  return items
}

export function attributeString(data: Buffer | undefined): string {
  if (data === undefined) return ''
  const end = data.indexOf(0)
  return data.toString('utf8', 0, end < 0 ? data.length : end)
}

/** The kernel's response to one message of a transaction. `errno` is 0 for success. */
export interface NetlinkResponse {
  readonly sequence: number
  readonly errno: number
  /** The kernel's error message, if there is one. */
  readonly detail: string | undefined
}

/** Smallest default size of a socket's send buffer (`net.core.wmem_default`). */
const SEND_BUFFER_BYTES = 65_536

/** A netlink socket. It always belongs to the namespace in which it was opened. */
export class NetlinkSocket {
  readonly #fd: number
  #sequence = 0
  #sendBufferBytes = SEND_BUFFER_BYTES
  /** The kernel sends dumps in parts of at most 32 KiB. */
  readonly #receive = Buffer.alloc(65_536)

  constructor(protocol: number) {
    this.#fd = check(libc.socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC, protocol), 'netlink socket')
    const one = Uint8Array.of(1, 0, 0, 0)
    libc.setsockopt(this.#fd, SOL_NETLINK, NETLINK_EXT_ACK, one, 4)
    libc.setsockopt(this.#fd, SOL_NETLINK, NETLINK_CAP_ACK, one, 4)
    // The kernel responds while it handles the send. The timeout only prevents an endless wait after a bug.
    const seconds = Buffer.alloc(16)
    seconds.writeBigInt64LE(5n, 0)
    libc.setsockopt(this.#fd, SOL_SOCKET, SO_RCVTIMEO, seconds, 16)
  }

  close(): void {
    libc.close(this.#fd)
  }

  /**
   * Sends one change and waits for its acknowledgement.
   *
   * @throws the kernel's error
   */
  change(message: MessageWriter, action: string): void {
    this.#exchange(message, action, () => undefined)
  }

  /**
   * Sends one request and calls `visit` with the type and payload of each response.
   *
   * @throws a `kernelError` if the exchange with the kernel fails
   */
  query(message: MessageWriter, action: string, visit: (type: number, payload: Buffer) => void): void {
    this.#exchange(message, action, visit)
  }

  /**
   * Sends several messages together. The kernel handles them during the call.
   *
   * @param last sequence number of the last message; it must request a response
   * @returns the kernel's responses up to this message
   * @throws a `kernelError` if the exchange with the kernel fails
   */
  transact(data: Buffer, last: number, action: string): readonly NetlinkResponse[] {
    if (data.length > this.#sendBufferBytes) {
      const bytes = Buffer.alloc(4)
      bytes.writeInt32LE(data.length * 2)
      check(libc.setsockopt(this.#fd, SOL_SOCKET, SO_SNDBUFFORCE, bytes, 4), action)
      this.#sendBufferBytes = data.length
    }
    check(libc.send(this.#fd, data, data.length, 0), action)
    const responses: NetlinkResponse[] = []
    // There is at most one response for each message, and all have arrived by now.
    for (;;) {
      const received = libc.recv(this.#fd, this.#receive, this.#receive.length, MSG_DONTWAIT)
      if (received < 0) {
        const errno = lastErrno()
        if (errno === EAGAIN) return responses
        throw kernelError(action, errno)
      }
      for (const { type, flags, sequence, payload } of parseMessages(this.#receive.subarray(0, received))) {
        if (type !== NLMSG_ERROR) continue
        responses.push({ sequence, ...parseOutcome(payload, flags) })
        if (sequence === last) return responses
      }
    }
  }

  #exchange(message: MessageWriter, action: string, visit: (type: number, payload: Buffer) => void): void {
    this.#sequence = (this.#sequence + 1) >>> 0
    const sequence = this.#sequence
    const data = message.finish(sequence)
    check(libc.send(this.#fd, data, data.length, 0), action)
    for (;;) {
      const received = libc.recv(this.#fd, this.#receive, this.#receive.length, 0)
      if (received < 0) throw kernelError(action, lastErrno())
      if (this.#consume(this.#receive.subarray(0, received), sequence, action, visit)) return
    }
  }

  /** Returns true when the response is complete. Skips late responses to earlier requests. */
  #consume(data: Buffer, expected: number, action: string, visit: (type: number, payload: Buffer) => void): boolean {
    for (const { type, flags, sequence, payload } of parseMessages(data)) {
      if (sequence !== expected) continue
      if (type === NLMSG_DONE) return true
      if (type === NLMSG_ERROR) {
        const { errno, detail } = parseOutcome(payload, flags)
        if (errno !== 0) throw kernelError(action, errno, detail)
        return true
      }
      visit(type, payload)
    }
    return false
  }
}

interface Message {
  readonly type: number
  readonly flags: number
  readonly sequence: number
  readonly payload: Buffer
}

function* parseMessages(data: Buffer): Generator<Message> {
  let offset = 0
  while (offset + 16 <= data.length) {
    const length = data.readUInt32LE(offset)
    if (length < 16 || offset + length > data.length) return
    const payload = data.subarray(offset + 16, offset + length)
    yield {
      type: data.readUInt16LE(offset + 4),
      flags: data.readUInt16LE(offset + 6),
      sequence: data.readUInt32LE(offset + 8),
      payload,
    }
    offset += (length + 3) & ~3
  }
}

/**
 * Parses an acknowledgement, which is an error with the number 0, or an error. The kernel's message follows the header
 * of the request.
 */
function parseOutcome(payload: Buffer, flags: number): { readonly errno: number; readonly detail: string | undefined } {
  const errno = -payload.readInt32LE(0)
  if (errno === 0 || !(flags & NLM_F_ACK_TLVS)) return { errno, detail: undefined }
  const echoed = flags & NLM_F_CAPPED ? 16 : payload.readUInt32LE(4)
  const text = attributeString(parseAttributes(payload.subarray(4 + ((echoed + 3) & ~3))).get(NLMSGERR_ATTR_MSG))
  return { errno, detail: text === '' ? undefined : text }
}
