/** Converts assignments to the state that the data plane and the HTTP proxy must have. Pure. */
import { OwnName, type NodePeer, type ServiceEndpoint, type TaskEndpoint } from '../../../proto/gen/dispatcher.ts'
import { PortProtocol, ResolutionMode, type Network, type PortConfig } from '../../../proto/gen/objects.ts'
import type { Pass } from '../../shared/base/bulkhead.ts'
import { memoize } from '../../shared/base/memoize.ts'
import { networkPluginOf } from '../../shared/service-spec/plugin-names.ts'
import type { HttpAssignment, HttpEndpoint } from '../../ingress/contract.ts'
import type {
  ClusterNetworkState,
  NetworkDefinition,
  PortProtocol as PlaneProtocol,
  SubnetDefinition,
} from '../../overlay/contract.ts'
import type { AssignedItems, ItemChange } from '../state/assignment-set.ts'
import type { WatchedPeer } from './peer-watch.ts'

export interface NodeNetworkFacts {
  readonly nodeId: string
  readonly dataPathPort: number
  readonly dataPathAddress: string
}

const PROTOCOLS: Readonly<Record<number, PlaneProtocol>> = {
  [PortProtocol.TCP]: 'tcp',
  [PortProtocol.UDP]: 'udp',
  [PortProtocol.SCTP]: 'sctp',
}

/** Returns the state with sequence 0. The caller sets the sequence. The state omits what fails in the pass. */
export function clusterState(
  items: AssignedItems,
  facts: NodeNetworkFacts,
  pass: Pick<Pass, 'attempt'>,
): ClusterNetworkState {
  const networks = [...items.networks.values()].flatMap(
    (network) => pass.attempt({ type: 'network', id: network.id }, () => toDefinition(network)) ?? [],
  )
  const services = [...items.services.values()].flatMap(
    (service) => pass.attempt({ type: 'service', id: service.serviceId }, () => toService(service)) ?? [],
  )
  const templates = networks.filter(({ driver }) => driver !== 'overlay')
  const [listeners] = items.httpListeners.values()
  const nodes = [...items.nodeAddresses.values()].map(({ addresses, ports }) => ({
    addresses,
    ports: ports.map(meshPort),
  }))
  return {
    sequence: 0,
    ...facts,
    ...(listeners && { proxyPorts: [listeners.httpPort, listeners.httpsPort] }),
    ...(listeners?.proxyProtocolFrom && { balancers: listeners.proxyProtocolFrom.ranges }),
    networks: networks.filter(({ driver }) => driver === 'overlay'),
    overlaySubnets: [...items.overlaySubnets.values()].flatMap(({ subnets }) => subnets),
    ...(templates.length > 0 && { templates }),
    ...(nodes.length > 0 && { nodes }),
    peers: [...items.peers.values()].map(toPeer),
    services,
    endpoints: withFallback(withLastResorts([...items.endpoints.values()])),
  }
}

/** Returns undefined for a network that every node has by itself. */
function toDefinition(network: Network): NetworkDefinition | undefined {
  if (!network.nodeLocal && network.spec?.globalPlugin !== true) return toOverlay(network)
  return isPredefined(network) ? undefined : template(network)
}

// An unchanged item gives the same object again, which the data plane need not compare.
const toOverlay = memoize(definition)

const toPeer = memoize((peer: NodePeer): ClusterNetworkState['peers'][number] => ({
  nodeId: peer.nodeId,
  vtepAddress: peer.vtepAddress,
  ordinal: peer.ordinal,
  ...(peer.ingressAddress === '' ? {} : { ingressAddress: peer.ingressAddress }),
  ...(peer.tunnelKey === '' ? {} : { tunnelKey: peer.tunnelKey }),
}))

const toService = memoize((service: ServiceEndpoint): ClusterNetworkState['services'][number] => ({
  serviceId: service.serviceId,
  networkId: service.networkId,
  name: service.name,
  aliases: service.aliases,
  stack: service.stack,
  ...(service.confined && { confined: true }),
  ...(service.ownName !== undefined && {
    ownName: service.ownName === OwnName.ALWAYS ? 'always' : 'until-serving',
  }),
  mode: service.mode === ResolutionMode.DNSRR ? 'dnsrr' : 'vip',
  ...(service.virtualAddress === '' ? {} : { virtualAddress: withoutPrefixLength(service.virtualAddress) }),
  ports: service.ports.map(meshPort),
  ...(service.slotAddresses.length > 0 && {
    slotAddresses: service.slotAddresses.map((each) => ({ ...each, address: withoutPrefixLength(each.address) })),
  }),
}))

/**
 * Lets the tasks on machines that shut down serve if their service has no others. An application may need its database
 * to finish its last requests.
 */
function withLastResorts(endpoints: readonly TaskEndpoint[]): readonly TaskEndpoint[] {
  return withSubstitutes(endpoints, ({ isLastResort }) => isLastResort === true)
}

/**
 * Lets the running tasks of a service stand in while none of them serves. The members of a cluster become healthy only
 * once they reach each other.
 */
function withFallback(endpoints: readonly TaskEndpoint[]): readonly TaskEndpoint[] {
  return withSubstitutes(endpoints, ({ isRunning }) => isRunning === true)
}

/** Marks the substitutes as serving, on each network on which no task of their service is. */
function withSubstitutes(
  endpoints: readonly TaskEndpoint[],
  isSubstitute: (endpoint: TaskEndpoint) => boolean,
): readonly TaskEndpoint[] {
  const affected = new Set(endpoints.filter(isSubstitute).map(({ serviceId }) => serviceId))
  if (affected.size === 0) return endpoints
  const served = new Set(endpoints.filter(({ serving, serviceId }) => serving && affected.has(serviceId)).map(keyOf))
  return endpoints.map((each) => (isSubstitute(each) && !served.has(keyOf(each)) ? { ...each, serving: true } : each))
}

/**
 * Returns the items for a node that has no leader, and so would never hear that a task has recovered. Tasks that were
 * restarting count as running. If a service has no serving task, those that run also get its HTTP requests.
 */
export function withAssumedRecovery(items: AssignedItems): AssignedItems {
  const served = new Set(
    items.endpoints
      .values()
      .filter(({ serving }) => serving)
      .map(keyOf),
  )
  const endpoints = new Map(items.endpoints)
  for (const [key, endpoint] of items.endpoints) {
    if (endpoint.isRestarting !== true && endpoint.isRunning !== true) continue
    endpoints.set(key, { ...endpoint, isRunning: true, isIdle: undefined, serving: !served.has(keyOf(endpoint)) })
  }
  return { ...items, endpoints }
}

const keyOf = ({ serviceId, networkId }: BalancedEndpoint): string => `${serviceId} ${networkId}`

/** Returns the other nodes with their addresses on the ingress network. Each may send or receive requests. */
export function watchedPeers({ nodeId: own, networks, peers }: ClusterNetworkState): readonly WatchedPeer[] {
  // Nodes have this network only while a port or route needs it. Without it, every probe would fail.
  if (!networks.some(({ ingress }) => ingress)) return []
  return peers.flatMap(({ nodeId, ingressAddress }) =>
    ingressAddress === undefined || nodeId === own ? [] : [{ nodeId, address: ingressAddress }],
  )
}

/** Removes the tasks of silent nodes from load balancers and DNS. Existing connections stay. */
export function withoutNodes(state: ClusterNetworkState, nodeIds: ReadonlySet<string>): ClusterNetworkState {
  if (nodeIds.size === 0) return state
  const isLeftOut = createLeftOutCheck(state.endpoints, nodeIds)
  return {
    ...state,
    endpoints: state.endpoints.map((endpoint) =>
      isLeftOut(endpoint) ? { ...endpoint, serving: false, silent: true } : endpoint,
    ),
  }
}

type BalancedEndpoint = Pick<ClusterNetworkState['endpoints'][number], 'serviceId' | 'networkId' | 'nodeId' | 'serving'>

/** A service keeps its tasks on silent nodes if it has no others, because it may be only the probes that are lost. */
function createLeftOutCheck(
  endpoints: Iterable<BalancedEndpoint>,
  silentNodes: ReadonlySet<string>,
): (endpoint: BalancedEndpoint) => boolean {
  const all = silentNodes.size === 0 ? [] : [...endpoints]
  const reachable = new Set(all.filter(({ nodeId, serving }) => serving && !silentNodes.has(nodeId)).map(keyOf))
  // Standalone containers cannot stand in for each other.
  return (endpoint) => endpoint.serviceId !== '' && silentNodes.has(endpoint.nodeId) && reachable.has(keyOf(endpoint))
}

/** Returns true for the networks that every node has by itself, under its own ids. */
export const isPredefined = (network: Network | undefined): boolean =>
  network?.nodeLocal === true && ['bridge', 'host'].includes(network.spec?.annotations?.name ?? '')

function template(network: Network): NetworkDefinition {
  const { spec } = network
  const plugin = networkPluginOf(spec?.driver?.name)
  return {
    ...definition(network),
    driver: (['macvlan', 'ipvlan'] as const).find((name) => name === spec?.driver?.name) ?? 'bridge',
    ...(plugin !== undefined && { driver: 'plugin', plugin }),
    subnets: ((network.ipam ?? spec?.ipam)?.configs ?? []).map((config) => ({
      ...subnet(config),
      reserved: config.reserved,
    })),
    ...(spec?.configFrom && { configFrom: spec.configFrom }),
    ...(spec?.globalPlugin && { global: true, options: { ...spec.driver?.options, ...network.driverState?.options } }),
  }
}

function definition(network: Network): NetworkDefinition {
  const spec = network.spec
  return {
    id: network.id,
    name: spec?.annotations?.name ?? network.id,
    driver: 'overlay',
    scope: 'swarm',
    subnets: (network.ipam?.configs ?? []).map(subnet),
    internal: spec?.internal ?? false,
    attachable: spec?.attachable ?? false,
    ingress: spec?.ingress ?? false,
    ipv6: spec?.ipv6 ?? false,
    labels: spec?.annotations?.labels ?? {},
    options: spec?.driver?.options ?? {},
    vni: network.vni,
    createdAtMs: network.meta?.createdAtMs ?? 0,
  }
}

function subnet(config: {
  readonly subnet: string
  readonly range: string
  readonly gateway: string
}): SubnetDefinition {
  return {
    subnet: config.subnet,
    ...(config.range === '' ? {} : { range: config.range }),
    ...(config.gateway === '' ? {} : { gateway: withoutPrefixLength(config.gateway) }),
  }
}

function meshPort(port: PortConfig): ClusterNetworkState['services'][number]['ports'][number] {
  const { publishedPort, targetPort, hostAddress } = port
  return { protocol: PROTOCOLS[port.protocol] ?? 'tcp', publishedPort, targetPort, ...(hostAddress && { hostAddress }) }
}

/** Returns the address of a CIDR without the prefix length. */
function withoutPrefixLength(address: string): string {
  return address.split('/')[0] ?? address
}

/**
 * Returns the state of the HTTP proxy, or undefined while the HTTP ingress is disabled. The proxy gets the same
 * endpoints as the virtual IPs.
 *
 * @param silentNodes nodes that do not respond on the data path
 * @param convert returns nothing for an endpoint that must be left out
 */
export function httpAssignment(
  items: AssignedItems,
  silentNodes: ReadonlySet<string>,
  convert: (endpoint: TaskEndpoint) => readonly HttpEndpoint[] = (endpoint) => [toHttpEndpoint(endpoint)],
): HttpAssignment | undefined {
  const [listeners] = items.httpListeners.values()
  if (listeners === undefined) return undefined
  const endpoints = new Map(items.httpServices.keys().map((id): [string, HttpEndpoint[]] => [id, []]))
  const ingress = items.networks.values().find(({ spec }) => spec?.ingress)
  const onIngress = withLastResorts([...items.endpoints.values()].filter(({ networkId }) => networkId === ingress?.id))
  const isLeftOut = createLeftOutCheck(onIngress, silentNodes)
  for (const endpoint of onIngress)
    if (endpoint.serving && !isLeftOut(endpoint)) endpoints.get(endpoint.serviceId)?.push(...convert(endpoint))
  const replaced = onIngress.filter(({ isReplaced }) => isReplaced)
  return {
    listeners,
    endpoints,
    replacing: new Set(replaced.map(({ serviceId }) => serviceId)),
    services: [...items.httpServices.values()],
    certificates: [...items.httpCertificates.values()],
    challenges: [...items.httpChallenges.values()],
  }
}

export const toHttpEndpoint = memoize(({ name, taskId, version, address }: TaskEndpoint): HttpEndpoint => ({
  name,
  taskId,
  version,
  address: withoutPrefixLength(address),
  isOnOverlay: true,
}))

/**
 * Returns whether a task of a service that scales to zero has begun to serve. Requests may be waiting for it, so the
 * worker tells the proxy immediately, without waiting until the kernel is programmed. That is safe, because the proxy
 * checks such a task before it uses it.
 */
export function wakesService({ endpoints, httpServices }: AssignedItems, changes: readonly ItemChange[]): boolean {
  return changes.some(({ kind, key }) => {
    const endpoint = kind === 'endpoints' ? endpoints.get(key) : undefined
    return endpoint?.serving === true && httpServices.get(endpoint.serviceId)?.scalesToZero === true
  })
}
