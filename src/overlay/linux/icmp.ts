/** ICMP messages for measuring the MTU of a path, and for telling the kernel the result. */
import { randomBytes } from 'node:crypto'
import { sleep, type Clock } from '../../shared/base/clock.ts'
import { libc } from '../../shared/base/libc.ts'
import { OVERLAY_SOURCE } from '../../shared/networks/overlay-source.ts'
import { addressBytes } from './addresses.ts'
import { AF_INET, check, SOCK_CLOEXEC, SOCK_NONBLOCK, SOCK_RAW } from './libc.ts'
import { socketAddress } from './sockets.ts'

const IPPROTO_IP = 0
const IPPROTO_ICMP = 1
const IP_MTU_DISCOVER = 10
/** Forbids fragments, and ignores what the kernel already knows about the path. */
const IP_PMTUDISC_PROBE = 3
const IP_HEADER_BYTES = 20
const ICMP_HEADER_BYTES = 8
const ECHO_REPLY = 0
const ECHO_REQUEST = 8
const UNREACHABLE = 3
const FRAGMENTATION_NEEDED = 4

/** Pauses between looks for replies, together one second. Node.js cannot wait for a raw socket. */
const PAUSES_MS = [5, 45, 200, 250, 500]

/**
 * Sends an echo request of each size (of the IP packet) to an address in an overlay. Returns the largest that gets a
 * response; 0 for none.
 */
export async function largestEcho(clock: Clock, address: string, sizes: readonly number[]): Promise<number> {
  using socket = openIcmp(address, OVERLAY_SOURCE)
  const id = randomBytes(2).readUInt16BE()
  for (const size of sizes) {
    const request = Buffer.alloc(size - IP_HEADER_BYTES)
    request.writeUInt8(ECHO_REQUEST)
    request.writeUInt16BE(id, 4)
    request.writeUInt16BE(size, 6)
    // The first attempt may only return the error that an earlier packet has caused.
    if (!send(socket.fd, request)) send(socket.fd, request)
  }
  const reply = Buffer.alloc(IP_HEADER_BYTES + ICMP_HEADER_BYTES)
  let largest = 0
  for (const pauseMs of PAUSES_MS) {
    await sleep(clock, pauseMs)
    for (let left = 2 * sizes.length; left > 0; left -= 1) {
      if (libc.recv(socket.fd, reply, reply.length, 0) < reply.length) continue
      const type = reply.readUInt8(20)
      const replyId = reply.readUInt16BE(24)
      const size = reply.readUInt16BE(26)
      if (type === ECHO_REPLY && replyId === id && sizes.includes(size)) largest = Math.max(largest, size)
    }
    if (largest === Math.max(...sizes)) break
  }
  return largest
}

/**
 * Tells this machine's kernel the MTU of the path to an address, with the message that a router should have sent
 * (RFC 1191). The kernel forgets it after ten minutes. Unlike a route, it can never send packets the wrong way.
 */
export function reportPathMtu(address: string, mtu: number): void {
  using socket = openIcmp('127.0.0.1')
  const message = Buffer.alloc(ICMP_HEADER_BYTES + IP_HEADER_BYTES + ICMP_HEADER_BYTES)
  message.set([UNREACHABLE, FRAGMENTATION_NEEDED])
  message.writeUInt16BE(mtu, 6)
  // The message quotes the packet that was too large. For an echo reply, the kernel does not look for a socket.
  const quoted = message.subarray(ICMP_HEADER_BYTES)
  quoted.writeUInt8(0x45)
  quoted.writeUInt16BE(mtu + 1, 2)
  quoted.writeUInt8(IPPROTO_ICMP, 9)
  quoted.set(addressBytes(address), 16)
  if (!send(socket.fd, message)) check(-1, 'report the MTU of a path')
}

function openIcmp(address: string, source = '0.0.0.0'): Disposable & { readonly fd: number } {
  const fd = check(libc.socket(AF_INET, SOCK_RAW | SOCK_CLOEXEC | SOCK_NONBLOCK, IPPROTO_ICMP), 'open a raw socket')
  const own = socketAddress(source, 0)
  const name = socketAddress(address, 0)
  // If one of these fails, so does sending.
  libc.setsockopt(fd, IPPROTO_IP, IP_MTU_DISCOVER, Int32Array.of(IP_PMTUDISC_PROBE), 4)
  libc.bind(fd, own, own.length)
  libc.connect(fd, name, name.length)
  return { fd, [Symbol.dispose]: () => void libc.close(fd) }
}

/** Fills in the checksum (RFC 1071), and sends the message. */
function send(fd: number, message: Buffer): boolean {
  message.writeUInt16BE(0, 2)
  let sum = message.reduce((total, byte, at) => total + (at % 2 === 0 ? byte << 8 : byte), 0)
  while (sum > 0xffff) sum = (sum & 0xffff) + (sum >>> 16)
  message.writeUInt16BE(~sum & 0xffff, 2)
  return libc.send(fd, message, message.length, 0) >= 0
}
