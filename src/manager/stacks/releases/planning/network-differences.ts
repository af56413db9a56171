/** Compares the settings of a network in a Compose file with those in the cluster. Pure. */
import ipaddr from 'ipaddr.js'
import type { Network, NetworkSpec } from '../../../../../proto/gen/objects.ts'

type Labels = Readonly<Record<string, string>>

/** Returns a clause for each setting of the file that the network does not have. */
export function listNetworkDifferences(desired: NetworkSpec, found: Network): readonly string[] {
  return [...listDifferences(desired, found), ...listIpamDifferences(desired, found)]
}

/** Returns true if the network was created with IPAM settings that the file no longer has. */
export function hasDroppedIpam(desired: NetworkSpec, found: Network): boolean {
  const asWritten = { ...found, ipam: undefined, spec: desired }
  return found.spec !== undefined && listIpamDifferences(found.spec, asWritten).length > 0
}

function difference(key: string, desired: unknown, found: unknown): readonly string[] {
  const [inFile, inCluster] = [desired, found].map((value) => (value === undefined ? 'not set' : JSON.stringify(value)))
  return inFile === inCluster ? [] : [`${key} is ${inFile} in the file, but ${inCluster} in the cluster`]
}

function mapDifferences(key: string, desired: Labels, found: Labels): readonly string[] {
  return Object.keys({ ...desired, ...found }).flatMap((name) =>
    difference(`${key}.${name}`, desired[name], found[name]),
  )
}

function listDifferences(desired: NetworkSpec, { spec: found }: Network): readonly string[] {
  const driverOf = (spec: NetworkSpec | undefined): string => (spec?.driver?.name || 'overlay').replace(/:latest$/, '')
  return [
    ...difference('driver', driverOf(desired), driverOf(found)),
    ...difference('internal', desired.internal, found?.internal),
    ...difference('attachable', desired.attachable, found?.attachable),
    ...difference('enable_ipv6', desired.ipv6, found?.ipv6),
    ...mapDifferences('driver_opts', desired.driver?.options ?? {}, found?.driver?.options ?? {}),
  ]
}

/** Compares only the IPAM settings that the file sets, because the cluster chooses the rest. */
function listIpamDifferences({ ipam: desired }: NetworkSpec, { ipam, spec }: Network): readonly string[] {
  const configs = (ipam ?? spec?.ipam)?.configs ?? []
  const driver = desired?.driver?.name ?? 'default'
  return [
    ...(driver === 'default' ? [] : difference('ipam.driver', driver, spec?.ipam?.driver?.name || 'default')),
    ...(desired?.configs ?? []).flatMap(({ subnet, range, gateway }) => {
      const same = configs.find((each) => subnet === '' || isSameSubnet(each.subnet, subnet))
      if (same === undefined) return difference('ipam.config.subnet', subnet || undefined, configs[0]?.subnet)
      return [
        ...(range === '' ? [] : difference('ipam.config.ip_range', range, same.range || undefined)),
        ...(gateway === '' ? [] : difference('ipam.config.gateway', gateway, same.gateway || undefined)),
      ]
    }),
  ]
}

/** Compares subnets by value, because the cluster stores them without host bits and in the shortest IPv6 form. */
function isSameSubnet(stored: string, written: string): boolean {
  if (!ipaddr.isValidCIDR(stored) || !ipaddr.isValidCIDR(written)) return false
  const [base, length] = ipaddr.parseCIDR(stored)
  const [address, desiredLength] = ipaddr.parseCIDR(written)
  return base.kind() === address.kind() && length === desiredLength && address.match(base, length)
}
