/**
 * Represents an nftables table as data, and plans the change from one state to another.
 *
 * Rules, declarations and elements use the syntax of nft(8). linux/nftables/ compiles them to the kernel's messages,
 * and supports the part of the language that is used here. Names have the prefix `e_`, because nft reserves many words
 * (`fwd`, `dup` …).
 */

export interface RuleSetObject {
  readonly kind: 'set' | 'map'
  /** Type and flags, such as `type ipv4_addr : verdict`, without a semicolon at the end. */
  readonly declaration: string
  /** Elements by key. The value of a set's element is ''. */
  readonly elements: ReadonlyMap<string, string>
}

export interface RuleChain {
  /** Hook such as `type nat hook output priority -100`. Absent for a chain that is only jumped to. */
  readonly hook?: string
  readonly rules: readonly string[]
}

export type RulesFamily = 'ip' | 'ip6' | 'inet' | 'bridge' | 'arp'

export interface Ruleset {
  readonly family: RulesFamily
  readonly table: string
  readonly sets: ReadonlyMap<string, RuleSetObject>
  readonly chains: ReadonlyMap<string, RuleChain>
}

export const TABLE = 'essaim'

export type RuleCommand =
  /** Removes the table. Does nothing when it does not exist. */
  | { readonly do: 'remove' }
  /** Creates a complete table, which must not exist yet. */
  | { readonly do: 'fill'; readonly ruleset: Ruleset }
  | { readonly do: 'add set'; readonly set: string; readonly kind: RuleSetObject['kind']; readonly declaration: string }
  | { readonly do: 'delete set'; readonly set: string; readonly kind: RuleSetObject['kind'] }
  | {
      readonly do: 'add elements' | 'delete elements'
      readonly set: string
      readonly declaration: string
      readonly elements: readonly SetElement[]
    }
  | { readonly do: 'add chain'; readonly chain: string; readonly hook?: string }
  | { readonly do: 'flush chain' | 'delete chain'; readonly chain: string }
  | { readonly do: 'add rules'; readonly chain: string; readonly rules: readonly string[] }

/** Key and value. The value of a set's element is ''. */
export type SetElement = readonly [key: string, value: string]

/** Commands that change one table. */
export interface TableChange {
  readonly family: Ruleset['family']
  readonly table: string
  readonly commands: readonly RuleCommand[]
}

const sorted = <T>(entries: Iterable<readonly [string, T]>): (readonly [string, T])[] =>
  [...entries].sort(([left], [right]) => (left < right ? -1 : 1))

/**
 * Returns the change that replaces a whole table in a single transaction. Tracked connections stay. But a packet that
 * is inside an old chain at that moment finds its maps empty, so a failed lookup must not lead to a reset.
 */
export function planWhole(ruleset: Ruleset): TableChange {
  return { family: ruleset.family, table: ruleset.table, commands: [{ do: 'remove' }, { do: 'fill', ruleset }] }
}

/**
 * Returns the change that creates a table which does not exist yet. This is faster than `planWhole`, because the kernel
 * frees nothing.
 */
export function planFresh(ruleset: Ruleset): TableChange {
  return { family: ruleset.family, table: ruleset.table, commands: [{ do: 'fill', ruleset }] }
}

/** Returns the change that removes a table, whether or not it exists. */
export function planRemoval(family: Ruleset['family'], table = TABLE): TableChange {
  return { family, table, commands: [{ do: 'remove' }] }
}

interface ElementChanges {
  readonly deletions: readonly RuleCommand[]
  readonly additions: readonly RuleCommand[]
}

/** Returns the elements of `left` that `right` does not have, or has with another value. */
function missingIn(left: ReadonlyMap<string, string>, right: ReadonlyMap<string, string>): readonly SetElement[] {
  const missing: SetElement[] = []
  left.forEach((value, key) => {
    if (right.get(key) !== value) missing.push([key, value])
  })
  return sorted(missing)
}

function elementChanges(set: string, before: RuleSetObject | undefined, after: RuleSetObject): ElementChanges {
  const old = before?.elements ?? new Map<string, string>()
  const { declaration } = after
  const command = (verb: 'add elements' | 'delete elements', elements: readonly SetElement[]): RuleCommand[] =>
    elements.length === 0 ? [] : [{ do: verb, set, declaration, elements }]
  return {
    deletions: command('delete elements', missingIn(old, after.elements)),
    additions: command('add elements', missingIn(after.elements, old)),
  }
}

const sameRules = (left: RuleChain | undefined, right: RuleChain): boolean =>
  left === right ||
  (left !== undefined &&
    left.rules.length === right.rules.length &&
    left.rules.every((rule, index) => rule === right.rules[index]))

/**
 * Returns the entries that differ from the previous ones with the same name, sorted by name. Most entries are still the
 * same object, which is compared quickly.
 */
function differing<T>(
  after: ReadonlyMap<string, T>,
  before: ReadonlyMap<string, T>,
  isSame: (old: T | undefined, object: T) => boolean,
): (readonly [string, T])[] {
  const found: (readonly [string, T])[] = []
  for (const [name, object] of after) {
    const old = before.get(name)
    if (old !== object && !isSame(old, object)) found.push([name, object])
  }
  return sorted(found)
}

const neverSame = (): boolean => false

/** Returns true when a hook or declaration has changed. Such a change needs a new table. */
function needsWhole(before: Ruleset, after: Ruleset): boolean {
  for (const [name, chain] of after.chains) {
    const old = before.chains.get(name)
    if (old !== undefined && old !== chain && old.hook !== chain.hook) return true
  }
  for (const [name, set] of after.sets) {
    const old = before.sets.get(name)
    if (old !== undefined && (old.declaration !== set.declaration || old.kind !== set.kind)) return true
  }
  return false
}

/**
 * Returns the change from `before` to `after` as one transaction, or undefined when they are equal. It contains only
 * the differences. A change of one backend therefore costs the same with ten services as with ten thousand.
 */
export function planChange(before: Ruleset | undefined, after: Ruleset): TableChange | undefined {
  if (before === after) return undefined
  if (before === undefined || needsWhole(before, after)) return planWhole(after)
  const opening: RuleCommand[] = []
  const deletions: RuleCommand[] = []
  const rules: RuleCommand[] = []
  const additions: RuleCommand[] = []
  const closing: RuleCommand[] = []
  for (const [set, object] of differing(after.sets, before.sets, neverSame)) {
    const old = before.sets.get(set)
    if (old === undefined) opening.push({ do: 'add set', set, kind: object.kind, declaration: object.declaration })
    const changes = elementChanges(set, old, object)
    deletions.push(...changes.deletions)
    additions.push(...changes.additions)
  }
  for (const [chain, object] of differing(after.chains, before.chains, sameRules)) {
    if (before.chains.has(chain)) rules.push({ do: 'flush chain', chain })
    else opening.push({ do: 'add chain', chain, ...(object.hook === undefined ? {} : { hook: object.hook }) })
    if (object.rules.length > 0) rules.push({ do: 'add rules', chain, rules: object.rules })
  }
  // All chains are emptied before any is deleted, because they can refer to each other.
  const removed = sorted([...before.chains].filter(([chain]) => !after.chains.has(chain)))
  for (const [chain] of removed) closing.push({ do: 'flush chain', chain })
  // A rule can name a map, and a map can name a chain. So the maps go after the rules, and before the chains.
  for (const [set, { kind }] of sorted([...before.sets].filter(([name]) => !after.sets.has(name))))
    closing.push({ do: 'delete set', set, kind })
  for (const [chain] of removed) closing.push({ do: 'delete chain', chain })
  const commands = [...opening, ...deletions, ...rules, ...additions, ...closing]
  return commands.length === 0 ? undefined : { family: after.family, table: after.table, commands }
}

/** Builds a ruleset from its parts. */
export class RulesetBuilder {
  readonly #family: RulesFamily
  readonly #sets = new Map<string, RuleSetObject>()
  readonly #chains = new Map<string, RuleChain>()

  constructor(family: RulesFamily) {
    this.#family = family
  }

  set(name: string, declaration: string, keys: Iterable<string>): this {
    const elements = new Map<string, string>()
    for (const key of keys) elements.set(key, '')
    this.#sets.set(name, { kind: 'set', declaration, elements })
    return this
  }

  map(name: string, declaration: string, elements: Iterable<readonly [string, string]>): this {
    this.#sets.set(name, { kind: 'map', declaration, elements: new Map(elements) })
    return this
  }

  chain(name: string, rules: readonly string[], hook?: string): this {
    this.#chains.set(name, hook === undefined ? { rules } : { hook, rules })
    return this
  }

  /** Adds a chain that many rulesets share as one object. Comparing it is fast. */
  sharedChain(name: string, chain: RuleChain): this {
    this.#chains.set(name, chain)
    return this
  }

  /** Adds all sets and chains of another table as the same objects. */
  include({ sets, chains }: Pick<Ruleset, 'sets' | 'chains'>): this {
    for (const [name, object] of sets) this.#sets.set(name, object)
    for (const [name, object] of chains) this.#chains.set(name, object)
    return this
  }

  build(): Ruleset {
    return { family: this.#family, table: TABLE, sets: this.#sets, chains: this.#chains }
  }
}
