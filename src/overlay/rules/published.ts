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
  readonly protocol: 'tcp' | 'udp' | 'sctp'
  readonly publishedPort: number
  readonly targetPort: number
  /** The only address of the host at which the port is open. */
  readonly hostAddress?: string
  /** Addresses of the backends on the ingress network, in order. */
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

/** Ports of the mesh that share a chain. */
interface MeshRange {
  readonly first: RulesMeshPort
  readonly ports: RulesMeshPort[]
}

const toChainName = ({ first, ports }: MeshRange): string =>
  `e_p_${first.protocol}_${first.publishedPort}${ports.length > 1 ? '_range' : ''}`

/**
 * Groups consecutive ports that lead to the same ports of the same backends, and leaves out those without backends.
 *
 * A chain is rewritten whenever a backend changes, and no container of the node starts meanwhile. With a chain for each
 * port, a range of 2,000 ports would take the kernel seconds each time.
 */
function toRanges(mesh: readonly RulesMeshPort[]): readonly MeshRange[] {
  const ranges: MeshRange[] = []
  // Docker's client lists the ports of a range in random order.
  for (const port of mesh.toSorted(byProtocolAndPort)) {
    if (port.backends.length === 0) continue
    const last = ranges.at(-1)
    if (last !== undefined && continuesRange(last, port)) last.ports.push(port)
    else ranges.push({ first: port, ports: [port] })
  }
  return ranges
}

function byProtocolAndPort(left: RulesMeshPort, right: RulesMeshPort): number {
  if (left.protocol === right.protocol) return left.publishedPort - right.publishedPort
  return left.protocol < right.protocol ? -1 : 1
}

function continuesRange({ first, ports }: MeshRange, next: RulesMeshPort): boolean {
  return (
    next.publishedPort === first.publishedPort + ports.length &&
    next.protocol === first.protocol &&
    next.hostAddress === first.hostAddress &&
    first.targetPort === first.publishedPort &&
    next.targetPort === next.publishedPort &&
    next.backends.length === first.backends.length &&
    next.backends.every((backend, index) => backend === first.backends[index])
  )
}

export function addPublishing(builder: RulesetBuilder, input: PublishedPorts, words: FamilyWords): void {
  const { family: ip } = words
  const ranges = toRanges(input.mesh)
  addPortSets(builder, input, ranges, words)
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
  for (const range of ranges) {
    // Without a port, the rule keeps the port of each packet.
    const targetPort = range.ports.length > 1 ? undefined : range.first.targetPort
    builder.chain(toChainName(range), [INTO_OVERLAY, ...balanceRules(range.first.backends, targetPort)])
  }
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

function addPortSets(
  builder: RulesetBuilder,
  input: PublishedPorts,
  ranges: readonly MeshRange[],
  { address }: FamilyWords,
): void {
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
    const served = ranges.filter(({ first }) => (first.hostAddress !== undefined) === isBound)
    if (!isBound || mesh.length > 0) addMeshSets(builder, mesh, served, suffix, type)
  }
  builder.set(
    'e_relayed',
    'type inet_proto . inet_service',
    new Set(input.relayed.map(({ protocol, port }) => portKey(protocol, port))),
  )
}

function addMeshSets(
  builder: RulesetBuilder,
  ports: readonly RulesMeshPort[],
  ranges: readonly MeshRange[],
  suffix: string,
  type: string,
): void {
  const keyOf = ({ protocol, hostAddress, publishedPort }: RulesMeshPort): string =>
    [protocol, ...(hostAddress === undefined ? [] : [hostAddress]), publishedPort].join(' . ')
  builder.map(
    `e_pub${suffix}`,
    `type ${type} : verdict`,
    ranges.flatMap((range) => range.ports.map((port) => [keyOf(port), `goto ${toChainName(range)}`] as const)),
  )
  builder.map(
    `e_mesh_ports${suffix}`,
    `type ${type} : verdict`,
    ports.map((port) => [keyOf(port), untranslatedVerdict(port.backends.length > 0)]),
  )
}
