/**
 * Encodes changes of tables as one batch of netlink messages, which the kernel applies completely or not at all
 * (linux/netfilter/nf_tables.h).
 */
import type { RuleChain, RuleCommand, RuleSetObject, SetElement, TableChange } from '../../model/ruleset.ts'
import { commandText } from '../../model/ruleset-text.ts'
import { AttributeWriter, NLM_F_ACK, NLM_F_APPEND, NLM_F_CREATE, NLM_F_REQUEST } from '../netlink.ts'
import { compileRule, type AnonymousSet } from './compile.ts'
import { ANONYMOUS, big64, writeValue, writeVerdict, type VerdictName } from './expressions.ts'
import {
  bytesOf,
  encodeValue,
  packedTypeOf,
  parseDeclaration,
  userData,
  type DataType,
  type Declaration,
} from './types.ts'

const NFNL_SUBSYS_NFTABLES = 10
export const messageType = (message: number): number => (NFNL_SUBSYS_NFTABLES << 8) | message

const NFNL_MSG_BATCH_BEGIN = 16
const NFNL_MSG_BATCH_END = 17
const NFNL_BATCH_GENID = 1
const NFT_MSG_NEWTABLE = 0
const NFT_MSG_DELTABLE = 2
const NFT_MSG_NEWCHAIN = 3
const NFT_MSG_DELCHAIN = 5
const NFT_MSG_NEWRULE = 6
const NFT_MSG_DELRULE = 8
const NFT_MSG_NEWSET = 9
const NFT_MSG_DELSET = 11
const NFT_MSG_NEWSETELEM = 12
const NFT_MSG_DELSETELEM = 14

/** Name of the table. The number is the same for every kind of object. */
const NFTA_TABLE = 1
const NFTA_TABLE_FLAGS = 2
const NFTA_CHAIN_NAME = 3
const NFTA_CHAIN_HOOK = 4
const NFTA_CHAIN_TYPE = 7
const NFTA_HOOK_NUMBER = 1
const NFTA_HOOK_PRIORITY = 2
const NFTA_RULE_CHAIN = 2
const NFTA_RULE_EXPRESSIONS = 4
const NFTA_SET_NAME = 2
const NFTA_SET_FLAGS = 3
const NFTA_SET_KEY_TYPE = 4
const NFTA_SET_KEY_LEN = 5
const NFTA_SET_DATA_TYPE = 6
const NFTA_SET_DATA_LEN = 7
const NFTA_SET_DESC = 9
const NFTA_SET_ID = 10
const NFTA_SET_TIMEOUT = 11
const NFTA_SET_USERDATA = 13
const NFTA_SET_DESC_SIZE = 1
const NFTA_SET_ELEM_LIST_SET = 2
const NFTA_SET_ELEM_LIST_ELEMENTS = 3
const NFTA_SET_ELEM_LIST_SET_ID = 4
const NFTA_SET_ELEM_KEY = 1
const NFTA_SET_ELEM_DATA = 2
const NFTA_LIST_ELEM = 1

/**
 * With these flags, only the socket that created the table can change or delete it while it is open. The table remains
 * when the socket is closed (Linux 6.9).
 */
const NFT_TABLE_OWNER = 2
const NFT_TABLE_PERSIST = 4

const NFT_SET_ANONYMOUS = 1
const NFT_SET_CONSTANT = 2
const NFT_SET_MAP = 8
const NFT_SET_TIMEOUT = 0x10
/** NFT_SET_EVAL */
export const NFT_SET_DYNAMIC = 0x20
const NFT_DATA_VERDICT = 0xffff_ff00

/** Numbers of the address families and hooks (`enum nf_inet_hooks`, which bridges use as well). */
const FAMILIES = { inet: 1, ip: 2, arp: 3, bridge: 7, ip6: 10 } as const
const HOOKS: Readonly<Record<string, number>> = { prerouting: 0, input: 1, forward: 2, output: 3, postrouting: 4 }
const ARP_HOOKS: typeof HOOKS = { input: 0, output: 1 }

/**
 * Maximum number of elements per message. An attribute has at most 64 KiB, and an element of the plane's sets has at
 * most 100 bytes.
 */
const ELEMENTS_PER_MESSAGE = 500

/** Position of the generation in a batch: after the header, the family and the attribute's header. */
const GENERATION_OFFSET = 24
const BATCH_BYTES = 4_096

/** Sequence number of the batch's first message. Errors with this number concern the whole batch. */
export const WHOLE_BATCH = 1

export interface Transaction {
  readonly data: Buffer
  /** Sequence number of the last command, which the kernel acknowledges. */
  readonly last: number
  /** Returns the command of a message as text. */
  readonly commandOf: (sequence: number) => string
  /** For each map of backends, the positions of its keys in `data`. */
  readonly turns: readonly (readonly number[])[]
}

export interface EncodingOptions {
  /** Only this socket may change the created tables. */
  readonly owned?: boolean
  /** The kernel has no counters for round robin, so the rules choose their backends at random. */
  readonly lacksNumgen?: boolean
}

interface SourceCommand {
  readonly name: string
  readonly command: RuleCommand
}

class Batch {
  readonly turns: number[][] = []
  readonly #writer = new AttributeWriter(BATCH_BYTES)
  /** Commands by sequence number. Numbers 0 and 1 have none: 1 is the start of the batch. */
  readonly #sources: (SourceCommand | undefined)[] = [undefined, undefined]
  #lastStart = 0
  #setId = 0

  constructor() {
    this.#message(
      NFNL_MSG_BATCH_BEGIN,
      0,
      WHOLE_BATCH,
      0,
      (w) => w.attrU32BE(NFNL_BATCH_GENID, 0),
      NFNL_SUBSYS_NFTABLES,
    )
  }

  finish(): Transaction {
    const last = this.#sources.length - 1
    const flags = this.#writer.written.readUInt16LE(this.#lastStart + 6)
    this.#writer.written.writeUInt16LE(flags | NLM_F_ACK, this.#lastStart + 6)
    this.#message(NFNL_MSG_BATCH_END, 0, last + 1, 0, () => undefined, NFNL_SUBSYS_NFTABLES)
    return {
      data: this.#writer.written,
      last,
      turns: this.turns,
      commandOf: (sequence) => formatText(this.#sources[sequence]),
    }
  }

  /** Writes one message with its header (netlink(7), nfnetlink). */
  #message(
    type: number,
    flags: number,
    sequence: number,
    family: number,
    fill: (writer: AttributeWriter) => void,
    resource = 0,
  ): void {
    const start = this.#writer.length
    this.#lastStart = start
    this.#writer
      .u32(0)
      .u16(type)
      .u16(flags | NLM_F_REQUEST)
      .u32(sequence)
      .u32(0)
    this.#writer
      .u8(family)
      .u8(0)
      .u8(resource >> 8)
      .u8(resource & 255)
    fill(this.#writer)
    this.#writer.written.writeUInt32LE(this.#writer.length - start, start)
  }

  put(
    change: TableChange,
    command: RuleCommand,
    message: number,
    flags: number,
    fill: (writer: AttributeWriter) => void,
  ): void {
    const sequence = this.#sources.push({ name: `${change.family} ${change.table}`, command }) - 1
    this.#message(messageType(message), flags, sequence, FAMILIES[change.family], (writer) =>
      fill(writer.attrString(NFTA_TABLE, change.table)),
    )
  }

  nextSetId(): number {
    this.#setId += 1
    return this.#setId
  }
}

const formatText = (place: SourceCommand | undefined): string =>
  place === undefined ? '' : commandText(place.name, place.command)

/** Encodes changes as a batch that the kernel accepts at any generation of the rules. */
export function encodeTransaction(changes: readonly TableChange[], encoding: EncodingOptions = {}): Transaction {
  const batch = new Batch()
  for (const change of changes)
    for (const command of change.commands) new CommandEncoder(batch, change, command, encoding).encode()
  return batch.finish()
}

/**
 * Sets the generation that the rules must have. Otherwise the kernel refuses the batch with ERESTART. 0 accepts any
 * generation.
 */
export function expectGeneration(transaction: Transaction, generation: number): void {
  transaction.data.writeUInt32BE(generation, GENERATION_OFFSET)
}

/**
 * Renumbers each map of backends, so that its first connection goes to the one at `start` modulo their number.
 *
 * The counter of a new or changed rule begins at 0. With equal maps, all clients would send their first connection to
 * the same replica. This changes the encoded batch, so that hundreds of namespaces can still share one plan.
 */
export function beginTurnsAt({ data, turns }: Transaction, start: number): void {
  for (const positions of turns)
    for (let turn = 0; turn < positions.length; turn += 1)
      data.writeUInt32LE(turn, positions[(start + turn) % positions.length])
}

class CommandEncoder {
  readonly #batch: Batch
  readonly #change: TableChange
  readonly #command: RuleCommand
  readonly #encoding: EncodingOptions

  constructor(batch: Batch, change: TableChange, command: RuleCommand, encoding: EncodingOptions) {
    this.#batch = batch
    this.#change = change
    this.#command = command
    this.#encoding = encoding
  }

  #put(message: number, flags: number, fill: (writer: AttributeWriter) => void): void {
    this.#batch.put(this.#change, this.#command, message, flags, fill)
  }

  encode(): void {
    const command = this.#command
    switch (command.do) {
      case 'remove':
        this.#put(NFT_MSG_NEWTABLE, NLM_F_CREATE, () => undefined)
        this.#put(NFT_MSG_DELTABLE, 0, () => undefined)
        return
      case 'fill':
        this.#fill(command.ruleset)
        return
      case 'add set':
        this.#addSet(command.set, command.declaration)
        return
      case 'delete set':
        this.#put(NFT_MSG_DELSET, 0, (w) => w.attrString(NFTA_SET_NAME, command.set))
        return
      case 'add elements':
        this.#elements(NFT_MSG_NEWSETELEM, command.set, command.declaration, command.elements)
        return
      case 'delete elements':
        this.#elements(NFT_MSG_DELSETELEM, command.set, command.declaration, command.elements)
        return
      case 'add chain':
        this.#addChain(command.chain, command.hook)
        return
      case 'flush chain':
        this.#put(NFT_MSG_DELRULE, 0, (w) => w.attrString(NFTA_RULE_CHAIN, command.chain))
        return
      case 'delete chain':
        this.#put(NFT_MSG_DELCHAIN, 0, (w) => w.attrString(NFTA_CHAIN_NAME, command.chain))
        return
      case 'add rules':
        for (const rule of command.rules) this.#addRule(command.chain, rule)
    }
  }

  /**
   * The order matters. Chains without a hook come before the maps that refer to them, and sets come before the rules.
   */
  #fill({
    sets,
    chains,
  }: {
    readonly sets: ReadonlyMap<string, RuleSetObject>
    readonly chains: ReadonlyMap<string, RuleChain>
  }): void {
    this.#put(NFT_MSG_NEWTABLE, NLM_F_CREATE, (w) => {
      if (this.#encoding.owned === true) w.attrU32BE(NFTA_TABLE_FLAGS, NFT_TABLE_OWNER | NFT_TABLE_PERSIST)
    })
    for (const [chain, { hook }] of chains) if (hook === undefined) this.#addChain(chain, undefined)
    for (const [set, { declaration, elements }] of sets) {
      this.#addSet(set, declaration)
      this.#elements(NFT_MSG_NEWSETELEM, set, declaration, [...elements])
    }
    for (const [chain, { hook }] of chains) if (hook !== undefined) this.#addChain(chain, hook)
    for (const [chain, { rules }] of chains) for (const rule of rules) this.#addRule(chain, rule)
  }

  /**
   * Adds a chain.
   *
   * @param hook for example `type nat hook output priority -100`; undefined for a chain that is only jumped to
   */
  #addChain(chain: string, hook: string | undefined): void {
    const [, type = '', , at = '', , priority = ''] = hook?.split(' ') ?? []
    const hooks = this.#change.family === 'arp' ? ARP_HOOKS : HOOKS
    this.#put(NFT_MSG_NEWCHAIN, NLM_F_CREATE, (writer) => {
      writer.attrString(NFTA_CHAIN_NAME, chain)
      if (hook === undefined) return
      writer.attrString(NFTA_CHAIN_TYPE, type)
      writer.nest(NFTA_CHAIN_HOOK, (place) =>
        place.attrU32BE(NFTA_HOOK_NUMBER, hooks[at] ?? -1).attrU32BE(NFTA_HOOK_PRIORITY, Number(priority)),
      )
    })
  }

  #addSet(name: string, declaration: string): void {
    const { key, value, userData, timeoutMs, isDynamic = false } = parseDeclaration(declaration)
    this.#put(NFT_MSG_NEWSET, NLM_F_CREATE, (w) => {
      w.attrString(NFTA_SET_NAME, name)
      writeTypes(
        w,
        (value === undefined ? 0 : NFT_SET_MAP) |
          (timeoutMs === undefined ? 0 : NFT_SET_TIMEOUT) |
          (isDynamic ? NFT_SET_DYNAMIC : 0),
        key,
        value,
      )
      if (timeoutMs !== undefined) w.attr(NFTA_SET_TIMEOUT, big64(timeoutMs))
      w.attrU32BE(NFTA_SET_ID, this.#batch.nextSetId()).attr(NFTA_SET_USERDATA, userData)
    })
  }

  #elements(message: number, set: string, declaration: string, elements: readonly SetElement[]): void {
    const { key, value } = parseDeclaration(declaration)
    const flags = message === NFT_MSG_NEWSETELEM ? NLM_F_CREATE : 0
    for (let start = 0; start < elements.length; start += ELEMENTS_PER_MESSAGE) {
      this.#put(message, flags, (writer) => {
        writer.attrString(NFTA_SET_ELEM_LIST_SET, set).nest(NFTA_SET_ELEM_LIST_ELEMENTS, (list) => {
          for (const [from, to] of elements.slice(start, start + ELEMENTS_PER_MESSAGE)) {
            list.nest(NFTA_LIST_ELEM, (element) => {
              writeValue(element, NFTA_SET_ELEM_KEY, encodeValue(key, from))
              if (value === 'verdict') element.nest(NFTA_SET_ELEM_DATA, (data) => writeVerdictText(data, to))
              else if (value !== undefined) writeValue(element, NFTA_SET_ELEM_DATA, encodeValue(value, to))
            })
          }
        })
      })
    }
  }

  #addRule(chain: string, rule: string): void {
    const text = this.#encoding.lacksNumgen === true ? rule.replace('numgen inc', 'jhash meta random') : rule
    const { code, setIds, sets } = compileRule(this.#change.family, text)
    const ids = sets.map((set) => this.#addAnonymous(set))
    this.#put(NFT_MSG_NEWRULE, NLM_F_CREATE | NLM_F_APPEND, (writer) => {
      writer.attrString(NFTA_RULE_CHAIN, chain).nest(NFTA_RULE_EXPRESSIONS, (list) => {
        const start = list.length
        list.bytes(code)
        for (const { offset, set } of setIds) list.written.writeUInt32BE(ids[set] ?? 0, start + offset)
      })
    })
  }

  /** Adds an anonymous set for a rule. The kernel uses its size to choose the best data structure. */
  #addAnonymous({ key, value, elements }: AnonymousSet): number {
    const id = this.#batch.nextSetId()
    const name = ANONYMOUS[value === undefined ? 'set' : 'map']
    const values = value === undefined ? undefined : [value]
    const keyPositions: number[] = []
    if (value !== undefined) this.#batch.turns.push(keyPositions)
    this.#put(NFT_MSG_NEWSET, NLM_F_CREATE, (w) => {
      w.attrString(NFTA_SET_NAME, name)
      writeTypes(w, NFT_SET_ANONYMOUS | NFT_SET_CONSTANT | (value === undefined ? 0 : NFT_SET_MAP), [key], values)
      w.attrU32BE(NFTA_SET_ID, id)
        .attr(NFTA_SET_USERDATA, userData([key], values))
        .nest(NFTA_SET_DESC, (description) => description.attrU32BE(NFTA_SET_DESC_SIZE, elements.length))
    })
    for (let start = 0; start < elements.length; start += ELEMENTS_PER_MESSAGE) {
      this.#put(NFT_MSG_NEWSETELEM, NLM_F_CREATE, (w) => {
        w.attrString(NFTA_SET_ELEM_LIST_SET, name)
          .attrU32BE(NFTA_SET_ELEM_LIST_SET_ID, id)
          .nest(NFTA_SET_ELEM_LIST_ELEMENTS, (list) => {
            for (const [from, to] of elements.slice(start, start + ELEMENTS_PER_MESSAGE)) {
              list.nest(NFTA_LIST_ELEM, (element) => {
                writeValue(element, NFTA_SET_ELEM_KEY, from)
                keyPositions.push(element.length - from.length)
                if (to !== undefined) writeValue(element, NFTA_SET_ELEM_DATA, to)
              })
            }
          })
      })
    }
    return id
  }
}

function writeTypes(
  writer: AttributeWriter,
  flags: number,
  key: readonly DataType[],
  value: Declaration['value'],
): void {
  writer
    .attrU32BE(NFTA_SET_FLAGS, flags)
    .attrU32BE(NFTA_SET_KEY_TYPE, packedTypeOf(key))
    .attrU32BE(NFTA_SET_KEY_LEN, bytesOf(key))
  if (value === 'verdict') writer.attrU32BE(NFTA_SET_DATA_TYPE, NFT_DATA_VERDICT).attrU32BE(NFTA_SET_DATA_LEN, 0)
  else if (value !== undefined)
    writer.attrU32BE(NFTA_SET_DATA_TYPE, packedTypeOf(value)).attrU32BE(NFTA_SET_DATA_LEN, bytesOf(value))
}

/** Writes a verdict such as `goto chain` or `accept`. */
function writeVerdictText(writer: AttributeWriter, text: string): void {
  const [word = '', chain] = text.split(' ')
  writeVerdict(writer, word as VerdictName, chain)
}
