/**
 * Provides the node's data plane: namespaces of containers, bridges, VXLAN, nftables and DNS.
 *
 * The kernel forwards all packets, except the traffic that `ipv6-relay.ts` relays. Callers pass the complete desired
 * state (`contract.ts`), and the plane changes the difference.
 *
 * Promises: a repeated call changes nothing. A sandbox is created completely or not at all. After a SIGKILL at any
 * moment, the next start adopts living namespaces, removes leftovers and repairs the rest.
 *
 * Callers must call `start` first. Each daemon needs its own `execRoot`, `stateDir` and network namespace. Stop a
 * container's processes before its sandbox is destroyed. `stop` does not change the kernel's state.
 *
 * Structure: `plan/` and `rules/` compute the desired kernel state, and the steps to get there. `linux/` runs the
 * steps on a separate thread (`thread.ts`), because a thread that has entered a namespace can do nothing else.
 * `model/` describes steps, links and rule sets as plain data, and is all that the two sides share.
 * `plane.ts` and its parts keep the model and run one change after the other. `dns/` responds to containers.
 */
import type { NetworkPlane } from './contract.ts'
import type { NetworkPlaneOptions } from './options.ts'
import { Plane } from './plane.ts'

export type * from './contract.ts'
export type { NetworkPlaneOptions } from './options.ts'

export function createNetworkPlane(options: NetworkPlaneOptions): NetworkPlane {
  return new Plane(options)
}

export type { BridgeAddressing, BridgeSettings } from './plan/default-bridge.ts'
export type { LocalPool } from './plan/subnets.ts'
export { endpointAddresses } from './plan/model.ts'
export { endpointOptions } from './plan/endpoint-options.ts'
export { WIREGUARD_LINK } from './model/names.ts'
