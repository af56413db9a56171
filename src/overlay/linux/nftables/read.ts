/**
 * Reads the kernel's nftables: the generation, the tables that drop forwarded packets, and a table as text that can be
 * compared.
 */
import { EssaimError } from '../../../shared/base/errors.ts'
import type { RecentSender } from '../../model/steps.ts'
import { macText, NO_BYTES } from '../addresses.ts'
import {
  attributeString,
  MessageWriter,
  NLM_F_ACK,
  NLM_F_DUMP,
  parseAttributes,
  parseList,
  type Attributes,
  type NetlinkSocket,
} from '../netlink.ts'
import { messageType, NFT_SET_DYNAMIC } from './transaction.ts'

const NFT_MSG_NEWCHAIN = 3
const NFT_MSG_GETCHAIN = 4
const NFT_MSG_NEWRULE = 6
const NFT_MSG_GETRULE = 7
const NFT_MSG_NEWSET = 9
const NFT_MSG_GETSET = 10
const NFT_MSG_NEWSETELEM = 12
const NFT_MSG_GETSETELEM = 13
const NFT_MSG_NEWGEN = 15
const NFT_MSG_GETGEN = 16

const NFTA_TABLE = 1
const NFTA_CHAIN_NAME = 3
const NFTA_CHAIN_HOOK = 4
const NFTA_CHAIN_POLICY = 5
const NFTA_CHAIN_TYPE = 7
const NFTA_HOOK_NUMBER = 1
const NFTA_RULE_CHAIN = 2
const NFTA_RULE_EXPRESSIONS = 4
const NFTA_SET_NAME = 2
const NFTA_SET_FLAGS = 3
const NFTA_SET_KEY_LEN = 5
const NFTA_SET_DATA_LEN = 7
const NFTA_SET_ELEM_LIST_ELEMENTS = 3
const NFTA_SET_ELEM_KEY = 1
const NFTA_SET_ELEM_DATA = 2
const NFTA_SET_ELEM_EXPIRATION = 5
const NFTA_DATA_VALUE = 1
const IFNAMSIZ = 16
const ETH_ALEN = 6
const NFTA_EXPR_NAME = 1
const NFTA_EXPR_DATA = 2
const NFTA_LOOKUP_SET = 1
const NFTA_TARGET_NAME = 1
const NFTA_IMMEDIATE_DATA = 2
const NFTA_DATA_VERDICT = 2
const NFTA_VERDICT_CODE = 1
const NFTA_GEN_ID = 1

const NF_INET_FORWARD = 2
const NF_DROP = 0
/** nft's names of address families. Families without a forward hook are left out. */
const FAMILY_NAMES: Readonly<Record<number, string>> = { 1: 'inet', 2: 'ip', 7: 'bridge', 10: 'ip6' }
export const FAMILY_NUMBERS = { inet: 1, ip: 2, arp: 3, bridge: 7, ip6: 10 } as const

/** Returns the number of transactions that have changed the namespace's nftables. */
export function rulesGeneration(socket: NetlinkSocket): number {
  let generation = 0
  const message = request(NFT_MSG_GETGEN, NLM_F_ACK, 0)
  socket.query(message, 'generation of the rules', (type, payload) => {
    if (type === messageType(NFT_MSG_NEWGEN)) generation = attributesOf(payload).get(NFTA_GEN_ID)?.readUInt32BE(0) ?? 0
  })
  return generation
}

const request = (message: number, flags: number, family: number): MessageWriter =>
  new MessageWriter(messageType(message), flags).u8(family).u8(0).u16(0)

/** Returns the attributes, which follow the family. */
const attributesOf = (payload: Buffer): Attributes => parseAttributes(payload.subarray(4))

/** Returns the tables (`inet filter`) with a forward chain that drops the rest, by its policy or by a rule. */
export function tablesThatDropForwarded(socket: NetlinkSocket): readonly string[] {
  const dropping = listForwardChains(socket).filter(
    (chain) => chain.policy === NF_DROP || hasDroppingRule(socket, chain),
  )
  return [...new Set(dropping.map(({ family, table }) => `${FAMILY_NAMES[family] ?? ''} ${table}`))]
}

interface ForwardChain {
  readonly family: number
  readonly table: string
  readonly name: string
  readonly policy: number | undefined
}

function listForwardChains(socket: NetlinkSocket): readonly ForwardChain[] {
  const chains: ForwardChain[] = []
  socket.query(request(NFT_MSG_GETCHAIN, NLM_F_DUMP, 0), 'list chains', (type, payload) => {
    if (type !== messageType(NFT_MSG_NEWCHAIN)) return
    const family = payload.readUInt8(0)
    const chain = attributesOf(payload)
    const hook = parseAttributes(chain.get(NFTA_CHAIN_HOOK) ?? NO_BYTES).get(NFTA_HOOK_NUMBER)
    if (FAMILY_NAMES[family] === undefined || hook?.readUInt32BE(0) !== NF_INET_FORWARD) return
    const table = attributeString(chain.get(NFTA_TABLE))
    const name = attributeString(chain.get(NFTA_CHAIN_NAME))
    chains.push({ family, table, name, policy: chain.get(NFTA_CHAIN_POLICY)?.readUInt32BE(0) })
  })
  return chains
}

/** Returns whether a rule of the chain drops or rejects without a condition. */
function hasDroppingRule(socket: NetlinkSocket, { family, table, name }: ForwardChain): boolean {
  const rules: (readonly Buffer[])[] = []
  const message = request(NFT_MSG_GETRULE, NLM_F_DUMP, family)
    .attrString(NFTA_TABLE, table)
    .attrString(NFTA_RULE_CHAIN, name)
  socket.query(message, `list ${name}`, (type, payload) => {
    if (type !== messageType(NFT_MSG_NEWRULE)) return
    const expressions = parseList(attributesOf(payload).get(NFTA_RULE_EXPRESSIONS))
    rules.push(expressions.map((each) => Buffer.from(each)))
  })
  return rules.some((expressions) => {
    const first = expressions.map((each) => parseAttributes(each)).find((each) => nameOf(each) !== 'counter')
    return first !== undefined && isDrop(first)
  })
}

const nameOf = (expression: Attributes): string => attributeString(expression.get(NFTA_EXPR_NAME))

function isDrop(expression: Attributes): boolean {
  const nested = (attributes: Attributes, type: number): Attributes => parseAttributes(attributes.get(type) ?? NO_BYTES)
  const data = nested(expression, NFTA_EXPR_DATA)
  switch (nameOf(expression)) {
    case 'reject':
      return true
    // iptables-nft writes its extensions in this form.
    case 'target':
      return attributeString(data.get(NFTA_TARGET_NAME)) === 'REJECT'
    case 'immediate':
      return (
        nested(nested(data, NFTA_IMMEDIATE_DATA), NFTA_DATA_VERDICT).get(NFTA_VERDICT_CODE)?.readUInt32BE(0) === NF_DROP
      )
    default:
      return false
  }
}

/**
 * Returns one line for each chain, set, element and rule of a table, sorted. Leaves out values that differ each time
 * the same table is written: handles, the numbers of anonymous sets, and the order of backends. Returns no lines when
 * the table does not exist.
 */
export function describeTable(socket: NetlinkSocket, family: number, table: string): readonly string[] {
  try {
    return tableLines(socket, family, table)
  } catch (thrown) {
    if (thrown instanceof EssaimError && thrown.facts.errno === 'ENOENT') return []
    throw thrown
  }
}

function tableLines(socket: NetlinkSocket, family: number, table: string): readonly string[] {
  const lines: string[] = []
  const sets: string[] = []
  const visitAll = (get: number, response: number, visit: (attributes: Attributes) => void): void => {
    socket.query(request(get, NLM_F_DUMP, family).attrString(NFTA_TABLE, table), `list ${table}`, (type, payload) => {
      const attributes = type === messageType(response) ? attributesOf(payload) : undefined
      if (attributes !== undefined && attributeString(attributes.get(NFTA_TABLE)) === table) visit(attributes)
    })
  }
  visitAll(NFT_MSG_GETCHAIN, NFT_MSG_NEWCHAIN, (chain) => {
    const shape = [NFTA_CHAIN_TYPE, NFTA_CHAIN_HOOK, NFTA_CHAIN_POLICY].map((each) => formatHex(chain.get(each)))
    lines.push(`chain ${attributeString(chain.get(NFTA_CHAIN_NAME))} ${shape.join(' ')}`)
  })
  visitAll(NFT_MSG_GETSET, NFT_MSG_NEWSET, (set) => {
    const name = attributeString(set.get(NFTA_SET_NAME))
    // The elements of a dynamic set change with the traffic.
    if (((set.get(NFTA_SET_FLAGS)?.readUInt32BE(0) ?? 0) & NFT_SET_DYNAMIC) === 0) sets.push(name)
    lines.push(
      `set ${stableName(name)} ${[NFTA_SET_FLAGS, NFTA_SET_KEY_LEN, NFTA_SET_DATA_LEN].map((each) => formatHex(set.get(each))).join(' ')}`,
    )
  })
  lines.push(...sets.flatMap((set) => elementLines(socket, family, table, set)))
  const rules = new Map<string, string[]>()
  visitAll(NFT_MSG_GETRULE, NFT_MSG_NEWRULE, (rule) => {
    const chain = attributeString(rule.get(NFTA_RULE_CHAIN))
    const earlier = rules.get(chain) ?? []
    if (earlier.length === 0) rules.set(chain, earlier)
    earlier.push(
      `rule ${chain} ${String(earlier.length).padStart(4, '0')} ${parseList(rule.get(NFTA_RULE_EXPRESSIONS)).map(expressionText).join('; ')}`,
    )
  })
  return [...lines, ...[...rules.values()].flat()].sort()
}

function elementLines(socket: NetlinkSocket, family: number, table: string, set: string): readonly string[] {
  const name = stableName(set)
  return readElements(socket, family, table, set).map((element) => {
    const lasting = name === '__map' ? parseAttributes(element).get(NFTA_SET_ELEM_DATA) : element
    return `element ${name} ${formatHex(lasting)}`
  })
}

/** Reads a set of the type `ifname . ether_addr` that has a timeout. Returns nothing if the set does not exist. */
export function listSenders(
  socket: NetlinkSocket,
  family: number,
  table: string,
  set: string,
): readonly RecentSender[] {
  try {
    return readElements(socket, family, table, set).map(parseSender)
  } catch (thrown) {
    if (thrown instanceof EssaimError && thrown.facts.errno === 'ENOENT') return []
    throw thrown
  }
}

function parseSender(element: Buffer): RecentSender {
  const attributes = parseAttributes(element)
  const key = parseAttributes(attributes.get(NFTA_SET_ELEM_KEY) ?? NO_BYTES).get(NFTA_DATA_VALUE) ?? NO_BYTES
  return {
    bridge: key.toString('latin1', 0, key.indexOf(0)),
    macAddress: macText(key.subarray(IFNAMSIZ, IFNAMSIZ + ETH_ALEN)),
    expiresInMs: Number(attributes.get(NFTA_SET_ELEM_EXPIRATION)?.readBigUInt64BE(0) ?? 0),
  }
}

function readElements(socket: NetlinkSocket, family: number, table: string, set: string): readonly Buffer[] {
  const elements: Buffer[] = []
  const message = request(NFT_MSG_GETSETELEM, NLM_F_DUMP, family)
    .attrString(NFTA_TABLE, table)
    .attrString(NFTA_SET_NAME, set)
  socket.query(message, `list ${set}`, (type, payload) => {
    if (type !== messageType(NFT_MSG_NEWSETELEM)) return
    for (const element of parseList(attributesOf(payload).get(NFTA_SET_ELEM_LIST_ELEMENTS)))
      elements.push(Buffer.from(element))
  })
  return elements
}

/** Returns the keys of a set's elements, or undefined when the set does not exist. */
export function readSetKeys(
  socket: NetlinkSocket,
  family: number,
  table: string,
  set: string,
): readonly Buffer[] | undefined {
  try {
    return readElements(socket, family, table, set).flatMap((element) =>
      parseList(parseAttributes(element).get(NFTA_SET_ELEM_KEY)),
    )
  } catch (thrown) {
    if (thrown instanceof EssaimError && thrown.facts.errno === 'ENOENT') return undefined
    throw thrown
  }
}

/** Removes the number from the name of an anonymous set. */
const stableName = (set: string): string => set.replace(/^__(set|map)\d+$/, '__$1')

const formatHex = (data: Buffer | undefined): string => data?.toString('hex') ?? '-'

function expressionText(expression: Buffer): string {
  const attributes = parseAttributes(expression)
  const name = nameOf(attributes)
  const data = attributes.get(NFTA_EXPR_DATA)
  if (name !== 'lookup' || data === undefined) return `${name} ${formatHex(data)}`
  const parts = [...parseAttributes(data)].map(([type, value]) =>
    type === NFTA_LOOKUP_SET ? stableName(attributeString(value)) : formatHex(value),
  )
  return `${name} ${parts.join(' ')}`
}
