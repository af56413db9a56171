/** Builds the fields `Status` and `Services` of `docker network inspect`. */
import type { NetworkUsage } from '../../../proto/gen/control.ts'
import type { NetworkIpamConfig, NetworkResource } from '../../engine-api/networks.ts'
import { addressPart, pairedAddress, pairOf, Prefix } from '../../overlay/ipam/index.ts'

const LARGEST_UINT64 = 2n ** 64n - 1n

/** Returns the numbers of used and free addresses. @param assigned with or without prefix lengths */
export function networkStatus(network: NetworkResource, assigned: readonly string[]): object {
  const configs = network.IPAM.Config ?? []
  // The cluster stores only IPv4 addresses, and derives the IPv6 addresses from them.
  const pair = network.Scope === 'swarm' ? pairOf(configs.map(({ Subnet = '' }) => ({ subnet: Subnet }))) : undefined
  const derived = pair
    ? assigned.flatMap((each) => pairedAddress(pair.subnet, pair.subnet6, addressPart(each)) ?? [])
    : []
  const subnets = configs.flatMap((config) => {
    const subnet = Prefix.parse(config.Subnet ?? '')
    return subnet ? [[subnet.text, subnetStatus(subnet, config, [...assigned, ...derived])] as const] : []
  })
  return { IPAM: subnets.length === 0 ? {} : { Subnets: Object.fromEntries(subnets) } }
}

function subnetStatus(
  subnet: Prefix,
  { IPRange = '', Gateway = '', AuxiliaryAddresses }: NetworkIpamConfig,
  assigned: readonly string[],
): object {
  const broadcast = subnet.family === 4 ? [subnet.at(subnet.size - 1n)] : []
  const reserved = subnet.size > 2n ? [subnet.at(0n), ...broadcast] : []
  const used = [...reserved, Gateway, ...Object.values(AuxiliaryAddresses ?? {}), ...assigned]
  const countIn = (prefix: Prefix): number => new Set(used.flatMap((address) => prefix.member(address) ?? [])).size
  const range = Prefix.parse(IPRange) ?? subnet
  return { IPsInUse: countIn(subnet), DynamicIPsAvailable: uint64(range.size - BigInt(countIn(range))) }
}

/** Returns a number that `JSON.stringify` writes with all digits. Rounded up, it would overflow in Go's clients. */
function uint64(value: bigint): unknown {
  const { rawJSON } = JSON as JSON & { readonly rawJSON: (text: string) => unknown }
  return rawJSON(String(value > LARGEST_UINT64 ? LARGEST_UINT64 : value))
}

/** Returns the services on a network, by name. */
export function networkServices({ services }: NetworkUsage): object {
  const entries = services.map(({ name, virtualAddress, ports, tasks }): [string, object] => [
    name,
    {
      VIP: addressPart(virtualAddress),
      Ports: ports.map(({ targetPort, publishedPort }) => `Target: ${targetPort}, Publish: ${publishedPort}`),
      LocalLBIndex: 0,
      Tasks: tasks.map((task) => ({
        Name: task.name,
        EndpointID: task.id,
        EndpointIP: addressPart(task.address),
        Info: { 'Host IP': task.nodeAddress },
      })),
    },
  ])
  return Object.fromEntries(entries)
}
