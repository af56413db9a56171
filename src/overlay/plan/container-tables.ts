/**
 * Plans the tables of containers.
 *
 * Most changes of the cluster concern only load balancing, which is the same for all containers on the same networks.
 * Such a change is planned once for all of them, without building their whole tables.
 */
import { planChange, planFresh, planRemoval, type TableChange } from '../model/ruleset.ts'
import {
  balancingRuleset,
  containerRuleset,
  containerRuleset6,
  hasBalancing,
  type Balancing,
  type ContainerRulesInput,
  type RulesVip,
} from '../rules/container.ts'
import { IPV4, IPV6 } from '../rules/words.ts'
import { guardOf } from './guard.ts'
import { endpointAddresses, neighbourLimitOf, type Model, type SandboxRecord } from './model.ts'
import { listDeadAddresses6, rulesIngress } from './rules-input.ts'
import { isSameData } from './same-data.ts'
import { VipTable } from './vips.ts'

const FAMILIES = ['ip', 'ip6'] as const
type Family = (typeof FAMILIES)[number]

const RULESETS = { ip: containerRuleset, ip6: containerRuleset6 }
const WORDS = { ip: IPV4, ip6: IPV6 }

interface Table {
  readonly own: Omit<ContainerRulesInput, keyof Balancing>
  readonly balancing: Balancing
}

/** Everything that decides the tables of a container. A family that needs no table is undefined. */
export type ContainerTables = Readonly<Record<Family, Table | undefined>>

/**
 * The tables in a namespace. `fresh`: the namespace is new. `unknown`: tables may exist, and are replaced completely.
 */
export type KnownTables = ContainerTables | 'fresh' | 'unknown'

export const NO_TABLES: ContainerTables = { ip: undefined, ip6: undefined }

export const hasTables = (known: KnownTables): boolean =>
  typeof known === 'object' && FAMILIES.some((family) => known[family] !== undefined)

/** Maximum number of combinations of networks whose balancing is remembered. Above it, all are forgotten. */
const SHARED_LIMIT = 1_024

export class ContainerTablePlanner {
  readonly #vips = new VipTable()
  /** The newest balancing of each combination of networks. */
  readonly #shared = new Map<string, Readonly<Record<Family, Balancing>>>()
  /** Planned changes, by the balancing before and after. */
  readonly #changes = new WeakMap<Balancing, WeakMap<Balancing, TableChange | undefined>>()

  /** Returns the tables that a container must have. */
  describe(model: Model, record: SandboxRecord): ContainerTables {
    const shared = this.#shareBalancing(model, record)
    const ingress = rulesIngress(model, record)
    const own = { dns: record.resolver, ingress, neighbourTableSize: neighbourLimitOf(model, record, 'ip') }
    const own6 = { dns: undefined, ingress: undefined, neighbourTableSize: neighbourLimitOf(model, record, 'ip6') }
    return {
      ip: unlessEmpty({ own, balancing: withoutOwnAddresses(shared.ip, record) }),
      ip6: unlessEmpty({ own: own6, balancing: withoutOwnAddresses(shared.ip6, record) }),
    }
  }

  /** Returns the changes from one state of a container's tables to another. */
  plan(known: KnownTables, after: ContainerTables): readonly TableChange[] {
    return FAMILIES.map((family) => this.#planTable(family, known, after[family])).filter((each) => each !== undefined)
  }

  #planTable(family: Family, known: KnownTables, after: Table | undefined): TableChange | undefined {
    const before = typeof known === 'object' ? known[family] : undefined
    if (before && after && differsOnlyInBalancing(before, after))
      return this.#planBalancing(family, before.balancing, after.balancing)
    const build = (table: Table | undefined) => table && RULESETS[family]({ ...table.own, ...table.balancing })
    const ruleset = build(after)
    if (ruleset !== undefined) return known === 'fresh' ? planFresh(ruleset) : planChange(build(before), ruleset)
    // An IPv6 table of an earlier process has no effect in a container without IPv6, and the kernel may not support it.
    const mayExist = before !== undefined || (known === 'unknown' && family === 'ip')
    return mayExist ? planRemoval(family) : undefined
  }

  #planBalancing(family: Family, before: Balancing, after: Balancing): TableChange | undefined {
    if (before === after) return undefined
    const planned = this.#changes.get(before) ?? new WeakMap<Balancing, TableChange | undefined>()
    if (!planned.has(after)) {
      planned.set(after, planChange(balancingRuleset(before, WORDS[family]), balancingRuleset(after, WORDS[family])))
      this.#changes.set(before, planned)
    }
    return planned.get(after)
  }

  /** Returns the same objects for all containers on the same networks, until their content changes. */
  #shareBalancing(model: Model, { endpoints }: SandboxRecord): Readonly<Record<Family, Balancing>> {
    // Containers cannot call each other on the ingress network.
    const calling = endpoints.filter(({ ingress }) => !ingress)
    const overlayIds = calling.filter(({ driver }) => driver === 'overlay').map(({ networkId }) => networkId)
    const balancedIds = calling.map(({ networkId }) => networkId)
    const overlays = (model.cluster?.networks ?? []).filter(({ id }) => overlayIds.includes(id))
    const { vips, vips6 } = this.#vips.of(model.cluster, balancedIds, guardOf(model))
    const desired = {
      ip: { vips, dead: overlayIds.flatMap((id) => model.dead.get(id) ?? []) },
      ip6: { vips: vips6, dead: overlays.flatMap((network) => listDeadAddresses6(model, network)) },
    }
    const key = endpoints.map(({ networkId }) => networkId).join(' ')
    const known = this.#shared.get(key)
    if (known !== undefined && isSameData(known, desired)) return known
    if (this.#shared.size >= SHARED_LIMIT) this.#shared.clear()
    this.#shared.set(key, desired)
    return desired
  }
}

/** A container always reaches itself, also before the managers know that it runs, and while it stops. */
function withoutOwnAddresses(balancing: Balancing, { endpoints }: SandboxRecord): Balancing {
  const isOwn = ({ address, isSlotAddress }: RulesVip): boolean =>
    isSlotAddress === true && endpoints.flatMap(endpointAddresses).includes(address)
  return balancing.vips.some(isOwn) ? { ...balancing, vips: balancing.vips.filter((vip) => !isOwn(vip)) } : balancing
}

const isBalancing = (table: Table): boolean => hasBalancing(table.own, table.balancing)

const differsOnlyInBalancing = (before: Table, after: Table): boolean =>
  isBalancing(before) && isBalancing(after) && isSameData(before.own, after.own)

const unlessEmpty = (table: Table): Table | undefined =>
  isBalancing(table) || table.own.neighbourTableSize !== undefined ? table : undefined
