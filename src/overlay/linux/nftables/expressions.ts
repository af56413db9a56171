/**
 * Creates the kernel's nftables expressions: small instructions on registers, which make up a rule
 * (linux/netfilter/nf_tables.h).
 */
import type { AttributeWriter } from '../netlink.ts'

/** Position where the id of an anonymous set must be written. The id is different in each transaction. */
export interface SetIdPlace {
  readonly offset: number
  /** Index of the set among the rule's anonymous sets. */
  readonly set: number
}

export type Expression = (writer: AttributeWriter, setIds: SetIdPlace[]) => void

const NFTA_LIST_ELEM = 1
const NFTA_EXPR_NAME = 1
const NFTA_EXPR_DATA = 2
const NFTA_DATA_VALUE = 1
const NFTA_DATA_VERDICT = 2
const NFTA_VERDICT_CODE = 1
const NFTA_VERDICT_CHAIN = 2

/** Register of the packet's verdict. */
const REGISTER_VERDICT = 0
/**
 * The first of four registers of 16 bytes. The same memory is also available as sixteen registers of 4 bytes, numbered
 * from 8.
 */
const REGISTER_1 = 1
const REGISTER32_0 = 8

/**
 * Returns the register that starts at a slot of four bytes. Every fourth slot has two register numbers. The kernel
 * accepts both, and this returns the one that the kernel uses when it lists rules.
 */
const registerAt = (slot: number): number => (slot % 4 === 0 ? REGISTER_1 + slot / 4 : REGISTER32_0 + slot)

function expression(name: string, fill: (writer: AttributeWriter, setIds: SetIdPlace[]) => void): Expression {
  return (writer, setIds) => {
    writer.nest(NFTA_LIST_ELEM, (element) => writeExpression(element, name, (data) => fill(data, setIds)))
  }
}

const writeExpression = (writer: AttributeWriter, name: string, fill: (writer: AttributeWriter) => void): void =>
  void writer.attrString(NFTA_EXPR_NAME, name).nest(NFTA_EXPR_DATA, fill)

export type VerdictName = 'accept' | 'drop' | 'jump' | 'goto'

const VERDICTS = { accept: 1, drop: 0, jump: -3, goto: -4 } as const

export function writeVerdict(writer: AttributeWriter, word: VerdictName, chain: string | undefined): void {
  writer.nest(NFTA_DATA_VERDICT, (verdict) => {
    verdict.attrU32BE(NFTA_VERDICT_CODE, VERDICTS[word])
    if (chain !== undefined) verdict.attrString(NFTA_VERDICT_CHAIN, chain)
  })
}

export const writeValue = (writer: AttributeWriter, type: number, value: Buffer): void =>
  void writer.nest(type, (data) => data.attr(NFTA_DATA_VALUE, value))

export const META = {
  nfproto: 15,
  l4proto: 16,
  iifname: 6,
  oifname: 7,
  iiftype: 8,
  oiftype: 9,
  mark: 3,
  priority: 2,
  skuid: 10,
} as const
export const CT = { state: 0, direction: 1, status: 2, mark: 3, zone: 17, daddr4: 20, daddr6: 22 } as const
export const PAYLOAD = { link: 0, network: 1, transport: 2 } as const

export const loadMeta = (key: number, slot: number): Expression =>
  expression('meta', (w) => w.attrU32BE(2, key).attrU32BE(1, registerAt(slot)))
export const setMeta = (key: number): Expression =>
  expression('meta', (w) => w.attrU32BE(2, key).attrU32BE(3, registerAt(0)))
export const loadPayload = (base: number, offset: number, bytes: number, slot: number): Expression =>
  expression('payload', (w) =>
    w.attrU32BE(1, registerAt(slot)).attrU32BE(2, base).attrU32BE(3, offset).attrU32BE(4, bytes),
  )
export const loadConnection = (key: number, slot: number): Expression =>
  expression('ct', (w) => w.attrU32BE(2, key).attrU32BE(1, registerAt(slot)))

/**
 * Sets a field of the connection.
 *
 * @param direction 0 for the original direction
 */
export const setConnection = (key: number, direction?: number): Expression =>
  expression('ct', (w) => {
    w.attrU32BE(2, key).attrU32BE(4, registerAt(0))
    if (direction !== undefined) w.attr(3, Uint8Array.of(direction))
  })

const FIB_SADDR = 1
const FIB_DADDR = 2
const FIB_IIF = 8
const FIB_PRESENT = 32
const FIB_RESULT_OIF = 1
const FIB_RESULT_OIFNAME = 2
const FIB_RESULT_ADDRTYPE = 3
const loadFib = (flags: number, result: number, slot: number): Expression =>
  expression('fib', (w) => w.attrU32BE(3, flags).attrU32BE(2, result).attrU32BE(1, registerAt(slot)))

/** Loads the type of the destination address: local, broadcast … */
export const loadAddressKind = (slot: number): Expression => loadFib(FIB_DADDR, FIB_RESULT_ADDRTYPE, slot)
export const loadSourceKind = (slot: number): Expression => loadFib(FIB_SADDR, FIB_RESULT_ADDRTYPE, slot)

/** Loads whether a reply would leave through the interface on which the packet has arrived. */
export const loadIsSymmetric = loadFib(FIB_SADDR | FIB_IIF | FIB_PRESENT, FIB_RESULT_OIF, 0)

/** Loads the name of the interface through which a reply would leave. */
export const loadReplyInterface = (slot: number): Expression => loadFib(FIB_SADDR, FIB_RESULT_OIFNAME, slot)

/** Ends the rule when the register differs from the value. With `unequal`, ends it when they are equal. */
export const compare = (value: Buffer, unequal: boolean): Expression =>
  expression('cmp', (w) => writeValue(w.attrU32BE(1, registerAt(0)).attrU32BE(2, unequal ? 1 : 0), 3, value))

/** Keeps only the bits of the mask, and then inverts the bits of `inverted`. */
export const mask = (bits: Buffer, inverted: Buffer = Buffer.alloc(bits.length)): Expression =>
  expression('bitwise', (w) => {
    w.attrU32BE(1, registerAt(0)).attrU32BE(2, registerAt(0)).attrU32BE(3, bits.length)
    writeValue(w, 4, bits)
    writeValue(w, 5, inverted)
  })

export const setBits = (bits: Buffer): Expression => mask(Buffer.from(bits.map((byte) => ~byte)), bits)

const CHECKSUM_INET = 1
const IPV4_CHECKSUM_OFFSET = 10
const CHECKSUM_PSEUDO_HEADER = 1
/** Replaces the packet's source with the address that the client has called, and corrects the checksums. */
export const restoreSource = (ipv6: boolean): readonly Expression[] => [
  expression('ct', (w) =>
    w
      .attrU32BE(2, ipv6 ? CT.daddr6 : CT.daddr4)
      .attrU32BE(1, registerAt(0))
      .attrU8(3, 0),
  ),
  expression('payload', (w) => {
    w.attrU32BE(5, registerAt(0))
      .attrU32BE(2, PAYLOAD.network)
      .attrU32BE(3, ipv6 ? 8 : 12)
      .attrU32BE(4, ipv6 ? 16 : 4)
    if (!ipv6) w.attrU32BE(6, CHECKSUM_INET).attrU32BE(7, IPV4_CHECKSUM_OFFSET)
    w.attrU32BE(8, CHECKSUM_PSEUDO_HEADER)
  }),
]

export const immediate = (value: Buffer, slot: number): Expression =>
  expression('immediate', (w) => writeValue(w.attrU32BE(1, registerAt(slot)), 2, value))
export const verdict = (word: VerdictName, chain?: string): Expression =>
  expression('immediate', (w) => w.attrU32BE(1, REGISTER_VERDICT).nest(2, (data) => writeVerdict(data, word, chain)))

/** Name of a set in the table, or index of an anonymous set of the rule. */
export type SetReference = string | number

/** Name templates of anonymous sets. The kernel adds a number. */
export const ANONYMOUS = { set: '__set%d', map: '__map%d' } as const

/** Ends the rule when the register's value is not in the set. With `inverted`, ends it when the value is in the set. */
export const lookup = (set: SetReference, inverted: boolean): Expression =>
  expression('lookup', (w, setIds) => {
    writeSet(w.attrU32BE(2, registerAt(0)), set, 'set', setIds)
    if (inverted) w.attrU32BE(5, 1)
  })

/** Looks up the register's value in a map. Loads the result into the register, or applies the verdict. */
export const lookupMap = (map: SetReference, what: 'value' | 'verdict', slot = 0): Expression =>
  expression('lookup', (w, setIds) => {
    writeSet(
      w.attrU32BE(2, registerAt(slot)).attrU32BE(3, what === 'verdict' ? REGISTER_VERDICT : registerAt(slot)),
      map,
      'map',
      setIds,
    )
  })

function writeSet(
  writer: AttributeWriter,
  set: SetReference,
  kind: keyof typeof ANONYMOUS,
  setIds: SetIdPlace[],
): void {
  if (typeof set === 'string') writer.attrString(1, set)
  else {
    writer.attrString(1, ANONYMOUS[kind]).attrU32BE(4, 0)
    setIds.push({ offset: writer.length - 4, set })
  }
}

export const RT = { nexthop4: 1, nexthop6: 2, tcpmss: 3 } as const
export const loadRoute = (key: number, slot: number): Expression =>
  expression('rt', (w) => w.attrU32BE(2, key).attrU32BE(1, registerAt(slot)))

/** Loads the id of a VLAN tag: the last 12 bits of the two bytes after the Ethernet type. */
export const loadVlanId: Expression = (writer, setIds) => {
  for (const step of [loadPayload(PAYLOAD.link, 14, 2, 0), mask(Buffer.of(0x0f, 0xff))]) step(writer, setIds)
}

/** A token bucket, in packets. */
export interface Rate {
  readonly perSecond: number
  readonly burst: number
}

export function big64(value: number): Buffer {
  const data = Buffer.alloc(8)
  data.writeBigUInt64BE(BigInt(value))
  return data
}

const LIMIT_PACKETS = 0
const LIMIT_INVERTED = 1
const writeRate = (writer: AttributeWriter, { perSecond, burst }: Rate): void =>
  void writer
    .attr(1, big64(perSecond))
    .attr(2, big64(1))
    .attrU32BE(3, burst)
    .attrU32BE(4, LIMIT_PACKETS)
    .attrU32BE(5, LIMIT_INVERTED)

/** Ends the rule unless packets exceed the rate. */
export const overRate = (rate: Rate): Expression => expression('limit', (w) => writeRate(w, rate))

/** `update` also starts the timeout of an existing element again. */
export const DYNSET = { add: 0, update: 1 } as const

/** Puts the register's value into a set. With `rate`, ends the rule unless the packets with this value exceed it. */
export const addToSet = (operation: number, set: string, rate: Rate | undefined): Expression =>
  expression('dynset', (w) => {
    w.attrString(1, set).attrU32BE(3, operation).attrU32BE(4, registerAt(0))
    if (rate !== undefined) w.nest(7, (inner) => writeExpression(inner, 'limit', (data) => writeRate(data, rate)))
  })

const NUMGEN_INCREMENTAL = 0
/** Loads a counter into the first slot. It begins at 0, and wraps around at `modulus`. */
export const nextNumber = (modulus: number): readonly Expression[] => [
  expression('numgen', (w) =>
    w.attrU32BE(1, registerAt(0)).attrU32BE(2, modulus).attrU32BE(3, NUMGEN_INCREMENTAL).attrU32BE(4, 0),
  ),
]

const META_RANDOM = 24
/** nft gives the input of a hash the second whole register. */
const HASH_INPUT_SLOT = 4
/** Loads a random number below `modulus` into the first slot. */
export const randomNumber = (modulus: number): readonly Expression[] => [
  loadMeta(META_RANDOM, HASH_INPUT_SLOT),
  expression('hash', (w) =>
    w.attrU32BE(1, registerAt(HASH_INPUT_SLOT)).attrU32BE(2, registerAt(0)).attrU32BE(3, 4).attrU32BE(4, modulus),
  ),
]

const XT_ADDRTYPE_LOCAL = 4
/** Ends the rule unless this address of the packet is one of the host's. Source: linux/netfilter/xt_addrtype.h. */
export function matchLocal(address: 'source' | 'destination'): Expression {
  const info = Buffer.alloc(8)
  info.writeUInt16LE(XT_ADDRTYPE_LOCAL, address === 'source' ? 0 : 2)
  return expression('match', (w) => w.attrString(1, 'addrtype').attrU32BE(2, 1).attr(3, info))
}

const NAT_SNAT = 0
const NAT_DNAT = 1
const NFPROTO_IPV4 = 2
const NFPROTO_IPV6 = 10
/** NF_NAT_RANGE_PROTO_SPECIFIED */
const NAT_PORT = 2
/**
 * Translates the destination to the address in the first slot.
 *
 * @param portSlot slot of the port
 * @param isPortSeparate whether the rule gives the port apart from the address; nft sets a flag for this
 */
export const destinationNat = (ipv6: boolean, portSlot?: number, isPortSeparate = false): Expression =>
  expression('nat', (w) => {
    w.attrU32BE(1, NAT_DNAT)
      .attrU32BE(2, ipv6 ? NFPROTO_IPV6 : NFPROTO_IPV4)
      .attrU32BE(3, registerAt(0))
    if (portSlot !== undefined) w.attrU32BE(5, registerAt(portSlot))
    if (isPortSeparate) w.attrU32BE(7, NAT_PORT)
  })

/** Translates the source to the address in the first slot. */
export const sourceNat = (ipv6: boolean): Expression =>
  expression('nat', (w) =>
    w
      .attrU32BE(1, NAT_SNAT)
      .attrU32BE(2, ipv6 ? NFPROTO_IPV6 : NFPROTO_IPV4)
      .attrU32BE(3, registerAt(0)),
  )

export const masquerade = expression('masq', () => undefined)
export const notrack: Expression = (writer) =>
  void writer.nest(NFTA_LIST_ELEM, (element) => element.attrString(NFTA_EXPR_NAME, 'notrack'))

const REJECT_UNREACHABLE = 0
const REJECT_RESET = 1
const ICMP_PORT_UNREACHABLE = 3
const ICMPV6_PORT_UNREACHABLE = 4
const reject = (type: number, code: number): Expression =>
  expression('reject', (w) => w.attrU32BE(1, type).attr(2, Uint8Array.of(code)))
export const rejectWithReset = reject(REJECT_RESET, 0)
export const rejectUnreachable = reject(REJECT_UNREACHABLE, ICMP_PORT_UNREACHABLE)
export const rejectUnreachable6 = reject(REJECT_UNREACHABLE, ICMPV6_PORT_UNREACHABLE)

const TCP_OPTION_MSS = 2
const EXTHDR_TCP = 1
/** Lowers the segment size in the option of a SYN packet to the register's value. It has two bytes at offset 2. */
export const lowerSegmentSize = expression('exthdr', (w) =>
  w
    .attrU32BE(7, registerAt(0))
    .attr(2, Uint8Array.of(TCP_OPTION_MSS))
    .attrU32BE(3, 2)
    .attrU32BE(4, 2)
    .attrU32BE(6, EXTHDR_TCP),
)

/** Loads the segment size that the route allows, in network byte order. */
export const loadSegmentSize: readonly Expression[] = [
  loadRoute(RT.tcpmss, 0),
  expression('byteorder', (w) =>
    w.attrU32BE(1, registerAt(0)).attrU32BE(2, registerAt(0)).attrU32BE(3, 1).attrU32BE(4, 2).attrU32BE(5, 2),
  ),
]
