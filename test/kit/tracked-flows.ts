/** Writes entries into the kernel's connection table. That is much faster than opening as many connections. */
import { addressBytes, familyOf } from '../../src/overlay/linux/addresses.ts'
import { IPPROTO_TCP } from '../../src/overlay/linux/conntrack.ts'
import { AF_INET } from '../../src/overlay/linux/libc.ts'
import { MessageWriter, NLM_F_ACK, NLM_F_CREATE, type NetlinkSocket } from '../../src/overlay/linux/netlink.ts'

type End = readonly [address: string, port: number]

export interface TrackedFlow {
  readonly protocol: number
  readonly client: End
  /** What the client has called, and what NAT has made of it. */
  readonly called: End
  readonly server: End
  readonly mark?: number
  readonly zone?: number
  /** Both ends have closed the TCP connection. */
  readonly isClosed?: boolean
}

/** Source: linux/netfilter/nfnetlink_conntrack.h, nf_conntrack_tcp.h. */
const CT_NEW = 0x100
const CTA = { original: 1, reply: 2, protocolInfo: 4, timeout: 7, mark: 8, zone: 18 }
const TUPLE = { ip: 1, protocol: 2 }
const IPV4 = { source: 1, destination: 2 }
const IPV6 = { source: 3, destination: 4 }
const PROTOCOL = { number: 1, sourcePort: 2, destinationPort: 3 }
const TCP = { info: 1, state: 1, established: 3, timeWait: 7 }

const TIMEOUT_S = 600

export function trackFlow(socket: NetlinkSocket, flow: TrackedFlow): void {
  const family = familyOf(flow.client[0])
  const address = family === AF_INET ? IPV4 : IPV6
  const message = new MessageWriter(CT_NEW, NLM_F_CREATE | NLM_F_ACK).u8(family).u8(0).u16(0)
  const writeTuple = (type: number, [source, sourcePort]: End, [destination, destinationPort]: End): void => {
    message.nest(type, (tuple) => {
      tuple.nest(TUPLE.ip, (ip) => {
        ip.attr(address.source, addressBytes(source)).attr(address.destination, addressBytes(destination))
      })
      tuple.nest(TUPLE.protocol, (ports) => {
        ports.attrU8(PROTOCOL.number, flow.protocol)
        ports.attrU16BE(PROTOCOL.sourcePort, sourcePort).attrU16BE(PROTOCOL.destinationPort, destinationPort)
      })
    })
  }
  writeTuple(CTA.original, flow.client, flow.called)
  writeTuple(CTA.reply, flow.server, flow.client)
  message.attrU32BE(CTA.timeout, TIMEOUT_S).attrU32BE(CTA.mark, flow.mark ?? 0)
  if (flow.zone !== undefined) message.attrU16BE(CTA.zone, flow.zone)
  if (flow.protocol === IPPROTO_TCP) {
    const state = flow.isClosed === true ? TCP.timeWait : TCP.established
    message.nest(CTA.protocolInfo, (info) => info.nest(TCP.info, (tcp) => tcp.attrU8(TCP.state, state)))
  }
  socket.change(message, 'track a flow')
}
