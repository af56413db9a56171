/** What one address may take of the proxy, on a node with 1 GB. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import type { ServerResponse } from 'node:http'
import { connect as connectHttp2, type ClientHttp2Session, type ClientHttp2Stream } from 'node:http2'
import { connect, type Socket } from 'node:net'
import { buffer } from 'node:stream/consumers'
import { connect as connectTls } from 'node:tls'
import { test, type TestContext } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { toLimits } from '../../../src/ingress/haproxy/limits.ts'
import { eventually } from '../../kit/cluster.ts'
import { routed, TestProxy, visit } from '../../kit/http-proxy.ts'
import { startSite } from './site.ts'

const memoryBytes = 2 ** 30
const { perAddress } = toLimits(memoryBytes)
const GREEDY = '127.0.0.8'
/** Not ::1, which HAProxy 3 counts as the IPv4 address 0.0.0.1. No visitor has such an address. */
const GREEDY_IPV6 = 'fd00:e55a::8'
const PROXY = '127.0.0.9'

const site = await startSite()
/** Responses that the application has not finished. */
const unfinished = new Set<ServerResponse>()
site.on('request', (_request, response) => {
  unfinished.add(response)
  response.on('close', () => unfinished.delete(response))
})

function withRateLimits(averages: readonly number[]): Record<string, string> {
  const limits = averages.flatMap((average, at): [string, string][] => [
    [`middlewares.m${at}.ratelimit.average`, String(average)],
    [`middlewares.m${at}.ratelimit.period`, '1h'],
  ])
  const names = averages.map((_average, at) => `m${at}`).join()
  return { 'routers.app.middlewares': names, ...Object.fromEntries(limits) }
}

/** The route's own generous limits must not replace those of an address. */
async function startProxy(t: TestContext): Promise<TestProxy> {
  const node = new TestProxy({ memoryBytes })
  t.after(() => node[Symbol.asyncDispose]())
  const listeners = { httpPort: 80, httpsPort: 443, trustedProxies: [PROXY], redirectsToHttps: false }
  await node.serve([routed('app', withRateLimits([1e6, 1e6, 1e6]))], { listeners })
  await eventually('the responses of earlier tests to end', async () => unfinished.size === 0)
  return node
}

const listReached = async ({ proxy }: TestProxy): Promise<readonly string[]> =>
  (await proxy.listStrains()).map(({ kind, culprit }) => `${kind} ${culprit}`)

const statusFrom = (localAddress: string): Promise<number | string> =>
  visit('http://app.test/', { localAddress }).then(
    ({ status }) => status,
    () => 'closed',
  )

function openSession(t: TestContext, localAddress: string): ClientHttp2Session {
  const options = { rejectUnauthorized: false, ALPNProtocols: ['h2'] }
  const host = localAddress === GREEDY_IPV6 ? GREEDY_IPV6 : '127.0.0.1'
  const createConnection = () => connectTls({ socket: connect({ host, port: 443, localAddress }), ...options })
  const session = connectHttp2('https://app.test', { createConnection }).on('error', () => undefined)
  t.after(() => session.destroy())
  return session
}

/** Opens connections with 100 requests each, as browsers may. */
const openStreams = (t: TestContext, address: string, sessions: number, path: string): ClientHttp2Stream[] =>
  Array.from({ length: sessions }, () => openSession(t, address)).flatMap((session) =>
    Array.from({ length: 100 }, () => session.request({ ':path': path }).on('error', () => undefined)),
  )

const statusOf = (stream: ClientHttp2Stream): Promise<number | undefined> =>
  new Promise((resolve) =>
    stream.on('response', (headers) => resolve(headers[':status'])).on('close', () => resolve(0)),
  )

test('one address cannot take all connections, not even without a handshake, but a trusted proxy may', async (t) => {
  const node = await startProxy(t)
  const sockets: Socket[] = []
  t.after(() => sockets.forEach((socket) => socket.destroy()))
  for (const localAddress of [GREEDY, PROXY])
    for (let count = 0; count < perAddress.connections; count += 1) {
      sockets.push(connect({ host: '127.0.0.1', port: 443, localAddress }))
      await once(sockets.at(-1)!, 'connect')
    }
  await eventually('the limit', async () => (await statusFrom(GREEDY)) === 'closed')
  assert.deepEqual([await statusFrom(PROXY), await statusFrom('127.0.0.1')], [200, 200])
  assert.deepEqual(await listReached(node), [`proxy-connections ${GREEDY}`])
  for (const socket of sockets) socket.destroy()
  await eventually('the address to be served again', async () => (await statusFrom(GREEDY)) === 200)
})

test('the downloads that one address does not read are limited, and other addresses are served', async (t) => {
  const node = await startProxy(t)
  const statuses: unknown[] = []
  for (const stream of openStreams(t, GREEDY, 10, '/?bytes=1000000000'))
    void statusOf(stream).then((status) => statuses.push(status))
  await eventually('downloads to begin', async () => statuses.length >= perAddress.downloads / 2)
  assert.equal((await visit('http://app.test/?bytes=1000000')).body.length, 1_000_000)
  await eventually('the application to have no other downloads', async () => unfinished.size <= perAddress.downloads)
  // The surplus may all have been redirected. These requests wait.
  openStreams(t, GREEDY, 1, '/')
  await eventually('the limit to be reported', async () =>
    (await listReached(node)).includes(`proxy-downloads ${GREEDY}`),
  )
  assert.ok(statuses.filter((status) => status === 200).length <= perAddress.downloads)
})

for (const address of [GREEDY, GREEDY_IPV6])
  test(`idle streams of ${address} delay no other request, and are limited if they stall later`, async (t) => {
    if (address === GREEDY_IPV6) execFileSync('ip', ['address', 'replace', address, 'dev', 'lo', 'nodad'])
    const node = await startProxy(t)
    for (let round = 0; round < 3; round += 1) {
      const session = openSession(t, address)
      assert.equal(await statusOf(session.request().resume()), 200)
      const open = () => session.request({ ':path': '/?stream&type=application/x-ndjson' }).on('error', () => undefined)
      const streams = Array.from({ length: perAddress.downloads / 2 }, open)
      assert.deepEqual(new Set(await Promise.all(streams.map(statusOf))), new Set([200]))
    }
    assert.ok(unfinished.size > perAddress.downloads)
    assert.deepEqual(await listReached(node), [])

    const data = Buffer.alloc(300_000)
    for (const response of unfinished) response.write(data)
    await eventually('the surplus to be closed', async () => unfinished.size === perAddress.downloads)
  })

for (const [kind, query] of Object.entries({ images: '', 'images without a size': '&chunked' }))
  test(`an office gets all its ${kind}, beside many open event streams`, async (t) => {
    await startProxy(t)
    const events = openStreams(t, GREEDY, 3, '/?stream&type=text/event-stream')
    assert.deepEqual(new Set(await Promise.all(events.map(statusOf))), new Set([200]))

    // Three browsers open a gallery at the same moment, and the office's link is busy for a second.
    const path = `//images/1?bytes=300000${query}`
    let redirects = 0
    const loadImage = async (session: ClientHttp2Session): Promise<number> => {
      const stream = session.request({ ':path': path })
      const [{ location }] = (await once(stream, 'response')) as [{ location?: string }]
      if (location === undefined) {
        await delay(1_000)
        return (await buffer(stream)).length
      }
      stream.resume()
      assert.equal(new URL(location, 'https://app.test/').href, `https://app.test${path}`)
      redirects += 1
      return loadImage(session)
    }
    const browsers = [1, 2, 3].map(() => openSession(t, GREEDY))
    await Promise.all(browsers.map((session) => once(session, 'remoteSettings')))
    const sizes = await Promise.all(
      browsers.flatMap((session) => Array.from({ length: 100 }, () => loadImage(session))),
    )
    assert.deepEqual(new Set(sizes), new Set([300_000]))
    assert.ok(redirects < sizes.length, `${redirects} redirects: the repeated requests have not waited`)
  })

test('one address cannot open more than its share of requests', async (t) => {
  const node = await startProxy(t)
  const sessions = Math.ceil(perAddress.requests / 100) + 1
  const statuses = await Promise.all(openStreams(t, GREEDY, sessions, '/?stream&type=text/event-stream').map(statusOf))
  const served = statuses.filter((status) => status === 200).length
  assert.ok(served > perAddress.requests / 2 && served < statuses.length, `${served} requests were served`)
  assert.deepEqual(await listReached(node), [`proxy-requests ${GREEDY}`])
  assert.equal(await statusFrom('127.0.0.1'), 200)
})

test('each rate limit of a route has its own count', async (t) => {
  const node = new TestProxy({ memoryBytes })
  t.after(() => node[Symbol.asyncDispose]())
  for (const averages of [[2], [9, 2], [9, 9, 9, 2]]) {
    await node.serve([routed('app', withRateLimits(averages))])
    const statuses = [await statusFrom(GREEDY), await statusFrom(GREEDY), await statusFrom(GREEDY)]
    assert.deepEqual(statuses, [200, 200, 429], averages.join())
  }
})

test("a later middleware sees the client's address after a rate limit", async (t) => {
  const node = new TestProxy({ memoryBytes })
  t.after(() => node[Symbol.asyncDispose]())
  const office = { 'routers.app.middlewares': 'm0,office', 'middlewares.office.ipallowlist.sourcerange': GREEDY }
  await node.serve([routed('app', { ...withRateLimits([9]), ...office })])
  assert.deepEqual([await statusFrom(GREEDY), await statusFrom(PROXY)], [200, 403])
})
