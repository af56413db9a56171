/** Plans the steps that create a container's namespace and its endpoints. */
import type { NetworkDefinition } from '../contract.ts'
import type { RouteOptions } from '../model/links.ts'
import type { KernelStep } from '../model/steps.ts'
import { parentName } from './driver-options.ts'
import { endpointOptions } from './endpoint-options.ts'
import { aliasOf, macOfAddress } from '../model/names.ts'
import { endpointAddresses, gatewayEndpoint, gatewayEndpoint6, type EndpointRecord } from './model.ts'
import { borrowSteps, pluginRouteSteps } from './plugin-link.ts'

/** Metric of the default route through the ingress network. It is used by tasks that have no other default route. */
export const INGRESS_METRIC = 4000
/** First routing table of the mesh in a task's namespace. A node's ordinal is added to it. */
export const MESH_TABLE_BASE = 100

const LOOPBACK = 'lo'

/**
 * Creates the namespace and sets its loopback up. The loopback must be up before the DNS sockets are bound, or they
 * would respond late.
 */
export function namespaceSteps(
  path: string,
  options: {
    readonly onIngress: boolean
    readonly sysctls: Readonly<Record<string, string>>
    readonly emptyNamespace?: string | undefined
  },
): KernelStep[] {
  const steps: KernelStep[] = [
    {
      do: 'namespace.create',
      path,
      ...(options.emptyNamespace === undefined ? {} : { source: options.emptyNamespace }),
    },
    { do: 'link.change', ns: path, change: { name: LOOPBACK, up: true } },
  ]
  if (options.onIngress) {
    // Replies take another route than requests, so reverse path filtering must be off. The kernel uses the higher of
    // the values for `all` and for the interface. A new namespace inherits the host's values.
    for (const scope of ['all', 'default'])
      steps.push({ do: 'sysctl', ns: path, key: `net/ipv4/conf/${scope}/rp_filter`, value: '0' })
  }
  for (const [name, value] of Object.entries(options.sysctls)) {
    if (name.startsWith('net.')) steps.push({ do: 'sysctl', ns: path, key: name, value })
  }
  return steps
}

export interface EndpointSite {
  readonly path: string
  readonly owner: string
  readonly network: NetworkDefinition
  readonly bridge: string
  readonly mtu: number
  /**
   * Whether the bridge may send a packet back to the port that it came from. With br_netfilter, a container needs this
   * to reach its own published port.
   */
  readonly hairpin: boolean
}

/**
 * Returns the steps for one endpoint: interface and addresses. On overlays, connections to missing addresses also fail
 * quickly.
 */
export function endpointSteps(site: EndpointSite, endpoint: EndpointRecord): KernelStep[] {
  const { path } = site
  const name = endpoint.interfaceName
  const steps: KernelStep[] = [...interfaceSteps(site, endpoint)]
  steps.push(...ipv6Steps(path, endpoint))
  if (endpoint.address !== '') steps.push(addressStep(path, endpoint))
  // Connections to a missing address fail after 250 ms instead of three seconds.
  if (endpoint.driver === 'overlay')
    steps.push({ do: 'neighbour.search', ns: path, link: name, probes: 1, intervalMs: 250 })
  steps.push({ do: 'link.change', ns: path, change: { name, up: true } })
  for (const sysctl of endpointOptions(endpoint.driverOptions).sysctls)
    steps.push({ do: 'sysctl', ns: path, key: `${sysctl.directory}/${name}/${sysctl.name}`, value: sysctl.value })
  if (endpoint.driver === 'plugin') return [...steps, ...pluginRouteSteps(path, endpoint)]
  // The alias is set last. A link without it is incomplete, and the next start creates it again.
  const alias = aliasOf(site.owner, endpoint.endpointId)
  if (endpoint.hostInterface === '') steps.push({ do: 'link.change', ns: path, change: { name, alias } })
  else steps.push({ do: 'link.change', ns: '', change: { name: endpoint.hostInterface, alias } })
  return steps
}

/**
 * Returns the step that adds an endpoint's IPv4 address. The ingress network gets no route to its subnet: tasks send
 * only to gateways there, and can so reach machines that have an address of that subnet.
 */
export function addressStep(
  ns: string,
  { interfaceName: link, address, prefixLength, ingress }: EndpointRecord,
): KernelStep {
  return { do: 'address.add', ns, link, address, prefixLength, ...(ingress && { withoutRoute: true }) }
}

/**
 * Returns the steps that announce an endpoint's addresses, with a gratuitous ARP request and an unsolicited neighbour
 * advertisement (RFC 5227, 2.3; RFC 4861, 7.2.6). They must follow the rules that let the endpoint's frames pass.
 *
 * Neighbours may still have the MAC address of an address's previous owner. On a bridge, this matters only if the user
 * has chosen the MAC address: otherwise it follows from the IP address.
 */
export function announcementSteps(
  path: string,
  endpoint: EndpointRecord,
  network: NetworkDefinition | undefined,
): KernelStep[] {
  // In this mode, the interface has the MAC address of its parent. Setting it would change the parent's too.
  if (network?.options['macvlan_mode'] === 'passthru') return []
  const { driver, interfaceName: name, hostInterface, macAddress } = endpoint
  const isChosen = driver === 'bridge' && macAddress !== macOfAddress(endpointAddresses(endpoint)[0] ?? '')
  if (!isChosen && driver !== 'macvlan') return []
  const keys = [`net/ipv4/conf/${name}/arp_notify`, ...(endpoint.ipv6 ? [`net/ipv6/conf/${name}/ndisc_notify`] : [])]
  return [
    ...keys.map((key): KernelStep => ({ do: 'sysctl', ns: path, key, value: '1' })),
    // A bridge drops the frames of a port until the kernel's `linkwatch` has run, which a busy machine delays.
    { do: 'link.settle', ns: path, name },
    ...(hostInterface === '' ? [] : [{ do: 'link.settle', ns: '', name: hostInterface } as const]),
    // The kernel now announces the addresses when the MAC address is set, even to the same value.
    { do: 'link.change', ns: path, change: { name, macAddress } },
  ]
}

function ipv6Steps(path: string, { driver, interfaceName: name, ipv6 }: EndpointRecord): KernelStep[] {
  const disabling = (value: string): KernelStep => ({
    do: 'sysctl',
    ns: path,
    key: `net/ipv6/conf/${name}/disable_ipv6`,
    value,
    optional: value === '1',
  })
  // Docker disables IPv6 when the network has none.
  if (ipv6 === undefined) return [disabling('1')]
  const steps: KernelStep[] = [
    disabling('0'),
    { do: 'address.add', ns: path, link: name, address: ipv6.address, prefixLength: ipv6.prefixLength },
  ]
  // On overlays, an endpoint may only send with its assigned address, so the kernel must not add others.
  if (driver === 'overlay') steps.unshift({ do: 'link.change', ns: path, change: { name, noAddressGeneration: true } })
  return steps
}

function interfaceSteps(site: EndpointSite, endpoint: EndpointRecord): KernelStep[] {
  const { path, network } = site
  if (endpoint.driver === 'plugin') return borrowSteps(path, endpoint)
  if (endpoint.driver === 'macvlan' || endpoint.driver === 'ipvlan') {
    const kind = endpoint.driver
    const mode = network.options[`${kind}_mode`] ?? (kind === 'macvlan' ? 'bridge' : 'l2')
    const parent = parentName(network)
    const { interfaceName: subName, macAddress } = endpoint
    return [{ do: 'link.sub', ns: '', kind, name: subName, parent, mode, macAddress, peerNs: path }]
  }
  const { hostInterface: host, interfaceName: peerName, macAddress: peerMacAddress } = endpoint
  const steps: KernelStep[] = [
    { do: 'link.veth', ns: '', name: host, mtu: site.mtu, master: site.bridge, peerNs: path, peerName, peerMacAddress },
    // The peer is still down, so this link has no carrier. The kernel therefore adds no link-local address before
    // `noAddressGeneration` takes effect.
    { do: 'link.change', ns: '', change: { name: host, up: true, noAddressGeneration: true } },
  ]
  const learning = endpoint.driver === 'overlay' ? { learning: false } : {}
  const hairpin = site.hairpin ? { hairpin: true } : {}
  if (endpoint.driver === 'overlay' || site.hairpin)
    steps.push({ do: 'port.flags', ns: '', name: host, flags: { ...learning, ...hairpin } })
  return steps
}

/** Returns the steps that change the default route when another endpoint provides it. */
export function defaultRouteSteps(
  path: string,
  before: readonly EndpointRecord[],
  after: readonly EndpointRecord[],
  nodeGateway: string,
): KernelStep[] {
  const steps: KernelStep[] = []
  const old = gatewayEndpoint(before)
  const now = gatewayEndpoint(after)
  if (old?.endpointId !== now?.endpointId) {
    const route = (endpoint: EndpointRecord): { link: string; destination: string; gateway: string } => ({
      link: endpoint.interfaceName,
      destination: '',
      gateway: endpoint.gateway,
    })
    if (old !== undefined)
      steps.push({ do: 'route.delete', ns: path, route: route(old), tolerate: ['ESRCH', 'ENODEV', 'ENETUNREACH'] })
    if (now !== undefined) steps.push({ do: 'route.add', ns: path, route: route(now) })
  }
  const old6 = gatewayEndpoint6(before)
  const now6 = gatewayEndpoint6(after)
  if (old6?.endpointId !== now6?.endpointId) {
    const route = ({ interfaceName: link, ipv6 }: EndpointRecord): RouteOptions => ({
      link,
      destination: '',
      gateway: ipv6?.gateway ?? '',
    })
    if (old6 !== undefined)
      steps.push({ do: 'route.delete', ns: path, route: route(old6), tolerate: ['ESRCH', 'ENODEV', 'ENETUNREACH'] })
    if (now6 !== undefined) steps.push({ do: 'route.add', ns: path, route: route(now6) })
  }
  const ingress = after.find((endpoint) => endpoint.ingress)
  // The kernel first routes a reply by the main table, and only then by its mark. So the main table needs a default
  // route. The host forwards new connections on this route only for tasks that are on no other network (`e_outgoing` in
  // rules/host.ts).
  if (ingress !== undefined && nodeGateway !== '' && !before.some((endpoint) => endpoint.ingress)) {
    const route = {
      link: ingress.interfaceName,
      destination: '',
      gateway: nodeGateway,
      metric: INGRESS_METRIC,
      onLink: true,
    }
    steps.push({ do: 'route.add', ns: path, route })
  }
  return steps
}

/**
 * Returns the steps that change a task's routing tables. There is one table for each node that connections can come
 * from. Both maps lead from a node's ordinal to its gateway address.
 */
export function meshRouteSteps(
  path: string,
  interfaceName: string,
  before: ReadonlyMap<number, string>,
  after: ReadonlyMap<number, string>,
): KernelStep[] {
  const steps: KernelStep[] = []
  const gone = ['ENOENT', 'ESRCH', 'ENODEV', 'ENETUNREACH']
  const route = (ordinal: number, gateway: string): RouteOptions => ({
    link: interfaceName,
    destination: '',
    gateway,
    table: MESH_TABLE_BASE + ordinal,
    onLink: true,
  })
  for (const [ordinal, gateway] of before) {
    if (after.has(ordinal)) continue
    steps.push({ do: 'rule.delete', ns: path, mark: ordinal, table: MESH_TABLE_BASE + ordinal, tolerate: gone })
    steps.push({ do: 'route.delete', ns: path, route: route(ordinal, gateway), tolerate: gone })
  }
  for (const [ordinal, gateway] of after) {
    if (before.get(ordinal) === gateway) continue
    steps.push({ do: 'route.add', ns: path, route: route(ordinal, gateway) })
    if (!before.has(ordinal))
      steps.push({ do: 'rule.add', ns: path, mark: ordinal, table: MESH_TABLE_BASE + ordinal, tolerate: ['EEXIST'] })
  }
  return steps
}
