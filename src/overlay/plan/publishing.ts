/** Decides how clients reach the published ports of a container, and how linked containers reach its exposed ports. */
import { memoize } from '../../shared/base/memoize.ts'
import { OVERLAY_SOURCE } from '../../shared/networks/overlay-source.ts'
import type { NetworkDefinition, HostPortBinding } from '../contract.ts'
import { addressPart, familyOf, Prefix, type Family } from '../../shared/ipam/index.ts'
import type { HiddenSources } from '../rules/forgery.ts'
import type { DirectAccess } from '../rules/host.ts'
import type { PassageEnd, RulesPassage } from '../rules/passages.ts'
import { gatewayMode, trustedInterfaces } from './driver-options.ts'
import {
  isDefaultBridge,
  isTrue,
  OPTION_INTER_CONTAINER,
  publishingEndpoint,
  publishingEndpoint6,
  type EndpointRecord,
  type Model,
  type SandboxRecord,
} from './model.ts'

const ALL_ADDRESSES = { 4: '0.0.0.0', 6: '::' } as const

/**
 * Splits a binding without a host address into one for each family, if a family has the gateway mode `routed` or the
 * container has only IPv6. In the mode `routed`, no port is opened on the host.
 *
 * @param networks the network that receives published ports, for each family that the container has
 */
export function planBinding(
  binding: HostPortBinding,
  networks: Readonly<Record<Family, NetworkDefinition | undefined>>,
): readonly HostPortBinding[] {
  const isRouted = (family: Family): boolean =>
    networks[family] !== undefined && gatewayMode(networks[family], family) === 'routed'
  const { protocol, containerPort, hostAddress } = binding
  if (hostAddress !== '') {
    const family = familyOf(hostAddress)
    // A port for one address of the host, such as 127.0.0.1, must not become open to everyone.
    const isDirect = isRouted(family) && hostAddress === ALL_ADDRESSES[family]
    return [isDirect ? { protocol, containerPort, hostAddress, hostPort: 0, routed: true } : binding]
  }
  const families = ([4, 6] as const).filter((family) => networks[family] !== undefined)
  if (families[0] !== 6 && !families.some(isRouted)) return [binding]
  return families.flatMap((family) => planBinding({ ...binding, hostAddress: ALL_ADDRESSES[family] }, networks))
}

/** Returns undefined when only the host may connect to the addresses of a network's containers. */
export function directAccess(model: Model, network: NetworkDefinition, family: Family): DirectAccess | undefined {
  if (network.driver !== 'bridge' || network.internal) return undefined
  const mode = gatewayMode(network, family)
  if (model.directRouting === true) return { mode, interfaces: 'all' }
  const interfaces = trustedInterfaces(network)
  return mode === 'nat' && interfaces.length === 0 ? undefined : { mode, interfaces }
}

/**
 * Returns the passages whose containers both run on an isolating default bridge, with their current addresses.
 *
 * @param linkOf returns the interface on which a table sees the packets of an endpoint
 */
export function passagesOf(model: Model, linkOf: (endpoint: EndpointRecord) => string): readonly RulesPassage[] {
  const bridge = model.networks.find(isDefaultBridge)
  if (bridge === undefined || isTrue(bridge.options[OPTION_INTER_CONTAINER], true)) return []
  const endOf = (sandbox: SandboxRecord | undefined): PassageEnd | undefined => {
    const endpoint = sandbox?.endpoints.find(({ networkId }) => networkId === bridge.id)
    return endpoint && { link: linkOf(endpoint), address: endpoint.address, macAddress: endpoint.macAddress }
  }
  return model.sandboxes.flatMap((sandbox) =>
    (sandbox.passages ?? []).flatMap(({ containerId, ports }) => {
      const [client, server] = [sandbox, model.sandboxes.find((each) => each.containerId === containerId)].map(endOf)
      return client && server ? { client, server, ports } : []
    }),
  )
}

/** Leaves out invalid subnets. */
const normalizeSubnets = memoize((subnets: readonly string[]) =>
  subnets.flatMap((subnet) => Prefix.parse(subnet)?.text ?? []),
)

/** Returns what the rules need to find clients of published ports that have an address of the container's overlays. */
export function hiddenSources({ cluster, sandboxes }: Model, family: Family): HiddenSources {
  const neighbours = new Map<string, string[]>()
  const add = (target: string, subnets: readonly string[]): void => {
    for (const text of normalizeSubnets(subnets))
      if (familyOf(text) === family && neighbours.get(text)?.push(target) === undefined) neighbours.set(text, [target])
  }
  const networks = cluster?.networks ?? []
  for (const { endpoints } of sandboxes.filter((sandbox) => sandbox.ports.length > 0)) {
    const target = family === 4 ? publishingEndpoint(endpoints)?.address : publishingEndpoint6(endpoints)?.ipv6?.address
    const own = networks.filter(({ id, ingress }) => !ingress && endpoints.some(({ networkId }) => networkId === id))
    if (target) add(target, own.flatMap(subnetsOf))
  }
  if (cluster === undefined || family === 6) return { neighbours }
  const ingressId = networks.find(({ ingress }) => ingress)?.id
  const tasks = cluster.endpoints.filter(({ networkId }) => networkId === ingressId)
  for (const { address, otherSubnets = [] } of tasks) add(addressPart(address), otherSubnets)
  const addresses = [
    ...cluster.peers.flatMap((peer) => peer.ingressAddress ?? []),
    ...tasks.map((task) => task.address),
  ]
  const isInOverlay = [...(cluster.overlaySubnets ?? []), ...networks.flatMap(subnetsOf)].some(
    (subnet) => Prefix.parse(subnet)?.member(cluster.dataPathAddress) !== undefined,
  )
  return {
    neighbours,
    ingressAddresses: addresses.map(addressPart),
    nodeAddress: isInOverlay ? undefined : cluster.dataPathAddress,
  }
}

const subnetsOf = ({ subnets }: NetworkDefinition): readonly string[] => subnets.map(({ subnet }) => subnet)

export type HostPort = Pick<HostPortBinding, 'protocol' | 'hostAddress' | 'hostPort'>

export interface RelayTarget {
  readonly host: string
  readonly port: number
  /** The address to call from, if the target needs a certain one. */
  readonly localAddress?: string
}

/**
 * Returns where essaimd forwards the clients of an IPv6 socket (ipv6-relay.ts), or undefined to refuse them. If no
 * container has requested the socket, it belongs to an IPv4 port, for example of the mesh. Clients are then sent to
 * that port on the loopback.
 */
export function relayTarget(sandboxes: readonly SandboxRecord[], socket: HostPort): RelayTarget | undefined {
  for (const { ports, endpoints } of sandboxes) {
    const binding = ports.find(
      ({ protocol, hostAddress, hostPort }) =>
        hostPort === socket.hostPort && protocol === socket.protocol && hostAddress === socket.hostAddress,
    )
    if (binding === undefined) continue
    const endpoint = publishingEndpoint(endpoints)
    const host = endpoint?.address ?? publishingEndpoint6(endpoints)?.ipv6?.address
    const source = endpoint?.driver === 'overlay' && { localAddress: OVERLAY_SOURCE }
    return host === undefined ? undefined : { host, port: binding.containerPort, ...source }
  }
  return { host: '127.0.0.1', port: socket.hostPort }
}
