/** Validates and reads the driver options of local networks. Source: Docker's guides to its network drivers. */
import type { GatewayMode } from '../rules/host.ts'
import { invalidArgument } from '../../shared/base/errors.ts'
import type { NetworkDefinition } from '../contract.ts'
import { parseAddress, parseAddress6, type Family } from '../../shared/ipam/index.ts'
import {
  isTrue,
  OPTION_BRIDGE_NAME,
  OPTION_HOST_BINDING,
  OPTION_INTER_CONTAINER,
  OPTION_MASQUERADE,
  OPTION_MTU,
} from './model.ts'

type Network = Pick<NetworkDefinition, 'driver' | 'internal' | 'options'>

const OPTION_GATEWAY_MODE = 'com.docker.network.bridge.gateway_mode_ipv'
const OPTION_SOURCE_ADDRESS = 'com.docker.network.host_ipv'
const OPTION_INHIBIT_IPV4 = 'com.docker.network.bridge.inhibit_ipv4'
const OPTION_TRUSTED_INTERFACES = 'com.docker.network.bridge.trusted_host_interfaces'
const OPTION_INTERFACE_PREFIX = 'com.docker.network.container_iface_prefix'

const GATEWAY_MODES: readonly GatewayMode[] = ['nat', 'nat-unprotected', 'routed', 'isolated']

/** Names have at most 15 characters (IFNAMSIZ without the zero). They become part of rules, so quotes are excluded. */
const isInterfaceName = (text: string): boolean => /^[\w.@+=-]{1,15}$/.test(text)
const isIpv4 = (text: string): boolean => parseAddress(text) !== undefined
const isIpv6 = (text: string): boolean => parseAddress6(text) !== undefined

type Rule = readonly [allowed: string, accepts: (value: string) => boolean]

const oneOf = (values: readonly string[]): Rule => [`one of ${values.join(', ')}`, (value) => values.includes(value)]
const FLAG: Rule = ['true or false', (value) => /^([01]|[Tt]rue|TRUE|[Ff]alse|FALSE)$/.test(value)]
const INTERFACE: Rule = ['the name of an interface, with at most 15 characters', isInterfaceName]

const RULES: Readonly<Record<string, Rule>> = {
  [OPTION_BRIDGE_NAME]: INTERFACE,
  [OPTION_MASQUERADE]: FLAG,
  [OPTION_INTER_CONTAINER]: FLAG,
  [OPTION_INHIBIT_IPV4]: FLAG,
  [OPTION_HOST_BINDING]: ['an IP address', (value) => isIpv4(value) || isIpv6(value)],
  [OPTION_MTU]: ['a number of bytes', (value) => /^\d+$/.test(value)],
  [`${OPTION_GATEWAY_MODE}4`]: oneOf(GATEWAY_MODES),
  [`${OPTION_GATEWAY_MODE}6`]: oneOf(GATEWAY_MODES),
  [`${OPTION_SOURCE_ADDRESS}4`]: ['an IPv4 address', isIpv4],
  [`${OPTION_SOURCE_ADDRESS}6`]: ['an IPv6 address', isIpv6],
  [OPTION_TRUSTED_INTERFACES]: [
    'names of interfaces, separated by ":"',
    (value) => value.split(':').every(isInterfaceName),
  ],
  [OPTION_INTERFACE_PREFIX]: ['a name with at most 13 characters', (value) => isInterfaceName(`${value}99`)],
  parent: INTERFACE,
  macvlan_mode: oneOf(['bridge', 'private', 'vepa', 'passthru']),
  ipvlan_mode: oneOf(['l2', 'l3', 'l3s']),
}

/**
 * Validates the known options. As in Docker, unknown ones are kept and have no effect.
 *
 * @throws invalid-argument `network-option-invalid`
 */
export function checkDriverOptions(network: Network): void {
  for (const [name, [allowed, accepts]] of Object.entries(RULES)) {
    const value = network.options[name]
    if (value && !accepts(value))
      throw invalidArgument('network-option-invalid', `invalid value "${value}" for ${name}: it must be ${allowed}`)
  }
  if (!network.internal && (gatewayMode(network, 4) === 'isolated' || gatewayMode(network, 6) === 'isolated'))
    throw invalidArgument('network-option-invalid', "gateway mode 'isolated' can only be used for an internal network")
}

/** Returns an option if it is valid. Overlays, and networks of older versions, were created without the checks. */
function valid({ options }: Network, name: string): string | undefined {
  const value = options[name]
  return value && RULES[name]?.[1](value) ? value : undefined
}

const ofBridge = (network: Network, name: string): string | undefined =>
  network.driver === 'bridge' ? valid(network, name) : undefined

export function gatewayMode(network: Network, family: Family): GatewayMode {
  const asked = ofBridge(network, `${OPTION_GATEWAY_MODE}${family}`)
  return GATEWAY_MODES.find((mode) => mode === asked) ?? 'nat'
}

/** Returns whether the host has the gateway's address on the network's bridge. */
export const isHostGateway = (network: Network, family: Family): boolean =>
  gatewayMode(network, family) !== 'isolated' &&
  !(family === 4 && isTrue(ofBridge(network, OPTION_INHIBIT_IPV4), false))

/** Returns the host's address for outgoing connections, if the user has chosen one. */
export const sourceAddress = (network: Network, family: Family): string | undefined =>
  ofBridge(network, `${OPTION_SOURCE_ADDRESS}${family}`)

/** Returns the host's interfaces from which clients may reach published ports at the container's own address. */
export const trustedInterfaces = (network: Network): readonly string[] =>
  ofBridge(network, OPTION_TRUSTED_INTERFACES)?.split(':') ?? []

/** Returns the name of the network's interfaces in containers, without the number. */
export const interfacePrefix = (network: Network): string => valid(network, OPTION_INTERFACE_PREFIX) ?? 'eth'

/** Returns the parent interface of a macvlan or ipvlan network. Without the option, it is a dummy interface. */
export const parentName = ({ id, options }: Pick<NetworkDefinition, 'id' | 'options'>): string =>
  options['parent'] || `dm-${id.slice(0, 12)}`

/** Splits the name of a VLAN interface, such as `eth0.50`. IEEE 802.1Q reserves the ids 0 and 4095. */
export function parseVlanName(name: string): { readonly link: string; readonly id: number } | undefined {
  const [, link, id] = /^(.+)\.([1-9]\d*)$/.exec(name) ?? []
  return link === undefined || Number(id) > 4094 ? undefined : { link, id: Number(id) }
}
