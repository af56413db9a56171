/** Manages the keys and peers of a WireGuard device over generic netlink (linux/wireguard.h, linux/genetlink.h). */
import type { ObservedWireguard } from '../model/steps.ts'
import { failedPrecondition, EssaimError } from '../../shared/base/errors.ts'
import { addressBytes, addressText, NO_BYTES } from './addresses.ts'
import { AF_INET } from './libc.ts'
import {
  MessageWriter,
  NLM_F_ACK,
  NLM_F_DUMP,
  parseAttributes,
  parseList,
  type Attributes,
  type NetlinkSocket,
} from './netlink.ts'

const GENL_ID_CTRL = 16
const CTRL_CMD_GETFAMILY = 3
const CTRL_ATTR_FAMILY_ID = 1
const CTRL_ATTR_FAMILY_NAME = 2

const WG_CMD_GET_DEVICE = 0
const WG_CMD_SET_DEVICE = 1
const WGDEVICE_A_IFNAME = 2
const WGDEVICE_A_PRIVATE_KEY = 3
const WGDEVICE_A_PUBLIC_KEY = 4
const WGDEVICE_A_LISTEN_PORT = 6
const WGDEVICE_A_PEERS = 8
const WGPEER_A_PUBLIC_KEY = 1
const WGPEER_A_FLAGS = 3
const WGPEER_A_ENDPOINT = 4
const WGPEER_A_ALLOWEDIPS = 9
const WGALLOWEDIP_A_FAMILY = 1
const WGALLOWEDIP_A_IPADDR = 2
const WGALLOWEDIP_A_CIDR_MASK = 3
const REMOVE_ME = 1
const REPLACE_ALLOWED = 2

/** Attribute type of list items. */
const ITEM = 0
const VERSION = 1

/**
 * Returns the number of the WireGuard family. The request makes the kernel load the module.
 *
 * @throws failed-precondition `kernel-feature-missing`
 */
function familyOf(socket: NetlinkSocket): number {
  let id = 0
  const message = new MessageWriter(GENL_ID_CTRL, NLM_F_ACK)
    .u8(CTRL_CMD_GETFAMILY)
    .u8(VERSION)
    .u16(0)
    .attrString(CTRL_ATTR_FAMILY_NAME, 'wireguard')
  try {
    socket.query(
      message,
      'find wireguard',
      (_, payload) => (id = parseAttributes(payload.subarray(4)).get(CTRL_ATTR_FAMILY_ID)?.readUInt16LE(0) ?? 0),
    )
  } catch (cause) {
    if (!(cause instanceof EssaimError) || cause.facts['errno'] !== 'ENOENT') throw cause
    throw failedPrecondition('kernel-feature-missing', 'this kernel has no wireguard (module wireguard)', {
      cause,
      facts: { module: 'wireguard' },
    })
  }
  return id
}

export class WireguardSocket {
  readonly #socket: NetlinkSocket
  readonly #family: number

  /** @throws failed-precondition `kernel-feature-missing` */
  constructor(socket: NetlinkSocket) {
    this.#socket = socket
    this.#family = familyOf(socket)
  }

  #message(command: number, flags: number, name: string): MessageWriter {
    return new MessageWriter(this.#family, flags).u8(command).u8(VERSION).u16(0).attrString(WGDEVICE_A_IFNAME, name)
  }

  /** Sets the device's private key, in base64, and its UDP port. */
  setDevice(name: string, privateKey: string, port: number): void {
    const message = this.#message(WG_CMD_SET_DEVICE, NLM_F_ACK, name)
    message.attr(WGDEVICE_A_PRIVATE_KEY, Buffer.from(privateKey, 'base64')).attrU16(WGDEVICE_A_LISTEN_PORT, port)
    this.#socket.change(message, `set up ${name} with port ${port}/udp`)
  }

  /**
   * Adds or changes a peer. An existing peer keeps its session. `address` is both the peer's endpoint and the only
   * source address that it may use.
   */
  setPeer(name: string, publicKey: string, address: string, port: number): void {
    const endpoint = Buffer.alloc(16)
    endpoint.writeUInt16LE(AF_INET, 0)
    endpoint.writeUInt16BE(port, 2)
    endpoint.set(addressBytes(address), 4)
    this.#peer(name, publicKey, REPLACE_ALLOWED, (peer) =>
      peer
        .attr(WGPEER_A_ENDPOINT, endpoint)
        .nest(WGPEER_A_ALLOWEDIPS, (list) =>
          list.nest(ITEM, (item) =>
            item
              .attrU16(WGALLOWEDIP_A_FAMILY, AF_INET)
              .attr(WGALLOWEDIP_A_IPADDR, addressBytes(address))
              .attrU8(WGALLOWEDIP_A_CIDR_MASK, 32),
          ),
        ),
    )
  }

  removePeer(name: string, publicKey: string): void {
    this.#peer(name, publicKey, REMOVE_ME, () => undefined)
  }

  #peer(name: string, publicKey: string, flags: number, fill: (peer: MessageWriter) => void): void {
    const message = this.#message(WG_CMD_SET_DEVICE, NLM_F_ACK, name).nest(WGDEVICE_A_PEERS, (list) =>
      list.nest(ITEM, (peer) =>
        fill(peer.attr(WGPEER_A_PUBLIC_KEY, Buffer.from(publicKey, 'base64')).attrU32(WGPEER_A_FLAGS, flags)),
      ),
    )
    this.#socket.change(message, `peer of ${name}`)
  }

  observe(name: string): ObservedWireguard {
    let publicKey = ''
    let port = 0
    const peers: [string, string][] = []
    this.#socket.query(
      this.#message(WG_CMD_GET_DEVICE, NLM_F_DUMP, name),
      `read the settings of ${name}`,
      (_, payload) => {
        const device = parseAttributes(payload.subarray(4))
        publicKey = device.get(WGDEVICE_A_PUBLIC_KEY)?.toString('base64') ?? publicKey
        port = device.get(WGDEVICE_A_LISTEN_PORT)?.readUInt16LE(0) ?? port
        for (const item of parseList(device.get(WGDEVICE_A_PEERS))) peers.push(peerOf(parseAttributes(item)))
      },
    )
    return { publicKey, port, peers }
  }
}

function peerOf(peer: Attributes): [string, string] {
  const [allowed] = parseList(peer.get(WGPEER_A_ALLOWEDIPS))
  return [
    peer.get(WGPEER_A_PUBLIC_KEY)?.toString('base64') ?? '',
    addressText(parseAttributes(allowed ?? NO_BYTES).get(WGALLOWEDIP_A_IPADDR)),
  ]
}
