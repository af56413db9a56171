/**
 * Compiles rules in the syntax of nft(8) to the kernel's expressions. Supports the part of the language that the
 * plane's rules use.
 *
 * A rule is read from left to right: first conditions (`ip daddr @e_dead`), then statements. A condition loads its
 * parts into registers and compares them. Some parts need another condition, which is added automatically: a UDP port
 * needs the protocol UDP. An unknown word is a bug in this program. test/integration/overlay/nftables.test.ts compares
 * the result with nft's output.
 */
import assert from 'node:assert/strict'
import * as x from './expressions.ts'
import { AttributeWriter } from '../netlink.ts'
import type { RulesFamily } from '../../model/ruleset.ts'
import { slotsOf, TYPES, type DataType } from './types.ts'

/** An anonymous set or map in a rule: `{ tcp, udp }`, `map { 0 : 10.0.0.1 }`. */
export interface AnonymousSet {
  readonly key: DataType
  readonly value: DataType | undefined
  readonly elements: readonly (readonly [key: Buffer, value: Buffer | undefined])[]
}

export interface CompiledRule {
  /** The encoded expressions, without the ids of the anonymous sets. */
  readonly code: Buffer
  /** Positions in the code where the ids of the sets must be written. */
  readonly setIds: readonly x.SetIdPlace[]
  readonly sets: readonly AnonymousSet[]
}

interface Selector {
  readonly type: DataType
  /** Loads the first `bytes` bytes into the register at a slot. */
  readonly load: (slot: number, bytes: number) => x.Expression
  /** Conditions that this part requires, by family. */
  readonly needs?: Readonly<Partial<Record<RulesFamily, string>>>
  /** Whether values are compared as bits. */
  readonly bits?: boolean
}

const meta = (key: number, type: DataType): Selector => ({ type, load: (slot) => x.loadMeta(key, slot) })
const connection = (key: number, type: DataType, bits: boolean): Selector => ({
  type,
  bits,
  load: (slot) => x.loadConnection(key, slot),
})
const payload = (base: number, offset: number, type: DataType, needs: Selector['needs'] = {}): Selector => ({
  type,
  needs,
  load: (slot, bytes) => x.loadPayload(base, offset, bytes, slot),
})
const always = (condition: string): Selector['needs'] => ({ ip: condition, ip6: condition, bridge: condition })

/** Parts of a packet that conditions can use, with their offsets in the headers of Ethernet, IPv4, ARP, UDP and TCP. */
const SELECTORS: Readonly<Record<string, Selector>> = {
  'meta nfproto': meta(x.META.nfproto, TYPES.nf_proto),
  'meta l4proto': meta(x.META.l4proto, TYPES.inet_proto),
  'meta mark': meta(x.META.mark, TYPES.mark),
  'meta priority': meta(x.META.priority, TYPES.classid),
  'meta skuid': meta(x.META.skuid, TYPES.integer),
  'meta iiftype': meta(x.META.iiftype, TYPES.hardware),
  'meta oiftype': meta(x.META.oiftype, TYPES.hardware),
  iifname: meta(x.META.iifname, TYPES.ifname),
  oifname: meta(x.META.oifname, TYPES.ifname),
  'ether daddr': payload(x.PAYLOAD.link, 0, TYPES.ether_addr, { ip: 'meta iiftype ether', ip6: 'meta iiftype ether' }),
  'ether saddr': payload(x.PAYLOAD.link, 6, TYPES.ether_addr, { ip: 'meta iiftype ether', ip6: 'meta iiftype ether' }),
  'ether type': payload(x.PAYLOAD.link, 12, TYPES.ether_type),
  '@ll,116,12': { type: TYPES.vlan_id, load: () => x.loadVlanId },
  'ip saddr': payload(x.PAYLOAD.network, 12, TYPES.ipv4_addr, { bridge: 'ether type ip' }),
  'ip daddr': payload(x.PAYLOAD.network, 16, TYPES.ipv4_addr, { bridge: 'ether type ip' }),
  'ip6 saddr': payload(x.PAYLOAD.network, 8, TYPES.ipv6_addr, { bridge: 'ether type ip6' }),
  'ip6 daddr': payload(x.PAYLOAD.network, 24, TYPES.ipv6_addr, { bridge: 'ether type ip6' }),
  'arp saddr ip': payload(x.PAYLOAD.network, 14, TYPES.ipv4_addr, { bridge: 'ether type arp' }),
  'th sport': payload(x.PAYLOAD.transport, 0, TYPES.inet_service),
  'th dport': payload(x.PAYLOAD.transport, 2, TYPES.inet_service),
  'udp dport': payload(x.PAYLOAD.transport, 2, TYPES.inet_service, always('meta l4proto udp')),
  'tcp dport': payload(x.PAYLOAD.transport, 2, TYPES.inet_service, always('meta l4proto tcp')),
  /** VXLAN network identifier, after the UDP header and four bytes of the VXLAN header. */
  '@th,96,24': payload(x.PAYLOAD.transport, 12, TYPES.vni),
  /** Target of neighbour discovery, after 8 bytes of ICMPv6. */
  '@th,64,128': payload(x.PAYLOAD.transport, 8, TYPES.word128),
  'icmpv6 type': payload(x.PAYLOAD.transport, 0, TYPES.icmpv6_type, {
    bridge: 'ether type ip6 meta l4proto ipv6-icmp',
  }),
  'tcp flags': { ...payload(x.PAYLOAD.transport, 13, TYPES.tcp_flag, always('meta l4proto tcp')), bits: true },
  'ct state': connection(x.CT.state, TYPES.ct_state, true),
  'ct status': connection(x.CT.status, TYPES.ct_status, true),
  'ct direction': connection(x.CT.direction, TYPES.ct_dir, false),
  'ct mark': connection(x.CT.mark, TYPES.mark, false),
  'ct zone': connection(x.CT.zone, TYPES.ct_zone, false),
  'rt ip nexthop': { type: TYPES.ipv4_addr, load: (slot) => x.loadRoute(x.RT.nexthop4, slot) },
  'rt ip6 nexthop': { type: TYPES.ipv6_addr, load: (slot) => x.loadRoute(x.RT.nexthop6, slot) },
  'fib daddr type': { type: TYPES.fib_addrtype, load: x.loadAddressKind },
  'fib saddr type': { type: TYPES.fib_addrtype, load: x.loadSourceKind },
  'fib saddr oifname': { type: TYPES.ifname, load: x.loadReplyInterface },
}

/** Statements by their words. If two start with the same words, the longer one must come first. */
const STATEMENTS: readonly (readonly [words: string, compile: (rule: Compiler) => void])[] = [
  ['accept', (rule) => rule.put(x.verdict('accept'))],
  ['drop', (rule) => rule.put(x.verdict('drop'))],
  ['jump', (rule) => rule.put(x.verdict('jump', rule.next()))],
  ['goto', (rule) => rule.put(x.verdict('goto', rule.next()))],
  ['add', (rule) => rule.addToSet(x.DYNSET.add)],
  ['update', (rule) => rule.addToSet(x.DYNSET.update)],
  ['limit rate over', (rule) => rule.put(x.overRate(rule.rate()))],
  ['masquerade', (rule) => rule.put(x.masquerade)],
  ['notrack', (rule) => rule.put(x.notrack)],
  ['reject with tcp reset', (rule) => rule.put(x.rejectWithReset)],
  ['reject with icmp type port-unreachable', (rule) => rule.put(x.rejectUnreachable)],
  ['reject with icmpv6 type port-unreachable', (rule) => rule.put(x.rejectUnreachable6)],
  ['dnat ip to', (rule) => rule.natByMap()],
  ['dnat ip6 to', (rule) => rule.natByMap()],
  ['dnat to numgen inc mod', (rule) => rule.natByNumber(x.nextNumber)],
  ['dnat to jhash meta random mod', (rule) => rule.natByNumber(x.randomNumber)],
  ['dnat to', (rule) => rule.natTo(rule.next())],
  ['snat to', (rule) => rule.natFrom(rule.next())],
  ['ct original zone set', (rule) => rule.putFromMap(x.setConnection(x.CT.zone, 0))],
  [
    'ct mark set ct mark',
    (rule) => rule.put(x.loadConnection(x.CT.mark, 0), rule.bitwise(), x.setConnection(x.CT.mark)),
  ],
  ['meta mark set meta mark', (rule) => rule.put(x.loadMeta(x.META.mark, 0), rule.bitwise(), x.setMeta(x.META.mark))],
  ['ct mark set', (rule) => rule.putFromMap(x.setConnection(x.CT.mark))],
  ['meta mark set ct mark', (rule) => rule.put(x.loadConnection(x.CT.mark, 0), x.setMeta(x.META.mark))],
  [
    'meta priority set',
    (rule) => rule.put(x.immediate(TYPES.classid.parse(rule.next()), 0), x.setMeta(x.META.priority)),
  ],
  ['tcp option maxseg size set rt mtu', (rule) => rule.put(...x.loadSegmentSize, x.lowerSegmentSize)],
  [
    'tcp option maxseg size set',
    (rule) => rule.put(x.immediate(TYPES.inet_service.parse(rule.next()), 0), x.lowerSegmentSize),
  ],
  ['ip saddr set ct original ip daddr', (rule) => rule.put(...x.restoreSource(false))],
  ['ip6 saddr set ct original ip6 daddr', (rule) => rule.put(...x.restoreSource(true))],
  ['fib saddr . iif oif missing', (rule) => rule.put(x.loadIsSymmetric, x.compare(Buffer.alloc(4), false))],
  // nft has no syntax for the matches of iptables.
  ['xt addrtype saddr local', (rule) => rule.put(x.matchLocal('source'))],
  ['xt addrtype daddr local', (rule) => rule.put(x.matchLocal('destination'))],
]

const LONGEST_SELECTOR = 3

/** Initial buffer size. Most rules are shorter. */
const CODE_BYTES = 512

class Compiler {
  readonly #family: RulesFamily
  readonly #text: string
  readonly #tokens: readonly string[]
  #at = 0
  readonly #expressions: x.Expression[] = []
  readonly #sets: AnonymousSet[] = []
  /** Conditions that are known to hold at the current position. */
  readonly #satisfied = new Set<string>()

  constructor(family: RulesFamily, text: string) {
    this.#family = family
    this.#text = text
    this.#tokens = text.match(/"[^"]*"|@(?:th|ll),\d+,\d+|[{},]|[^\s{},"]+/g) ?? []
  }

  compile(): CompiledRule {
    const expressions = this.expressions()
    const writer = new AttributeWriter(CODE_BYTES)
    const setIds: x.SetIdPlace[] = []
    for (const expression of expressions) expression(writer, setIds)
    return { code: Buffer.from(writer.written), setIds, sets: this.#sets }
  }

  expressions(): readonly x.Expression[] {
    while (this.#at < this.#tokens.length) {
      const statement = STATEMENTS.find(([words]) => this.#accepts(words))
      if (statement === undefined) this.#condition()
      else statement[1](this)
    }
    return this.#expressions
  }

  put(...expressions: readonly x.Expression[]): void {
    this.#expressions.push(...expressions)
  }

  next(): string {
    const token = this.#tokens[this.#at]
    assert.ok(token !== undefined, `nftables: a rule ends too early: ${this.#text}`)
    this.#at += 1
    return token
  }

  /** Skips these words if they come next. Returns whether they did. */
  #accepts(words: string): boolean {
    const expected = words.split(' ')
    if (expected.some((word, index) => this.#tokens[this.#at + index] !== word)) return false
    this.#at += expected.length
    return true
  }

  #expect(token: string): void {
    assert.ok(
      this.#accepts(token),
      `nftables: ${token} expected before "${this.#tokens[this.#at] ?? ''}": ${this.#text}`,
    )
  }

  #selector(): readonly [words: string, selector: Selector] {
    for (let count = LONGEST_SELECTOR; count > 0; count -= 1) {
      const words = this.#tokens.slice(this.#at, this.#at + count).join(' ')
      const selector = SELECTORS[words]
      if (selector === undefined) continue
      this.#at += count
      return [words, selector]
    }
    assert.fail(`nftables: "${this.#tokens[this.#at] ?? ''}" is not known: ${this.#text}`)
  }

  #condition(): void {
    const parts = this.#selectors('.')
    const [[words, selector]] = parts
    if (this.#accepts('vmap')) {
      this.put(...loads(parts), x.lookupMap(this.#setName(), 'verdict'))
      return
    }
    if (this.#accepts('and')) {
      this.put(...loads(parts), x.mask(selector.type.parse(this.next())))
      const isUnequal = this.next() === '!='
      this.put(x.compare(selector.type.parse(this.next()), isUnequal))
      return
    }
    const inverted = this.#accepts('!=')
    const token = this.next()
    if (token.startsWith('@')) this.put(...loads(parts), x.lookup(token.slice(1), inverted))
    else if (token === '{') this.put(...loads(parts), x.lookup(this.#anonymousSet(selector.type), inverted))
    else if (selector.bits === true) this.#compareBits(selector, token)
    else if (token.includes('/')) this.#comparePrefix(selector, token, inverted)
    else {
      this.put(...loads(parts), x.compare(selector.type.parse(token), inverted))
      if (!inverted) this.#satisfied.add(`${words} ${token}`)
    }
  }

  /** Parses one selector, or several with `separator` in between, and adds the conditions that they require. */
  #selectors(separator: string): readonly [readonly [string, Selector], ...(readonly [string, Selector])[]] {
    const first = this.#selector()
    const others: (readonly [string, Selector])[] = []
    while (this.#accepts(separator)) others.push(this.#selector())
    for (const [, { needs }] of [first, ...others]) this.#require(needs?.[this.#family])
    return [first, ...others]
  }

  #require(condition: string | undefined): void {
    if (condition === undefined || this.#satisfied.has(condition)) return
    this.put(...new Compiler(this.#family, condition).expressions())
    this.#satisfied.add(condition)
  }

  #setName(): string {
    const token = this.next()
    assert.ok(token.startsWith('@'), `nftables: a named set expected: ${this.#text}`)
    return token.slice(1)
  }

  /** Compares bits. Several values with commas match when any of the bits is set. */
  #compareBits(selector: Selector, first: string): void {
    const bits = selector.type.parse(first)
    while (this.#accepts(',')) {
      for (const [index, byte] of selector.type.parse(this.next()).entries()) bits[index] = (bits[index] ?? 0) | byte
    }
    this.put(selector.load(0, selector.type.bytes), x.mask(bits), x.compare(Buffer.alloc(bits.length), true))
  }

  /**
   * Compares a prefix. As nft does, it loads fewer bytes if the prefix consists of whole bytes, and masks otherwise.
   */
  #comparePrefix({ type, load }: Selector, token: string, inverted: boolean): void {
    const [address = '', length = ''] = token.split('/')
    const value = type.parse(address)
    const bits = Number(length)
    assert.ok(bits >= 0 && bits <= 8 * type.bytes, `nftables: invalid length of a prefix: ${this.#text}`)
    if (bits > 0 && bits % 8 === 0) this.put(load(0, bits / 8), x.compare(value.subarray(0, bits / 8), inverted))
    else {
      const mask = Buffer.from(value.map((_, at) => 0xff_00 >> Math.min(8, Math.max(0, bits - 8 * at))))
      const prefix = Buffer.from(value.map((byte, at) => byte & mask.readUInt8(at)))
      this.put(load(0, type.bytes), x.mask(mask), x.compare(prefix, inverted))
    }
  }

  #anonymousSet(key: DataType): number {
    const elements: [Buffer, undefined][] = []
    do elements.push([key.parse(this.next()), undefined])
    while (this.#accepts(','))
    this.#expect('}')
    return this.#sets.push({ key, value: undefined, elements }) - 1
  }

  #anonymousMap(key: DataType, value: DataType): number {
    const elements: [Buffer, Buffer][] = []
    this.#expect('{')
    do {
      const from = key.parse(this.next())
      this.#expect(':')
      elements.push([from, value.parse(this.next())])
    } while (this.#accepts(','))
    this.#expect('}')
    return this.#sets.push({ key, value, elements }) - 1
  }

  /** Parses `KEY map @name`. The value is loaded into the register at `slot`, which the expression reads. */
  putFromMap(expression: x.Expression, slot = 0): void {
    const parts = this.#selectors('.')
    this.#expect('map')
    this.put(...loads(parts, slot), x.lookupMap(this.#setName(), 'value', slot), expression)
  }

  /** Parses `or MARK` or `and MARK`. */
  bitwise(): x.Expression {
    return (this.next() === 'or' ? x.setBits : x.mask)(TYPES.mark.parse(this.next()))
  }

  /** Parses `N/second burst N packets`. */
  rate(): x.Rate {
    const [count, unit] = this.next().split('/')
    assert.equal(unit, 'second', `nftables: a rate per second expected: ${this.#text}`)
    this.#expect('burst')
    const burst = Number(this.next())
    this.#expect('packets')
    return { perSecond: Number(count), burst }
  }

  /** Parses `@name { KEY }` or `@name { KEY limit rate over RATE }`. */
  addToSet(operation: number): void {
    const set = this.#setName()
    this.#expect('{')
    const parts = this.#selectors('.')
    const rate = this.#accepts('limit rate over') ? this.rate() : undefined
    this.#expect('}')
    this.put(...loads(parts), x.addToSet(operation, set, rate))
  }

  get #address(): DataType {
    return this.#family === 'ip6' ? TYPES.ipv6_addr : TYPES.ipv4_addr
  }

  #nat(portSlot?: number, isPortSeparate = false): x.Expression {
    return x.destinationNat(this.#family === 'ip6', portSlot, isPortSeparate)
  }

  /** Translates the destination to the address and port in a map. */
  natByMap(): void {
    this.putFromMap(this.#nat(slotsOf(this.#address)))
  }

  /** Translates the destination to one of the numbered addresses in an anonymous map. No other rule has such a map. */
  natByNumber(loadNumber: (modulus: number) => readonly x.Expression[]): void {
    this.put(...loadNumber(Number(this.next())))
    this.#expect('map')
    this.put(x.lookupMap(this.#anonymousMap(TYPES.integer, this.#address), 'value'))
    this.#natMappedPort()
  }

  natTo(target: string): void {
    const [, address = '', port] =
      /^\[?(.*?)\]?(?::(\d+))?$/.exec(this.#family === 'ip6' && !target.startsWith('[') ? `[${target}]` : target) ?? []
    this.put(x.immediate(this.#address.parse(address), 0))
    if (port === undefined) this.#natMappedPort()
    else this.put(x.immediate(TYPES.inet_service.parse(port), PORT_SLOT), this.#nat(PORT_SLOT, true))
  }

  natFrom(address: string): void {
    this.put(x.immediate(this.#address.parse(address), 0), x.sourceNat(this.#family === 'ip6'))
  }

  /** Parses `: KEY map @name` after an address. Without it, the packet keeps its port. */
  #natMappedPort(): void {
    if (this.#accepts(':')) this.putFromMap(this.#nat(PORT_SLOT, true), PORT_SLOT)
    else this.put(this.#nat())
  }
}

/** Slot of the port. nft uses the next whole register for it. */
const PORT_SLOT = 4

/** Loads the parts one after the other, each into its own slots. */
function loads(parts: readonly (readonly [string, Selector])[], firstSlot = 0): readonly x.Expression[] {
  let slot = firstSlot
  return parts.map(([, { type, load }]) => {
    const expression = load(slot, type.bytes)
    slot += slotsOf(type)
    return expression
  })
}

/** Maximum number of cached rules per family. Most rules are the same in every namespace. A full cache is cleared. */
const CACHE_LIMIT = 2_048
const caches: Readonly<Record<RulesFamily, Map<string, CompiledRule>>> = {
  ip: new Map(),
  ip6: new Map(),
  inet: new Map(),
  bridge: new Map(),
  arp: new Map(),
}

/**
 * Compiles a rule, or returns it from the cache.
 *
 * @throws AssertionError for a rule with an unknown word
 */
export function compileRule(family: RulesFamily, text: string): CompiledRule {
  const cache = caches[family]
  const known = cache.get(text)
  if (known !== undefined) return known
  const compiled = new Compiler(family, text).compile()
  if (cache.size >= CACHE_LIMIT) cache.clear()
  cache.set(text, compiled)
  return compiled
}
