/** Reads the links, addresses, routes and neighbours of a namespace over one rtnetlink socket (rtnetlink(7)). */
import { pathExists } from '../../shared/base/read-state.ts'
import { addressText, macText, NO_BYTES } from './addresses.ts'
import { AF_BRIDGE, AF_INET, AF_INET6 } from './libc.ts'
import type {
  ObservedAddress,
  ObservedLink,
  ObservedNeighbour,
  ObservedRoute,
  ObservedRule,
  RouteType,
} from '../model/links.ts'
import {
  attributeString,
  MessageWriter,
  NLM_F_ACK,
  NLM_F_DUMP,
  parseAttributes,
  type NetlinkSocket,
} from './netlink.ts'
import {
  RTM_NEWLINK,
  RTM_GETLINK,
  RTM_NEWADDR,
  RTM_GETADDR,
  RTM_NEWROUTE,
  RTM_GETROUTE,
  RTM_NEWNEIGH,
  RTM_GETNEIGH,
  RTM_NEWRULE,
  RTM_GETRULE,
  IFLA_ADDRESS,
  IFLA_IFNAME,
  IFLA_MTU,
  IFLA_MASTER,
  IFLA_LINKINFO,
  IFLA_IFALIAS,
  IFLA_INFO_KIND,
  IFLA_INFO_DATA,
  IFF_UP,
  IFLA_VXLAN_ID,
  IFLA_VXLAN_LOCAL,
  IFLA_VXLAN_PORT,
  NDA_DST,
  NDA_LLADDR,
  NDA_IFINDEX,
  NDA_MASTER,
  NUD_NOARP,
  NUD_PERMANENT,
  NTF_SELF,
  FRA_SRC,
  FRA_PRIORITY,
  FRA_FWMARK,
  FRA_TABLE,
  FR_ACT_TO_TBL,
  RTA_DST,
  RTA_OIF,
  RTA_GATEWAY,
  RTA_PRIORITY,
  RTA_TABLE,
  RTN_UNICAST,
  ROUTE_TYPES,
} from './rtnetlink-numbers.ts'
import type { Observation, ObservationDepth } from '../model/steps.ts'

const EVERY_FAMILY = 0

const TYPE_NAMES = new Map<number, RouteType>(
  (['local', 'broadcast', 'refusal'] as const).flatMap((name) =>
    ROUTE_TYPES[name].map((number) => [number, name] as const),
  ),
)

function links(socket: NetlinkSocket): readonly ObservedLink[] {
  const found: ObservedLink[] = []
  socket.query(
    new MessageWriter(RTM_GETLINK, NLM_F_DUMP).u8(0).u8(0).u16(0).i32(0).u32(0).u32(0),
    'list links',
    (type, payload) => {
      if (type === RTM_NEWLINK) found.push(parseLink(payload))
    },
  )
  return found
}

function addresses(socket: NetlinkSocket, family: number): readonly ObservedAddress[] {
  const found: ObservedAddress[] = []
  const message = new MessageWriter(RTM_GETADDR, NLM_F_DUMP).u8(family).u8(0).u8(0).u8(0).u32(0)
  socket.query(message, 'list addresses', (type, payload) => {
    if (type !== RTM_NEWADDR) return
    const attributes = parseAttributes(payload.subarray(8))
    const address = addressText(attributes.get(2) ?? attributes.get(1))
    if (address !== '') found.push({ index: payload.readInt32LE(4), address, prefixLength: payload.readUInt8(1) })
  })
  return found
}

/** Requests all routes or rules of a family. Both headers (rtmsg, fib_rule_hdr) have 12 bytes and start with it. */
function dumpRequest(type: number, family: number): MessageWriter {
  return new MessageWriter(type, NLM_F_DUMP).u8(family).u8(0).u16(0).u32(0).u32(0)
}

function routes(socket: NetlinkSocket, family: number): readonly ObservedRoute[] {
  const found: ObservedRoute[] = []
  const message = dumpRequest(RTM_GETROUTE, family)
  socket.query(message, 'list routes', (type, payload) => {
    if (type !== RTM_NEWROUTE) return
    const special = TYPE_NAMES.get(payload.readUInt8(7))
    if (special === undefined && payload.readUInt8(7) !== RTN_UNICAST) return
    const attributes = parseAttributes(payload.subarray(12))
    const destination = addressText(attributes.get(RTA_DST))
    found.push({
      ipv6: family === AF_INET6,
      index: attributes.get(RTA_OIF)?.readInt32LE(0) ?? 0,
      destination: destination === '' ? '' : `${destination}/${payload.readUInt8(1)}`,
      gateway: addressText(attributes.get(RTA_GATEWAY)),
      metric: attributes.get(RTA_PRIORITY)?.readUInt32LE(0) ?? 0,
      table: attributes.get(RTA_TABLE)?.readUInt32LE(0) ?? payload.readUInt8(4),
      ...(special && { type: special }),
    })
  })
  return found
}

/** Returns the rules of both families that choose a routing table. */
function rules(socket: NetlinkSocket): readonly ObservedRule[] {
  const found: ObservedRule[] = []
  socket.query(dumpRequest(RTM_GETRULE, EVERY_FAMILY), 'list rules', (type, payload) => {
    if (type !== RTM_NEWRULE || !FAMILIES.includes(payload.readUInt8(0)) || payload.readUInt8(7) !== FR_ACT_TO_TBL)
      return
    const attributes = parseAttributes(payload.subarray(12))
    found.push({
      ipv6: payload.readUInt8(0) === AF_INET6,
      source: addressText(attributes.get(FRA_SRC)),
      mark: attributes.get(FRA_FWMARK)?.readUInt32LE(0) ?? 0,
      table: attributes.get(FRA_TABLE)?.readUInt32LE(0) ?? payload.readUInt8(4),
      priority: attributes.get(FRA_PRIORITY)?.readUInt32LE(0) ?? 0,
    })
  })
  return found
}

/**
 * Returns the neighbours for IPv4 (family 2) or IPv6 (family 10), or the forwarding entries of bridges and tunnels
 * (family 7).
 */
function neighbours(socket: NetlinkSocket, family: number): readonly ObservedNeighbour[] {
  const found: ObservedNeighbour[] = []
  const message = new MessageWriter(RTM_GETNEIGH, NLM_F_DUMP).u8(family).u8(0).u16(0).i32(0).u16(0).u8(0).u8(0)
  socket.query(message, 'list neighbours', (type, payload) => {
    if (type !== RTM_NEWNEIGH) return
    const attributes = parseAttributes(payload.subarray(12))
    const state = payload.readUInt16LE(8)
    found.push({
      family: payload.readUInt8(0),
      index: payload.readInt32LE(4),
      permanent: (state & (NUD_PERMANENT | NUD_NOARP)) !== 0,
      self: (payload.readUInt8(10) & NTF_SELF) !== 0,
      master: attributes.get(NDA_MASTER)?.readInt32LE(0) ?? 0,
      macAddress: macText(attributes.get(NDA_LLADDR)),
      destination: addressText(attributes.get(NDA_DST)),
      via: attributes.get(NDA_IFINDEX)?.readInt32LE(0) ?? 0,
    })
  })
  return found
}

/** A kernel without IPv6 would return the IPv4 objects twice. */
const FAMILIES = pathExists('/proc/sys/net/ipv6') ? [AF_INET, AF_INET6] : [AF_INET]

/** Returns the network objects of a namespace. Parts that `depth` does not include are empty. */
export function observe(socket: NetlinkSocket, depth: ObservationDepth): Observation {
  const allRoutes = depth === 'brief' ? [] : FAMILIES.flatMap((family) => routes(socket, family))
  return {
    links: links(socket),
    addresses: FAMILIES.flatMap((family) => addresses(socket, family)),
    routes: allRoutes.filter(({ type }) => type === undefined),
    specialRoutes: allRoutes.filter(({ type }) => type !== undefined),
    rules: depth === 'routing' ? rules(socket) : [],
    neighbours: depth === 'host' ? FAMILIES.flatMap((family) => neighbours(socket, family)) : [],
    forwards: depth === 'host' ? neighbours(socket, AF_BRIDGE) : [],
  }
}

/**
 * Returns the links that have an address.
 *
 * @throws the kernel's error if one of them is deleted meanwhile
 */
export function findLinks(socket: NetlinkSocket, address: string): readonly ObservedLink[] {
  const all = FAMILIES.flatMap((family) => addresses(socket, family))
  const found: ObservedLink[] = []
  for (const { index } of all.filter((entry) => entry.address === address)) {
    const message = new MessageWriter(RTM_GETLINK, NLM_F_ACK).u8(0).u8(0).u16(0).i32(index).u32(0).u32(0)
    socket.query(message, `look up the link of ${address}`, (type, payload) => {
      if (type === RTM_NEWLINK) found.push(parseLink(payload))
    })
  }
  return found
}

function parseLink(payload: Buffer): ObservedLink {
  const attributes = parseAttributes(payload.subarray(16))
  const info = parseAttributes(attributes.get(IFLA_LINKINFO) ?? NO_BYTES)
  const kind = attributeString(info.get(IFLA_INFO_KIND))
  const base: ObservedLink = {
    index: payload.readInt32LE(4),
    name: attributeString(attributes.get(IFLA_IFNAME)),
    kind,
    macAddress: macText(attributes.get(IFLA_ADDRESS)),
    mtu: attributes.get(IFLA_MTU)?.readUInt32LE(0) ?? 0,
    up: (payload.readUInt32LE(8) & IFF_UP) !== 0,
    master: attributes.get(IFLA_MASTER)?.readInt32LE(0) ?? 0,
    alias: attributeString(attributes.get(IFLA_IFALIAS)),
  }
  if (kind !== 'vxlan') return base
  const data = parseAttributes(info.get(IFLA_INFO_DATA) ?? NO_BYTES)
  return {
    ...base,
    vxlan: {
      vni: data.get(IFLA_VXLAN_ID)?.readUInt32LE(0) ?? 0,
      local: addressText(data.get(IFLA_VXLAN_LOCAL)),
      port: data.get(IFLA_VXLAN_PORT)?.readUInt16BE(0) ?? 0,
    },
  }
}
