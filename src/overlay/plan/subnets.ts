/** Validates the subnets of a local network, and chooses those that the user has left open. */
import { failedPrecondition, invalidArgument, permissionDenied } from '../../shared/base/errors.ts'
import type { NetworkDefinition, SubnetDefinition } from '../contract.ts'
import { cidrTextsOverlap, formatCidr6, Prefix, uniqueLocalSubnet, type Family } from '../../shared/ipam/index.ts'

/** A range of addresses that is divided into subnets (`--default-address-pool`). */
export interface LocalPool {
  /** The range in CIDR notation, of either family. */
  readonly base: string
  /** Prefix length of each subnet. */
  readonly size: number
}

/**
 * Docker's ranges, which Docker divides into only 31 subnets. Here, the first seven are as in Docker. The others have
 * 509 addresses for containers, which makes room for 1,152 more networks.
 */
const DEFAULT_POOLS: readonly LocalPool[] = [
  ...Array.from({ length: 7 }, (_, index) => ({ base: `172.${17 + index}.0.0/16`, size: 16 })),
  { base: '172.24.0.0/13', size: 23 },
  { base: '192.168.0.0/16', size: 23 },
]

export interface SubnetContext {
  readonly existing: readonly NetworkDefinition[]
  /** The configured pools. A family that has none uses the defaults. */
  readonly pools: readonly LocalPool[]
  /** Subnets that the host has routes to, in CIDR notation. */
  readonly routed: readonly string[]
  /** Subnets of the cluster's overlays. A task of any of them may come to this node. */
  readonly overlaySubnets?: readonly string[]
}

/**
 * Returns the first free subnet of the pools. Without a pool for IPv6, the subnet is derived from the network's name.
 *
 * @throws failed-precondition `address-pools-exhausted`
 */
export function freeSubnet(name: string, family: Family, context: SubnetContext): string {
  const configured = context.pools.filter(({ base }) => Prefix.parse(base)?.family === family)
  if (family === 6 && configured.length === 0) return formatCidr6(uniqueLocalSubnet(name))
  const taken = context.existing.flatMap(({ configOnly, subnets }) => (configOnly ? [] : subnets.filter(isOwned)))
  const avoid = [...taken.map(({ subnet }) => subnet), ...context.routed, ...(context.overlaySubnets ?? [])].flatMap(
    (text) => Prefix.parse(text) ?? [],
  )
  for (const { base, size } of configured.length > 0 ? configured : DEFAULT_POOLS) {
    const free = Prefix.parse(base)?.firstFree(size, avoid)
    if (free !== undefined) return free.text
  }
  throw failedPrecondition('address-pools-exhausted', 'all predefined address pools have been fully subnetted', {
    hint: 'Give a subnet with --subnet, or start the daemon with larger pools (--default-address-pool).',
  })
}

/**
 * Returns a subnet in its canonical form.
 *
 * @param needsGateway whether to choose a gateway if the user has given none
 * @throws invalid-argument `subnet-invalid`, `range-invalid`, `address-outside`
 */
export function checkedSubnet(asked: SubnetDefinition, needsGateway: boolean): SubnetDefinition {
  const subnet = Prefix.parse(asked.subnet)
  if (subnet === undefined)
    throw invalidArgument('subnet-invalid', `invalid subnet ${asked.subnet}: invalid CIDR block notation`)
  const range = asked.range ? Prefix.parse(asked.range) : subnet
  if (range === undefined || !subnet.contains(range))
    throw invalidArgument('range-invalid', `no matching subnet for range ${asked.range ?? ''}`)
  const inside = (what: string, text: string): string => {
    const address = subnet.member(text)
    if (address === undefined) throw invalidArgument('address-outside', `no matching subnet for ${what} ${text}`)
    return address
  }
  const reserved = Object.entries(asked.reserved ?? {}).map(([name, text]) => [name, inside(name, text)] as const)
  return {
    subnet: subnet.text,
    ...(asked.range && { range: range.text }),
    ...((asked.gateway || needsGateway) && { gateway: inside('gateway', asked.gateway || range.firstHost) }),
    ...(reserved.length > 0 && { reserved: Object.fromEntries(reserved) }),
  }
}

/** Returns false for a subnet of length 0. Some IPAM plugins report `0.0.0.0/0`, which must not block all others. */
function isOwned({ subnet }: SubnetDefinition): boolean {
  return !subnet.endsWith('/0')
}

/** @throws permission-denied `subnet-overlaps` if the host would have two routes to an address of the subnet */
export function refuseOverlap(
  subnet: string,
  { existing, overlaySubnets }: Pick<SubnetContext, 'existing' | 'overlaySubnets'>,
): void {
  // Link-local addresses are not routed, so every network can have the same ones.
  if (subnet.startsWith('fe80:')) return
  const other = existing.find(
    ({ driver, configOnly, subnets }) =>
      driver !== 'macvlan' &&
      driver !== 'ipvlan' &&
      !configOnly &&
      subnets.some((each) => isOwned(each) && cidrTextsOverlap(each.subnet, subnet)),
  )
  if (other === undefined && !overlaySubnets?.some((each) => cidrTextsOverlap(each, subnet))) return
  throw permissionDenied(
    'subnet-overlaps',
    'invalid pool request: Pool overlaps with other one on this address space',
    {
      facts: { subnet, network: other?.name ?? 'an overlay' },
    },
  )
}
