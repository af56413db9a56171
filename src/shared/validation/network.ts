/** Validates a network spec. */
import { NetworkSpec, type IpamConfig } from '../../../proto/gen/objects.ts'
import { permissionDenied } from '../base/errors.ts'
import { LIMITS, requireWithinLimit } from '../base/limits.ts'
import { checkIpv6Mtu } from '../networks/network-mtu.ts'
import { ipamPluginOf } from '../service-spec/plugin-names.ts'
import {
  addressPart,
  containsAddress,
  containsCidr,
  firstHostAddress,
  isIpv6Text,
  parseAddress,
  parseCidr,
  planSubnet6,
} from '../ipam/index.ts'
import { PREDEFINED_LABEL } from '../networks/predefined.ts'
import { badField } from './bad-field.ts'
import { validateAnnotations } from './annotations.ts'

/**
 * @throws invalid-argument `bad-spec`, `network-option-invalid`, `limit-exceeded`; permission-denied `label-reserved`
 */
export function validateNetworkSpec(spec: NetworkSpec | undefined): asserts spec is NetworkSpec {
  if (spec === undefined) throw badField('', 'invalid argument')
  if (spec.attachable && spec.ingress) throw badField('Attachable', 'ingress network cannot be attachable')
  validateAnnotations(spec.annotations)
  if (Object.hasOwn(spec.annotations?.labels ?? {}, PREDEFINED_LABEL)) {
    throw permissionDenied(
      'label-reserved',
      `label ${PREDEFINED_LABEL} is for internally created predefined networks and cannot be applied by users`,
    )
  }
  const configs = spec.ipam?.configs ?? []
  requireWithinLimit({ field: 'IPAM.Config', what: 'subnets of a network', limit: LIMITS.subnets }, configs.length)
  const bytes = NetworkSpec.encode(spec).finish().length
  requireWithinLimit({ field: '', what: 'bytes in the settings of a network', limit: LIMITS.specBytes }, bytes)
  validateDriver(spec)
  validateIpamDriver(spec)
  if (spec.ipv6 && spec.ingress)
    throw badField('EnableIPv6', 'the ingress network has no IPv6: ports of services are published over IPv4')
  if (spec.ipv6) checkIpv6Mtu(spec.driver?.options ?? {})
  // Each node checks the subnets when it creates its instance.
  if (isNodeLocal(spec)) return
  for (const config of configs) if (!isIpv6Text(config.subnet)) validateIpam(config)
  validateIpv6(spec.ipv6, configs)
}

/** Returns true for a network of which each node creates its own instance. */
export const isNodeLocal = ({ driver, globalPlugin }: NetworkSpec): boolean =>
  !globalPlugin && (driver?.name || 'overlay') !== 'overlay'

function validateDriver(spec: NetworkSpec): void {
  const driver = spec.driver?.name || 'overlay'
  if (!isNodeLocal(spec) && spec.configFrom !== '')
    throw badField(
      'ConfigFrom',
      `${spec.globalPlugin ? 'a network of a global plugin' : 'an overlay'} has the same settings on all nodes, and cannot use a configuration network`,
    )
  if (['host', 'null', 'none'].includes(driver))
    throw badField(
      'Driver',
      `network driver '${driver}' cannot span the cluster: use overlay, bridge, macvlan, ipvlan or a plugin`,
    )
  if (driver !== 'overlay' && spec.ingress) throw badField('Driver', 'the ingress network must be an overlay')
  // Without `--config-from`, all nodes would assign the same addresses on one physical network.
  if (isNodeLocal(spec) && driver.endsWith('vlan') && spec.configFrom === '')
    throw badField(
      'ConfigFrom',
      `a ${driver} network of the cluster needs --config-from, with another --ip-range on each node`,
    )
}

function validateIpamDriver(spec: NetworkSpec): void {
  const plugin = ipamPluginOf(spec.ipam?.driver?.name)
  if (plugin === 'null')
    throw badField('IPAM.Driver', "a network of the cluster needs addresses: use the IPAM driver 'default' or a plugin")
  if (plugin !== undefined && isNodeLocal(spec))
    throw badField(
      'IPAM.Driver',
      `each node assigns the addresses of a ${spec.driver?.name ?? ''} network itself: use the IPAM driver 'default'`,
    )
}

/** Allows only one subnet per family, because each IPv6 address is derived from an IPv4 address. */
function validateIpv6(isEnabled: boolean, configs: readonly IpamConfig[]): void {
  const [asked, another] = configs.filter((config) => isIpv6Text(config.subnet))
  const subnets = configs.filter((config) => !isIpv6Text(config.subnet))
  if (asked !== undefined && !isEnabled)
    throw badField('IPAM.Config.Subnet', `ipam configuration: subnet ${asked.subnet} needs IPv6 to be enabled`)
  if (!isEnabled) return
  if (another !== undefined || subnets.length > 1)
    throw badField('IPAM.Config', 'ipam configuration: a network with IPv6 has one subnet of IPv4 and one of IPv6')
  // If the IPv4 subnet is chosen later, this check assumes a /24. The allocator checks again with the real subnet.
  const subnet = parseCidr(subnets[0]?.subnet ?? '') ?? { base: 0, prefixLength: 24 }
  const gateway = subnets[0]?.gateway ?? ''
  const planned = planSubnet6('', subnet, gateway === '' ? firstHostAddress(subnet) : addressPart(gateway), asked)
  if (typeof planned === 'string') throw badField('IPAM.Config.Subnet', `ipam configuration: ${planned}`)
}

function validateIpam({ subnet, range, gateway, reserved }: IpamConfig): void {
  if (subnet === '' && range === '' && gateway === '' && Object.keys(reserved).length === 0) return
  const cidr = parseCidr(subnet)
  if (cidr === undefined) throw badField('IPAM.Config.Subnet', `ipam configuration: invalid subnet ${subnet}`)
  if (cidr.prefixLength > 29)
    throw badField('IPAM.Config.Subnet', `ipam configuration: subnet ${subnet} is smaller than a /29`)
  if (range !== '') {
    const part = parseCidr(range)
    if (part === undefined) throw badField('IPAM.Config.IPRange', `ipam configuration: invalid range ${range}`)
    if (!containsCidr(cidr, part))
      throw badField('IPAM.Config.IPRange', `ipam configuration: subnet ${subnet} does not contain range ${range}`)
  }
  const inside = (field: string, what: string, address: string): void => {
    const parsed = parseAddress(addressPart(address))
    if (parsed === undefined) throw badField(field, `ipam configuration: invalid ${what} ${address}`)
    if (!containsAddress(cidr, parsed))
      throw badField(field, `ipam configuration: subnet ${subnet} does not contain ${what} ${address}`)
  }
  if (gateway !== '') inside('IPAM.Config.Gateway', 'gateway', gateway)
  for (const address of Object.values(reserved)) inside('IPAM.Config.AuxiliaryAddresses', 'address', address)
}
