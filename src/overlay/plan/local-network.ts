/** Plans a new local network: validates names, drivers and subnets, and chooses a subnet and gateway if necessary. */
import { conflict, failedPrecondition, invalidArgument, notFound, permissionDenied } from '../../shared/base/errors.ts'
import { checkIpv6Mtu } from '../../shared/networks/network-mtu.ts'
import type { NetworkDefinition, SubnetDefinition } from '../contract.ts'
import { addressPart, familyOf, Prefix, type Family } from '../../shared/ipam/index.ts'
import type { ObservedLink } from '../model/links.ts'
import type { Observation } from '../model/steps.ts'
import { checkDriverOptions, isHostGateway, parseVlanName } from './driver-options.ts'
import { isTrue, OPTION_BRIDGE_NAME, OPTION_INTER_CONTAINER, OPTION_MTU } from './model.ts'
import { isOfPlane } from '../model/names.ts'
import { checkedSubnet, freeSubnet, refuseOverlap, type SubnetContext } from './subnets.ts'

export type NetworkRequest = Omit<NetworkDefinition, 'id' | 'createdAtMs' | 'scope'> & { readonly id?: string }

export const PREDEFINED = ['bridge', 'host', 'none'] as const

export interface LocalContext extends SubnetContext {
  readonly host: Pick<Observation, 'links' | 'addresses'>
}

/**
 * Completes the request for a new network.
 *
 * @throws Docker's error for an invalid request
 */
export function planLocalNetwork(request: NetworkRequest, context: LocalContext): NetworkRequest {
  checkName(request, context)
  if (request.configOnly === true) return checkedConfiguration(request)
  if (request.ipv4 === false && !request.ipv6) throw invalidArgument('no-family', 'IPv4 or IPv6 must be enabled')
  // The plugins then provide both the addresses and the interfaces.
  if (request.driver === 'plugin' && request.ipam !== undefined) return request
  // The managers have chosen its subnets.
  if (request.global === true) return request
  if (request.driver !== 'plugin') checkDriverOptions(request)
  const network = withHostLink(request, context)
  if (network.ipv6) checkIpv6Mtu(network.options)
  // As in Docker, subnets of a family that is turned off are ignored.
  const subnets = familiesOf(network).flatMap((family) => planSubnets(network, family, context))
  return { ...network, subnets }
}

export function familiesOf({ ipv4 = true, ipv6 }: Pick<NetworkRequest, 'ipv4' | 'ipv6'>): readonly Family[] {
  return ([4, 6] as const).filter((family) => (family === 4 ? ipv4 : ipv6))
}

function checkName(request: NetworkRequest, context: LocalContext): void {
  if ((PREDEFINED as readonly string[]).includes(request.name)) {
    throw permissionDenied('network-predefined', `operation is not permitted on predefined ${request.name} network`)
  }
  if (context.existing.some((network) => network.name === request.name)) {
    throw conflict('network-name-taken', `network with name ${request.name} already exists`, {
      facts: { name: request.name },
    })
  }
  // dockerd accepts any name. These would control a terminal, or read as a mode of `--network`.
  if (/\p{Cc}|^container:|^__proto__$/u.test(request.name)) {
    const message = 'invalid network name: it cannot have control characters, or begin with "container:"'
    throw invalidArgument('network-name-invalid', message, { facts: { name: request.name } })
  }
}

function planSubnets(network: NetworkRequest, family: Family, context: LocalContext): readonly SubnetDefinition[] {
  const asked = network.subnets.filter((each) => Object.values(each).some(Boolean) && familyOf(each.subnet) === family)
  if (network.driver === 'bridge' && asked.length > 1)
    throw invalidArgument('one-subnet', "bridge driver doesn't support multiple subnets")
  const onBridge = network.driver === 'bridge' && isHostGateway(network, family)
  const given = onBridge && network.externalBridge ? subnetsOfBridge(network, family, asked[0], context) : asked
  return (given.length > 0 ? given : [{ subnet: freeSubnet(network.name, family, context) }]).map((each) => {
    const planned = checkedSubnet(each, onBridge || !network.internal)
    refuseOverlap(planned.subnet, context)
    return planned
  })
}

/** Returns the addresses of a link in CIDR notation, without the link-local ones that the kernel adds. */
export function addressesOfLink(
  { links, addresses }: LocalContext['host'],
  name: string,
  family: Family,
): readonly string[] {
  const link = links.find((each) => each.name === name)
  return addresses
    .filter(
      ({ index, address }) => index === link?.index && familyOf(address) === family && !address.startsWith('fe80::'),
    )
    .map(({ address, prefixLength }) => `${address}/${prefixLength}`)
}

/** Takes subnet and gateway from the user's own bridge, if it has an address. */
function subnetsOfBridge(
  network: NetworkRequest,
  family: Family,
  asked: SubnetDefinition | undefined,
  { host }: LocalContext,
): readonly SubnetDefinition[] {
  const name = network.options[OPTION_BRIDGE_NAME] ?? ''
  const own = addressesOfLink(host, name, family)
  if (own.length === 0) return asked ? [asked] : []
  const requested = asked && checkedSubnet(asked, false)
  const fits = (cidr: string): boolean =>
    Prefix.parse(cidr)?.text === requested?.subnet && [undefined, addressPart(cidr)].includes(requested?.gateway)
  const found = requested ? own.find(fits) : own[0]
  if (found !== undefined) return [{ ...requested, subnet: found, gateway: found }]
  throw invalidArgument(
    'bridge-address-differs',
    `bridge ${name} has the address ${own.join(', ')}, which does not fit the subnet and gateway`,
    {
      hint: 'Leave both out. If the gateway is another machine, add --aux-address DefaultGatewayIPv4=ADDRESS.',
    },
  )
}

/** Checks the flags of a `--config-only` network. Its settings are checked when a network is created from it. */
function checkedConfiguration(request: NetworkRequest): NetworkRequest {
  if (request.internal || request.attachable || request.ingress) {
    throw permissionDenied(
      'config-only-flags',
      'configuration network can only contain network specific fields. Network operator fields like [ ingress | ' +
        'internal | attachable | scope ] are not supported.',
    )
  }
  return request
}

/**
 * Adds the settings of the configuration network that a request refers to.
 * @throws permission-denied `config-from-config`, `config-from-mixed`, `config-from-network`; not-found
 *   `network-not-found`
 */
export function withConfiguration(request: NetworkRequest, existing: readonly NetworkDefinition[]): NetworkRequest {
  const { configFrom } = request
  if (configFrom === undefined) return request
  if (request.configOnly === true)
    throw permissionDenied(
      'config-from-config',
      'a configuration network cannot depend on another configuration network',
    )
  if (request.subnets.length > 0 || Object.keys(request.options).length > 0 || request.ipv6) {
    throw permissionDenied(
      'config-from-mixed',
      'user specified configurations are not supported if the network depends on a configuration network',
    )
  }
  const source = existing.find(
    (network) => network.scope === 'local' && (network.name === configFrom || network.id === configFrom),
  )
  if (source === undefined) throw notFound('network-not-found', `configuration network "${configFrom}" does not exist`)
  if (source.configOnly !== true)
    throw permissionDenied('config-from-network', `"${configFrom}" is not a configuration network`)
  return {
    ...request,
    subnets: source.subnets,
    ...(source.ipv4 === false && { ipv4: false }),
    ipv6: source.ipv6,
    options: source.options,
    labels: { ...source.labels, ...request.labels },
    configFrom: source.name,
  }
}

/** Decides whether the plane creates the network's bridge or parent interface, or uses an existing link. */
function withHostLink(request: NetworkRequest, context: LocalContext): NetworkRequest {
  switch (request.driver) {
    case 'bridge':
      return withBridge(request, context)
    case 'macvlan':
    case 'ipvlan':
      return withParent(request, context)
    case 'plugin':
      return request
    case 'host':
    case 'none':
      throw permissionDenied(
        'network-predefined',
        `only one instance of "${request.driver === 'none' ? 'null' : 'host'}" network is allowed`,
      )
    case 'overlay':
      throw failedPrecondition(
        'not-in-a-swarm',
        'This node is not a swarm manager. Use "docker swarm init" or "docker swarm join" to connect this node to swarm and try again.',
      )
  }
}

function withBridge(request: NetworkRequest, { existing, host }: LocalContext): NetworkRequest {
  const name = request.options[OPTION_BRIDGE_NAME]
  if (!name) return request
  const other = existing.find((network) => network.configOnly !== true && network.options[OPTION_BRIDGE_NAME] === name)
  const link = host.links.find((each) => each.name === name)
  if (other !== undefined || (link !== undefined && isOfPlane(link)))
    throw conflict(
      'bridge-name-taken',
      `bridge name ${name} is in use by ${other ? `network ${other.name}` : 'another network'}`,
    )
  return link === undefined ? request : onExternalBridge(request, link)
}

/**
 * Puts a network on the user's own bridge.
 *
 * @throws invalid-argument `bridge-unusable`
 */
export function onExternalBridge(request: NetworkRequest, link: ObservedLink): NetworkRequest {
  if (link.kind !== 'bridge')
    throw invalidArgument('bridge-unusable', `existing interface ${link.name} is not a bridge`)
  // The rules for `icc=false` need a fixed MAC address of the bridge. The plane does not set the address of the user's
  // bridge, so it can change when ports are added.
  if (!isTrue(request.options[OPTION_INTER_CONTAINER], true))
    throw invalidArgument(
      'bridge-unusable',
      `containers cannot be isolated from each other (icc) on the existing bridge ${link.name}`,
    )
  // Use the bridge's MTU by default. A port with a smaller MTU would lower the MTU of the whole bridge.
  return { ...request, externalBridge: true, options: { [OPTION_MTU]: String(link.mtu), ...request.options } }
}

function withParent(request: NetworkRequest, { host }: LocalContext): NetworkRequest {
  const { parent } = request.options
  // A dummy interface leads nowhere.
  if (!parent) return { ...request, internal: true, createsParent: true }
  const link = host.links.find(({ name }) => name === parent)
  if (link !== undefined) return link.kind === 'vlan' && isOfPlane(link) ? { ...request, createsParent: true } : request
  const below = parseVlanName(parent)?.link ?? parent
  if (host.links.some(({ name }) => name === below)) return { ...request, createsParent: true }
  throw failedPrecondition('parent-missing', `parent interface ${below} was not found on the host`, {
    facts: { parent },
    hint: 'Name an interface, or a VLAN from 1 to 4094 on one: -o parent=eth0.50',
  })
}
