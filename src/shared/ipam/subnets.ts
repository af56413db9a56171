/** Finds free subnets in address pools. */
import { containsCidr, lastAddress, overlaps, prefixSize, type Cidr } from './cidr.ts'

/** A range of addresses that is divided into subnets of one size (`--default-address-pool base=…,size=…`). */
export interface AddressPoolDefinition {
  readonly base: Cidr
  /** Prefix length of each subnet. It is at least the base's prefix length. */
  readonly size: number
}

/** Pool for the overlays of a cluster that has stored none: 10.0.0.0/8 in /24, as in swarm. */
export const DEFAULT_OVERLAY_POOLS: readonly AddressPoolDefinition[] = [
  { base: { base: 10 * 2 ** 24, prefixLength: 8 }, size: 24 },
]

/**
 * Returns the first subnet that overlaps none of `avoid`, in the order of the pools and addresses. Returns undefined
 * when all pools are full. Each step skips one of the prefixes to avoid, so their number bounds the work.
 */
export function firstFreeSubnet(pools: readonly AddressPoolDefinition[], avoid: readonly Cidr[]): Cidr | undefined {
  for (const pool of pools) {
    for (const subnet of freeSubnets(pool, avoid)) return subnet
  }
  return undefined
}

/** Yields all free subnets of one pool in ascending order. */
function* freeSubnets(pool: AddressPoolDefinition, avoid: readonly Cidr[]): Generator<Cidr> {
  if (pool.size < pool.base.prefixLength || pool.size > 32) return
  const step = prefixSize(pool.size)
  const last = lastAddress(pool.base)
  const blockers = avoid.filter((cidr) => overlaps(cidr, pool.base)).sort((left, right) => left.base - right.base)
  let base = pool.base.base
  let next = 0
  while (base + step - 1 <= last) {
    const candidate: Cidr = { base, prefixLength: pool.size }
    let blocker = blockers[next]
    // `next` only moves forward, which keeps the search linear: a worker can report tens of thousands of prefixes.
    while (blocker !== undefined && lastAddress(blocker) < base) blocker = blockers[(next += 1)]
    if (blocker === undefined || !overlaps(blocker, candidate)) {
      yield candidate
      base += step
      continue
    }
    const end = containsCidr(candidate, blocker) ? base + step : lastAddress(blocker) + 1
    base = pool.base.base + Math.ceil((end - pool.base.base) / step) * step
  }
}
