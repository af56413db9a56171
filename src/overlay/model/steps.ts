/**
 * Declares the operations of the kernel thread as plain data, which can be sent between threads.
 *
 * `ns` is the path of a namespace, or '' for the host's. Steps run in order. A `Batch` divides them into groups, and a
 * failure in one group does not stop the others.
 */
import type { ProcessIdentity } from '../../shared/base/process-identity.ts'
import type {
  LinkChange,
  ObservedAddress,
  ObservedLink,
  ObservedNeighbour,
  ObservedRoute,
  ObservedRule,
  PortFlags,
  RoutedBridge,
  RouteOptions,
  RuleOptions,
} from './links.ts'
import type { Ruleset, TableChange } from './ruleset.ts'

interface Tolerant {
  /** Names of errors that count as success, for example `ENODEV` for a deletion. */
  readonly tolerate?: readonly string[]
}

export type KernelStep = Tolerant &
  /** `source` is the path of an empty namespace that is taken instead of a new one. */
  (
    | { readonly do: 'namespace.create'; readonly path: string; readonly source?: string }
    | { readonly do: 'namespace.remove'; readonly path: string }
    | {
        readonly do: 'link.bridge'
        readonly ns: string
        readonly name: string
        readonly macAddress: string
        readonly mtu: number
        readonly multicastSnooping: boolean
      }
    | {
        readonly do: 'link.vxlan'
        readonly ns: string
        readonly name: string
        readonly vni: number
        readonly local: string
        readonly port: number
        readonly macAddress: string
        readonly mtu: number
      }
    | {
        readonly do: 'link.veth'
        readonly ns: string
        readonly name: string
        readonly mtu: number
        /** Bridge that the link `name` is attached to. */
        readonly master: string
        readonly peerNs: string
        readonly peerName: string
        readonly peerMacAddress: string
      }
    | {
        readonly do: 'link.sub'
        readonly ns: string
        readonly kind: 'macvlan' | 'ipvlan'
        readonly name: string
        readonly parent: string
        readonly mode: string
        readonly macAddress: string
        readonly peerNs: string
      }
    /** Creates a VLAN interface on the host, or a dummy interface without `vlan`. */
    | {
        readonly do: 'link.parent'
        readonly name: string
        readonly alias: string
        readonly vlan: { readonly link: string; readonly id: number } | undefined
      }
    /**
     * Fails when the kernel has no WireGuard, and names the missing module. All WireGuard steps use the host's
     * namespace.
     */
    | { readonly do: 'wireguard.check' }
    | { readonly do: 'link.wireguard'; readonly name: string; readonly mtu: number }
    /** Sets the device's private key, in base64, and its UDP port. */
    | { readonly do: 'wireguard.keys'; readonly name: string; readonly privateKey: string; readonly port: number }
    | {
        readonly do: 'wireguard.peer'
        readonly name: string
        readonly publicKey: string
        readonly address: string
        readonly port: number
      }
    | { readonly do: 'wireguard.peer.delete'; readonly name: string; readonly publicKey: string }
    | { readonly do: 'link.change'; readonly ns: string; readonly change: LinkChange }
    | {
        readonly do: 'link.move'
        readonly ns: string
        readonly name: string
        readonly toNs: string
        readonly rename: string
      }
    /** Waits until the kernel has noticed that the link has a carrier. */
    | { readonly do: 'link.settle'; readonly ns: string; readonly name: string }
    | { readonly do: 'link.delete'; readonly ns: string; readonly name: string }
    | { readonly do: 'port.flags'; readonly ns: string; readonly name: string; readonly flags: PortFlags }
    | {
        readonly do: 'address.add'
        readonly ns: string
        readonly link: string
        readonly address: string
        readonly prefixLength: number
        /** Fails with EEXIST if the address exists. Replacing it would reset the lifetime that DHCP has set. */
        readonly exclusive?: boolean
        /** Keeps the kernel from adding a route to the subnet. */
        readonly withoutRoute?: boolean
      }
    | {
        readonly do: 'address.delete'
        readonly ns: string
        readonly link: string
        readonly address: string
        readonly prefixLength: number
      }
    | { readonly do: 'route.add'; readonly ns: string; readonly route: RouteOptions }
    | { readonly do: 'route.delete'; readonly ns: string; readonly route: RouteOptions }
    | ({ readonly do: 'rule.add'; readonly ns: string } & RuleOptions)
    | ({ readonly do: 'rule.delete'; readonly ns: string } & RuleOptions)
    /** Reads the host's routing, and runs the steps of `planRouting`. Returns their number. */
    | { readonly do: 'routing.set'; readonly bridges: readonly RoutedBridge[] }
    /** Responds to neighbour solicitations on a link of the host for an IPv6 address that the link does not have. */
    | { readonly do: 'neighbour.proxy'; readonly link: string; readonly address: string }
    | {
        readonly do: 'neighbour.set'
        readonly ns: string
        readonly link: string
        readonly address: string
        readonly macAddress: string
      }
    | { readonly do: 'neighbour.delete'; readonly ns: string; readonly link: string; readonly address: string }
    /** Sets how many requests are sent for a missing neighbour, and their interval. */
    | {
        readonly do: 'neighbour.search'
        readonly ns: string
        readonly link: string
        readonly probes: number
        readonly intervalMs: number
      }
    | { readonly do: 'forward.bridge'; readonly ns: string; readonly link: string; readonly macAddress: string }
    | { readonly do: 'forward.bridge.delete'; readonly ns: string; readonly link: string; readonly macAddress: string }
    /** `via` is the only link that may send the packets. */
    | {
        readonly do: 'forward.tunnel'
        readonly ns: string
        readonly link: string
        readonly macAddress: string
        readonly vtep: string
        readonly via?: string
      }
    | {
        readonly do: 'forward.tunnel.delete'
        readonly ns: string
        readonly link: string
        readonly macAddress: string
        readonly vtep: string
        readonly via?: string
      }
    | { readonly do: 'bridge.filter-lldp'; readonly ns: string; readonly name: string }
    /** Enables IPv6 forwarding on the host. Interfaces that learn their routes from a router continue to do so. */
    | { readonly do: 'forwarding.ipv6' }
    | {
        readonly do: 'sysctl'
        readonly ns: string
        readonly key: string
        readonly value: string
        readonly optional?: boolean
      }
    /**
     * Runs one nftables transaction. With `whole`, it replaces all of the plane's rules in the namespace. With `owned`,
     * other programs cannot change the created tables.
     */
    | {
        readonly do: 'nft'
        readonly ns: string
        readonly changes: readonly TableChange[]
        readonly whole?: boolean
        readonly owned?: boolean
      }
    | {
        readonly do: 'socket.open'
        readonly ns: string
        readonly protocol: 'tcp' | 'udp' | 'sctp'
        readonly address: string
        readonly port: number
      }
    /** Returns the descriptor of a TCP socket that can connect to this address. */
    | { readonly do: 'socket.create'; readonly ns: string; readonly address: string }
    | { readonly do: 'socket.close'; readonly fd: number }
    /** Returns the queues' descriptors that the holder must inherit. Creates the queues when there are none. */
    | { readonly do: 'holder.open' }
    /** Returns the sockets that an earlier process has stored. */
    | { readonly do: 'holder.adopt'; readonly holder: ProcessIdentity }
    | { readonly do: 'holder.put'; readonly name: string; readonly fds: readonly number[] }
    | { readonly do: 'holder.drop'; readonly name: string }
    | { readonly do: 'holder.close' }
    /** Returns false if the namespace's recorded contacts rule these flows out. */
    | { readonly do: 'flows.check'; readonly ns: string; readonly flows: FlowsToEnd }
    | {
        readonly do: 'flows.reset'
        readonly ns: string
        readonly flows: FlowsToEnd
        /**
         * Mark of packets that the rules send without connection tracking. It is used to probe clients of dead
         * connections that have no socket on this host.
         */
        readonly probeMark?: number
      }
    /** Deletes the host's UDP flows to these ports that do not lead to their targets. */
    | { readonly do: 'flows.redirect'; readonly ports: readonly UdpPort[] }
    /** Makes room in the host's connection table. Returns the id of the container whose flows were deleted, if any. */
    | { readonly do: 'flows.trim'; readonly size: number; readonly owners: ReadonlyMap<string, string> }
    | { readonly do: 'neighbours.enlarge'; readonly entries: number }
    | { readonly do: 'observe'; readonly ns: string; readonly depth: ObservationDepth }
    /**
     * Returns the host's links that have this address. Unlike `observe`, it does not read the port of each container.
     */
    | { readonly do: 'link.find'; readonly address: string }
    /** Returns one of the plane's tables as text that can be compared; '' when it does not exist. */
    | {
        readonly do: 'nft.describe'
        readonly ns: string
        readonly family: TableChange['family']
        readonly table: string
      }
    /** Returns the senders that the rules have put into a set of the host's tables, for both IP versions. */
    | { readonly do: 'nft.senders'; readonly set: string }
    /** Lets packets of these bridges pass the host's firewall. Returns the tables that still drop them. */
    | { readonly do: 'firewall.open'; readonly bridges: readonly string[]; readonly filtersPorts?: true }
    /** Returns a `RulesState`: whether another program has changed the rules since the plane last wrote all of them. */
    | { readonly do: 'nft.check'; readonly ns: string }
    /** Returns the number of transactions that have changed the rules. */
    | { readonly do: 'nft.generation'; readonly ns: string }
    /** Records that the rules of this generation are correct, so that `nft.check` accepts them. */
    | { readonly do: 'nft.settle'; readonly ns: string; readonly generation: number }
    /** Returns what `nft.describe` shows for an unchanged table of this ruleset. */
    | { readonly do: 'nft.expect'; readonly ruleset: Ruleset }
    /** Closes everything. This must be the last step. */
    | { readonly do: 'close' }
  )

/**
 * `brief`: links and addresses. `routing`: also routes and rules. `host`: also routes, neighbours and forwarding
 * entries, which can be many.
 */
export type ObservationDepth = 'brief' | 'routing' | 'host'

/** Network objects of a namespace. Parts that the requested depth does not include are empty. */
export interface Observation {
  readonly links: readonly ObservedLink[]
  readonly addresses: readonly ObservedAddress[]
  readonly routes: readonly ObservedRoute[]
  /** The routes that have a `type`. */
  readonly specialRoutes: readonly ObservedRoute[]
  /** In the order in which they apply. */
  readonly rules: readonly ObservedRule[]
  readonly neighbours: readonly ObservedNeighbour[]
  readonly forwards: readonly ObservedNeighbour[]
  /** The plane's first WireGuard device, which is recognised by its alias. */
  readonly wireguard?: ObservedWireguard
}

export type KernelResult =
  | boolean
  | OpenedSocket
  | Observation
  | readonly ObservedLink[]
  | readonly number[]
  | readonly HeldSockets[]
  | readonly RecentSender[]
  | readonly string[]
  | string
  | number
  | undefined

export interface RecentSender {
  readonly bridge: string
  readonly macAddress: string
  readonly expiresInMs: number
}

/** An error as plain data, which can be sent between threads. */
export interface FailureRecord {
  readonly class: string
  readonly code: string
  readonly message: string
  readonly facts: Readonly<Record<string, string | number | boolean>>
  readonly hint: string | undefined
  /** The error itself, if it is a bug. A copy between threads keeps its stack trace. */
  readonly bug?: Error | undefined
  readonly group: number
  /** Index of the failed step in its group. */
  readonly index: number
}

export interface Batch {
  readonly id: number
  /** Groups of steps. A failed step ends its group, and the next group starts. */
  readonly groups: readonly (readonly KernelStep[])[]
  /** Steps to run after a failure. Their own failures are ignored. */
  readonly undo: readonly KernelStep[]
}

export interface BatchResponse {
  readonly id: number
  /** Results of all steps in order. Undefined for steps that failed or did not run. */
  readonly results: readonly KernelResult[]
  /** At most one failure for each group, in order. */
  readonly failures: readonly FailureRecord[]
}

export interface HeldSockets {
  readonly name: string
  readonly udp: number
  readonly tcp: number
}

export interface OpenedSocket {
  readonly fd: number
  readonly port: number
}

export interface ObservedWireguard {
  readonly publicKey: string
  readonly port: number
  /** Peers: the public key, and the only address that the peer may use as source. */
  readonly peers: readonly (readonly [publicKey: string, address: string])[]
}

/** A published UDP port of the host, and where it leads. */
export interface UdpPort {
  readonly family: 4 | 6
  /** '' for all addresses of the host. */
  readonly address: string
  readonly port: number
  readonly targets: readonly string[]
  readonly targetPort: number
}

/** Addresses to which old flows may still exist. */
export interface FlowsToEnd {
  /** Addresses whose flows all end: TCP sockets are closed and UDP entries are deleted. */
  readonly dead: readonly string[]
  /** Addresses whose UDP flows end. TCP connections continue. */
  readonly moved: readonly string[]
  /** Addresses whose unreplied TCP connections are deleted. The client's next packet then goes to another endpoint. */
  readonly silent?: readonly string[]
}
