/**
 * Finds paths to other nodes that drop large packets without an ICMP error, and tells the kernel their MTU (RFC 8899).
 *
 * VXLAN then reports that MTU to the containers which send to such a node, and their connections use smaller packets.
 * So no interface changes, the nodes need not agree on a value, and the other paths keep their large packets.
 */
import type { Clock } from '../shared/base/clock.ts'
import type { Logger } from '../shared/base/logger.ts'
import type { ClusterNetworkState } from './contract.ts'
import { addressPart, isIpv4Text } from '../shared/ipam/cidr.ts'
import { isEncrypted, mtuOf, VXLAN_OVERHEAD } from './plan/model.ts'

/** Pause between two measurements of a path. The kernel keeps a reported MTU for ten minutes. */
const PERIOD_MS = 30_000
/** Size of the smallest probe. If it gets no response, a firewall drops echo requests, and the path is not measured. */
const SMALLEST_BYTES = 900
const SIZES_PER_ROUND = 12
/** Copies of the largest probe in each round, so that lost packets do not lower the MTU. */
const COPIES = 3
const WIREGUARD_IPV4_OVERHEAD = 60

export interface NodePath {
  /** The node's gateway on the ingress network, which responds to the probes. */
  readonly gateway: string
  readonly vtepAddress: string
  /** MTU of the ingress network. */
  readonly mtu: number
  /** Bytes that the tunnel adds to each packet. */
  readonly overhead: number
}

/** Returns the path to the node that has an address on the ingress network. */
export function pathTo(cluster: ClusterNetworkState, linkMtu: number, ingressAddress: string): NodePath | undefined {
  const ingress = cluster.networks.find((network) => network.ingress)
  const vtepAddress = cluster.peers.find((peer) => peer.ingressAddress === ingressAddress)?.vtepAddress ?? ''
  if (ingress === undefined || !isIpv4Text(vtepAddress)) return undefined
  const mtu = mtuOf({ defaultMtu: linkMtu, pathMtu: linkMtu }, ingress)
  const overhead = VXLAN_OVERHEAD + (isEncrypted(ingress) ? WIREGUARD_IPV4_OVERHEAD : 0)
  return { gateway: addressPart(ingressAddress), vtepAddress, mtu, overhead }
}

export interface PathMtusComponents {
  readonly clock: Clock
  readonly logger: Logger
  largestEcho(address: string, sizes: readonly number[]): Promise<number>
  reportPathMtu(address: string, mtu: number): void
}

export class PathMtus {
  readonly #components: PathMtusComponents
  /** By VXLAN address. `limit` is the largest packet inside the tunnel; it only ever goes down. */
  readonly #paths = new Map<string, { limit: number; dueMs: number }>()

  constructor(components: PathMtusComponents) {
    this.#components = components
  }

  /** Measures the path to a node that has just responded, unless that was done recently. Never rejects. */
  async check({ gateway, vtepAddress, mtu, overhead }: NodePath): Promise<void> {
    const { clock, logger, reportPathMtu } = this.#components
    const known = this.#paths.get(vtepAddress) ?? { limit: Infinity, dueMs: -Infinity }
    if (clock.monotonicMs() < known.dueMs) return
    known.dueMs = clock.monotonicMs() + PERIOD_MS
    this.#paths.set(vtepAddress, known)
    try {
      const expected = Math.min(mtu, known.limit)
      const found = await this.#search(gateway, expected)
      if (found < expected) {
        known.limit = found
        logger.warn({ address: vtepAddress, mtu: found + overhead }, 'the path to a node has a smaller MTU; adapting')
      }
      if (known.limit < mtu) reportPathMtu(vtepAddress, known.limit + overhead)
    } catch (error) {
      logger.warn({ address: vtepAddress, error }, 'cannot measure the MTU of the path to a node')
    }
  }

  /** Forgets the paths to all other addresses. */
  keep(vtepAddresses: readonly string[]): void {
    const kept = new Set(vtepAddresses)
    for (const address of this.#paths.keys()) if (!kept.has(address)) this.#paths.delete(address)
  }

  /** Returns the largest size that gets a response, or `expected` if none is. */
  async #search(gateway: string, expected: number): Promise<number> {
    const ask = (sizes: readonly number[]): Promise<number> =>
      this.#components.largestEcho(gateway, [...sizes, ...Array<number>(COPIES).fill(expected)])
    let passes = expected > SMALLEST_BYTES ? await ask([SMALLEST_BYTES]) : 0
    if (passes === 0) return expected
    for (let fails = expected; fails - passes > 1;) {
      const step = Math.ceil((fails - passes) / SIZES_PER_ROUND)
      const sizes = Array.from({ length: SIZES_PER_ROUND }, (_, at) => passes + (at + 1) * step)
      const between = sizes.filter((size) => size < fails)
      const responded = await ask([...between, ...between, passes, passes])
      // Even a size that has passed before is lost, so the path has failed, whatever its MTU.
      if (responded === 0) return expected
      passes = responded
      fails = Math.min(fails, passes + step)
    }
    return passes
  }
}
