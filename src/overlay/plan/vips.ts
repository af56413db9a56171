/** Provides the VIPs that a container sees. The rules of each VIP are created once and shared by all containers. */
import { networkFailed, type ClusterNetworkState, type NetworkDefinition } from '../contract.ts'
import { addressPart } from '../../shared/ipam/cidr.ts'
import { pairedAddress, pairOf, type SubnetPair } from '../../shared/ipam/ipv6.ts'
import { balanceRules } from '../rules/balance.ts'
import type { RulesVip } from '../rules/container.ts'
import { backendsOf, endpointsAt, endpointsOn, groupServices, type Endpoints, type Services } from './cluster-groups.ts'
import { NO_HOLDS, type PlanGuard } from './guard.ts'
import { isSameData } from './same-data.ts'

/** VIPs for IPv4, and for IPv6 where the network has it. */
interface Vips {
  readonly vips: readonly RulesVip[]
  readonly vips6: readonly RulesVip[]
}

/** An address whose new connections go to one of the backends. Without backends, they are refused. */
interface Target extends Omit<RulesVip, 'chain'> {
  readonly backends: readonly string[]
}

interface VipRules {
  readonly target: Target
  readonly vip: RulesVip
  readonly vip6: RulesVip | undefined
}

/** All that decides the VIPs of a network. */
interface VipSources {
  readonly network: NetworkDefinition | undefined
  readonly services: Services
  readonly endpoints: Endpoints
}

interface NetworkVips extends Vips {
  readonly sources: VipSources
  /** Rules by VIP. They are kept while the backends do not change, so that equal rules are the same object. */
  readonly rules: ReadonlyMap<string, VipRules>
}

const NO_VIPS: Vips = { vips: [], vips6: [] }

const byAddress = (left: RulesVip, right: RulesVip): number => (left.address < right.address ? -1 : 1)

export class VipTable {
  #cluster: ClusterNetworkState | undefined
  #guard: PlanGuard | undefined
  #byNetwork = new Map<string, NetworkVips>()
  /** Cached results of `of` for the current state, so that containers on the same networks share one list. */
  readonly #lists = new Map<string, Vips>()

  /**
   * Returns the VIPs of these networks, in the order of the networks and then by address.
   *
   * @throws unavailable `network-failed` if one of them is held, and this process has never planned its VIPs
   */
  of(cluster: ClusterNetworkState | undefined, networkIds: readonly string[], guard = NO_HOLDS): Vips {
    if (cluster === undefined) return NO_VIPS
    if (cluster !== this.#cluster || guard !== this.#guard) this.#rebuild(cluster, guard)
    const name = networkIds.join(' ')
    const known = this.#lists.get(name)
    if (known !== undefined) return known
    const unplanned = networkIds.find((id) => groupServices(cluster).has(id) && !this.#byNetwork.has(id))
    if (unplanned !== undefined) throw networkFailed(`network ${unplanned}`)
    const all = networkIds.flatMap((id) => this.#byNetwork.get(id) ?? [])
    const list = { vips: all.flatMap(({ vips }) => vips), vips6: all.flatMap(({ vips6 }) => vips6) }
    this.#lists.set(name, list)
    return list
  }

  #rebuild(cluster: ClusterNetworkState, guard: PlanGuard): void {
    const byNetwork = new Map<string, NetworkVips>()
    const networks = new Map([...cluster.networks, ...(cluster.templates ?? [])].map((each) => [each.id, each]))
    for (const [id, services] of groupServices(cluster)) {
      const sources = { network: networks.get(id), services, endpoints: endpointsOn(cluster, id) }
      const known = this.#byNetwork.get(id)
      const isCurrent = guard === this.#guard && isSameData(known?.sources, sources)
      const plan = () => (known && isCurrent ? known : planNetwork(sources, known, guard))
      const vips = guard.attempt({ type: 'network', id }, plan) ?? known
      if (vips !== undefined) byNetwork.set(id, vips)
    }
    this.#byNetwork = byNetwork
    this.#guard = guard
    this.#cluster = cluster
    this.#lists.clear()
  }
}

function planNetwork(sources: VipSources, before: NetworkVips | undefined, guard: PlanGuard): NetworkVips {
  const { network, services, endpoints } = sources
  const pair = network?.ipv6 === true ? pairOf(network.subnets) : undefined
  const targets = services.flatMap((service) => {
    const object = { type: 'service', id: service.serviceId } as const
    return guard.attempt(object, () => listTargets(service, endpoints)) ?? listBareTargets(service, endpoints)
  })
  const rules = targets.map((target) => {
    const known = before?.rules.get(target.address)
    return known && isSameData(known.target, target) ? known : vipRules(target, pair)
  })
  return {
    sources,
    rules: new Map(rules.map((each) => [each.target.address, each])),
    vips: rules.map(({ vip }) => vip).sort(byAddress),
    vips6: rules.flatMap(({ vip6 }) => vip6 ?? []).sort(byAddress),
  }
}

/** Returns the service's VIP, and the addresses of its slots at which no replica takes new connections. */
function listTargets(service: Services[number], endpoints: Endpoints): readonly Target[] {
  const { mode, virtualAddress = '', serviceId, slotAddresses = [] } = service
  const backends = backendsOf(endpoints, serviceId)
  const targets: Target[] = []
  if (mode === 'vip' && virtualAddress !== '') targets.push({ address: virtualAddress, backends })
  for (const { address, leadsToService } of slotAddresses) {
    const replica = endpointsAt(endpoints, address).at(-1)
    // A replica that does not serve yet may need the calls of its peers to become healthy.
    if (replica?.serving === true || replica?.isRunning === true) continue
    const substitutes = leadsToService ? backends : []
    const isVacant = replica === undefined || replica.isIdle === true
    if (isVacant || substitutes.length > 0) targets.push({ address, backends: substitutes, isSlotAddress: true })
  }
  return targets
}

/** Keeps the VIP of a service for which `listTargets` throws. It shares no code with that function. */
function listBareTargets(
  { mode, virtualAddress = '', serviceId }: Services[number],
  all: Endpoints,
): readonly Target[] {
  if (mode !== 'vip' || virtualAddress === '') return []
  const serving = all.filter((endpoint) => endpoint.serviceId === serviceId && endpoint.serving)
  return [{ address: virtualAddress, backends: serving.map(({ address }) => addressPart(address)).sort() }]
}

function vipRules(target: Target, pair: SubnetPair | undefined): VipRules {
  const { address, backends, isSlotAddress } = target
  const vip = { address, chain: { rules: balanceRules(backends) }, ...(isSlotAddress && { isSlotAddress }) }
  if (pair === undefined) return { target, vip, vip6: undefined }
  const paired = (each: string): string => pairedAddress(pair.subnet, pair.subnet6, each) ?? each
  const vip6 = { ...vip, address: paired(address), chain: { rules: balanceRules(backends.map(paired)) } }
  return { target, vip, vip6 }
}
