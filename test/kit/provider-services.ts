/**
 * Imitates the services around a cheap server: a CDN like Cloudflare, R2 in front of an S3 server, and a slow resolver.
 * Run it in the network namespace that has their addresses. It prints a line when all listen.
 *
 *     node provider-services.ts <directory>
 *
 * The directory has `edge.pem` with the key and certificate of the CDN and of R2, and `cdn.json` (`CdnSettings`), which
 * is read for each request.
 */
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createServer as createHttpServer, request as requestHttp } from 'node:http'
import type { IncomingMessage, ServerResponse } from 'node:http'
import { createServer as createHttpsServer, request as requestHttps } from 'node:https'
import { createServer as createTcpServer, type Socket } from 'node:net'
import { join } from 'node:path'
import { createServer as createTlsServer } from 'node:tls'
import { createR2Imitation } from './s3-imitations.ts'

/** The CDN's address is in one of Cloudflare's subnets. */
export const ADDRESSES = { nameServer: '192.0.2.1', resolver: '192.0.2.2', r2: '192.0.2.3', cdn: '173.245.48.1' }
export const S3_PORT = 8333

export interface CdnSettings {
  readonly origin: string
  /** Cloudflare's modes: `flexible` uses port 80, `full` accepts any certificate, and `strict` checks it. */
  readonly mode: 'flexible' | 'full' | 'strict'
  /** The root for `strict`. */
  readonly ca: string
}

const DNS_DELAY_MS = 2_500
const TLS_HANDSHAKE = 0x16

function forwardToOrigin({ origin, mode, ca }: CdnSettings, incoming: IncomingMessage, response: ServerResponse): void {
  const { method, url: path, socket } = incoming
  const headers = { ...incoming.headers, 'x-forwarded-for': socket.remoteAddress, 'x-forwarded-proto': 'https' }
  const options = { host: origin, localAddress: ADDRESSES.cdn, method, path, headers, agent: false }
  const forwarded =
    mode === 'flexible' ? requestHttp(options) : requestHttps({ ...options, ca, rejectUnauthorized: mode === 'strict' })
  forwarded.on('response', (reply) => reply.pipe(response.writeHead(reply.statusCode ?? 502, reply.headers)))
  forwarded.on('error', ({ message }) =>
    response.headersSent ? response.destroy() : response.writeHead(521).end(message),
  )
  incoming.pipe(forwarded)
}

/** Redirects every plain request, also a challenge, as Cloudflare's "Always Use HTTPS" does. */
async function startCdn(directory: string, pem: string): Promise<void> {
  const secure = createHttpsServer({ key: pem, cert: pem }, (incoming, response) => {
    const settings = JSON.parse(readFileSync(join(directory, 'cdn.json'), 'utf8')) as CdnSettings
    forwardToOrigin(settings, incoming, response)
  })
  const plain = createHttpServer(({ headers, url = '' }, response) =>
    response.writeHead(301, { location: `https://${headers.host?.split(':')[0] ?? ''}${url}` }).end(),
  )
  // Pebble follows a redirect to HTTPS without changing the port.
  const dispatch = (socket: Socket): void => {
    socket.on('error', () => undefined)
    socket.once('data', (first: Buffer) => {
      const server = first[0] === TLS_HANDSHAKE ? secure : plain
      socket.pause().unshift(first)
      server.emit('connection', socket)
      process.nextTick(() => socket.resume())
    })
  }
  await once(createTcpServer(dispatch).listen(80, ADDRESSES.cdn), 'listening')
  await once(secure.listen(443, ADDRESSES.cdn), 'listening')
}

async function startR2(pem: string): Promise<void> {
  const r2 = createR2Imitation(S3_PORT)
  const server = createTlsServer({ key: pem, cert: pem }, (socket) => r2.emit('connection', socket))
  await once(server.listen(443, ADDRESSES.r2), 'listening')
}

async function startSlowResolver(): Promise<void> {
  const resolver = createSocket('udp4').on('message', (query, client) => {
    const upstream = createSocket('udp4')
    upstream.once('message', (reply) =>
      setTimeout(() => resolver.send(reply, client.port, client.address), DNS_DELAY_MS),
    )
    upstream.send(query, 53, ADDRESSES.nameServer)
    setTimeout(() => upstream.close(), DNS_DELAY_MS)
  })
  await once(resolver.bind(53, ADDRESSES.resolver), 'listening')
}

if (import.meta.main) {
  const [directory = ''] = process.argv.slice(2)
  const pem = readFileSync(join(directory, 'edge.pem'), 'utf8')
  await Promise.all([startCdn(directory, pem), startR2(pem), startSlowResolver()])
  console.log('ready')
}
