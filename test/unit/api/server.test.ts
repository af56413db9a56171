import assert from 'node:assert/strict'
import { EventEmitter, once } from 'node:events'
import { createServer, request as httpRequest, type Server } from 'node:http'
import { connect, type AddressInfo } from 'node:net'
import { text } from 'node:stream/consumers'
import { after, before, describe, test } from 'node:test'
import type { ApiRoute } from '../../../src/api/route.ts'
import { createApiServer } from '../../../src/api/server.ts'
import { conflict, resourceExhausted } from '../../../src/shared/base/errors.ts'
import { expectFaults } from '../../kit/expected-faults.ts'
import { silentLogger, type Logger } from '../../../src/shared/base/logger.ts'
import { createFaults } from '../../kit/basics.ts'

const routes: readonly ApiRoute[] = [
  {
    method: 'GET',
    path: '/images/{name...}/json',
    role: 'admin',
    handle: async (ctx) => ctx.json(200, { name: ctx.params['name'], version: ctx.version }),
  },
  { method: 'POST', path: '/echo', role: 'admin', handle: async (ctx) => ctx.json(201, await ctx.body()) },
  {
    method: 'GET',
    path: '/conflict',
    role: 'admin',
    handle: () => Promise.reject(conflict('taken', 'the name is taken')),
  },
  { method: 'GET', path: '/bug', role: 'admin', handle: () => Promise.reject(new TypeError('broken')) },
  { method: 'GET', path: '/filters', role: 'admin', handle: async (ctx) => ctx.json(200, [...ctx.query.filters()]) },
  { method: 'GET', path: '/new', role: 'admin', since: 47, handle: async (ctx) => ctx.empty(204) },
  {
    method: 'GET',
    path: '/progress',
    role: 'admin',
    async handle(ctx) {
      const stream = ctx.jsonStream()
      await stream.write({ status: 'working' })
      throw conflict('broken', 'the layer is broken')
    },
  },
  {
    method: 'POST',
    path: '/full',
    role: 'admin',
    async handle(ctx) {
      for await (const _ of ctx.bodyStream) throw resourceExhausted('no-space', 'no space left on device')
    },
  },
  {
    method: 'POST',
    path: '/begin',
    role: 'admin',
    async handle(ctx) {
      for await (const _ of ctx.bodyStream) break
      ctx.empty(204)
    },
  },
  {
    method: 'POST',
    path: '/shout',
    role: 'admin',
    takesOver: true,
    async handle(ctx) {
      const options = (await ctx.body()) as { prefix?: string } | undefined
      const socket = ctx.hijack('application/vnd.docker.raw-stream')
      socket.write(options?.prefix ?? '')
      for await (const chunk of socket.iterator({ destroyOnReturn: false })) socket.write(String(chunk).toUpperCase())
      socket.end()
    },
  },
]

const faults = createFaults()
let server: Server
let port: number

before(async () => {
  const api = createApiServer({ routes, logger: silentLogger, faults }, { version: '1.2.3' })
  server = createServer()
  api.serve(server)
  server.listen(0, '127.0.0.1')
  await once(server, 'listening')
  port = (server.address() as AddressInfo).port
})
after(() => server.close())

async function call(method: string, path: string, body?: string, headers: Record<string, string> = {}) {
  const request = httpRequest({ host: '127.0.0.1', port, method, path, headers })
  request.end(body)
  const [response] = (await once(request, 'response')) as [import('node:http').IncomingMessage]
  let text = ''
  for await (const chunk of response as AsyncIterable<Buffer>) text += chunk.toString()
  return { status: response.statusCode, headers: response.headers, text }
}

describe('versions', () => {
  for (const [sentence, path, status, message] of [
    ['an unknown path is not found, with a message', '/v1.41/nothing', 404, 'page not found'],
    [
      'a newer client is told what is served',
      '/v1.56/new',
      400,
      'client version 1.56 is too new. Maximum supported API version is 1.55',
    ],
    [
      'an older client is told to upgrade',
      '/v1.23/new',
      400,
      'client version 1.23 is too old. Minimum supported API version is 1.24, please upgrade your client to a newer version',
    ],
    [
      'a route that came later is refused before',
      '/v1.46/new',
      400,
      '/new requires API version 1.47, but the Docker API version is 1.46',
    ],
    [
      'a known route that is not served names itself',
      '/v1.41/plugins/privileges',
      501,
      'GET /plugins/privileges is not served by this engine yet',
    ],
    ['an error of a class has its status', '/conflict', 409, 'the name is taken'],
  ] as const) {
    test(sentence, async () => {
      const reply = await call('GET', path)
      assert.equal(reply.status, status)
      assert.deepEqual(JSON.parse(reply.text), { message })
      assert.equal(reply.headers['api-version'], '1.55')
    })
  }

  test('without a prefix the newest version is served', async () => {
    assert.deepEqual(JSON.parse((await call('GET', '/images/library/busybox%3A1/json')).text), {
      name: 'library/busybox:1',
      version: 55,
    })
  })
})

describe('bodies', () => {
  for (const [body, message] of [
    ['{"a":', /invalid JSON: Unexpected end/],
    ['{"a": secret}', /invalid JSON: invalid character 's' looking for beginning of value/],
    ['{a', /invalid character 'a' looking for beginning of object key string, at position 1/],
    ['{"a":1,b', /'b' looking for beginning of object key string/],
    ['{"a"=1}', /'=' after object key,/],
    ['{"a":1;}', /';' after object key:value pair/],
    ['[1 2]', /'2' after array element/],
    ['{} x', /unexpected content after JSON/],
  ] as const) {
    test(`the malformed JSON ${body} is refused`, async () => {
      const reply = await call('POST', '/echo', body, { 'Content-Type': 'application/json' })
      assert.equal(reply.status, 400)
      assert.match(reply.text, message)
    })
  }
  for (const [type, message] of [
    // A web page may send these types to another server without a preflight request.
    ['text/plain', "unsupported Content-Type header (text/plain): must be 'application/json'"],
    [
      'application/x-www-form-urlencoded',
      "unsupported Content-Type header (application/x-www-form-urlencoded): must be 'application/json'",
    ],
    ['', 'malformed Content-Type header (): mime: no media type'],
  ] as const) {
    test(`JSON as ${type || 'nothing'} is refused`, async () => {
      const reply = await call('POST', '/echo', '{}', type === '' ? {} : { 'Content-Type': type })
      assert.deepEqual([reply.status, JSON.parse(reply.text)], [400, { message }])
    })
  }
  test('a JSON body may have a content type with a character set', async () => {
    assert.equal((await call('POST', '/echo', '{}', { 'Content-Type': 'Application/JSON; charset=utf-8' })).status, 201)
  })
  test('more than 16 MiB is refused with 413', async () => {
    assert.equal((await call('POST', '/echo', `"${'x'.repeat(17 * 1024 * 1024)}"`)).status, 413)
  })
  test('both forms of filters are read', async () => {
    const list = encodeURIComponent('{"label":["a","b"]}')
    const map = encodeURIComponent('{"label":{"a":true,"b":true}}')
    assert.equal(
      (await call('GET', `/filters?filters=${list}`)).text,
      (await call('GET', `/filters?filters=${map}`)).text,
    )
    assert.equal((await call('GET', '/filters?filters=7')).status, 400)
  })
})

test('an error in the middle of a progress stream is its last line', async () => {
  const reply = await call('GET', '/progress')
  assert.equal(reply.status, 200)
  assert.deepEqual(
    reply.text
      .trim()
      .split('\r\n')
      .map((line) => JSON.parse(line) as unknown),
    [{ status: 'working' }, { errorDetail: { message: 'the layer is broken' }, error: 'the layer is broken' }],
  )
})

test('a client that still sends is told why it was refused, and not cut off', async () => {
  const socket = connect(port, '127.0.0.1')
  const response = text(socket)
  const chunk = Buffer.alloc(1 << 20)
  socket.write(`POST /v1.41/full HTTP/1.1\r\nHost: engine\r\nContent-Length: ${chunk.length * 64}\r\n\r\n`)
  for (let sent = 0; sent < 64; sent += 1) if (!socket.write(chunk)) await once(socket, 'drain')
  assert.match(await response, /^HTTP\/1\.1 507 [^]*no space left/)
})

test('a request after a partly read body gets a response', async () => {
  const socket = connect(port, '127.0.0.1')
  const responses = text(socket)
  const body = Buffer.alloc(4 << 20)
  socket.write(`POST /v1.41/begin HTTP/1.1\r\nHost: engine\r\nContent-Length: ${body.length}\r\n\r\n`)
  socket.write(body)
  socket.write('GET /v1.41/filters HTTP/1.1\r\nHost: engine\r\nConnection: close\r\n\r\n')
  assert.match(await responses, /^HTTP\/1\.1 204 [^]*HTTP\/1\.1 200 /)
})

describe('hijacked connections', () => {
  async function hijack(send: string, more: string, expected: RegExp): Promise<string> {
    const socket = connect(port, '127.0.0.1')
    socket.write(send)
    let text = ''
    for await (const chunk of socket as AsyncIterable<Buffer>) {
      text += chunk.toString()
      if (more !== '' && text.includes('\r\n\r\n')) {
        socket.end(more)
        more = ''
      }
    }
    assert.match(text, expected)
    return text
  }
  const head =
    'POST /v1.41/shout HTTP/1.1\r\nHost: engine\r\nContent-Type: application/json\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n'

  test('a body and the first bytes of the stream may come in one packet', async () => {
    const body = '{"prefix":">"}'
    await hijack(
      `${head}Content-Length: ${body.length}\r\n\r\n${body}hello `,
      'world',
      /^HTTP\/1\.1 101 UPGRADED\r\n[^]*\r\n\r\n>HELLO WORLD$/,
    )
  })
  test('a connection can be hijacked without a body', async () => {
    await hijack(`${head}\r\n`, 'x', /\r\n\r\nX$/)
  })
  test('a connection can be hijacked without asking for an upgrade', async () => {
    await hijack(
      'POST /v1.41/shout HTTP/1.1\r\nHost: engine\r\nContent-Type: application/json\r\nContent-Length: 14\r\n\r\n{"prefix":">"}get / http/1.1\r\n\r\n',
      'x',
      /^HTTP\/1\.1 200 OK\r\n[^]*\r\n\r\n>GET \/ HTTP\/1\.1\r\n\r\nX$/,
    )
  })
  test('a connection can be hijacked with a body in chunks', async () => {
    await hijack(
      'POST /v1.41/shout HTTP/1.1\r\nHost: engine\r\nConnection: close\r\nContent-Type: application/json\r\nTransfer-Encoding: chunked\r\n\r\ne\r\n{"prefix":">"}\r\n0\r\n\r\n',
      '',
      /^HTTP\/1\.1 200 OK\r\n[^]*\r\n>\r\n/,
    )
  })
  test('an error before the hijack is a normal response', async () => {
    await hijack(
      'POST /v1.41/shout HTTP/1.1\r\nHost: engine\r\nConnection: Upgrade\r\nUpgrade: tcp\r\nContent-Type: application/json\r\nContent-Length: 1\r\n\r\n{',
      '',
      /^HTTP\/1\.1 400 Bad Request\r\n[^]*Connection: close\r\n[^]*invalid JSON/,
    )
  })
})

test('a client that disconnects early is not logged as an error', async () => {
  const said: { readonly level: string; readonly text: string }[] = []
  const events = new EventEmitter()
  const note =
    (level: string) =>
    (_facts: object, text: string): void =>
      void said.push({ level, text })
  const logger: Logger = { ...silentLogger, debug: note('debug'), error: note('error') }
  const waits: ApiRoute = {
    method: 'GET',
    path: '/waits',
    role: 'admin',
    handle: (ctx) =>
      new Promise((_, reject) => ctx.signal.addEventListener('abort', () => reject(ctx.signal.reason as Error))),
  }
  const observe = () => ({ admitted: () => Promise.resolve(), ended: () => void events.emit('ended') })
  const api = createApiServer(
    { routes: [waits, ...routes], logger, faults: createFaults(), observe },
    { version: '1.2.3' },
  )
  const other = createServer()
  api.serve(other)
  other.listen(0, '127.0.0.1')
  await once(other, 'listening')
  try {
    const cutBody = 'Content-Type: application/json\r\nContent-Length: 99\r\n\r\n{'
    for (const [event, sent] of [
      ['request', 'GET /v1.41/waits HTTP/1.1\r\nHost: x\r\n\r\n'],
      ['request', `POST /v1.41/echo HTTP/1.1\r\nHost: x\r\n${cutBody}`],
      ['upgrade', `POST /v1.41/shout HTTP/1.1\r\nHost: x\r\n${cutBody}`],
    ] as const)
      for (const disconnect of ['destroy', 'resetAndDestroy'] as const) {
        const socket = connect({ host: '127.0.0.1', port: (other.address() as AddressInfo).port })
        const begun = once(other, event)
        socket.write(sent)
        await begun
        const ended = once(events, 'ended')
        socket[disconnect]()
        await ended
      }
    assert.deepEqual(
      said.filter(({ level }) => level === 'error'),
      [],
    )
  } finally {
    other.close()
  }
})

test('an upgrade behind a pending request ends only that connection', async () => {
  const socket = connect(port, '127.0.0.1').resume()
  const upgrade = 'POST /shout HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n'
  socket.write(`GET /conflict HTTP/1.1\r\nHost: x\r\n\r\n${upgrade}`)
  await once(socket, 'close')
  assert.equal((await fetch(`http://127.0.0.1:${port}/new`)).status, 204)
})

test('a long list is sent in parts, so that no string has to hold all of it', async () => {
  for (const length of [128, 129, 256, 1_000]) {
    const list = JSON.stringify(Array.from({ length }, (_, at) => ({ at })))
    const { status, headers, text } = await call('POST', '/v1.41/echo', list, { 'Content-Type': 'application/json' })
    assert.deepEqual([status, headers['content-type'], text], [201, 'application/json', `${list}\n`])
    assert.equal(headers['content-length'] === undefined, length > 128)
  }
})

test('a bug in a route is a fault, and a refusal is none', async () => {
  using _ = expectFaults()
  assert.equal((await call('GET', '/conflict')).status, 409)
  assert.deepEqual(faults.list(), [])
  assert.equal((await call('GET', '/bug')).status, 500)
  assert.deepEqual([...faults.counts()], [['API', 1]])
})
