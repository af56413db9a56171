/** Types for links, routes and neighbours: the requested changes, and what the kernel reports. */

/** Settings of a bridge port. Absent fields are not changed. */
export interface PortFlags {
  readonly learning?: boolean
  readonly flood?: boolean
  readonly multicastFlood?: boolean
  readonly broadcastFlood?: boolean
  readonly neighbourSuppression?: boolean
  readonly hairpin?: boolean
}

export interface LinkChange {
  readonly name: string
  readonly rename?: string
  readonly up?: boolean
  readonly mtu?: number
  readonly macAddress?: string
  readonly master?: string
  readonly alias?: string
  /** Prevents the kernel from adding an IPv6 link-local address. */
  readonly noAddressGeneration?: boolean
}

export interface ObservedLink {
  readonly index: number
  readonly name: string
  readonly kind: string
  readonly macAddress: string
  readonly mtu: number
  readonly up: boolean
  /** Index of the bridge that the link belongs to; 0 for none. */
  readonly master: number
  readonly alias: string
  readonly vxlan?: { readonly vni: number; readonly local: string; readonly port: number }
}

export interface ObservedAddress {
  readonly index: number
  readonly address: string
  readonly prefixLength: number
}

export interface ObservedRoute {
  readonly ipv6: boolean
  readonly index: number
  /** Destination in CIDR notation; '' for the default route. */
  readonly destination: string
  /** Gateway address; '' for none. */
  readonly gateway: string
  readonly metric: number
  readonly table: number
  /** Absent for an ordinary route. */
  readonly type?: RouteType
}

/** `refusal` stands for `blackhole`, `unreachable` and `prohibit`. */
export type RouteType = 'local' | 'broadcast' | 'refusal'

/** A routing rule of the form `[from <source>] [fwmark <mark>] lookup <table>`. */
export interface ObservedRule {
  readonly ipv6: boolean
  /** '' for any. */
  readonly source: string
  /** 0 for any. */
  readonly mark: number
  readonly table: number
  readonly priority: number
}

export interface RuleOptions extends Partial<ObservedRule> {
  readonly mark: number
  readonly table: number
  /** The bits of the mark that are compared; all by default. */
  readonly mask?: number
  /** The number of the table by default. */
  readonly priority?: number
  /** Adds the rule although an equal one exists. */
  readonly isCopy?: boolean
}

export interface ObservedNeighbour {
  readonly family: number
  readonly index: number
  readonly permanent: boolean
  /** The entry's flag NTF_SELF. */
  readonly self: boolean
  readonly master: number
  readonly macAddress: string
  readonly destination: string
  /** For an entry of a tunnel: index of the link that sends its packets; 0 for any. */
  readonly via: number
}

export interface RouteOptions {
  readonly link: string
  /** Destination in CIDR notation; '' for the default route. */
  readonly destination: string
  readonly gateway: string
  readonly table?: number
  readonly metric?: number
  readonly type?: RouteType
  /** Set if no route leads to the gateway. */
  readonly onLink?: boolean
}

/** The bridge of an overlay that is not internal. */
export interface RoutedBridge {
  readonly name: string
  /** The gateway's address in each family, in CIDR notation. */
  readonly gateways: readonly string[]
}
