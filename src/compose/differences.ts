/** Compares what a file asks for with objects that exist, and that cannot be changed. */
import ipaddr from 'ipaddr.js'
import { parseLabels, tree, type Tree } from './values.ts'

/** Options that the cluster or the node adds to a network by itself. */
const ADDED_OPTIONS = /^com\.docker\.network\.(driver\.overlay\.vxlanid_list|enable_ipv[46])$/

const records = (value: unknown): readonly Tree[] => (Array.isArray(value) ? value.map((each) => tree(each)) : [])

function difference(key: string, wanted: unknown, found: unknown): readonly string[] {
  const [inFile, inCluster] = [wanted, found].map((value) => (value === undefined ? 'not set' : JSON.stringify(value)))
  return inFile === inCluster ? [] : [`${key} is ${inFile} in the file, but ${inCluster} in the cluster`]
}

function mapDifferences(key: string, wanted: Tree, found: Tree): readonly string[] {
  return Object.keys({ ...wanted, ...found }).flatMap((name) => difference(`${key}.${name}`, wanted[name], found[name]))
}

/**
 * Returns a sentence for each difference, with the keys of the Compose file.
 *
 * @param request the body that would create the network
 * @param found the network as the Engine API shows it
 */
export function networkDifferences(
  request: Tree,
  found: Tree,
): { readonly settings: readonly string[]; readonly labels: readonly string[] } {
  const flag = (key: string, field: string): readonly string[] =>
    difference(key, request[field] === true, found[field] === true)
  const options = parseLabels(request['Options'])
  const isOwn = ([name]: [string, unknown]): boolean => name in options || !ADDED_OPTIONS.test(name)
  const driver = (network: Tree): string => String(network['Driver']).replace(/:latest$/, '')
  // A plugin may add any option.
  const foundOptions = Object.entries(tree(found['Options'])).filter(
    BUILT_IN_DRIVERS.includes(driver(found)) ? isOwn : ([name]) => name in options,
  )
  return {
    settings: [
      ...difference('driver', driver(request), driver(found)),
      ...flag('internal', 'Internal'),
      ...flag('attachable', 'Attachable'),
      ...flag('enable_ipv6', 'EnableIPv6'),
      ...mapDifferences('driver_opts', options, Object.fromEntries(foundOptions)),
      ...ipamDifferences(tree(request['IPAM']), tree(found['IPAM'])),
    ],
    labels: mapDifferences('labels', tree(request['Labels']), tree(found['Labels'])),
  }
}

const BUILT_IN_DRIVERS = ['overlay', 'bridge', 'macvlan', 'ipvlan']

/** Compares only what the file sets, because the cluster chooses the rest. */
function ipamDifferences(wanted: Tree, found: Tree): readonly string[] {
  const configs = records(found['Config'])
  return [
    ...(wanted['Driver'] === undefined ? [] : difference('ipam.driver', wanted['Driver'], found['Driver'])),
    ...records(wanted['Config']).flatMap((config) => {
      const subnet = config['Subnet']
      const same = configs.find((each) => subnet === undefined || isSameSubnet(String(each['Subnet']), String(subnet)))
      if (same === undefined) return difference('ipam.config.subnet', subnet, configs[0]?.['Subnet'])
      return Object.entries({ ip_range: 'IPRange', gateway: 'Gateway' }).flatMap(([key, field]) =>
        config[field] === undefined ? [] : difference(`ipam.config.${key}`, config[field], same[field]),
      )
    }),
  ]
}

/** The cluster stores a subnet without host bits, and IPv6 addresses in their shortest form. */
function isSameSubnet(stored: string, written: string): boolean {
  if (!ipaddr.isValidCIDR(stored) || !ipaddr.isValidCIDR(written)) return false
  const [[base, length], [address, wantedLength]] = [ipaddr.parseCIDR(stored), ipaddr.parseCIDR(written)]
  return base.kind() === address.kind() && length === wantedLength && address.match(base, length)
}

/** Returns the volumes to which the new spec of a service gives other options than its current spec does. */
export function changedVolumes(spec: Tree, current: Tree): readonly string[] {
  const mountsOf = (each: Tree): readonly Tree[] => records(tree(tree(each['TaskTemplate'])['ContainerSpec'])['Mounts'])
  const driverOf = (mount: Tree): Tree => tree(tree(mount['VolumeOptions'])['DriverConfig'])
  const isLocal = (mount: Tree): boolean =>
    mount['Type'] === 'volume' && (driverOf(mount)['Name'] || 'local') === 'local'
  return mountsOf(spec)
    .filter(isLocal)
    .flatMap((mount) => {
      const before = mountsOf(current).find((each) => isLocal(each) && each['Source'] === mount['Source'])
      const isChanged =
        before && mapDifferences('', tree(driverOf(mount)['Options']), tree(driverOf(before)['Options'])).length > 0
      return isChanged && typeof mount['Source'] === 'string' ? [mount['Source']] : []
    })
}
