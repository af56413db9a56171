/**
 * Responds to DNS queries from the node's own names, or decides to forward them. Pure except for the library that
 * encodes messages.
 */
import { decode, encode, type Answer, type DecodedPacket, type Packet } from 'dns-packet'
import { unlessMalformed } from '../../shared/base/errors.ts'
import { formatAddress, parseAddress } from '../../shared/ipam/cidr.ts'
import { formatAddress6, parseAddress6 } from '../../shared/ipam/ipv6.ts'
import type { NameTable } from './names.ts'
import { truncateResponse } from './truncation.ts'
import type { SandboxRecord } from '../plan/model.ts'

const AUTHORITATIVE = 1 << 10
const RECURSION_DESIRED = 1 << 8
const RECURSION_AVAILABLE = 1 << 7
const NXDOMAIN = 3
const SERVFAIL = 2
const NOTIMP = 4
const OPCODE_MASK = 0x7800

/** Maximum size of a UDP response without EDNS (RFC 1035, 4.2.1). */
const PLAIN_UDP_BYTES = 512
/** Maximum size of a TCP response: its length is sent in two bytes (RFC 1035, 4.2.2). */
const TCP_BYTES = 65_535
/**
 * Maximum size of a query. A name has at most 255 bytes, and padding (RFC 8467) and signatures add a few hundred. The
 * time for decoding grows with the square of the size: 64 KiB of compression pointers take 0.4 s.
 */
const QUERY_BYTES = 1_232
/** A query has one question, and perhaps options and a signature. Each further name could take 127 steps to decode. */
const QUERY_RECORDS = 4
const HEADER_BYTES = 12
const ANSWER_COUNT_OFFSET = 6
/** A compressed name (RFC 1035, 4.1.4). */
const POINTER_TO_QUESTION = Buffer.of(0xc0, HEADER_BYTES)
const REVERSE = '.in-addr.arpa'
const REVERSE6 = '.ip6.arpa'

export interface Rotation {
  next(): number
}

/** Returns undefined for a message that is not a valid query. The caller drops it. */
export function parseQuery(message: Buffer): DecodedPacket | undefined {
  if (message.length < HEADER_BYTES || message.length > QUERY_BYTES) return undefined
  // The header ends with the number of records in each of the four sections (RFC 1035, 4.1.1).
  if ([4, 6, 8, 10].reduce((sum, at) => sum + message.readUInt16BE(at), 0) > QUERY_RECORDS) return undefined
  return unlessMalformed(() => {
    const packet = decode(message)
    return packet.type === 'query' && (packet.questions?.length ?? 0) === 1 ? packet : undefined
  })
}

/** Returns the response from the node's own names, or 'forward' when upstream servers must be asked. */
export function resolveLocally(
  query: DecodedPacket,
  table: NameTable,
  sandbox: SandboxRecord,
  rotation: Rotation,
): Packet | 'forward' {
  const question = query.questions?.[0]
  if (question === undefined || ((query.flags ?? 0) & OPCODE_MASK) !== 0) return reply(query, [], NOTIMP)
  const name = question.name.endsWith('.') ? question.name.slice(0, -1) : question.name
  if (question.type === 'PTR' && /\.(in-addr|ip6)\.arpa$/i.test(name)) {
    const address = addressOfReverseName(name.toLowerCase())
    const target = address === undefined ? undefined : table.pointer(sandbox, address)
    return target === undefined
      ? 'forward'
      : reply(query, [{ type: 'PTR', name: question.name, ttl: 600, data: target }], 0)
  }
  const entry = table.lookup(sandbox, name)
  if (entry === undefined) return table.isPrivate(name) ? reply(query, [], NXDOMAIN) : 'forward'
  // The name exists, but has no records of this type: respond with an empty list instead of forwarding.
  const { type } = question
  if (type !== 'A' && type !== 'AAAA') return reply(query, [], 0)
  if (entry.addresses.length + entry.addresses6.length === 0) return reply(query, [], NXDOMAIN)
  const addresses = type === 'A' ? entry.addresses : entry.addresses6
  if (addresses.length === 0) return reply(query, [], 0)
  const start = rotation.next() % addresses.length
  const order = [...addresses.slice(start), ...addresses.slice(0, start)]
  return reply(
    query,
    order.map((data): Answer => ({ type, name: question.name, ttl: entry.ttlS, data })),
    0,
  )
}

export function serverFailure(query: DecodedPacket): Packet {
  return reply(query, [], SERVFAIL)
}

function reply(query: DecodedPacket, answers: Answer[], rcode: number): Packet {
  const flags = ((query.flags ?? 0) & RECURSION_DESIRED) | RECURSION_AVAILABLE | AUTHORITATIVE | rcode
  return { type: 'response', id: query.id ?? 0, flags, questions: query.questions ?? [], answers }
}

/** Encodes a response whose records all have the name of its question, and fits it to the client. */
export function encodeResponse(packet: Packet, query: DecodedPacket, transport: 'udp' | 'tcp'): Buffer {
  const { answers = [] } = packet
  const start = encode({ ...packet, answers: [] })
  start.writeUInt16BE(answers.length, ANSWER_COUNT_OFFSET)
  // The library compresses no names. With pointers, about 29 addresses fit into a plain datagram, as with dockerd.
  const records = answers.flatMap((answer) => {
    const withRootName = encode({ answers: [{ ...answer, name: '.' }] })
    return [POINTER_TO_QUESTION, withRootName.subarray(HEADER_BYTES + 1)]
  })
  return fitResponse(Buffer.concat([start, ...records]), query, transport)
}

/** Truncates an encoded response to the size that the client accepts. Some upstream servers ignore that size. */
export function fitResponse(response: Buffer, query: DecodedPacket, transport: 'udp' | 'tcp'): Buffer {
  const options = query.additionals?.find((record) => record.type === 'OPT')
  const udpBytes = Math.max(PLAIN_UDP_BYTES, options?.type === 'OPT' ? options.udpPayloadSize : 0)
  return truncateResponse(response, transport === 'tcp' ? TCP_BYTES : udpBytes)
}

/**
 * Converts a reverse name such as `3.0.1.10.in-addr.arpa` to an address. IPv6 names have one label per hexadecimal
 * digit (RFC 3596, 2.5).
 */
function addressOfReverseName(name: string): string | undefined {
  if (name.endsWith(REVERSE)) {
    const value = parseAddress(name.slice(0, -REVERSE.length).split('.').toReversed().join('.'))
    return value === undefined ? undefined : formatAddress(value)
  }
  const digits = name.slice(0, -REVERSE6.length).split('.').toReversed().join('')
  const value = digits.length === 32 ? parseAddress6(digits.replaceAll(/(.{4})(?!$)/g, '$1:')) : undefined
  return value === undefined ? undefined : formatAddress6(value)
}
