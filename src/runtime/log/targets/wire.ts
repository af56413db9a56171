/** Connects to a log server over a Unix socket, UDP, TCP or TLS. */
import { createSocket } from 'node:dgram'
import { on, once } from 'node:events'
import { readFile } from 'node:fs/promises'
import { connect, isIPv6, type Socket } from 'node:net'
import { connect as connectTls } from 'node:tls'
import type { Clock } from '../../../shared/base/clock.ts'
import { trustSystemAuthorities } from '../../../shared/base/internet.ts'
import type { ServerAddress } from '../options.ts'
import { DatagramSocket } from './datagrams.ts'

/** A server that does not accept the connection, or does not respond, within this time is treated as unreachable. */
const RESPONSE_TIMEOUT_MS = 10_000
/** `received` looks for the server's receipt in each new chunk, and in this many bytes before it. */
const RESPONSE_LIMIT_BYTES = 1024

/** Paths of the TLS files on this node. */
export interface TlsPaths {
  readonly ca?: string
  readonly certificate?: string
  readonly key?: string
  readonly verify: boolean
}

export interface Wire {
  /** Sends data. With `receipt`, a stream socket also waits until the server's response contains those bytes. */
  send(data: Buffer, receipt?: Buffer): Promise<void>
  close(): void
}

/** @throws the system's error when the server is unreachable */
export async function openWire(address: ServerAddress, clock: Clock, tls: TlsPaths = { verify: true }): Promise<Wire> {
  switch (address.transport) {
    case 'unixgram':
      return new DatagramSocket(address.path, clock)
    case 'unix':
      return openStream(connect({ path: address.path }), 'connect')
    case 'udp':
      return openUdp(address.host, address.port)
    case 'tcp':
      return openStream(connect({ host: address.host, port: address.port }), 'connect')
    case 'tcp+tls': {
      trustSystemAuthorities()
      const [ca, cert, key] = await Promise.all(
        [tls.ca, tls.certificate, tls.key].map(async (path) => (path === undefined ? undefined : await readFile(path))),
      )
      const name = isIPv6(address.host) || /^[\d.]+$/.test(address.host) ? {} : { servername: address.host }
      return openStream(
        connectTls({
          host: address.host,
          port: address.port,
          ...name,
          ...(ca ? { ca } : {}),
          ...(cert ? { cert } : {}),
          ...(key ? { key } : {}),
          rejectUnauthorized: tls.verify,
        }),
        'secureConnect',
      )
    }
  }
}

async function openStream(socket: Socket, ready: 'connect' | 'secureConnect'): Promise<Wire> {
  // When the server has closed the connection, the next `send` fails. The caller then sends that line again.
  let broken: Error | undefined
  socket.on('error', (error) => (broken = error))
  socket.on('close', () => (broken ??= new Error('the log server has closed the connection')))
  await new Promise<void>((resolve, reject) => {
    socket.on('timeout', () => socket.destroy(new Error('the log server does not respond')))
    socket.setTimeout(RESPONSE_TIMEOUT_MS)
    socket.once(ready, resolve)
    socket.once('error', reject)
  })
  socket.setTimeout(0)
  // Data from the server must be read to detect the end of the connection.
  socket.resume()
  return {
    async send(data, receipt) {
      if (broken) throw broken
      const written = new Promise<void>((resolve, reject) =>
        socket.write(data, (error) => (error ? reject(error) : resolve())),
      )
      await Promise.all([written, receipt && received(socket, receipt)])
    },
    close: () => socket.destroySoon(),
  }
}

async function received(socket: Socket, receipt: Buffer): Promise<void> {
  socket.setTimeout(RESPONSE_TIMEOUT_MS)
  let response = Buffer.alloc(0)
  for await (const [data] of on(socket, 'data', { close: ['close'] }) as AsyncIterable<[Buffer]>) {
    response = Buffer.concat([response.subarray(-RESPONSE_LIMIT_BYTES), data])
    if (!response.includes(receipt)) continue
    socket.setTimeout(0)
    return
  }
  throw new Error('the log server has closed the connection without a response')
}

async function openUdp(host: string, port: number): Promise<Wire> {
  const socket = createSocket(isIPv6(host) ? 'udp6' : 'udp4')
  try {
    socket.connect(port, host)
    await once(socket, 'connect')
  } catch (error) {
    socket.close()
    throw error
  }
  // An ICMP refusal is also reported to the callback of the next datagram.
  socket.on('error', () => undefined)
  return {
    send: (data) => new Promise((resolve, reject) => socket.send(data, (error) => (error ? reject(error) : resolve()))),
    // Unlike `close`, this may be called twice.
    close: () => void socket[Symbol.asyncDispose](),
  }
}
