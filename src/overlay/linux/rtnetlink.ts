/**
 * Changes links, addresses, routes, rules, neighbours and forwarding entries over one rtnetlink socket (rtnetlink(7)).
 */
import { hasClass, hasCode } from '../../shared/base/errors.ts'
import { AF_BRIDGE, AF_INET, AF_INET6 } from './libc.ts'
import { MessageWriter, NLM_F_ACK, NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE, type NetlinkSocket } from './netlink.ts'
import {
  RTM_NEWLINK,
  RTM_DELLINK,
  RTM_GETLINK,
  RTM_SETLINK,
  RTM_NEWADDR,
  RTM_DELADDR,
  RTM_NEWNEIGH,
  RTM_DELNEIGH,
  IFLA_ADDRESS,
  IFLA_IFNAME,
  IFLA_MTU,
  IFLA_LINK,
  IFLA_MASTER,
  IFLA_PROTINFO,
  IFLA_LINKINFO,
  IFLA_IFALIAS,
  IFLA_AF_SPEC,
  IFLA_NET_NS_FD,
  IFLA_INFO_KIND,
  IFLA_INFO_DATA,
  IFLA_INET6_ADDR_GEN_MODE,
  VETH_INFO_PEER,
  IFA_F_NODAD,
  IFF_LOWER_UP,
  IFF_RUNNING,
  IFF_UP,
  IN6_ADDR_GEN_MODE_NONE,
  BR_GROUPFWD_LLDP,
  IFLA_BR_GROUP_FWD_MASK,
  IFLA_BR_MCAST_SNOOPING,
  IFLA_VXLAN_ID,
  IFLA_VXLAN_LOCAL,
  IFLA_VXLAN_LEARNING,
  IFLA_VXLAN_PORT,
  IFLA_MACVLAN_MODE,
  IFLA_IPVLAN_MODE,
  IFLA_VLAN_ID,
  IFLA_BRPORT_MODE,
  IFLA_BRPORT_LEARNING,
  IFLA_BRPORT_UNICAST_FLOOD,
  IFLA_BRPORT_MCAST_FLOOD,
  IFLA_BRPORT_BCAST_FLOOD,
  IFLA_BRPORT_NEIGH_SUPPRESS,
  RTM_SETNEIGHTBL,
  NDTA_NAME,
  NDTA_PARMS,
  NDTPA_IFINDEX,
  NDTPA_RETRANS_TIME,
  NDTPA_MCAST_PROBES,
  NDA_DST,
  NDA_LLADDR,
  NDA_IFINDEX,
  NUD_NOARP,
  NUD_PERMANENT,
  NTF_SELF,
  NTF_MASTER,
  NTF_PROXY,
  NTF_ROUTER,
  IFA_FLAGS,
  IFA_F_NOPREFIXROUTE,
  MACVLAN_MODES,
  IPVLAN_MODES,
} from './rtnetlink-numbers.ts'
import type { LinkChange, PortFlags, RouteOptions, RuleOptions } from '../model/links.ts'
import { routeMessage, ruleMessage } from './rtnetlink-routes.ts'
import { addressBytes, familyOf, macBytes } from './addresses.ts'
import { findLinks, observe } from './rtnetlink-read.ts'
import type { Observation, ObservationDepth } from '../model/steps.ts'

/** `linkwatch` runs at least once a second. */
const SETTLE = { tries: 220, pauseMs: 5 }

function linkMessage(type: number, flags: number, index: number, family = 0, up?: boolean): MessageWriter {
  const writer = new MessageWriter(type, flags).u8(family).u8(0).u16(0).i32(index)
  return writer.u32(up === true ? IFF_UP : 0).u32(up === undefined ? 0 : IFF_UP)
}

export class RouteSocket {
  readonly #socket: NetlinkSocket
  /** Indexes of links by name, as found during the current batch. */
  readonly #indexes = new Map<string, number>()

  constructor(socket: NetlinkSocket) {
    this.#socket = socket
  }

  /** Returns the network objects of the namespace. See rtnetlink-read.ts. */
  observe(depth: ObservationDepth): Observation {
    return observe(this.#socket, depth)
  }

  findLinks(address: string): Observation['links'] {
    return findLinks(this.#socket, address)
  }

  close(): void {
    this.#socket.close()
  }

  /** Clears the cached indexes, because another program may have created links again. */
  forgetIndexes(): void {
    this.#indexes.clear()
  }

  /**
   * Blocks while a link has a carrier but is not running yet, for about a second at most. Since Linux 6.8, the first
   * request already ends this state.
   */
  settleLink(name: string): void {
    for (let tries = 0; tries < SETTLE.tries; tries += 1) {
      let flags = 0
      const message = linkMessage(RTM_GETLINK, 0, 0).attrString(IFLA_IFNAME, name)
      this.#socket.query(withAcknowledgement(message), `look up ${name}`, (type, payload) => {
        if (type === RTM_NEWLINK) flags = payload.readUInt32LE(8)
      })
      if ((flags & (IFF_LOWER_UP | IFF_RUNNING)) !== IFF_LOWER_UP) return
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, SETTLE.pauseMs)
    }
  }

  /** Returns the index of a link, or 0 when there is none. */
  indexOf(name: string): number {
    let index = this.#indexes.get(name) ?? 0
    if (index !== 0) return index
    const message = linkMessage(RTM_GETLINK, 0, 0).attrString(IFLA_IFNAME, name)
    try {
      this.#socket.query(withAcknowledgement(message), `look up ${name}`, (type, payload) => {
        if (type === RTM_NEWLINK) index = payload.readInt32LE(4)
      })
    } catch (error) {
      if (!hasClass(error, 'not-found')) throw error
      return 0
    }
    this.#indexes.set(name, index)
    return index
  }

  /** Returns the index of a link. Throws when there is none. */
  #required(name: string, action: string): number {
    const index = this.indexOf(name)
    if (index === 0) {
      // This request always fails, and produces the kernel's own error for a missing link.
      this.#socket.change(linkMessage(RTM_NEWLINK, NLM_F_ACK, 0x7fff_ffff), `${action}: no link ${name}`)
    }
    return index
  }

  #create(
    name: string,
    kind: string,
    data: ((writer: MessageWriter) => void) | undefined,
    extra: (writer: MessageWriter) => void,
  ): void {
    const message = linkMessage(RTM_NEWLINK, NLM_F_ACK | NLM_F_CREATE | NLM_F_EXCL, 0).attrString(IFLA_IFNAME, name)
    extra(message)
    message.nest(IFLA_LINKINFO, (info) => {
      info.attr(IFLA_INFO_KIND, Buffer.from(kind))
      if (data) info.nest(IFLA_INFO_DATA, data)
    })
    this.#socket.change(message, `create ${kind} ${name}`)
  }

  addBridge(
    name: string,
    options: { readonly macAddress: string; readonly mtu: number; readonly multicastSnooping: boolean },
  ): void {
    this.#create(
      name,
      'bridge',
      options.multicastSnooping ? undefined : (data) => data.attrU8(IFLA_BR_MCAST_SNOOPING, 0),
      (writer) => writer.attr(IFLA_ADDRESS, macBytes(options.macAddress)).attrU32(IFLA_MTU, options.mtu),
    )
  }

  /** Makes a bridge forward frames for LLDP's address, so that they pass the bridge's nftables rules like others. */
  filterLldp(name: string): void {
    const message = linkMessage(RTM_NEWLINK, NLM_F_ACK, 0).attrString(IFLA_IFNAME, name)
    message.nest(IFLA_LINKINFO, (info) => {
      info.attr(IFLA_INFO_KIND, Buffer.from('bridge'))
      info.nest(IFLA_INFO_DATA, (data) => data.attrU16(IFLA_BR_GROUP_FWD_MASK, BR_GROUPFWD_LLDP))
    })
    this.#socket.change(message, `change bridge ${name}`)
  }

  addVxlan(
    name: string,
    options: {
      readonly vni: number
      readonly local: string
      readonly port: number
      readonly macAddress: string
      readonly mtu: number
    },
  ): void {
    this.#create(
      name,
      'vxlan',
      (data) => {
        data.attrU32(IFLA_VXLAN_ID, options.vni)
        if (options.local !== '') data.attr(IFLA_VXLAN_LOCAL, addressBytes(options.local))
        data.attrU8(IFLA_VXLAN_LEARNING, 0).attrU16BE(IFLA_VXLAN_PORT, options.port)
      },
      (writer) => writer.attr(IFLA_ADDRESS, macBytes(options.macAddress)).attrU32(IFLA_MTU, options.mtu),
    )
  }

  /** Creates a WireGuard device. It has no keys and is down. */
  addWireguard(name: string, mtu: number): void {
    this.#create(name, 'wireguard', undefined, (writer) => writer.attrU32(IFLA_MTU, mtu))
  }

  /**
   * Creates a veth pair. `name` becomes a port of `master`. The peer is created directly in the namespace
   * `peer.namespaceFd`, because moving a link later takes 15 ms.
   */
  addVeth(
    name: string,
    { mtu, master }: { readonly mtu: number; readonly master: string },
    peer: { readonly namespaceFd: number; readonly name: string; readonly macAddress: string; readonly mtu: number },
  ): void {
    const bridge = this.#required(master, `create veth ${name}`)
    this.#create(
      name,
      'veth',
      (data) =>
        data.nest(VETH_INFO_PEER, (writer) => {
          writer.u8(0).u8(0).u16(0).i32(0).u32(0).u32(0).attrString(IFLA_IFNAME, peer.name)
          writer
            .attr(IFLA_ADDRESS, macBytes(peer.macAddress))
            .attrU32(IFLA_MTU, peer.mtu)
            .attrU32(IFLA_NET_NS_FD, peer.namespaceFd)
        }),
      (writer) => writer.attrU32(IFLA_MTU, mtu).attrU32(IFLA_MASTER, bridge),
    )
  }

  /** Creates a VLAN interface, or a dummy interface without `vlan`, and sets it up. */
  addParent(name: string, alias: string, vlan: { readonly link: string; readonly id: number } | undefined): void {
    if (vlan === undefined) this.#create(name, 'dummy', undefined, () => undefined)
    else {
      const below = this.#required(vlan.link, `create vlan ${name}`)
      this.#create(
        name,
        'vlan',
        (data) => data.attrU16(IFLA_VLAN_ID, vlan.id),
        (writer) => writer.attrU32(IFLA_LINK, below),
      )
    }
    this.changeLink({ name, alias, up: true })
  }

  /** Creates a macvlan or ipvlan in another namespace. Its parent is in this one. */
  addSubinterface(options: {
    readonly kind: 'macvlan' | 'ipvlan'
    readonly name: string
    readonly parent: string
    readonly mode: string
    readonly macAddress: string
    readonly namespaceFd: number
  }): void {
    const parent = this.#required(options.parent, `create ${options.kind} on ${options.parent}`)
    const mode = options.kind === 'macvlan' ? (MACVLAN_MODES[options.mode] ?? 4) : (IPVLAN_MODES[options.mode] ?? 0)
    this.#create(
      options.name,
      options.kind,
      (data) =>
        options.kind === 'macvlan' ? data.attrU32(IFLA_MACVLAN_MODE, mode) : data.attrU16(IFLA_IPVLAN_MODE, mode),
      (writer) => {
        writer.attrU32(IFLA_LINK, parent).attrU32(IFLA_NET_NS_FD, options.namespaceFd)
        if (options.kind === 'macvlan') writer.attr(IFLA_ADDRESS, macBytes(options.macAddress))
      },
    )
  }

  changeLink(change: LinkChange): void {
    const action = `change ${change.name}`
    // With an index, the name in the message would be the link's new name. Without an index, the name identifies the
    // link, which saves a lookup.
    const index = change.rename === undefined ? 0 : this.#required(change.name, action)
    const message = linkMessage(RTM_NEWLINK, NLM_F_ACK, index, 0, change.up).attrString(
      IFLA_IFNAME,
      change.rename ?? change.name,
    )
    if (change.rename !== undefined) this.#indexes.delete(change.name)
    if (change.mtu !== undefined) message.attrU32(IFLA_MTU, change.mtu)
    if (change.macAddress !== undefined) message.attr(IFLA_ADDRESS, macBytes(change.macAddress))
    if (change.master !== undefined)
      message.attrU32(IFLA_MASTER, change.master === '' ? 0 : this.#required(change.master, action))
    if (change.alias !== undefined) message.attr(IFLA_IFALIAS, Buffer.from(change.alias))
    if (change.noAddressGeneration === true) {
      message.nest(IFLA_AF_SPEC, (spec) =>
        spec.nest(AF_INET6, (inet6) => inet6.attrU8(IFLA_INET6_ADDR_GEN_MODE, IN6_ADDR_GEN_MODE_NONE)),
      )
    }
    try {
      this.#socket.change(message, action)
    } catch (error) {
      // A link with an MTU below 1280 has no IPv6, and so no addresses to generate.
      if (!change.noAddressGeneration || !hasCode(error, 'kernel-refused') || error.facts['errno'] !== 'EAFNOSUPPORT')
        throw error
      this.changeLink({ ...change, noAddressGeneration: false })
    }
  }

  setPortFlags(name: string, flags: PortFlags): void {
    const action = `bridge port ${name}`
    // The kernel accepts NEWLINK for this message, but does not change the port.
    const message = linkMessage(RTM_SETLINK, NLM_F_ACK, this.#required(name, action), AF_BRIDGE)
    message.nest(IFLA_PROTINFO, (info) => {
      const put = (type: number, value: boolean | undefined): void => {
        if (value !== undefined) info.attrU8(type, value ? 1 : 0)
      }
      put(IFLA_BRPORT_LEARNING, flags.learning)
      put(IFLA_BRPORT_UNICAST_FLOOD, flags.flood)
      put(IFLA_BRPORT_MCAST_FLOOD, flags.multicastFlood)
      put(IFLA_BRPORT_BCAST_FLOOD, flags.broadcastFlood)
      put(IFLA_BRPORT_NEIGH_SUPPRESS, flags.neighbourSuppression)
      put(IFLA_BRPORT_MODE, flags.hairpin)
    })
    this.#socket.change(message, action)
  }

  /** Moves a link to another namespace, and renames it there. It arrives down and without addresses. */
  moveLink(name: string, namespaceFd: number, rename: string): void {
    const action = `move ${name}`
    const message = linkMessage(RTM_NEWLINK, NLM_F_ACK, this.#required(name, action))
    this.#indexes.delete(name)
    this.#socket.change(message.attrU32(IFLA_NET_NS_FD, namespaceFd).attrString(IFLA_IFNAME, rename), action)
  }

  deleteLink(name: string): void {
    this.#indexes.delete(name)
    this.#socket.change(linkMessage(RTM_DELLINK, NLM_F_ACK, 0).attrString(IFLA_IFNAME, name), `delete ${name}`)
  }

  addAddress(
    link: string,
    address: string,
    prefixLength: number,
    options: { readonly exclusive?: boolean; readonly withoutRoute?: boolean } = {},
  ): void {
    const flags = NLM_F_CREATE | (options.exclusive === true ? NLM_F_EXCL : NLM_F_REPLACE)
    this.#address(RTM_NEWADDR, flags, link, address, prefixLength, options.withoutRoute)
  }

  deleteAddress(link: string, address: string, prefixLength: number): void {
    this.#address(RTM_DELADDR, 0, link, address, prefixLength)
  }

  #address(
    type: number,
    flags: number,
    link: string,
    address: string,
    prefixLength: number,
    withoutRoute = false,
  ): void {
    const action = `address ${address}/${prefixLength} on ${link}`
    const data = addressBytes(address)
    const family = familyOf(address)
    // The address is unique. Detecting duplicates would delay its use by a second.
    const message = new MessageWriter(type, NLM_F_ACK | flags)
      .u8(family)
      .u8(prefixLength)
      .u8(family === AF_INET6 ? IFA_F_NODAD : 0)
      .u8(0)
      .u32(this.#required(link, action))
    message.attr(1, data).attr(2, data)
    if (withoutRoute) message.attrU32(IFA_FLAGS, IFA_F_NOPREFIXROUTE)
    if (type === RTM_NEWADDR && family === AF_INET && prefixLength < 31) message.attr(4, broadcast(data, prefixLength))
    this.#socket.change(message, action)
  }

  /**
   * Adds or deletes a route. A destination of '' is the default route. A gateway of '' means that the destination is
   * directly on the link.
   */
  changeRoute(change: 'add' | 'delete', route: RouteOptions): void {
    const action = `route ${route.destination === '' ? 'default' : route.destination} via ${route.gateway} dev ${route.link}`
    this.#socket.change(routeMessage(change, route, this.#required(route.link, action)), action)
  }

  changeRule(change: 'add' | 'delete', rule: RuleOptions): void {
    this.#socket.change(ruleMessage(change, rule), `rule fwmark ${rule.mark} lookup ${rule.table}`)
  }

  /** Responds to neighbour solicitations for an address, as a router. The link needs the setting `proxy_ndp`. */
  setNeighbourProxy(link: string, address: string): void {
    this.#neighbour(RTM_NEWNEIGH, NLM_F_CREATE, AF_INET6, link, NTF_PROXY | NTF_ROUTER, NUD_PERMANENT, (writer) =>
      writer.attr(NDA_DST, addressBytes(address)),
    )
  }

  /** Adds a permanent neighbour. */
  setNeighbour(link: string, address: string, macAddress: string): void {
    this.#neighbour(RTM_NEWNEIGH, NLM_F_CREATE | NLM_F_REPLACE, familyOf(address), link, 0, NUD_PERMANENT, (writer) =>
      writer.attr(NDA_DST, addressBytes(address)).attr(NDA_LLADDR, macBytes(macAddress)),
    )
  }

  deleteNeighbour(link: string, address: string): void {
    this.#neighbour(RTM_DELNEIGH, 0, familyOf(address), link, 0, 0, (writer) =>
      writer.attr(NDA_DST, addressBytes(address)),
    )
  }

  /** Sets how often and at what interval a missing IPv4 neighbour is asked for before it counts as unreachable. */
  setNeighbourSearch(link: string, probes: number, intervalMs: number): void {
    const action = `neighbour search on ${link}`
    const interval = Buffer.alloc(8)
    interval.writeBigUInt64LE(BigInt(intervalMs))
    const message = new MessageWriter(RTM_SETNEIGHTBL, NLM_F_ACK)
      .u8(AF_INET)
      .u8(0)
      .u16(0)
      .attrString(NDTA_NAME, 'arp_cache')
    const index = this.#required(link, action)
    message.nest(NDTA_PARMS, (parameters) =>
      parameters.attrU32(NDTPA_IFINDEX, index).attr(NDTPA_RETRANS_TIME, interval).attrU32(NDTPA_MCAST_PROBES, probes),
    )
    this.#socket.change(message, action)
  }

  /** Sets the bridge port that leads to a MAC address (`fdb MAC dev link master static`). */
  setBridgeForward(link: string, macAddress: string): void {
    this.#neighbour(RTM_NEWNEIGH, NLM_F_CREATE | NLM_F_REPLACE, AF_BRIDGE, link, NTF_MASTER, NUD_NOARP, (writer) =>
      writer.attr(NDA_LLADDR, macBytes(macAddress)),
    )
  }

  deleteBridgeForward(link: string, macAddress: string): void {
    this.#neighbour(RTM_DELNEIGH, 0, AF_BRIDGE, link, NTF_MASTER, NUD_NOARP, (writer) =>
      writer.attr(NDA_LLADDR, macBytes(macAddress)),
    )
  }

  /**
   * Sets the host that has a MAC address, and optionally the only link that leads there (`fdb MAC dev vx self dst VTEP
   * via LINK permanent`).
   */
  setTunnelForward(link: string, macAddress: string, vtep: string, via?: string): void {
    this.#neighbour(RTM_NEWNEIGH, NLM_F_CREATE | NLM_F_REPLACE, AF_BRIDGE, link, NTF_SELF, NUD_PERMANENT, (writer) =>
      this.#tunnelEnd(writer, macAddress, vtep, via),
    )
  }

  deleteTunnelForward(link: string, macAddress: string, vtep: string, via?: string): void {
    this.#neighbour(RTM_DELNEIGH, 0, AF_BRIDGE, link, NTF_SELF, NUD_PERMANENT, (writer) =>
      this.#tunnelEnd(writer, macAddress, vtep, via),
    )
  }

  #tunnelEnd(writer: MessageWriter, macAddress: string, vtep: string, via: string | undefined): void {
    writer.attr(NDA_LLADDR, macBytes(macAddress)).attr(NDA_DST, addressBytes(vtep))
    if (via !== undefined) writer.attrU32(NDA_IFINDEX, this.#required(via, `forwarding entry by ${via}`))
  }

  #neighbour(
    type: number,
    flags: number,
    family: number,
    link: string,
    ntf: number,
    state: number,
    fill: (writer: MessageWriter) => void,
  ): void {
    const action = `${family === AF_BRIDGE ? 'forwarding entry' : 'neighbour'} on ${link}`
    const message = new MessageWriter(type, NLM_F_ACK | flags)
    message.u8(family).u8(0).u16(0).i32(this.#required(link, action)).u16(state).u8(ntf).u8(0)
    fill(message)
    this.#socket.change(message, action)
  }
}

/** Requests an acknowledgement, because a single response has no end mark. */
function withAcknowledgement(message: MessageWriter): MessageWriter {
  return message.addFlags(NLM_F_ACK)
}

function broadcast(address: Buffer, prefixLength: number): Buffer {
  const data = Buffer.alloc(4)
  data.writeUInt32BE((address.readUInt32BE(0) | (2 ** (32 - prefixLength) - 1)) >>> 0)
  return data
}
