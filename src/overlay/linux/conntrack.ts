/**
 * Finds and ends flows to dead addresses: conntrack entries, and the local sockets that use them (ctnetlink,
 * sock_diag(7)).
 */
import { EssaimError } from '../../shared/base/errors.ts'
import {
  MessageWriter,
  NLM_F_ACK,
  NLM_F_DUMP,
  parseAttributes,
  type Attributes,
  type NetlinkSocket,
} from './netlink.ts'
import { addressBytes, addressText, familyOf } from './addresses.ts'

const NFNL_SUBSYS_CTNETLINK = 1
const IPCTNL_MSG_CT_NEW = 0
const IPCTNL_MSG_CT_GET = 1
const IPCTNL_MSG_CT_DELETE = 2
const IPCTNL_MSG_CT_GET_STATS = 5
const CTA_STATS_GLOBAL_ENTRIES = 1
const CTA_TUPLE_ORIG = 1
const CTA_TUPLE_REPLY = 2
const CTA_STATUS = 3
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
const IPS_SEEN_REPLY = 2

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
  const tuple: Attributes = parseAttributes(data ?? Buffer.alloc(0))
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

/**
 * Returns whether the namespace has flows, by its own counter. Listing them is slow, because it reads the table of the
 * whole machine (tens of ms with 262,144 buckets).
 */
export function hasFlows(socket: NetlinkSocket): boolean {
  let count: number | undefined
  socket.query(header(IPCTNL_MSG_CT_GET_STATS, NLM_F_ACK, EVERY_FAMILY), 'count connections', (_, payload) => {
    count = parseAttributes(payload.subarray(4)).get(CTA_STATS_GLOBAL_ENTRIES)?.readUInt32BE(0)
  })
  return count !== 0
}

/** Returns all flows of the namespace whose translated destination is one of these addresses. */
export function flowsTo(socket: NetlinkSocket, addresses: ReadonlySet<string>): readonly Flow[] {
  const found: Flow[] = []
  visitFlows(socket, (flow) => found.push(flow), addresses)
  return found
}

/**
 * Calls `visit` with each flow of the namespace. `visit` must not use the socket.
 *
 * @param destinations skips flows with other translated destinations
 */
export function visitFlows(
  socket: NetlinkSocket,
  visit: (flow: Flow) => void,
  destinations?: ReadonlySet<string>,
): void {
  socket.query(header(IPCTNL_MSG_CT_GET, NLM_F_DUMP, EVERY_FAMILY), 'list connections', (kind, payload) => {
    if (kind !== type(IPCTNL_MSG_CT_NEW)) return
    const attributes = parseAttributes(payload.subarray(4))
    const reply = parseTuple(attributes.get(CTA_TUPLE_REPLY))
    const original = attributes.get(CTA_TUPLE_ORIG)
    if (destinations?.has(reply.source) === false || original === undefined) return
    visit({
      original: parseTuple(original),
      reply,
      hasReply: ((attributes.get(CTA_STATUS)?.readUInt32BE(0) ?? 0) & IPS_SEEN_REPLY) !== 0,
      expiresInS: attributes.get(CTA_TIMEOUT)?.readUInt32BE(0) ?? 0,
      mark: attributes.get(CTA_MARK)?.readUInt32BE(0) ?? 0,
      id: attributes.get(CTA_ID)?.readUInt32BE(0) ?? 0,
      zone: attributes.get(CTA_ZONE)?.readUInt16BE(0) ?? 0,
      rawOriginal: Buffer.from(original),
    })
  })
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
