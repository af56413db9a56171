/** Passes open files through a Unix socket. Source: unix(7), SCM_RIGHTS. */
import { addressOf, libc, systemError } from './libc.ts'

const SOL_SOCKET = 1
const SCM_RIGHTS = 1
const MSG_DONTWAIT = 0x40
export const MSG_CMSG_CLOEXEC = 0x4000_0000
/** Size of struct cmsghdr. */
export const HEADER_BYTES = 16

/** One message as struct msghdr on 64-bit machines. The buffers live as long as this object. */
export class SocketMessage {
  readonly data: Buffer
  readonly control: Buffer
  readonly header = Buffer.alloc(56)
  readonly #vector = Buffer.alloc(16)

  constructor(data: Buffer, control: Buffer) {
    this.data = data
    this.control = control
    this.#vector.writeBigUInt64LE(addressOf(data), 0)
    this.#vector.writeBigUInt64LE(BigInt(data.length), 8)
    this.header.writeBigUInt64LE(addressOf(this.#vector), 16)
    this.header.writeBigUInt64LE(1n, 24)
    if (control.length === 0) return
    this.header.writeBigUInt64LE(addressOf(control), 32)
    this.header.writeBigUInt64LE(BigInt(control.length), 40)
  }

  /** Descriptors that were received with the message. */
  get fds(): readonly number[] {
    const length = this.header.readBigUInt64LE(40) >= BigInt(HEADER_BYTES) ? Number(this.control.readBigUInt64LE(0)) : 0
    return Array.from({ length: Math.max(0, length - HEADER_BYTES) / 4 }, (_, index) =>
      this.control.readInt32LE(HEADER_BYTES + 4 * index),
    )
  }
}

export function encodeScmRights(fds: readonly number[]): Buffer {
  if (fds.length === 0) return Buffer.alloc(0)
  const control = Buffer.alloc(HEADER_BYTES + ((4 * fds.length + 7) & ~7))
  control.writeBigUInt64LE(BigInt(HEADER_BYTES + 4 * fds.length), 0)
  control.writeInt32LE(SOL_SOCKET, 8)
  control.writeInt32LE(SCM_RIGHTS, 12)
  for (const [index, fd] of fds.entries()) control.writeInt32LE(fd, HEADER_BYTES + 4 * index)
  return control
}

/** Sends copies of the descriptors, without waiting. @throws the system's error */
export function sendDescriptors(socket: number, fds: readonly number[]): void {
  const message = new SocketMessage(Buffer.alloc(1), encodeScmRights(fds))
  if (libc.sendmsg(socket, message.header, MSG_DONTWAIT) !== message.data.length) throw systemError('sendmsg')
}

/** Returns the descriptors of a message that was sent before. @throws the system's error */
export function receiveDescriptors(socket: number, count: number): readonly number[] {
  const message = new SocketMessage(Buffer.alloc(1), Buffer.alloc(HEADER_BYTES + 4 * count))
  if (libc.recvmsg(socket, message.header, MSG_DONTWAIT | MSG_CMSG_CLOEXEC) < 0) throw systemError('recvmsg')
  return message.fds
}
