/**
 * Encodes the types of keys and values, and parses declarations of sets: `type inet_proto . inet_service : verdict`.
 *
 * The kernel only knows the lengths of values. Type numbers and a set's user data are conventions of nft. They are
 * written so that `nft list ruleset` shows the plane's tables correctly.
 */
import { addressBytes, macBytes } from '../addresses.ts'
import { AttributeWriter } from '../netlink.ts'

export interface DataType {
  /** Number in nft's `enum datatypes`. 0 for types that have no name and are only declared with `typeof`. */
  readonly id: number
  readonly bytes: number
  /** Whether the value is in host byte order. Otherwise it is in network byte order. */
  readonly hostOrder: boolean
  readonly parse: (text: string) => Buffer
}

const u32 = (value: number): Buffer => {
  const data = Buffer.alloc(4)
  data.writeUInt32LE(value)
  return data
}

const named = (names: Readonly<Record<string, number>>, text: string): number => {
  const value = names[text] ?? Number(text)
  if (!Number.isInteger(value)) throw new Error(`nftables: no such value: ${text}`)
  return value
}

const big16 = (value: number): Buffer => Buffer.of(value >> 8, value & 255)

export const PROTOCOLS = { icmp: 1, tcp: 6, udp: 17, 'ipv6-icmp': 58, sctp: 132 } as const

/** IFNAMSIZ */
const NAME_BYTES = 16

function interfaceName(text: string): Buffer {
  const data = Buffer.alloc(NAME_BYTES)
  data.write(text.replaceAll('"', ''), 'latin1')
  return data
}

export const TYPES = {
  nf_proto: { id: 2, bytes: 1, hostOrder: true, parse: (text) => Buffer.of(named({ ipv4: 2, ipv6: 10 }, text)) },
  integer: { id: 4, bytes: 4, hostOrder: true, parse: (text) => u32(Number(text)) },
  ipv4_addr: { id: 7, bytes: 4, hostOrder: false, parse: addressBytes },
  ipv6_addr: { id: 8, bytes: 16, hostOrder: false, parse: addressBytes },
  ether_addr: { id: 9, bytes: 6, hostOrder: false, parse: macBytes },
  ether_type: {
    id: 10,
    bytes: 2,
    hostOrder: false,
    parse: (text) => big16(named({ ip: 0x0800, arp: 0x0806, ip6: 0x86dd }, text)),
  },
  inet_proto: { id: 12, bytes: 1, hostOrder: true, parse: (text) => Buffer.of(named(PROTOCOLS, text)) },
  inet_service: { id: 13, bytes: 2, hostOrder: false, parse: (text) => big16(Number(text)) },
  tcp_flag: { id: 15, bytes: 1, hostOrder: true, parse: (text) => Buffer.of(named({ syn: 2, rst: 4 }, text)) },
  vlan_id: { id: 4, bytes: 2, hostOrder: false, parse: (text) => big16(Number(text)) },
  vni: {
    id: 4,
    bytes: 3,
    hostOrder: false,
    parse: (text) => Buffer.of(Number(text) >> 16, (Number(text) >> 8) & 255, Number(text) & 255),
  },
  /** An IPv6 address in a field that has no name in nft: `0x` and hexadecimal digits. */
  word128: {
    id: 4,
    bytes: 16,
    hostOrder: false,
    parse: (text) => Buffer.from(text.slice(2).padStart(32, '0'), 'hex'),
  },
  icmpv6_type: {
    id: 29,
    bytes: 1,
    hostOrder: false,
    parse: (text) => Buffer.of(named({ 'nd-router-advert': 134, 'nd-neighbor-advert': 136 }, text)),
  },
  mark: { id: 19, bytes: 4, hostOrder: true, parse: (text) => u32(Number(text)) },
  hardware: { id: 21, bytes: 2, hostOrder: true, parse: (text) => Buffer.of(named({ ether: 1 }, text), 0) },
  /** A class of traffic control: two hexadecimal numbers, `major:minor`. */
  classid: {
    id: 23,
    bytes: 4,
    hostOrder: true,
    parse: (text) => u32(text.split(':').reduce((sum, part) => sum * 0x1_00_00 + parseInt(part, 16), 0)),
  },
  ct_state: {
    id: 26,
    bytes: 4,
    hostOrder: true,
    parse: (text) => u32(named({ invalid: 1, established: 2, related: 4, new: 8, untracked: 64 }, text)),
  },
  ct_status: {
    id: 28,
    bytes: 4,
    hostOrder: true,
    parse: (text) => u32(named({ confirmed: 8, snat: 0x10, dnat: 0x20 }, text)),
  },
  ct_dir: { id: 27, bytes: 1, hostOrder: true, parse: (text) => Buffer.of(named({ original: 0, reply: 1 }, text)) },
  ct_zone: { id: 4, bytes: 2, hostOrder: true, parse: (text) => Buffer.of(Number(text) & 255, Number(text) >> 8) },
  fib_addrtype: { id: 38, bytes: 4, hostOrder: true, parse: (text) => u32(named({ local: 2 }, text)) },
  ifname: { id: 41, bytes: NAME_BYTES, hostOrder: true, parse: interfaceName },
} as const satisfies Record<string, DataType>

/**
 * Returns the number of slots for a value. A slot has four bytes, and each part of a concatenation starts at a new
 * slot.
 */
export const slotsOf = (type: DataType): number => Math.ceil(type.bytes / 4)

/** Returns the length of a key or value in bytes. Parts of a concatenation are padded to whole slots. */
export function bytesOf(types: readonly DataType[]): number {
  const [only] = types
  return only !== undefined && types.length === 1 ? only.bytes : types.reduce((sum, type) => sum + 4 * slotsOf(type), 0)
}

/** @throws Error if the value has the wrong number of parts */
export function encodeValue(types: readonly DataType[], text: string): Buffer {
  const [only] = types
  if (only !== undefined && types.length === 1) return only.parse(text)
  const parts = text.split(' . ')
  if (parts.length !== types.length) throw new Error(`nftables: ${types.length} parts expected: ${text}`)
  const data = Buffer.alloc(bytesOf(types))
  let offset = 0
  for (const [index, type] of types.entries()) {
    data.set(type.parse(parts[index] ?? ''), offset)
    offset += 4 * slotsOf(type)
  }
  return data
}

export interface Declaration {
  readonly key: readonly DataType[]
  /** Type of the values in a map; undefined for a set. */
  readonly value: readonly DataType[] | 'verdict' | undefined
  readonly userData: Buffer
  /** Lifetime of the elements. Undefined if they stay. */
  readonly timeoutMs?: number
  /** Whether rules can add elements. */
  readonly isDynamic?: boolean
}

/**
 * Expressions that can follow `typeof`. Each has its type and nft's encoding: the number of its kind, and either the
 * numbers of protocol and field or the key.
 */
const EXPRESSIONS: Readonly<
  Record<string, { readonly type: DataType; readonly kind: number; readonly of: readonly [number, number] }>
> = {
  'ether saddr': { type: TYPES.ether_addr, kind: 7, of: [17, 2] },
  'ct zone': { type: TYPES.ct_zone, kind: 12, of: [17, -1] },
  'ct mark': { type: TYPES.mark, kind: 12, of: [3, -1] },
}

const DYNAMIC = '; flags dynamic'

const declarations = new Map<string, Declaration>()

/**
 * Parses a set's declaration. The results are cached. There are only about a dozen different declarations.
 *
 * @throws Error for an unknown expression
 */
export function parseDeclaration(text: string): Declaration {
  const [types = '', timeout, unit] = text.split(/; flags dynamic,timeout; timeout (\d+)(m?s)$/)
  if (timeout !== undefined)
    return { ...parseDeclaration(types), isDynamic: true, timeoutMs: Number(timeout) * (unit === 's' ? 1_000 : 1) }
  if (text.endsWith(DYNAMIC)) return { ...parseDeclaration(text.slice(0, -DYNAMIC.length)), isDynamic: true }
  const known = declarations.get(text)
  if (known !== undefined) return known
  const space = types.indexOf(' ')
  const [key = '', value] = types.slice(space + 1).split(' : ')
  const parsed = types.slice(0, space) === 'typeof' ? ofExpressions(key, value) : ofTypes(key, value)
  declarations.set(text, parsed)
  return parsed
}

function ofTypes(key: string, value: string | undefined): Declaration {
  const types = (text: string): readonly DataType[] => text.split(' . ').map(typeNamed)
  const keys = types(key)
  const values = value === undefined || value === 'verdict' ? value : types(value)
  return { key: keys, value: values, userData: userData(keys, values) }
}

function typeNamed(name: string): DataType {
  const type = (TYPES as Readonly<Record<string, DataType>>)[name]
  if (type === undefined) throw new Error(`nftables: no such type: ${name}`)
  return type
}

function ofExpressions(key: string, value: string | undefined): Declaration {
  const left = EXPRESSIONS[key]
  const right = EXPRESSIONS[value ?? '']
  if (left === undefined || right === undefined)
    throw new Error(`nftables: no such expression: ${key} : ${value ?? ''}`)
  const encodeExpression = (entry: typeof left): Buffer =>
    encodeEntries([
      [0, u32(entry.kind)],
      [
        1,
        encodeEntries([
          [0, u32(entry.of[0])],
          [1, u32(entry.of[1] >>> 0)],
        ]),
      ],
    ])
  const extra = [
    [3, encodeExpression(left)],
    [4, encodeExpression(right)],
  ] as const
  return { key: [left.type], value: [right.type], userData: userData([left.type], [right.type], extra) }
}

/**
 * Encodes a set's user data: the byte order of key and value, and their expressions. Source: `enum
 * nftnl_udata_set_types` of libnftnl.
 */
export function userData(
  key: readonly DataType[],
  value: Declaration['value'],
  extra: readonly (readonly [number, Buffer])[] = [],
): Buffer {
  const order = (types: Declaration['value']): number => {
    const [only] = typeof types === 'object' ? types : []
    return only === undefined || types?.length !== 1 ? 0 : only.hostOrder ? 1 : 2
  }
  return encodeEntries([
    [0, u32(order(key))],
    ...(value === undefined ? [] : [[1, u32(order(value))] as const]),
    ...extra,
  ])
}

/** Encodes entries, each with one byte for its type and one for its length. */
function encodeEntries(entries: readonly (readonly [number, Buffer])[]): Buffer {
  const writer = new AttributeWriter(64)
  for (const [type, data] of entries) writer.u8(type).u8(data.length).bytes(data)
  return Buffer.from(writer.written)
}

/** Returns the type number of a concatenation. nft uses six bits for each part. */
export const packedTypeOf = (types: readonly DataType[]): number =>
  types.reduce((packed, type) => (packed << 6) | type.id, 0)
