/** Chooses the interface names, DNS settings and gateways of a sandbox, and explains the kernel's errors. */
import { statfsSync } from 'node:fs'
import { conflict, EssaimError, failedPrecondition, hasCode, unlessErrno } from '../shared/base/errors.ts'
import { OVERLAY_SOURCE } from '../shared/networks/overlay-source.ts'
import { systemRandom } from '../shared/base/ids.ts'
import type { EndpointRequest, Ipv6State, NetworkDefinition } from './contract.ts'
import { addressPart, isIpv6Text, pairedAddress, pairOf } from '../shared/ipam/index.ts'
import type { KernelStep } from './model/steps.ts'
import { selfPeer } from './plan/desired.ts'
import { endpointOptions } from './plan/endpoint-options.ts'
import { isDefaultBridge, type EndpointRecord, type Model, type SandboxRecord } from './plan/model.ts'
import type { PlaneState } from './plane-state.ts'
import { DNS_ADDRESS } from './rules/container.ts'
import type { ResolverSettings } from './resolver-settings.ts'

const NSFS_MAGIC = 0x6e73_6673
/** Range for the random ports of the DNS server: Linux' default range for ephemeral ports. */
const FIRST_PORT = 32_768
const LAST_PORT = 60_999

/**
 * Returns the name that the request has chosen, or the first free one with the prefix.
 *
 * @param others all requests of a new sandbox; the names that they have chosen are not free either
 * @throws conflict `interface-name-taken`
 */
export function interfaceNameFor(
  request: EndpointRequest,
  prefix: string,
  endpoints: readonly EndpointRecord[],
  others: readonly EndpointRequest[],
): string {
  const chosenBy = ({ driverOptions }: EndpointRequest): string | undefined =>
    endpointOptions(driverOptions).interfaceName
  const present = endpoints.map((endpoint) => endpoint.interfaceName)
  const chosen = chosenBy(request)
  if (chosen !== undefined) {
    if (!present.includes(chosen)) return chosen
    throw conflict(
      'interface-name-taken',
      `error renaming interface: file exists: the container already has an interface named ${chosen}`,
    )
  }
  const taken = new Set([...present, ...others.map(chosenBy)])
  let index = 0
  // This ends after at most as many steps as there are endpoints.
  while (taken.has(`${prefix}${index}`)) index += 1
  return `${prefix}${index}`
}

/**
 * Returns whether a sandbox needs the built-in DNS server. Containers that are only on the default bridge use the
 * host's resolvers, if they can reach them.
 */
export function wantsResolver(record: SandboxRecord, state: PlaneState, settings: ResolverSettings): boolean {
  if (record.netnsPath === '') return false
  return record.endpoints.some((endpoint) => {
    if (endpoint.driver === 'plugin') return true
    const network = state.find(endpoint.networkId)
    if (network === undefined || endpoint.interfaceName === '' || endpoint.ingress) return false
    return !isDefaultBridge(network) || settings.needsForwarding(record.dns)
  })
}

export function randomResolver(): { udpPort: number; tcpPort: number } {
  const port = (): number => FIRST_PORT + systemRandom.below(LAST_PORT - FIRST_PORT + 1)
  return { udpPort: port(), tcpPort: port() }
}

/**
 * Returns the steps that open the DNS sockets. They are the last two steps when a sandbox is created. The ports are
 * free, because a new namespace has no other sockets.
 */
export function resolverSteps(record: SandboxRecord): readonly KernelStep[] {
  if (record.resolver === undefined) return []
  const { udpPort, tcpPort } = record.resolver
  return [
    { do: 'socket.open', ns: record.netnsPath, protocol: 'udp', address: DNS_ADDRESS, port: udpPort },
    { do: 'socket.open', ns: record.netnsPath, protocol: 'tcp', address: DNS_ADDRESS, port: tcpPort },
  ]
}

export function nodeGateway(model: Model): string {
  const own = model.cluster === undefined ? undefined : selfPeer(model.cluster)?.ingressAddress
  return own === undefined ? '' : addressPart(own)
}

export function isNamespace(path: string): boolean {
  return unlessErrno(['ENOENT'], () => statfsSync(path).type) === NSFS_MAGIC
}

/** Returns the IPv6 state of an endpoint on an overlay. Every node can derive it from the IPv4 address. */
export function overlayIpv6(network: NetworkDefinition, address: string): Ipv6State | undefined {
  const pair = network.ipv6 ? pairOf(network.subnets) : undefined
  const paired = pair === undefined ? undefined : pairedAddress(pair.subnet, pair.subnet6, address)
  if (pair === undefined || paired === undefined) return undefined
  const gateway =
    network.internal || network.ingress ? '' : (network.subnets.find(({ subnet }) => isIpv6Text(subnet))?.gateway ?? '')
  return { address: paired, prefixLength: pair.subnet6.prefixLength, gateway }
}

/**
 * Returns the DNS servers that may be asked for a sandbox. If the sandbox is only on internal networks, it may use only
 * servers that are containers on those networks.
 */
export function upstreamsFor(record: SandboxRecord, servers: readonly string[], state: PlaneState): readonly string[] {
  if (record.endpoints.some((endpoint) => !endpoint.internal && !endpoint.ingress)) return servers
  // Only bridges with a gateway count. For other networks, the host would send the query to its own router.
  const networks = new Set(
    record.endpoints.filter((each) => each.driver === 'bridge' && each.gateway !== '').map((each) => each.networkId),
  )
  const neighbours = state
    .sandboxes()
    .flatMap(({ endpoints }) => endpoints.filter((each) => networks.has(each.networkId)))
  return servers.filter((server) => neighbours.some(({ address }) => address === server))
}

/**
 * Returns the address from which to ask a sandbox's DNS server, if that is a container on one of its overlays. Only
 * `--dns` can name such a server. The host's own resolver may have the same address.
 */
export function sourceFor(record: SandboxRecord, server: string, state: PlaneState): string | undefined {
  if (!record.dns.nameservers.includes(server)) return undefined
  const overlays = new Set(
    record.endpoints.filter((each) => each.driver === 'overlay' && !each.ingress).map((each) => each.networkId),
  )
  const isNeighbour = state
    .sandboxes()
    .some(({ endpoints }) => endpoints.some(({ networkId, address }) => address === server && overlays.has(networkId)))
  return isNeighbour ? OVERLAY_SOURCE : undefined
}

export function withMessagePrefix(thrown: unknown, prefix: string): unknown {
  if (!(thrown instanceof EssaimError)) return thrown
  return new EssaimError({
    class: thrown.class,
    code: thrown.code,
    message: `${prefix}: ${thrown.message}`,
    facts: thrown.facts,
    cause: thrown,
  })
}

/** Converts errors of the kernel to ones that tell users what they can do. */
export function explainKernelError(thrown: unknown): unknown {
  if (
    hasCode(thrown, 'sysctl-refused') &&
    thrown.facts['errno'] === 'ENOENT' &&
    String(thrown.facts['key']).startsWith('net/ipv6/')
  ) {
    return failedPrecondition('kernel-feature-missing', 'this kernel has no IPv6, or it is disabled (ipv6.disable=1)', {
      cause: thrown,
      facts: { module: 'ipv6' },
    })
  }
  if (!(thrown instanceof EssaimError) || thrown.code !== 'kernel-refused') return thrown
  // eslint-disable-next-line essaim/no-text-decisions -- the kernel's name for the kind of link
  const kind = /ipvlan|macvlan|vxlan|vlan|dummy/.exec(thrown.message)?.[0]
  if (thrown.facts.errno === 'EOPNOTSUPP' && kind !== undefined) {
    const module = kind === 'vlan' ? '8021q' : kind
    return failedPrecondition('kernel-feature-missing', `this kernel has no ${kind} (module ${module})`, {
      cause: thrown,
      facts: { module },
    })
  }
  if (thrown.facts.errno === 'EADDRINUSE') return conflict('address-in-use', thrown.message, { cause: thrown })
  return thrown
}
