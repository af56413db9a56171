/** Provides the VIPs that a container sees. The rules of each VIP are created once and shared by all containers. */
import type { ClusterNetworkState } from '../contract.ts'
import { pairedAddress, pairOf, type SubnetPair } from '../../shared/ipam/ipv6.ts'
import { balanceRules } from '../rules/balance.ts'
import type { RulesVip } from '../rules/container.ts'
import { RecordSet } from './record-set.ts'
import { backendsOf, endpointsByAddress, endpointsByNetwork, type Endpoints } from './network-endpoints.ts'
import { isSameData } from './same-data.ts'

/** VIPs for IPv4, and for IPv6 where the network has it. */
interface Vips {
  readonly vips: readonly RulesVip[]
  readonly vips6: readonly RulesVip[]
}

/** An address whose new connections go to one of the backends. Without backends, they are refused. */
interface Target extends Omit<RulesVip, 'chain'> {
  readonly networkId: string
  readonly backends: readonly string[]
}

interface VipRules {
  readonly target: Target
  readonly vip: RulesVip
  readonly vip6: RulesVip | undefined
}

type RulesByVip = RecordSet<
  { networkId: string; virtualAddress: string; known: VipRules },
  'networkId' | 'virtualAddress'
>

const NO_VIPS: Vips = { vips: [], vips6: [] }

const byAddress = (left: RulesVip, right: RulesVip): number => (left.address < right.address ? -1 : 1)

export class VipTable {
  #cluster: ClusterNetworkState | undefined
  #byNetwork = new Map<string, Vips>()
  /** Cached results of `of` for the current state, so that containers on the same networks share one list. */
  readonly #lists = new Map<string, Vips>()
  /** Rules by VIP. They are kept while the backends do not change, so that equal rules are the same object. */
  #rules: RulesByVip = new RecordSet(['networkId', 'virtualAddress'])

  /** Returns the VIPs of these networks, in the order of the networks and then by address. */
  of(cluster: ClusterNetworkState | undefined, networkIds: readonly string[]): Vips {
    if (cluster === undefined) return NO_VIPS
    if (cluster !== this.#cluster) this.#rebuild(cluster)
    const name = networkIds.join(' ')
    const known = this.#lists.get(name)
    if (known !== undefined) return known
    const all = networkIds.flatMap((id) => this.#byNetwork.get(id) ?? [])
    const list = { vips: all.flatMap(({ vips }) => vips), vips6: all.flatMap(({ vips6 }) => vips6) }
    this.#lists.set(name, list)
    return list
  }

  #rebuild(cluster: ClusterNetworkState): void {
    const endpoints = endpointsByNetwork(cluster)
    const pairs = new Map(
      [...cluster.networks, ...(cluster.templates ?? [])].map((network) => [
        network.id,
        network.ipv6 ? pairOf(network.subnets) : undefined,
      ]),
    )
    const found = new Map<string, VipRules[]>()
    const rules: RulesByVip = new RecordSet(['networkId', 'virtualAddress'])
    const targets = cluster.services.flatMap((service) => listTargets(service, endpoints.get(service.networkId)))
    for (const target of targets) {
      const { networkId, address: virtualAddress } = target
      const before = this.#rules.get({ networkId, virtualAddress })?.known
      const known = before && isSameData(before.target, target) ? before : vipRules(target, pairs.get(networkId))
      rules.add({ networkId, virtualAddress, known })
      const others = found.get(networkId)
      if (others === undefined) found.set(networkId, [known])
      else others.push(known)
    }
    this.#byNetwork = new Map(
      [...found].map(([id, each]) => [
        id,
        {
          vips: each.map(({ vip }) => vip).sort(byAddress),
          vips6: each.flatMap(({ vip6 }) => vip6 ?? []).sort(byAddress),
        },
      ]),
    )
    this.#cluster = cluster
    this.#lists.clear()
    this.#rules = rules
  }
}

/** Returns the service's VIP, and the addresses of its slots at which no replica takes new connections. */
function listTargets(service: ClusterNetworkState['services'][number], endpoints: Endpoints = []): readonly Target[] {
  const { mode, virtualAddress = '', serviceId, networkId, slotAddresses = [] } = service
  const backends = backendsOf(endpoints).get(serviceId) ?? []
  const targets: Target[] = []
  if (mode === 'vip' && virtualAddress !== '') targets.push({ networkId, address: virtualAddress, backends })
  for (const { address, leadsToService } of slotAddresses) {
    const replica = endpointsByAddress(endpoints).get(address)
    // A replica that is not ready may need the calls of its peers to become so.
    if (replica?.serving === true || replica?.isRunning === true) continue
    const substitutes = leadsToService ? backends : []
    const isVacant = replica === undefined || replica.isIdle === true
    if (isVacant || substitutes.length > 0)
      targets.push({ networkId, address, backends: substitutes, isSlotAddress: true })
  }
  return targets
}

function vipRules(target: Target, pair: SubnetPair | undefined): VipRules {
  const { address, backends, isSlotAddress } = target
  const vip = { address, chain: { rules: balanceRules(backends) }, ...(isSlotAddress && { isSlotAddress }) }
  if (pair === undefined) return { target, vip, vip6: undefined }
  const paired = (each: string): string => pairedAddress(pair.subnet, pair.subnet6, each) ?? each
  const vip6 = { ...vip, address: paired(address), chain: { rules: balanceRules(backends.map(paired)) } }
  return { target, vip, vip6 }
}
