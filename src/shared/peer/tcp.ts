/** TCP settings and measurements that Node.js does not offer. */
import type { Server, Socket } from 'node:net'
import { libc } from '../base/libc.ts'

const IPPROTO_TCP = 6
const TCP_MAXSEG = 2
const TCP_INFO = 11
/** Position of `tcpi_min_rtt` in `struct tcp_info`. */
const MIN_RTT_OFFSET = 148
/** Fits the smallest MTU of IPv6, 1,280 bytes, which tunnels keep to as well. */
const SEGMENT_BYTES = 1_220

const descriptorOf = (owner: Server | Socket): number =>
  (owner as { readonly _handle?: { readonly fd?: number } | null })._handle?.fd ?? -1

/**
 * Makes both ends of a listening server's connections send small packets. On a path that drops large ones without an
 * ICMP error, the TLS handshake would hang, and a node could not even join.
 */
export function useSmallSegments(server: Server): void {
  libc.setsockopt(descriptorOf(server), IPPROTO_TCP, TCP_MAXSEG, Int32Array.of(SEGMENT_BYTES), 4)
}

/**
 * Returns the shortest round trip that the kernel has recently seen on a connection, or 0 if it is unknown. Unlike a
 * measurement in this process, it does not grow when the machine is busy.
 */
export function roundTripMs(socket: Socket): number {
  const info = Buffer.alloc(MIN_RTT_OFFSET + 4)
  libc.getsockopt(descriptorOf(socket), IPPROTO_TCP, TCP_INFO, info, Uint32Array.of(info.length))
  const microseconds = info.readUInt32LE(MIN_RTT_OFFSET)
  return microseconds === 0xffff_ffff ? 0 : microseconds / 1_000
}
