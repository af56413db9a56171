/** Creates the host's rules that lead from published ports to containers. */
import type { RulesetBuilder } from '../model/ruleset.ts'
import { balanceRules, untranslatedVerdict } from './balance.ts'
import { INTO_OVERLAY, toGateway } from './steering.ts'
import type { FamilyWords } from './words.ts'

export interface RulesForward {
  readonly protocol: string
  /** Address on the host. '' and '0.0.0.0' mean all local addresses. */
  readonly hostAddress: string
  readonly hostPort: number
  readonly targetAddress: string
  readonly targetPort: number
  /** Whether the target address belongs to an overlay. */
  readonly isOnOverlay?: boolean
  /** Set if there is no port on the host, and clients connect to the target directly. */
  readonly routed?: true
}

export interface RulesMeshPort {
  readonly serviceId: string
  readonly protocol: 'tcp' | 'udp' | 'sctp'
  readonly publishedPort: number
  readonly targetPort: number
  /** The only address of the host at which the port is open. */
  readonly hostAddress?: string
  /** Addresses of the service's backends on the ingress network, in order. All its ports have the same. */
  readonly backends: readonly string[]
}

export interface PublishedPorts {
  readonly bridges: readonly { readonly direct?: object | undefined }[]
  readonly forwards: readonly RulesForward[]
  /** Ports of the mesh for which this node has a socket. */
  readonly mesh: readonly RulesMeshPort[]
  /** Ports on which essaimd relays IPv6 clients to containers (ipv6-relay.ts), and the ports of the HTTP proxy. */
  readonly relayed: readonly { readonly protocol: string; readonly port: number }[]
}

/** Returns an element for the type `inet_proto . inet_service`. */
const portKey = (protocol: string, port: number): string => `${protocol} . ${port}`

const isWildcard = (address: string): boolean => address === '' || address === '0.0.0.0' || address === '::'

const toChainName = (serviceId: string): string => `e_p_${serviceId}`

const hasBackends = ({ backends }: RulesMeshPort): boolean => backends.length > 0

export function addPublishing(builder: RulesetBuilder, input: PublishedPorts, words: FamilyWords): void {
  const { family: ip } = words
  addPortSets(builder, input, words)
  addBalancers(builder, input.mesh.filter(hasBackends))
  const isLimited = input.mesh.some((port) => port.hostAddress !== undefined)
  const forward = (key: string, suffix: string): readonly string[] => [
    `${key} @e_fwd${suffix}_overlay ${INTO_OVERLAY}`,
    `meta l4proto { tcp, udp, sctp } dnat ${ip} to ${key} map @e_fwd${suffix}`,
  ]
  builder.chain('e_dnat', [
    'meta l4proto . th dport vmap @e_pub',
    ...(isLimited ? ['meta l4proto . ip daddr . th dport vmap @e_pub_addr'] : []),
    ...forward(`meta l4proto . ${ip} daddr . th dport`, '_addr'),
    ...forward('meta l4proto . th dport', ''),
  ])
  // Packets between link-local addresses cannot be routed to a container. essaimd relays them.
  const routable = ip === 'ip6' ? 'ip6 daddr != fe80::/16 ' : ''
  const published = `${routable}fib daddr type local jump e_dnat`
  builder.chain(
    'e_pre',
    [published, `${routable}${toGateway(words)} jump e_dnat`],
    'type nat hook prerouting priority -100',
  )
  // Clients on ::1 are excluded, because they would get no reply. The kernel accepts packets for ::1 only on the
  // loopback interface. IPv4 has an exception (route_localnet), but IPv6 has none.
  const own = ip === 'ip6' ? `ip6 daddr != ${words.loopback} ` : ''
  // A container that the host calls in an overlay may have an address of the host.
  builder.chain('e_out', [`${own}oifname != @e_overlays ${published}`], 'type nat hook output priority -100')
}

/**
 * Adds a chain for each service, which chooses a backend and looks up the target port.
 *
 * A chain is rewritten whenever a backend changes, and no container of the node starts meanwhile. With a chain for each
 * port, a service with 2,000 ports would take the kernel seconds each time.
 */
function addBalancers(builder: RulesetBuilder, ports: readonly RulesMeshPort[]): void {
  if (ports.length === 0) return
  builder.map(
    'e_target_ports',
    'type inet_proto . inet_service : inet_service',
    ports.map(({ protocol, publishedPort, targetPort }) => [portKey(protocol, publishedPort), String(targetPort)]),
  )
  const backendsByService = new Map(ports.map(({ serviceId, backends }) => [serviceId, backends]))
  for (const [serviceId, backends] of backendsByService) {
    const balancing = balanceRules(backends, 'meta l4proto . th dport map @e_target_ports')
    // A packet finds no target port while the table is replaced (see `planWhole`). It is sent again after a drop.
    builder.chain(toChainName(serviceId), [INTO_OVERLAY, ...balancing, 'drop'])
  }
}

function addPortSets(builder: RulesetBuilder, input: PublishedPorts, { address }: FamilyWords): void {
  const target = (forward: RulesForward): string => `${forward.targetAddress} . ${forward.targetPort}`
  if (input.bridges.some((bridge) => bridge.direct !== undefined)) {
    // A port for one address of the host, such as 127.0.0.1, stays closed to others.
    const open = input.forwards.filter((forward) => isWildcard(forward.hostAddress))
    const ports = new Set(open.map((forward) => `${forward.protocol} . ${target(forward)}`))
    builder.set('e_direct', `type inet_proto . ${address} . inet_service`, ports)
  }
  for (const [suffix, type] of [
    ['', 'inet_proto . inet_service'],
    ['_addr', `inet_proto . ${address} . inet_service`],
  ] as const) {
    const isBound = suffix !== ''
    const forwards = input.forwards.filter(({ routed, hostAddress }) => !routed && isWildcard(hostAddress) !== isBound)
    const keyOf = ({ protocol, hostAddress, hostPort }: RulesForward): string =>
      [protocol, ...(isBound ? [hostAddress] : []), hostPort].join(' . ')
    const targets = forwards.map((forward) => [keyOf(forward), target(forward)] as const)
    builder.map(`e_fwd${suffix}`, `type ${type} : ${address} . inet_service`, targets)
    builder.set(`e_fwd${suffix}_overlay`, `type ${type}`, forwards.filter((each) => each.isOnOverlay).map(keyOf))
    const mesh = input.mesh.filter(({ hostAddress }) => (hostAddress !== undefined) === isBound)
    if (!isBound || mesh.length > 0) addMeshSets(builder, mesh, suffix, type)
  }
  builder.set(
    'e_relayed',
    'type inet_proto . inet_service',
    new Set(input.relayed.map(({ protocol, port }) => portKey(protocol, port))),
  )
}

function addMeshSets(builder: RulesetBuilder, ports: readonly RulesMeshPort[], suffix: string, type: string): void {
  const keyOf = ({ protocol, hostAddress, publishedPort }: RulesMeshPort): string =>
    [protocol, ...(hostAddress === undefined ? [] : [hostAddress]), publishedPort].join(' . ')
  builder.map(
    `e_pub${suffix}`,
    `type ${type} : verdict`,
    ports.filter(hasBackends).map((port) => [keyOf(port), `goto ${toChainName(port.serviceId)}`]),
  )
  builder.map(
    `e_mesh_ports${suffix}`,
    `type ${type} : verdict`,
    ports.map((port) => [keyOf(port), untranslatedVerdict(hasBackends(port))]),
  )
}
