/** Builds and sends Ethernet frames, as every container can with its default capability CAP_NET_RAW. */
import { execFileSync } from 'node:child_process'
import { addressBytes, macBytes } from '../../../src/overlay/linux/addresses.ts'

export interface Datagram {
  readonly sourceMac: string
  readonly destinationMac: string
  /** Ethernet types of VLAN tags. Each tag has the id 0, which receivers treat as no tag. */
  readonly tags?: readonly number[]
  readonly source: string
  readonly destination: string
  readonly port: number
  /** Sends only the Ethernet header, with this type. */
  readonly emptyAs?: number
}

const UDP_PROTOCOL = 17

export const words = (...values: readonly number[]): Buffer =>
  Buffer.from(values.flatMap((value) => [value >> 8, value & 255]))

/** RFC 1071. */
export function checksum(header: Buffer): number {
  let sum = 0
  for (let at = 0; at < header.length; at += 2) sum += header.readUInt16BE(at)
  return ~((sum & 0xffff) + (sum >> 16)) & 0xffff
}

/** Returns a frame with a UDP datagram of one byte. */
export function frameOf({
  sourceMac,
  destinationMac,
  tags = [],
  source,
  destination,
  port,
  emptyAs,
}: Datagram): Buffer {
  if (emptyAs !== undefined) return Buffer.concat([macBytes(destinationMac), macBytes(sourceMac), words(emptyAs)])
  const udp = Buffer.concat([words(40_000, port, 9, 0), Buffer.from('!')])
  const ip = Buffer.concat([
    words(0x4500, 20 + udp.length, 0, 0, (64 << 8) | UDP_PROTOCOL, 0),
    addressBytes(source),
    addressBytes(destination),
  ])
  ip.writeUInt16BE(checksum(ip), 10)
  const types = words(...tags.flatMap((type) => [type, 0]), 0x0800)
  return Buffer.concat([macBytes(destinationMac), macBytes(sourceMac), types, ip, udp])
}

/** Sends the datagrams in order on `eth0` of a namespace. Node has no packet sockets, but perl has. */
export function sendFrames(netns: string, datagrams: readonly Datagram[]): void {
  const script = `socket(S, 17, 3, 0) or die $!; $to = pack("S n i x12", 17, 0, qx(ip -o link show eth0) + 0);
    while (<STDIN>) { chomp; send(S, pack("H*", $_), 0, $to) or die $! }`
  const input = datagrams.map((datagram) => `${frameOf(datagram).toString('hex')}\n`).join('')
  execFileSync('nsenter', [`--net=${netns}`, 'perl', '-e', script], { input })
}
