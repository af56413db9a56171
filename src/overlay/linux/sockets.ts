/**
 * Creates sockets in a namespace and returns their descriptors. Any thread can use them with `dgram.bind({fd})` and
 * `server.listen({fd})`.
 */
import { constants } from 'node:os'
import { libc } from '../../shared/base/libc.ts'
import type { OpenedSocket } from '../model/steps.ts'
import { addressBytes, familyOf } from './addresses.ts'
import {
  AF_INET6,
  check,
  IPPROTO_IPV6,
  IPPROTO_SCTP,
  IPV6_V6ONLY,
  SO_REUSEADDR,
  SOCK_CLOEXEC,
  SOCK_DGRAM,
  SOCK_NONBLOCK,
  SOCK_STREAM,
  SOL_SOCKET,
  lastErrno,
} from './libc.ts'

/** Backlog of listen(2). Sockets that only reserve a port receive no connections, because the rules redirect them. */
const BACKLOG = 128

/**
 * Opens and binds a socket in the current namespace. TCP and SCTP sockets also listen. With port 0, the kernel chooses
 * a port.
 */
export function openBoundSocket(protocol: 'tcp' | 'udp' | 'sctp', address: string, port: number): OpenedSocket {
  const action = `bind ${protocol} ${address}:${port}`
  const stream = protocol !== 'udp'
  const kind = (stream ? SOCK_STREAM : SOCK_DGRAM) | SOCK_CLOEXEC | SOCK_NONBLOCK
  const fd = check(libc.socket(familyOf(address), kind, protocol === 'sctp' ? IPPROTO_SCTP : 0), action)
  try {
    // Otherwise the port is refused for a minute while a connection of its last owner is in TIME_WAIT.
    if (stream) check(libc.setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, Uint8Array.of(1, 0, 0, 0), 4), action)
    // Another socket may use the same port for IPv4.
    if (familyOf(address) === AF_INET6)
      check(libc.setsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, Uint8Array.of(1, 0, 0, 0), 4), action)
    const name = socketAddress(address, port)
    check(libc.bind(fd, name, name.length), action)
    if (stream) check(libc.listen(fd, BACKLOG), action)
    const length = Uint8Array.of(name.length, 0, 0, 0)
    check(libc.getsockname(fd, name, length), action)
    return { fd, port: name.readUInt16BE(2) }
  } catch (thrown) {
    libc.close(fd)
    throw thrown
  }
}

/** Creates a socket in the current namespace, for `connectSocket`. */
export function createTcpSocket(address: string): number {
  return check(libc.socket(familyOf(address), SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0), 'open a TCP socket')
}

/** Begins to connect, or tells how far that is. It never blocks, and any thread may call it. */
export function connectSocket(fd: number, address: string, port: number): 'connected' | 'pending' | 'failed' {
  const name = socketAddress(address, port)
  if (libc.connect(fd, name, name.length) === 0) return 'connected'
  const { EINPROGRESS, EALREADY } = constants.errno
  return [EINPROGRESS, EALREADY].includes(lastErrno()) ? 'pending' : 'failed'
}

export function socketAddress(address: string, port: number): Buffer {
  const family = familyOf(address)
  // sockaddr_in6 has a flow label between the port and the address.
  const data = Buffer.alloc(family === AF_INET6 ? 28 : 16)
  data.writeUInt16LE(family, 0)
  data.writeUInt16BE(port, 2)
  data.set(addressBytes(address), family === AF_INET6 ? 8 : 4)
  return data
}
