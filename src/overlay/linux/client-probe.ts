/**
 * Makes the client of a forwarded connection send a packet. The rule for dead addresses then responds to it with a
 * reset.
 *
 * A reset needs the connection's sequence numbers, which only the two ends know. But a client responds to a segment
 * outside its window with an acknowledgement (RFC 9293, 3.10.7.4). This acknowledgement passes through this host on its
 * way to the dead address.
 */
import { libc } from '../../shared/base/libc.ts'
import { addressBytes } from './addresses.ts'
import { AF_INET, check, IPPROTO_RAW, SO_MARK, SOCK_CLOEXEC, SOCK_RAW, SOL_SOCKET } from './libc.ts'

const IP_HEADER_BYTES = 20
const TCP_HEADER_BYTES = 20
const IPPROTO_TCP = 6
const FLAG_ACK = 0x10
const DONT_FRAGMENT = 0x4000
const HOP_LIMIT = 64

/** A connection from the client's point of view. */
export interface ProbedConnection {
  /** The client's address and port. */
  readonly source: string
  readonly sourcePort: number
  /** Address to which the client has connected. */
  readonly destination: string
  readonly destinationPort: number
}

/**
 * Opens a raw socket in the current namespace whose packets have the mark `mark`. The caller closes it with
 * `libc.close`.
 */
export function openProbeSocket(mark: number): number {
  const fd = check(libc.socket(AF_INET, SOCK_RAW | SOCK_CLOEXEC, IPPROTO_RAW), 'open a raw socket')
  const value = Buffer.alloc(4)
  value.writeUInt32LE(mark)
  if (libc.setsockopt(fd, SOL_SOCKET, SO_MARK, value, value.length) === 0) return fd
  libc.close(fd)
  return check(-1, 'mark a raw socket')
}

/** Sends a probe to the client. Ignores errors, because an unreachable client does not matter. */
export function probeClient(fd: number, connection: ProbedConnection): void {
  const packet = probePacket(connection)
  const address = Buffer.alloc(16)
  address.writeUInt16LE(AF_INET, 0)
  address.set(addressBytes(connection.source), 4)
  libc.sendto(fd, packet, packet.length, 0, address, address.length)
}

/**
 * Builds the packet, with the address that the client has connected to as its source. The kernel fills in the length
 * and checksum of the IP header.
 */
function probePacket({ source, sourcePort, destination, destinationPort }: ProbedConnection): Buffer {
  const packet = Buffer.alloc(IP_HEADER_BYTES + TCP_HEADER_BYTES)
  packet.writeUInt8(0x45, 0)
  packet.writeUInt16BE(DONT_FRAGMENT, 6)
  packet.writeUInt8(HOP_LIMIT, 8)
  packet.writeUInt8(IPPROTO_TCP, 9)
  packet.set(addressBytes(destination), 12)
  packet.set(addressBytes(source), 16)
  const segment = packet.subarray(IP_HEADER_BYTES)
  segment.writeUInt16BE(destinationPort, 0)
  segment.writeUInt16BE(sourcePort, 2)
  segment.writeUInt8((TCP_HEADER_BYTES / 4) << 4, 12)
  segment.writeUInt8(FLAG_ACK, 13)
  segment.writeUInt16BE(checksum(packet), 16)
  return packet
}

/** Computes the checksum of the segment with its pseudo header (RFC 9293, 3.1). The checksum field must be zero. */
function checksum(packet: Buffer): number {
  let sum = IPPROTO_TCP + TCP_HEADER_BYTES
  // The IP header ends with both addresses, and the segment follows.
  for (let at = 12; at < packet.length; at += 2) sum += packet.readUInt16BE(at)
  while (sum > 0xffff) sum = (sum & 0xffff) + (sum >>> 16)
  return ~sum & 0xffff
}
