/** The API's limits on the time and the connections that clients can use. */
// Needs: openssl
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { EventEmitter, once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { createServer, type Server, type ServerOptions } from 'node:http'
import { createServer as createSecureServer } from 'node:https'
import { connect, type AddressInfo, type Socket } from 'node:net'
import { join } from 'node:path'
import { after, test, type TestContext } from 'node:test'
import { PassThrough } from 'node:stream'
import { setImmediate, setTimeout as delay } from 'node:timers/promises'
import { connect as connectSecurely } from 'node:tls'
import type { ApiRoute } from '../../../src/api/route.ts'
import { createApiServer, type ApiLimits } from '../../../src/api/server.ts'
import { notFound } from '../../../src/shared/base/errors.ts'
import { silentLogger } from '../../../src/shared/base/logger.ts'
import { createFaults } from '../../kit/basics.ts'

const directory = mkdtempSync('/tmp/essaim-api-')
const clients: Socket[] = []
after(() => {
  for (const socket of clients) socket.destroy()
  rmSync(directory, { recursive: true, force: true })
})

const cutBodies = new EventEmitter()

const STALL_MS = 50

const routes: readonly ApiRoute[] = [
  { method: 'GET', path: '/ping', role: 'admin', handle: async (ctx) => ctx.json(200, 'pong') },
  { method: 'POST', path: '/echo', role: 'admin', handle: async (ctx) => ctx.json(200, await ctx.body()) },
  {
    method: 'GET',
    path: '/stream',
    role: 'admin',
    handle: async (ctx) => void ctx.stream(200, 'text/plain').write('begun'),
  },
  {
    method: 'GET',
    path: '/lasts',
    role: 'admin',
    long: (query) => query.flag('follow'),
    handle: async (ctx) => void ctx.stream(200, 'text/plain').write('begun'),
  },
  {
    method: 'POST',
    path: '/attach',
    role: 'admin',
    long: true,
    takesOver: true,
    handle: async (ctx) => void ctx.hijack('application/vnd.docker.raw-stream').write('begun'),
  },
  {
    method: 'POST',
    path: '/shout',
    role: 'admin',
    takesOver: true,
    handle: async (ctx) => void ctx.hijack('application/vnd.docker.raw-stream').write('begun'),
  },
  {
    method: 'POST',
    path: '/say',
    role: 'admin',
    takesOver: true,
    handle: async (ctx) => void ctx.hijack('application/vnd.docker.raw-stream').end('said'),
  },
  {
    method: 'POST',
    path: '/refuse',
    role: 'admin',
    takesOver: true,
    handle: () => Promise.reject(notFound('nobody', 'nobody is here')),
  },
  {
    method: 'POST',
    path: '/slow-archive',
    role: 'admin',
    async handle(ctx) {
      let most = 0
      const body = ctx.bodyStream
      try {
        for await (const chunk of body as AsyncIterable<Buffer>) {
          most = Math.max(
            most,
            chunk.length + body.readableLength + (body instanceof PassThrough ? body.writableLength : 0),
          )
          await setImmediate()
        }
      } catch (error) {
        cutBodies.emit('cut')
        throw error
      }
      ctx.json(200, `most ${String(most)}`)
    },
  },
  {
    method: 'POST',
    path: '/unread',
    role: 'admin',
    async handle(ctx) {
      // The error is expected, and is ignored.
      await new Promise<void>((resolve) => ctx.bodyStream.once('close', resolve))
      cutBodies.emit('unread')
    },
  },
  {
    method: 'POST',
    path: '/late-archive',
    role: 'admin',
    async handle(ctx) {
      const body = ctx.bodyStream
      // The data arrives during the stall.
      await delay(2 * STALL_MS)
      for await (const chunk of body as AsyncIterable<Buffer>) assert.ok(chunk.length > 0)
      ctx.json(200, 'whole')
    },
  },
  {
    method: 'POST',
    path: '/archive',
    role: 'admin',
    async handle(ctx) {
      let size = 0
      for await (const chunk of ctx.bodyStream as AsyncIterable<Buffer>) size += chunk.length
      ctx.json(200, size)
    },
  },
]

async function serve(
  t: TestContext,
  limits: Partial<ApiLimits>,
  create: (options: ServerOptions) => Server = createServer,
): Promise<number> {
  const api = createApiServer(
    { routes, logger: silentLogger, faults: createFaults() },
    { version: '1', limits: { lingerMs: 50, ...limits } },
  )
  const server = create({ connectionsCheckingInterval: 20 })
  api.serve(server)
  server.listen(0, '127.0.0.1')
  await once(server, 'listening')
  t.after(() => {
    server.closeAllConnections()
    server.close()
  })
  return (server.address() as AddressInfo).port
}

/** A client that collects what it receives. */
class Client {
  readonly socket: Socket
  text = ''
  readonly closed: Promise<unknown>

  constructor(socket: Socket, first = '') {
    this.socket = socket
    clients.push(socket)
    this.closed = once(socket, 'close')
    socket.on('data', (chunk: Buffer) => (this.text += chunk.toString()))
    socket.on('error', () => undefined)
    if (first !== '') socket.write(first)
  }

  async gets(words: RegExp): Promise<void> {
    while (!words.test(this.text)) await once(this.socket, 'data')
  }
}

const upgrading = 'Connection: Upgrade\r\nUpgrade: tcp\r\n'
const head = (method: string, path: string, more = ''): string => `${method} ${path} HTTP/1.1\r\nHost: e\r\n${more}\r\n`

test('incomplete headers and JSON bodies time out', async (t) => {
  const port = await serve(t, { headMs: 50, bodyMs: 50 })
  const slowHead = new Client(connect(port, '127.0.0.1'), 'GET /ping HTTP/1.1\r\nHost:')
  const slowBody = new Client(
    connect(port, '127.0.0.1'),
    head('POST', '/echo', 'Content-Type: application/json\r\nContent-Length: 10\r\n') + '[1,',
  )
  await Promise.all([slowHead.closed, slowBody.closed])
  assert.match(slowHead.text, /^HTTP\/1\.1 408 /)
  assert.match(slowBody.text, /^HTTP\/1\.1 408 [^]*timed out waiting for the request body/)
})

test('a stalled archive times out; a slow archive and streams do not', async (t) => {
  const port = await serve(t, { headMs: 1_000, bodyMs: 1_000, stallMs: 1_000 })
  const long = [
    new Client(connect(port, '127.0.0.1'), head('GET', '/stream')),
    new Client(connect(port, '127.0.0.1'), head('POST', '/shout', 'Connection: Upgrade\r\nUpgrade: tcp\r\n')),
  ]
  await Promise.all(long.map((each) => each.gets(/begun/)))
  const archive = head('POST', '/archive', 'Content-Type: application/x-tar\r\nContent-Length: 30\r\n')
  const trickle = new Client(connect(port, '127.0.0.1'), archive)
  let sent = 0
  const timer = setInterval(() => sent < 30 && trickle.socket.write(String((sent += 1) % 10)), 50)
  t.after(() => clearInterval(timer))
  const stalled = [archive, archive.replace('Host:', `${upgrading}Host:`)].map(
    (each) => new Client(connect(port, '127.0.0.1'), each + 'x'),
  )
  await Promise.all(stalled.map((each) => each.closed))
  await trickle.gets(/\r\n\r\n[^]*30/)
  // Both connections have lasted longer than each limit.
  for (const { socket } of long) assert.equal(socket.readyState, 'open')
})

test('a client that stalls after back-pressure times out', async (t) => {
  const port = await serve(t, { stallMs: STALL_MS })
  const client = new Client(
    connect(port, '127.0.0.1'),
    head('POST', '/late-archive', 'Content-Type: application/x-tar\r\nContent-Length: 30\r\n') + 'x',
  )
  await client.closed
  assert.doesNotMatch(client.text, /200 OK/)
})

for (const [sentence, path, response] of [
  ['was refused its upgrade', '/refuse', /404/],
  ['has all of the stream that it took over', '/say', /said/],
] as const) {
  test(`a client that ${sentence} counts as disconnected, even if it keeps its socket open`, async (t) => {
    let server: Server | undefined
    const port = await serve(t, {}, (options) => (server = createServer(options)))
    const client = new Client(connect({ port, host: '127.0.0.1', allowHalfOpen: true }), head('POST', path, upgrading))
    await client.gets(response)
    const open = async (): Promise<number> =>
      new Promise((resolve, reject) =>
        server?.getConnections((error, count) => (error ? reject(error) : resolve(count))),
      )
    while ((await open()) > 0) await setImmediate()
  })
}

test('the body of an upgrade request has back-pressure, and ends with its connection', async (t) => {
  const port = await serve(t, {})
  const size = 8 * 1024 * 1024
  const declared = `${upgrading}Content-Type: application/x-tar\r\nContent-Length: ${String(size)}\r\n`
  const whole = new Client(connect(port, '127.0.0.1'), head('POST', '/slow-archive', declared))
  whole.socket.write(Buffer.alloc(size))
  await whole.gets(/most \d+/)
  const most = Number(/most (\d+)/.exec(whole.text)?.[1])
  assert.ok(most > 0 && most < size / 8, `${String(most)} bytes were held at a time`)
  const cut = once(cutBodies, 'cut')
  const half = new Client(connect(port, '127.0.0.1'), head('POST', '/slow-archive', declared) + 'x')
  await once(half.socket, 'connect')
  half.socket.end(() => half.socket.destroy())
  await cut
  const unread = new Client(connect(port, '127.0.0.1'), head('POST', '/unread', declared) + 'x')
  const closed = once(cutBodies, 'unread')
  await once(unread.socket, 'connect')
  unread.socket.end(() => unread.socket.destroy())
  await closed
  const client = new Client(connect(port, '127.0.0.1'), head('GET', '/ping'))
  await client.gets(/pong/)
})

const selfSigned = (): { readonly key: Buffer; readonly cert: Buffer } => {
  execFileSync(
    'openssl',
    [
      'req',
      '-x509',
      '-newkey',
      'ec',
      '-pkeyopt',
      'ec_paramgen_curve:prime256v1',
      '-nodes',
      '-keyout',
      join(directory, 'key'),
      '-out',
      join(directory, 'cert'),
      '-subj',
      '/CN=e',
    ],
    { stdio: 'ignore' },
  )
  return { key: readFileSync(join(directory, 'key')), cert: readFileSync(join(directory, 'cert')) }
}

for (const secure of [false, true]) {
  test(`the longest idle connection is closed at the connection limit${secure ? ', with TLS' : ''}`, async (t) => {
    const port = await serve(
      t,
      { connections: 3 },
      secure ? (options) => createSecureServer({ ...options, ...selfSigned() }) : createServer,
    )
    const open = async (first = ''): Promise<Client> => {
      const client = new Client(
        secure ? connectSecurely({ port, host: '127.0.0.1', rejectUnauthorized: false }) : connect(port, '127.0.0.1'),
      )
      await once(client.socket, secure ? 'secureConnect' : 'connect')
      if (first !== '') client.socket.write(first)
      return client
    }
    const stream = await open(head('GET', '/stream'))
    await stream.gets(/begun/)
    const silent = await open()
    const kept = await open(head('GET', '/ping'))
    await kept.gets(/pong/)
    const fourth = await open(head('GET', '/ping'))
    await fourth.gets(/pong/)
    await silent.closed
    // This connection was idle for a shorter time than the silent one, and still works.
    kept.text = ''
    kept.socket.write(head('GET', '/ping'))
    await kept.gets(/pong/)
    assert.equal(stream.socket.readyState, 'open')
  })
}

test('streams cannot use the connections reserved for short requests', async (t) => {
  const port = await serve(t, { connections: 4, kept: 2 })
  const client = (first: string): Client => new Client(connect(port, '127.0.0.1'), first)
  const follow = head('GET', '/lasts?follow=1')
  const attach = head('POST', '/attach', upgrading)
  const held = [client(follow), client(attach)]
  await Promise.all(held.map((each) => each.gets(/begun/)))
  for (const refused of [client(follow), client(attach)]) {
    await refused.gets(/^HTTP\/1\.1 503 [^]*too many streaming connections/)
    refused.socket.destroy()
    await refused.closed
  }
  const short = client(head('GET', '/lasts'))
  await short.gets(/begun/)
  for (const { socket } of held) assert.equal(socket.readyState, 'open')
  held[0]?.socket.destroy()
  short.socket.destroy()
  // The server notices the closed connections a moment later.
  for (;;) {
    const again = client(follow)
    await again.gets(/begun|503/)
    if (again.text.includes('begun')) break
    again.socket.destroy()
  }
})

test('a new client gets an error when all connections are busy', async (t) => {
  const port = await serve(t, { connections: 2 })
  const streams = [0, 1].map(() => new Client(connect(port, '127.0.0.1'), head('GET', '/stream')))
  await Promise.all(streams.map((each) => each.gets(/begun/)))
  const third = new Client(connect(port, '127.0.0.1'), head('GET', '/ping'))
  await third.closed
  assert.match(third.text, /^HTTP\/1\.1 503 [^]*too many connections/)
  streams[0]?.socket.destroy()
  await streams[0]?.closed
  const responds = async (): Promise<boolean> => {
    const client = new Client(connect(port, '127.0.0.1'), head('GET', '/ping', 'Connection: close\r\n'))
    await client.closed
    return client.text.includes('pong')
  }
  // The server notices the closed connection a moment later.
  while (!(await responds()));
})
