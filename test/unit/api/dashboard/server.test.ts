/** The web server of `essaim dashboard`, in front of an API server that records its requests. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { createServer, request, type IncomingMessage, type OutgoingHttpHeaders } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { after, test, type TestContext } from 'node:test'
import { gzipSync } from 'node:zlib'
import { WebSocket } from 'ws'
import type { LoginReply } from '../../../../src/shared/api-types/dashboard.ts'
import type { ApiRoute, RouteContext } from '../../../../src/api/route.ts'
import { createApiServer } from '../../../../src/api/server.ts'
import { silentLogger } from '../../../../src/shared/base/logger.ts'
import { LocalBackend } from '../../../../src/cli/local-dashboard.ts'
import { createDashboardServer } from '../../../../src/api/dashboard/index.ts'
import { createFaults } from '../../../kit/basics.ts'
import { eventually } from '../../../kit/cluster.ts'

const directory = mkdtempSync(join(tmpdir(), 'dashboard-'))
mkdirSync(join(directory, 'page'))
writeFileSync(join(directory, 'page/index.html.gz'), gzipSync('the page'))
writeFileSync(join(directory, 'secret.js.gz'), gzipSync('a secret'))

const received: RouteContext[] = []
const route = (method: 'GET' | 'POST', path: string, respond: (ctx: RouteContext) => void): ApiRoute => ({
  method,
  path,
  role: 'admin',
  takesOver: path.endsWith('/start'),
  handle: async (ctx) => {
    received.push(ctx)
    respond(ctx)
  },
})
const routes = [
  route('GET', '/nodes', (ctx) => ctx.json(200, [])),
  route('POST', '/swarm/leave', (ctx) => ctx.empty(200)),
  route('GET', '/events', (ctx) => void ctx.jsonStream().write('first')),
  route('POST', '/exec/{id}/start', (ctx) => {
    const shell = ctx.hijack('application/vnd.docker.raw-stream')
    shell.on('data', (input: Buffer) => shell.end(input.toString().toUpperCase())).on('end', () => shell.end())
  }),
]
const api = createApiServer({ routes, logger: silentLogger, faults: createFaults() }, { version: 'test' })
const engine = createServer()
api.serve(engine)
const path = join(directory, 'api.sock')
const backend = new LocalBackend(join(directory, 'page'), async () => ({ kind: 'unix', path, url: `unix://${path}` }))
const server = createDashboardServer(backend)
await Promise.all([once(engine.listen(path), 'listening'), once(server.listen(0, '127.0.0.1'), 'listening')])
const { port } = server.address() as AddressInfo
const origin = `http://127.0.0.1:${port}`
after(() => {
  for (const each of [server, engine]) each.close().closeAllConnections()
  rmSync(directory, { recursive: true })
})

async function open(line: string, headers: OutgoingHttpHeaders = {}, body?: object): Promise<IncomingMessage> {
  const [method, path] = line.split(' ')
  const call = request({ host: '127.0.0.1', port, method, path, headers, agent: false }).end(JSON.stringify(body))
  return (await once(call, 'response'))[0] as IncomingMessage
}

const statusOf = async (...call: Parameters<typeof open>) => (await open(...call)).resume().statusCode

async function logIn(): Promise<{ readonly token: string; readonly own: OutgoingHttpHeaders }> {
  const reply = await open('POST /login', { origin }, { Code: backend.createCode() })
  assert.equal(reply.headers['set-cookie'], undefined, 'other ports of the loopback would get a cookie')
  const { Token: token } = JSON.parse(await text(reply)) as LoginReply
  return { token, own: { origin, authorization: `Bearer ${token}` } }
}

const openShell = (token: string, from: string | undefined, id = 'abc'): WebSocket =>
  new WebSocket(`ws://127.0.0.1:${port}/v1.55/exec/${id}/start`, ['essaim', token], from ? { origin: from } : {})

test('a link of the local dashboard works once, and its code is no token', async () => {
  const Code = backend.createCode()
  assert.equal(await statusOf('GET /v1.55/nodes', { authorization: `Bearer ${Code}` }), 401)
  const both = await Promise.all([1, 2].map(() => statusOf('POST /login', { origin }, { Code })))
  assert.deepEqual(both.sort(), [200, 401])
})

test('the dashboard refuses a malformed login', async () => {
  for (const body of [undefined, { Code: 1 }, { Code: 'x'.repeat(9_000) }])
    assert.equal(await statusOf('POST /login', { origin }, body), 400)
})

test('the dashboard accepts a token only in its header, and only until the logout', async () => {
  const { token, own } = await logIn()
  assert.equal(await statusOf('GET /v1.55/nodes', own), 200)
  assert.equal(await statusOf(`GET /v1.55/nodes?token=${token}`, { cookie: `__Host-essaim=${token}` }), 401)
  assert.equal(await statusOf('POST /logout', own), 204)
  const refused = (await open('GET /v1.55/nodes', own)).resume()
  assert.deepEqual([refused.statusCode, refused.headers['www-authenticate']], [401, 'Bearer'])
})

test('a logout ends the streams and shells of its session, and no others', async () => {
  const { token, own } = await logIn()
  const other = await logIn()
  const events = await open('GET /v1.55/events', own)
  const shell = openShell(token, origin)
  const otherShell = openShell(other.token, origin)
  await Promise.all([once(shell, 'open'), once(otherShell, 'open')])
  const ends = [once(shell, 'close'), assert.rejects(text(events), { code: 'ECONNRESET' })]
  await statusOf('POST /logout', own)
  await Promise.all(ends)
  otherShell.send('alive')
  assert.equal(String((await once(otherShell, 'message'))[0]), 'ALIVE')
})

test('the dashboard refuses other origins and hosts, even with a valid token', async () => {
  const { token, own } = await logIn()
  assert.equal(await statusOf('POST /v1.55/swarm/leave', own), 200)
  const count = received.length
  for (const other of ['http://127.0.0.1:1', `https://127.0.0.1:${port}`, `${origin}.example.org`, 'null', undefined]) {
    const headers = { authorization: own.authorization, ...(other && { origin: other }) }
    assert.equal(await statusOf('POST /v1.55/swarm/leave', headers), 403, other)
    assert.equal(await statusOf('POST /login', headers, { Code: backend.createCode() }), 403, other)
    assert.match(String(await once(openShell(token, other), 'error')), /403/, other)
  }
  assert.equal(await statusOf('GET /v1.55/nodes', { ...own, 'sec-fetch-site': 'same-site' }), 403)
  const rebound = `attacker.example.org:${port}`
  assert.equal(await statusOf('GET /v1.55/nodes', { ...own, host: rebound, origin: `http://${rebound}` }), 403)
  assert.equal(received.length, count)
})

test("the dashboard passes none of the browser's credentials to the API", async () => {
  const { own } = await logIn()
  await statusOf('GET /v1.55/nodes', { ...own, cookie: 'a=b', 'x-real-ip': '10.0.0.1', 'essaim-allow-stale': '1' })
  assert.deepEqual(Object.keys(received.at(-1)!.headers).sort(), ['connection', 'essaim-allow-stale', 'host'])
})

test('the dashboard ends a stream of the API when the page leaves', async () => {
  const events = await open('GET /v1.55/events', (await logIn()).own)
  assert.match(String(await once(events, 'data')), /first/)
  events.destroy()
  await once(received.at(-1)!.signal, 'abort')
})

test("a WebSocket of the dashboard carries an exec's input and its last output", async () => {
  const { token } = await logIn()
  assert.match(String(await once(openShell('guess', origin), 'error')), /401/)
  assert.match(String(await once(openShell(token, origin, '..%2Fswarm%2Fleave%3F'), 'error')), /404/)
  const shell = openShell(token, origin)
  const output = once(shell, 'message')
  const closed = once(shell, 'close')
  await once(shell, 'open')
  shell.send('exit')
  assert.deepEqual([String((await output)[0]), (await closed)[0]], ['EXIT', 1005])
})

test('the dashboard ends an exec when its WebSocket closes or breaks', async () => {
  for (const end of ['close', 'terminate'] as const) {
    const shell = openShell((await logIn()).token, origin)
    await once(shell, 'open')
    shell[end]()
    await once(received.at(-1)!.signal, 'abort')
  }
})

test('the dashboard serves only its own files, with a policy that allows no other scripts', async () => {
  const page = await open('GET /')
  assert.equal(await text(page), 'the page')
  assert.match(String(page.headers['content-security-policy']), /^default-src 'none'; script-src 'self';/)
  for (const path of ['/assets/../secret.js', '/assets/..%2Fsecret.js', '/../secret.js', '/assets/none.js', '/nodes'])
    assert.equal(await statusOf(`GET ${path}`), 404, path)
})

/** Starts a dashboard whose `ssh` notes its arguments and its pid, and leads to the API. */
async function serveOverSsh(context: TestContext) {
  const relay = `fs.appendFileSync('${directory}/pids', process.pid + ' '); process.stdin.pipe(net.connect('${path}')).pipe(process.stdout)`
  writeFileSync(
    join(directory, 'ssh'),
    `#!/bin/sh\necho "$@" >>${directory}/arguments\nexec ${process.execPath} -e "${relay}"`,
    { mode: 0o755 },
  )
  process.env['PATH'] = `${directory}:${process.env['PATH']!}`
  const remote = new LocalBackend(directory, async () => ({
    kind: 'ssh',
    destination: { host: 'manager' },
    url: 'ssh://manager',
  }))
  const other = createDashboardServer(remote)
  context.after(() => other.close().closeAllConnections())
  await once(other.listen(0, '127.0.0.1'), 'listening')
  const headers = { authorization: `Bearer ${await remote.logIn({ Code: remote.createCode() })}` }
  const url = `http://127.0.0.1:${(other.address() as AddressInfo).port}/v1.55/nodes`
  return { url, headers }
}

test('the dashboard starts ssh once for several calls, and again after ssh has ended', async (context) => {
  const { url, headers } = await serveOverSsh(context)
  const listNodes = async (): Promise<string> => (await (await fetch(url, { headers })).text()).trim()
  const readPids = () => readFileSync(join(directory, 'pids'), 'utf8').trim().split(' ').map(Number)
  for (let call = 0; call < 10; call += 1) assert.equal(await listNodes(), '[]')
  // A call can arrive just before the previous one has given its connection back.
  assert.ok(readPids().length <= 2)
  for (const pid of readPids()) process.kill(pid)
  await eventually('a new connection', async () => (await listNodes()) === '[]')
})

test("the dashboard has no terminal for the host: a WebSocket leads only to the API's exec", async () => {
  const { token } = await logIn()
  const count = received.length
  for (const path of [
    '/',
    '/shell',
    '/v1.55/containers/a/attach',
    '/v1.55/exec/a;id/start',
    '/v1.55/exec/a/start?c=id',
  ]) {
    const socket = new WebSocket(`ws://127.0.0.1:${port}${path}`, ['essaim', token], { origin })
    await assert.rejects(once(socket, 'open'), /404/, path)
  }
  assert.equal(received.length, count)
})

test('no part of a request reaches a shell on the host, not even with ssh', async (context) => {
  const { url, headers } = await serveOverSsh(context)
  const attack = `$(touch\${IFS}${directory}/pwned);touch\${IFS}${directory}/pwned`
  const hostile = { ...headers, 'content-type': attack, 'user-agent': attack }
  assert.equal((await fetch(`${url}?filters=${attack}`, { headers: hostile })).status, 200)
  assert.equal(received.at(-1)?.headers['content-type'], attack)
  assert.equal((await fetch(`${url}/${attack}`, { headers: hostile })).status, 404)
  assert.match(readFileSync(join(directory, 'arguments'), 'utf8'), /^(?![^]*pwned).*manager/)
  assert.ok(!existsSync(join(directory, 'pwned')))
})

test('the dashboard responds with 502 while the API is away, and continues when it is back', async () => {
  const { own } = await logIn()
  const closed = once(engine.close(), 'close')
  engine.closeAllConnections()
  await closed
  assert.equal(await statusOf('GET /v1.55/nodes', own), 502)
  await once(engine.listen(path), 'listening')
  assert.equal(await statusOf('GET /v1.55/nodes', own), 200)
})
