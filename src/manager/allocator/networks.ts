/** Allocates subnets, gateways and VNIs of networks. */
import { Network, type IpamConfig, type Node } from '../../../proto/gen/objects.ts'
import { formatError } from '../../shared/base/faults.ts'
import { newClusterObjectId } from '../../shared/base/ids.ts'
import type { Random } from '../../shared/base/random.ts'
import {
  addressPart,
  DEFAULT_OVERLAY_POOLS,
  firstFreeSubnet,
  firstHostAddress,
  formatCidr,
  isIpv6Text,
  overlaps,
  parseCidr,
  planSubnet6,
  type AddressPoolDefinition,
  type Cidr,
} from '../../shared/ipam/index.ts'
import { defineSelection, type ReadView } from '../store/index.ts'
import { FIRST_VNI, LAST_VNI } from './allocations.ts'
import { PREDEFINED_LABEL } from '../../shared/networks/predefined.ts'

/** Marks the ingress network, as dockerd does. */
const INTERNAL_LABEL = 'com.docker.swarm.internal'
export const VNI_OPTION = 'com.docker.network.driver.overlay.vxlanid_list'

/**
 * Prefix length of the ingress network, if the address pools are large enough. Swarm uses a /24, which is full at about
 * 250 tasks.
 */
const INGRESS_PREFIX = 16

const listIngressNetworks = defineSelection('network', ({ spec }) => spec?.ingress === true)

export function isAllocated(network: Network): boolean {
  return network.nodeLocal || network.vni !== 0 || (network.spec?.globalPlugin === true && network.ipam !== undefined)
}

/** Returns true until the network's plugin has accepted it. Nodes cannot create the network before that. */
export const awaitsPlugin = ({ spec, driverState }: Network): boolean =>
  spec?.globalPlugin === true && driverState === undefined

export function findIngress(view: ReadView): Network | undefined {
  return listIngressNetworks(view)[0]
}

/** Returns the networks of a new cluster. */
export function predefinedNetworks(random: Random, isEncrypted = false): readonly Network[] {
  const nodeLocal = (name: string): Network =>
    Network.fromPartial({
      id: newClusterObjectId(random),
      spec: { annotations: { name, labels: { [PREDEFINED_LABEL]: 'true' } }, driver: { name } },
      nodeLocal: true,
    })
  const ingress = Network.fromPartial({
    id: newClusterObjectId(random),
    spec: {
      annotations: { name: 'ingress', labels: { [INTERNAL_LABEL]: 'true' } },
      driver: { name: 'overlay', options: isEncrypted ? { encrypted: 'true' } : {} },
      ingress: true,
    },
  })
  return [nodeLocal('bridge'), nodeLocal('host'), ingress]
}

/**
 * Returns the network with subnet, gateway and VNI, or with the reason why the allocation failed.
 * @param lingering subnets of removed networks on which tasks still have addresses
 * @param pools the IPv4 subnets from an IPAM plugin, which replace the subnets in the spec
 */
export function allocateNetwork(
  view: ReadView,
  network: Network,
  lingering: readonly Cidr[],
  pools?: readonly IpamConfig[],
): Network {
  const others = [...view.list('network')].filter((other) => other.id !== network.id && isAllocated(other))
  const configs = subnetsFor(view, network, others, lingering, pools)
  const vni = network.spec?.globalPlugin === true ? 0 : chooseVni(network, others)
  if (typeof configs === 'string' || vni === undefined) {
    const reason = typeof configs === 'string' ? configs : 'no free VXLAN network identifier'
    return { ...network, allocationError: reason }
  }
  return {
    ...network,
    ipam: { driver: network.spec?.ipam?.driver ?? { name: 'default', options: {} }, configs },
    vni,
    allocationError: '',
  }
}

function subnetsFor(
  view: ReadView,
  network: Network,
  others: readonly Network[],
  lingering: readonly Cidr[],
  pools: readonly IpamConfig[] | undefined,
): readonly IpamConfig[] | string {
  const taken = others.flatMap(listTakenSubnets)
  const configs: IpamConfig[] = []
  const all = network.spec?.ipam?.configs ?? []
  const requested = pools ?? all.filter((config) => !isIpv6Text(config.subnet))
  for (const config of requested.length === 0 ? [{ subnet: '', range: '', gateway: '', reserved: {} }] : requested) {
    const subnet = config.subnet === '' ? freeSubnet(view, network, [...taken, ...lingering]) : parseCidr(config.subnet)
    if (subnet === undefined)
      return config.subnet === ''
        ? 'no free subnet in the default address pools; remove unused networks, or give this one a --subnet'
        : `invalid subnet ${config.subnet}`
    // A node could not distinguish the addresses of the two networks.
    if (lingering.some((other) => overlaps(subnet, other)))
      return `subnet ${config.subnet} is in use until the tasks of a removed network have stopped`
    if (taken.some((other) => overlaps(subnet, other)))
      return `subnet ${config.subnet} overlaps with one that is in use`
    taken.push(subnet)
    const gateway = config.gateway === '' ? firstHostAddress(subnet) : config.gateway
    configs.push({ ...config, subnet: formatCidr(subnet), gateway })
  }
  if (network.spec?.ipv6 !== true) return configs
  const subnet6 = subnet6For(
    network,
    configs[0],
    all.find((config) => isIpv6Text(config.subnet)),
  )
  return typeof subnet6 === 'string' ? subnet6 : [...configs, subnet6]
}

/** Returns the IPv6 subnet. The store contains no IPv6 addresses of tasks: they are derived from the IPv4 addresses. */
function subnet6For(
  network: Network,
  config: IpamConfig | undefined,
  asked: IpamConfig | undefined,
): IpamConfig | string {
  const subnet = parseCidr(config?.subnet ?? '')
  if (config === undefined || subnet === undefined) return 'no IPv4 subnet'
  const planned = planSubnet6(network.id, subnet, addressPart(config.gateway), asked)
  return typeof planned === 'string' ? planned : { ...planned, range: '', reserved: asked?.reserved ?? {} }
}

/**
 * No subnet may be given out while those of one network are unknown. The fault then belongs to each new network, so its
 * error names the one whose removal would end it.
 */
function listTakenSubnets(network: Network): readonly Cidr[] {
  try {
    return prefixesOf(network)
  } catch (cause) {
    const name = network.spec?.annotations?.name ?? network.id
    throw new Error(`cannot read the subnets of network ${name}: ${formatError(cause)}`, { cause })
  }
}

function prefixesOf(network: Network): readonly Cidr[] {
  return (network.ipam?.configs ?? []).map((config) => parseCidr(config.subnet)).filter((cidr) => cidr !== undefined)
}

/** Returns a subnet that overlaps with no other network and with no address or route of a node. */
function freeSubnet(view: ReadView, network: Network, taken: readonly Cidr[]): Cidr | undefined {
  const avoid = [...taken]
  for (const node of view.list('node')) avoid.push(...localPrefixes(node))
  return firstFreeSubnet(poolsFor(view, network.spec?.ingress === true), avoid)
}

function localPrefixes(node: Node): readonly Cidr[] {
  return (node.description?.localSubnets ?? [])
    .map(parseCidr)
    .filter((cidr) => cidr !== undefined && cidr.prefixLength > 0) as Cidr[]
}

function poolsFor(view: ReadView, ingress: boolean): readonly AddressPoolDefinition[] {
  const cluster = view.cluster()
  const bases = (cluster?.defaultAddressPool ?? []).map(parseCidr).filter((cidr) => cidr !== undefined)
  const size = cluster?.subnetSize === undefined || cluster.subnetSize === 0 ? 24 : cluster.subnetSize
  const pools =
    bases.length === 0
      ? DEFAULT_OVERLAY_POOLS.map((pool) => ({ ...pool, size }))
      : bases.map((base) => ({ base, size }))
  if (!ingress) return pools
  // The ingress network uses at most a sixteenth of a small pool.
  const enlarged = pools.map(({ base }) => ({
    base,
    size: Math.max(INGRESS_PREFIX, Math.min(size, base.prefixLength + 4)),
  }))
  return [...enlarged, ...pools]
}

function chooseVni(network: Network, others: readonly Network[]): number | undefined {
  const used = new Set(others.map((other) => other.vni))
  const asked = Number(network.spec?.driver?.options[VNI_OPTION] ?? 0)
  if (Number.isInteger(asked) && asked > 0) return used.has(asked) || asked > LAST_VNI ? undefined : asked
  // The search starts at a number derived from the network's id. The lowest free VNI could belong to a network that
  // was just removed, whose tasks may still run and send packets with it.
  const first = numberFrom(network.id, LAST_VNI - FIRST_VNI + 1)
  for (let tried = 0; tried <= LAST_VNI - FIRST_VNI; tried += 1) {
    const vni = FIRST_VNI + ((first + tried) % (LAST_VNI - FIRST_VNI + 1))
    if (!used.has(vni)) return vni
  }
  return undefined
}

/** Returns a number below `limit`, always the same for the same text. */
function numberFrom(text: string, limit: number): number {
  let number = 0
  for (const character of text) number = (number * 31 + (character.codePointAt(0) ?? 0)) % limit
  return number
}
