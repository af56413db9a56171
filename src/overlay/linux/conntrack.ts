/**
 * Finds and ends flows to dead addresses: conntrack entries, and the local sockets that use them (ctnetlink,
 * sock_diag(7)).
 *
 * Each listing walks the connection table of the whole machine. That takes 10 ms if it is empty, and 27 ms with 90,000
 * flows. Sending these flows to us takes another 160 ms, so a search lets the kernel filter them (CTA_FILTER).
 */
import assert from 'node:assert/strict'
import { EssaimError } from '../../shared/base/errors.ts'
import type { UdpPort } from '../model/steps.ts'
import { findAttribute, MessageWriter, NLM_F_ACK, NLM_F_DUMP, parseAttributes, type NetlinkSocket } from './netlink.ts'
import { addressBytes, addressText, familyOf, NO_BYTES } from './addresses.ts'
import { AF_INET, AF_INET6 } from './libc.ts'

const NFNL_SUBSYS_CTNETLINK = 1
const IPCTNL_MSG_CT_NEW = 0
const IPCTNL_MSG_CT_GET = 1
const IPCTNL_MSG_CT_DELETE = 2
const IPCTNL_MSG_CT_GET_STATS = 5
const CTA_STATS_GLOBAL_ENTRIES = 1
const CTA_TUPLE_ORIG = 1
const CTA_TUPLE_REPLY = 2
const CTA_STATUS = 3
const CTA_PROTOINFO = 4
const CTA_TIMEOUT = 7
const CTA_MARK = 8
const CTA_TUPLE_IP = 1
const CTA_TUPLE_PROTO = 2
const CTA_IP_V4_SRC = 1
const CTA_IP_V4_DST = 2
const CTA_IP_V6_SRC = 3
const CTA_IP_V6_DST = 4
const CTA_PROTO_NUM = 1
const CTA_PROTO_SRC_PORT = 2
const CTA_PROTO_DST_PORT = 3
const CTA_ID = 12
const CTA_ZONE = 18
const CTA_FILTER = 25
const CTA_FILTER_ORIG_FLAGS = 1
const CTA_FILTER_REPLY_FLAGS = 2
const CTA_PROTOINFO_TCP = 1
const CTA_PROTOINFO_TCP_STATE = 1
const IPS_SEEN_REPLY = 2
const TCP_CONNTRACK_TIME_WAIT = 7

/** Flags for the fields of a tuple that a filter compares. Source: net/netfilter/nf_internals.h. */
const COMPARE = { source: 0x01, protocol: 0x08, destinationPort: 0x20 } as const

/** Paths of attributes in a flow. */
const SERVER_V4 = [CTA_TUPLE_REPLY, CTA_TUPLE_IP, CTA_IP_V4_SRC]
const SERVER_V6 = [CTA_TUPLE_REPLY, CTA_TUPLE_IP, CTA_IP_V6_SRC]
const PROTOCOL = [CTA_TUPLE_ORIG, CTA_TUPLE_PROTO, CTA_PROTO_NUM]
const CALLED_PORT = [CTA_TUPLE_ORIG, CTA_TUPLE_PROTO, CTA_PROTO_DST_PORT]
const TCP_STATE = [CTA_PROTOINFO, CTA_PROTOINFO_TCP, CTA_PROTOINFO_TCP_STATE]

/** A further walk through the table must spare the listing of this many flows. It costs as much as 5,000 to 15,000. */
const FLOWS_PER_WALK = 20_000

const SOCK_DESTROY = 21
export const IPPROTO_TCP = 6
export const IPPROTO_UDP = 17

const EVERY_FAMILY = 0

interface Tuple {
  readonly source: string
  readonly destination: string
  readonly protocol: number
  readonly sourcePort: number
  readonly destinationPort: number
}

export interface Flow {
  readonly original: Tuple
  readonly reply: Tuple
  /** Whether the destination has sent a packet back. */
  readonly hasReply: boolean
  /** Time until the kernel deletes the flow, if no further packet comes. */
  readonly expiresInS: number
  /** See `CONNECTION`. */
  readonly mark: number
  readonly id: number
  readonly zone: number
  readonly rawOriginal: Buffer
}

const type = (message: number): number => (NFNL_SUBSYS_CTNETLINK << 8) | message
const header = (message: number, flags: number, family: number): MessageWriter =>
  new MessageWriter(type(message), flags).u8(family).u8(0).u16(0)

function parseTuple(data: Buffer | undefined): Tuple {
  const tuple = parseAttributes(data ?? Buffer.alloc(0))
  const ip = parseAttributes(tuple.get(CTA_TUPLE_IP) ?? Buffer.alloc(0))
  const proto = parseAttributes(tuple.get(CTA_TUPLE_PROTO) ?? Buffer.alloc(0))
  return {
    source: addressText(ip.get(CTA_IP_V4_SRC) ?? ip.get(CTA_IP_V6_SRC)),
    destination: addressText(ip.get(CTA_IP_V4_DST) ?? ip.get(CTA_IP_V6_DST)),
    protocol: proto.get(CTA_PROTO_NUM)?.readUInt8(0) ?? 0,
    sourcePort: proto.get(CTA_PROTO_SRC_PORT)?.readUInt16BE(0) ?? 0,
    destinationPort: proto.get(CTA_PROTO_DST_PORT)?.readUInt16BE(0) ?? 0,
  }
}

function parseFlow(entry: Buffer): Flow {
  const attributes = parseAttributes(entry)
  const original = attributes.get(CTA_TUPLE_ORIG)
  return {
    original: parseTuple(original),
    reply: parseTuple(attributes.get(CTA_TUPLE_REPLY)),
    hasReply: ((attributes.get(CTA_STATUS)?.readUInt32BE(0) ?? 0) & IPS_SEEN_REPLY) !== 0,
    expiresInS: attributes.get(CTA_TIMEOUT)?.readUInt32BE(0) ?? 0,
    mark: attributes.get(CTA_MARK)?.readUInt32BE(0) ?? 0,
    id: attributes.get(CTA_ID)?.readUInt32BE(0) ?? 0,
    zone: attributes.get(CTA_ZONE)?.readUInt16BE(0) ?? 0,
    rawOriginal: Buffer.from(original ?? NO_BYTES),
  }
}

/**
 * Returns the flows of the namespace whose translated destination is one of these addresses. Leaves out TCP connections
 * that both ends have closed, which are most flows of a busy server.
 */
export function flowsTo(socket: NetlinkSocket, addresses: ReadonlySet<string>): readonly Flow[] {
  const ipv4 = [...addresses].filter((address) => familyOf(address) === AF_INET)
  const requests = ipv4.map(requestByServer)
  // Many kernels invert the comparison of IPv6 addresses, and would list all flows except the wanted ones.
  if (ipv4.length < addresses.size) requests.push(requestFamily(AF_INET6))
  return findFlows(socket, requests, (entry) => {
    if (findAttribute(entry, TCP_STATE)?.readUInt8(0) === TCP_CONNTRACK_TIME_WAIT) return false
    return addresses.has(addressText(findAttribute(entry, SERVER_V4) ?? findAttribute(entry, SERVER_V6)))
  })
}

/** Returns the UDP flows of the namespace whose clients have called one of these ports, before any translation. */
export function udpFlowsTo(socket: NetlinkSocket, ports: readonly Pick<UdpPort, 'family' | 'port'>[]): readonly Flow[] {
  const numbers = new Set(ports.map(({ port }) => port))
  const families = new Set(ports.map(({ family }) => (family === 4 ? AF_INET : AF_INET6)))
  const onlyPort = numbers.size === 1 ? ports[0]?.port : undefined
  const requests = [...families].map((family) => requestUdp(family, onlyPort))
  return findFlows(socket, requests, (entry) => {
    if (findAttribute(entry, PROTOCOL)?.readUInt8(0) !== IPPROTO_UDP) return false
    return numbers.has(findAttribute(entry, CALLED_PORT)?.readUInt16BE(0) ?? 0)
  })
}

/** Calls `visit` with each flow of the namespace. `visit` must not use the socket. */
export function visitFlows(socket: NetlinkSocket, visit: (flow: Flow) => void): void {
  visitEntries(socket, requestFamily(EVERY_FAMILY), (entry) => visit(parseFlow(entry)))
}

const requestFamily = (family: number): MessageWriter => header(IPCTNL_MSG_CT_GET, NLM_F_DUMP, family)

const requestByServer = (ipv4Address: string): MessageWriter =>
  requestFamily(AF_INET)
    .nest(CTA_FILTER, (filter) => filter.attrU32(CTA_FILTER_REPLY_FLAGS, COMPARE.source))
    .nest(CTA_TUPLE_REPLY, (tuple) =>
      tuple.nest(CTA_TUPLE_IP, (ip) => ip.attr(CTA_IP_V4_SRC, addressBytes(ipv4Address))),
    )

function requestUdp(family: number, calledPort: number | undefined): MessageWriter {
  const fields = COMPARE.protocol | (calledPort === undefined ? 0 : COMPARE.destinationPort)
  const writeProtocol = (protocol: MessageWriter): void => {
    protocol.attrU8(CTA_PROTO_NUM, IPPROTO_UDP)
    if (calledPort !== undefined) protocol.attrU16BE(CTA_PROTO_DST_PORT, calledPort)
  }
  return requestFamily(family)
    .nest(CTA_FILTER, (filter) => filter.attrU32(CTA_FILTER_ORIG_FLAGS, fields))
    .nest(CTA_TUPLE_ORIG, (tuple) => tuple.nest(CTA_TUPLE_PROTO, writeProtocol))
}

/**
 * Returns the flows whose attributes `isWanted` accepts. Lists all flows once instead of sending the requests if that
 * is cheaper, or if the kernel cannot filter.
 *
 * @param requests filtered listings that together contain each wanted flow once
 */
function findFlows(
  socket: NetlinkSocket,
  requests: readonly MessageWriter[],
  isWanted: (entry: Buffer) => boolean,
): readonly Flow[] {
  const count = countFlows(socket)
  if (count === 0 || requests.length === 0) return []
  const list = (request: MessageWriter): readonly Flow[] => {
    const found: Flow[] = []
    visitEntries(socket, request, (entry) => {
      if (isWanted(entry)) found.push(parseFlow(entry))
    })
    return found
  }
  const sparesEnough = count >= (requests.length - 1) * FLOWS_PER_WALK
  // A kernel that ignores filters would list all flows for each request.
  const mayFilter = requests.length === 1 || (sparesEnough && readsFilters(socket))
  const filtered = mayFilter ? unlessRefused(() => requests.flatMap(list)) : undefined
  return filtered ?? list(requestFamily(EVERY_FAMILY))
}

function visitEntries(socket: NetlinkSocket, request: MessageWriter, visit: (entry: Buffer) => void): void {
  socket.query(request, 'list connections', (kind, payload) => {
    if (kind === type(IPCTNL_MSG_CT_NEW)) visit(payload.subarray(4))
  })
}

/** Returns the number of the namespace's flows. The kernel has a counter, so this needs no walk. */
function countFlows(socket: NetlinkSocket): number {
  let count: number | undefined
  socket.query(header(IPCTNL_MSG_CT_GET_STATS, NLM_F_ACK, EVERY_FAMILY), 'count connections', (_, payload) => {
    count = parseAttributes(payload.subarray(4)).get(CTA_STATS_GLOBAL_ENTRIES)?.readUInt32BE(0)
  })
  assert.ok(count !== undefined, 'the kernel has not counted its connections')
  return count
}

const filterSupport = new WeakMap<NetlinkSocket, boolean>()

/** Linux before 5.8 ignores filters without an error. Only a kernel that reads them refuses one without a tuple. */
function readsFilters(socket: NetlinkSocket): boolean {
  const known = filterSupport.get(socket)
  if (known !== undefined) return known
  const incomplete = requestFamily(AF_INET6).nest(CTA_FILTER, (filter) =>
    filter.attrU32(CTA_FILTER_REPLY_FLAGS, COMPARE.source),
  )
  const isAccepted = unlessRefused(() => {
    visitEntries(socket, incomplete, () => undefined)
    return true
  })
  filterSupport.set(socket, isAccepted === undefined)
  return isAccepted === undefined
}

/** Returns undefined if the kernel refuses a filter. */
function unlessRefused<T>(list: () => T): T | undefined {
  try {
    return list()
  } catch (thrown) {
    if (thrown instanceof EssaimError && (thrown.facts.errno === 'EINVAL' || thrown.facts.errno === 'EOPNOTSUPP'))
      return undefined
    throw thrown
  }
}

/** Deletes a flow, so that the next packet starts a new one. Does nothing when the flow has already ended. */
export function deleteFlow(socket: NetlinkSocket, flow: Flow): void {
  const message = header(IPCTNL_MSG_CT_DELETE, NLM_F_ACK, familyOf(flow.original.source)).attr(
    CTA_TUPLE_ORIG | 0x8000,
    flow.rawOriginal,
  )
  const id = Buffer.alloc(4)
  id.writeUInt32BE(flow.id)
  message.attr(CTA_ID, id)
  if (flow.zone !== 0) message.attrU16BE(CTA_ZONE, flow.zone)
  ignoringAbsence(() => socket.change(message, 'delete a connection'))
}

/** Returns an address padded to 16 bytes, as the kernel expects it for both families. */
const socketAddress = (address: string): Buffer =>
  Buffer.concat([addressBytes(address), Buffer.alloc(12)]).subarray(0, 16)

/**
 * Closes the local TCP socket of a flow, so that a client that waits for a response fails immediately. Returns false
 * when the socket is not in this namespace.
 */
export function destroyTcpSocket(socket: NetlinkSocket, original: Tuple): boolean {
  const message = new MessageWriter(SOCK_DESTROY, NLM_F_ACK)
    .u8(familyOf(original.source))
    .u8(IPPROTO_TCP)
    .u8(0)
    .u8(0)
    .u32(0xffff_ffff)
  const ports = Buffer.alloc(4)
  ports.writeUInt16BE(original.sourcePort, 0)
  ports.writeUInt16BE(original.destinationPort, 2)
  message.bytes(ports).bytes(socketAddress(original.source)).bytes(socketAddress(original.destination))
  // Interface 0 and no cookie match any socket with these addresses and ports.
  message.u32(0).u32(0xffff_ffff).u32(0xffff_ffff)
  return ignoringAbsence(() => socket.change(message, 'close a socket'))
}

/** Returns false when the object does not exist, or the kernel does not support the call. */
function ignoringAbsence(action: () => void): boolean {
  try {
    action()
    return true
  } catch (thrown) {
    if (thrown instanceof EssaimError && (thrown.facts.errno === 'ENOENT' || thrown.facts.errno === 'EOPNOTSUPP'))
      return false
    throw thrown
  }
}
