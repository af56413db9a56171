/** Rules, middlewares and protocols, from labels to the real HAProxy. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { hash } from 'node:crypto'
import { once } from 'node:events'
import { createServer as createPlainServer, get, type IncomingMessage } from 'node:http'
import { connect as connectHttp2 } from 'node:http2'
import { createServer } from 'node:https'
import { connect } from 'node:net'
import { after, afterEach, test } from 'node:test'
import * as grpc from '@grpc/grpc-js'
import { WebSocket, WebSocketServer } from 'ws'
import { eventually } from '../../kit/cluster.ts'
import { certificateFor, routed, TestProxy, visit } from '../../kit/http-proxy.ts'
import { received, startApplication, statusOf, type Received } from './application.ts'

const application = await startApplication()
const node = new TestProxy()
after(() => node[Symbol.asyncDispose]())
afterEach(() => assert.deepEqual(node.warnings.splice(0), []))

/** Returns the service `app` with one middleware. */
function withMiddleware(type: string, options: Record<string, string>) {
  const labels = Object.entries(options).map(([key, value]) => [`middlewares.m.${type}.${key}`, value] as const)
  return routed('app', { 'routers.app.middlewares': 'm@swarm', ...Object.fromEntries(labels) })
}

test('the matching router with the highest priority gets the request', async () => {
  const rules = [
    ['Host(`a.test`)'],
    ['Host(`a.test`) && (PathPrefix(`/api`) || Path(`/one;x`) || Path(`/é`))'],
    ['Host(`a.test`) && PathPrefix(`/api/low`)', '1'],
    ['Host(`a.test`) && Method(`POST`) && !(Header(`x-a`, `b c`) || Query(`q`, `}`))', '500'],
    ['HostRegexp(`^.+\\.b\\.test$`)'],
    ['HostRegexp(`{name:[0-9]{2}}.c.test`) && ClientIP(`127.0.0.0/30`)'],
    ['PathRegexp(`\\.php$`)', '2'],
  ]
  await node.serve(
    rules.map(([rule = '', priority = '0'], at) =>
      routed(
        `r${at}`,
        { [`routers.r${at}.rule`]: rule, [`routers.r${at}.priority`]: priority },
        { addresses: [`127.0.1.${at}`] },
      ),
    ),
  )
  const cases: [string, number | undefined, Parameters<typeof visit>[1]?][] = [
    ['http://a.test/', 0],
    ['https://A.Test.:443/x.php', 0],
    ['http://a.test/api/low', 1],
    ['http://a.test/one;x?query', 1],
    ['http://a.test/one;x/more', 0],
    ['http://a.test/%c3%a9', 1],
    ['http://a.test/api', 3, { method: 'POST' }],
    ['http://a.test/api', 1, { method: 'POST', headers: { 'x-a': 'b c' } }],
    ['http://a.test/api?q=%7D', 1, { method: 'POST' }],
    ['http://x.b.test/', 4],
    ['http://12.c.test/', 5],
    ['http://12.c.test/', undefined, { localAddress: '127.0.0.9' }],
    ['http://other.test/x.php', 6],
    ['http://a.test.evil/', undefined],
  ]
  for (const [url, router, options] of cases) {
    if (router === undefined) assert.equal(await statusOf(url, options), 404, url)
    else assert.equal((await received(url, options)).task, `127.0.1.${router}`, url)
  }
})

test('entry points choose the scheme, and plain requests for a TLS router are redirected', async () => {
  await node.serve([
    routed('open', { 'routers.open.entrypoints': 'web' }),
    routed('safe', { 'routers.safe.tls': 'true' }),
  ])
  assert.deepEqual([await statusOf('http://open.test/'), await statusOf('https://open.test/')], [200, 404])
  assert.equal((await visit('http://safe.test/a?b')).headers.location, 'https://safe.test/a?b')
  assert.equal(await statusOf('https://safe.test/'), 200)
})

test('only a trusted proxy can set X-Forwarded headers', async () => {
  const headers = {
    'x-forwarded-for': '192.0.2.1',
    'x-forwarded-proto': 'https',
    'x-real-ip': '192.0.2.2',
    forwarded: 'x',
    X_Forwarded_For: '192.0.2.3',
  }
  const seen = async (localAddress: string): Promise<unknown[]> => {
    const request = await received('http://app.test/', { headers, localAddress })
    return [...Object.keys(headers), 'x-forwarded-host'].map((name) => request.headers[name.toLowerCase()])
  }
  for (const trustedProxies of [[], ['127.0.0.8/32']]) {
    await node.serve([routed('app')], {
      listeners: { httpPort: 80, httpsPort: 443, trustedProxies, redirectsToHttps: false },
    })
    assert.deepEqual(await seen('127.0.0.9'), ['127.0.0.9', 'http', '127.0.0.9', undefined, undefined, 'app.test'])
  }
  assert.deepEqual(await seen('127.0.0.8'), ['192.0.2.1', 'https', '192.0.2.1', 'x', '192.0.2.3', 'app.test'])
  const hidden = { headers: { 'x-forwarded-for': '192.0.2.1 ", 192.0.2.9' }, localAddress: '127.0.0.8' }
  assert.equal((await received('http://app.test/', hidden)).headers['x-real-ip'], '192.0.2.9')
  assert.equal((await received('http://app.test/', { host: '::1' })).headers['x-real-ip'], '::1')
})

const crypt = (kind: string, password: string): string =>
  execFileSync('openssl', ['passwd', kind, password]).toString().trim()

test('basic authentication accepts every hash of htpasswd, and no other password', async () => {
  const password = 'a password of more than sixteen bytes'
  const bcrypt = execFileSync('perl', [
    '-e',
    'print crypt(shift, shift)',
    password,
    `$2y$05$${'e'.repeat(22)}`,
  ]).toString()
  const users = `md5:${crypt('-apr1', password)},sha:{SHA}${hash('sha1', password, 'base64')},o'b:${bcrypt}`
  const service = withMiddleware('basicauth', {
    users,
    usersfile: '/users',
    headerfield: 'x-user',
    removeheader: 'true',
  })
  await node.serve([{ ...service, userFiles: { '/users': `filed:${crypt('-6', password)}` } }])
  assert.equal((await visit('http://app.test/')).headers['www-authenticate'], 'Basic realm="traefik"')
  for (const user of ['md5', 'sha', "o'b", 'filed', 'md5']) {
    const { headers } = await received('http://app.test/', { auth: `${user}:${password}`, headers: { x_user: 'root' } })
    assert.equal(headers['x_user'], undefined)
    assert.deepEqual([headers['x-user'], headers.authorization], [user, undefined])
    for (const wrong of ['wrong', ''])
      assert.equal(await statusOf('http://app.test/', { auth: `${user}:${wrong}` }), 401)
  }
  assert.equal(await statusOf('http://app.test/', { auth: `nobody:${password}` }), 401)
})

test('guesses on one route do not lock out the first login on another', async () => {
  const slow = execFileSync('perl', [
    '-e',
    'print crypt(shift, shift)',
    'secret',
    `$2y$10$${'e'.repeat(22)}`,
  ]).toString()
  const guarded = (name: string, password: string) =>
    routed(name, { [`routers.${name}.middlewares`]: name, [`middlewares.${name}.basicauth.users`]: `ann:${password}` })
  const others = ['one', 'two', 'three']
  await node.serve([guarded('app', slow), ...others.map((name) => guarded(name, crypt('-apr1', name)))])
  const guesses = Array.from({ length: 100 }, (_, at) => statusOf('http://app.test/', { auth: `ann:${at}` }))
  await Promise.race(guesses)
  for (const name of others) assert.equal(await statusOf(`http://${name}.test/`, { auth: `ann:${name}` }), 200)
  assert.deepEqual(new Set(await Promise.all(guesses)), new Set([401, 429]))
})

/** Starts a login service that lets Ann in, and sends all others to its form. Returns the requests that it gets. */
async function startLogin(stack: AsyncDisposableStack): Promise<IncomingMessage[]> {
  const loginRequests: IncomingMessage[] = []
  const server = createPlainServer((request, response) => {
    loginRequests.push(request)
    response.setHeader('set-cookie', ['session=new; Path=/', 'other=1'])
    if (request.headers.cookie === 'session=ann') response.writeHead(204, { 'Remote-User': 'ann 100%ci', extra: 'x' })
    else if (request.headers.cookie === 'session=large') response.writeHead(401).write('x'.repeat(100_000))
    else response.writeHead(302, { location: 'https://login.test/form' }).write('see the form')
    response.end()
  })
  await once(stack.use(server).listen(9_091, '127.0.0.7'), 'listening')
  return loginRequests
}

test('a login service decides about each request, and tells the application who the user is', async () => {
  await using stack = new AsyncDisposableStack()
  const loginRequests = await startLogin(stack)
  const options = {
    address: "http://auth_login:9091/check?rd=it's%20",
    authResponseHeaders: 'Remote-User, Remote-Groups',
    addAuthCookiesToResponse: 'absent,session',
  }
  const login = routed('auth_login', {}, { stack: 'auth', addresses: ['127.0.0.7'] })
  await node.serve([withMiddleware('forwardauth', options), login])

  const refused = await visit('https://app.test/./b?c', { method: 'PUT' }, Buffer.from('data'))
  assert.deepEqual([refused.status, refused.body], [302, 'see the form'])
  assert.partialDeepStrictEqual(refused.headers, {
    location: 'https://login.test/form',
    'set-cookie': ['session=new; Path=/', 'other=1'],
  })
  assert.deepEqual([loginRequests[0]?.method, loginRequests[0]?.url], ['GET', '/check?rd=it%27s%20'])
  assert.partialDeepStrictEqual(loginRequests[0]?.headers, {
    host: 'auth_login:9091',
    'x-forwarded-host': 'app.test',
    'x-forwarded-uri': '/b?c',
    'x-forwarded-method': 'PUT',
    'x-forwarded-proto': 'https',
    'x-forwarded-for': '127.0.0.1',
  })
  assert.equal(await statusOf('http://app.test/', { headers: { cookie: 'session=large' } }), 401)

  const forged = { 'remote-user': 'root', remote_user: 'root', 'remote-groups': 'admins', 'essaim-route': 'x' }
  const request = { method: 'POST', headers: { cookie: 'session=ann', ...forged } }
  const allowed = await visit('http://app.test/', request, Buffer.alloc(100_000))
  const { headers, bytes } = JSON.parse(allowed.body) as Received
  assert.deepEqual(
    Object.entries(headers).filter(([name]) => /^(remote|extra)/.test(name)),
    [['remote-user', 'ann 100%ci']],
  )
  assert.deepEqual([bytes, allowed.headers['set-cookie']], [100_000, ['session=new; Path=/']])

  await node.serve([withMiddleware('forwardauth', { ...options, authRequestHeaders: 'Accept' }), login])
  assert.equal(await statusOf('http://app.test/', request), 302)
  await node.serve([withMiddleware('forwardauth', options), { ...login, addresses: [] }])
  assert.equal(await statusOf('http://app.test/', request), 503)

  await node.serve([withMiddleware('forwardauth', { address: 'http://auth_login:9/' }), login])
  const steps = await node.proxy.trace({ url: new URL('http://app.test/'), method: 'GET', headers: {}, client: '::1' })
  assert.match(steps.find(({ Step }) => Step === 'login')?.Detail ?? '', /127.0.0.7:9 refuses connections/)
})

test('each client of each route has its own rate limit', async () => {
  const limit = { average: '2', period: '1h', burst: '3' }
  const other = routed('other', { 'routers.other.middlewares': 'm' })
  await node.serve([withMiddleware('ratelimit', limit), other])
  const statuses = async (...request: Parameters<typeof visit>): Promise<number[]> => {
    const seen: number[] = []
    while (seen.length < 5) seen.push(await statusOf(...request))
    return seen
  }
  const expected = [200, 200, 200, 429, 429]
  assert.deepEqual(await statuses('http://app.test/'), expected)
  assert.equal((await visit('https://app.test/')).headers['retry-after'], '1800')
  assert.deepEqual(await statuses('http://app.test/', { localAddress: '127.0.0.9' }), expected)
  assert.deepEqual(await statuses('http://other.test/'), expected)

  await node.serve([withMiddleware('ratelimit', { ...limit, 'sourceCriterion.requestHeaderName': 'X-Key' })])
  for (const headers of [{ 'x-key': 'a' }, { 'x-key': 'b' }, {}])
    assert.deepEqual(await statuses('http://app.test/', { headers }), expected)
  assert.equal(await statusOf('http://app.test/', { headers: { 'x-key': ['a', 'second'] } }), 429)

  await node.serve([withMiddleware('ratelimit', { average: '2', period: '200ms' })])
  await eventually('the limit', async () => (await statuses('http://app.test/')).includes(429))
  await eventually('the next window', () => received('http://app.test/'))
})

test('open requests are limited until one of them ends', async () => {
  await node.serve([withMiddleware('inflightreq', { amount: '2' })])
  const open = async (): Promise<IncomingMessage> =>
    (await once(get('http://127.0.0.1/events', { headers: { host: 'app.test' } }), 'response'))[0] as IncomingMessage
  const streams = [await open(), await open()]
  assert.deepEqual(
    [...streams.map(({ statusCode }) => statusCode), await statusOf('http://app.test/')],
    [200, 200, 429],
  )
  for (const stream of streams) stream.destroy()
  await eventually('a free place', () => received('http://app.test/'))
})

test('no spelling of a path or a host leads around a protected router', async () => {
  const admin = { 'routers.admin.rule': 'Host(`app.test`) && PathPrefix(`/admin`)', 'routers.admin.middlewares': 'm' }
  await node.serve([routed('app', { ...admin, 'middlewares.m.ipallowlist.sourcerange': '127.0.0.9' })])
  assert.equal(await statusOf('http://app.test/admin', { localAddress: '127.0.0.9' }), 200)
  for (const path of ['/admin', '/%61dmin', '/admin//x', 'http://app.test/admin'])
    assert.equal(await statusOf('http://app.test/', { path }), 403, path)
  for (const path of [
    '//admin',
    '//x/admin',
    '/./admin',
    '/x/../admin',
    '/../admin',
    '/x/%2e%2e/admin',
    '/%5Cadmin',
    '/x/..%2fadmin',
    '/%2Fadmin',
    '/x\\..\\admin',
    '/x/..;/admin',
    '/;x/admin',
    '/;x%2Fadmin',
  ])
    assert.equal(await statusOf('http://app.test/', { path }), 400, path)
  for (const filler of ['%2F', '/;'])
    assert.equal(await statusOf('http://app.test/', { path: `/${filler.repeat(5_000)}/admin` }), 400, filler)
  for (const host of ['app.test:@open.test', 'app.test:80/public?'])
    assert.equal(await statusOf('http://app.test/', { headers: { host } }), 400, host)
  const named = await received('http://app.test:80/', { headers: { connection: 'close, x-forwarded-for' } })
  assert.doesNotMatch(named.headers.connection ?? '', /forwarded/)
  for (const path of ['/queues/%2F/a%2Fb', '/cart;session=1/items'])
    assert.equal((await received(`http://app.test${path}`)).url, path)
  for (const host of ['app.test:/x', 'app.test/x', 'x,app.test'])
    assert.notEqual(await statusOf('http://app.test/admin', { headers: { host } }), 200, host)
  await node.serve([routed('app', { ...admin, 'middlewares.m.plugin.login.on': 'true' })])
  assert.deepEqual([await statusOf('http://app.test/admin'), await statusOf('http://app.test/')], [503, 200])
})

test('rules outside the route table are protected against such spellings too', async () => {
  const guarded = { 'routers.admin.middlewares': 'm', 'middlewares.m.ipallowlist.sourcerange': '127.0.0.9' }
  const pairs = [
    ['Host(`app.test`)', 'PathRegexp(`^/admin(/.*)?$`)'],
    ['Host(`app.test`) && !PathPrefix(`/admin`)', 'Host(`app.test`)'],
  ]
  for (const [open = '', admin = ''] of pairs) {
    await node.serve([routed('app', { 'routers.app.rule': open, 'routers.admin.rule': admin, ...guarded })])
    const paths = ['/admin', '/%2Fadmin', '/;x/admin', '/a%2Fb/c;d']
    const statuses = await Promise.all(paths.map((path) => statusOf('http://app.test/', { path })))
    assert.deepEqual(statuses, [403, 400, 400, 200], admin)
  }
})

test('a path on which a regular expression gives up is refused', async () => {
  const admin = { 'routers.admin.rule': 'PathRegexp(`^(/[a-z]+)+/admin`)', 'routers.admin.middlewares': 'm' }
  await node.serve([routed('app', { ...admin, 'middlewares.m.ipallowlist.sourcerange': '127.0.0.9' })])
  const paths = ['/a/b', '/a/admin', `${'/a'.repeat(10_000)}/admin`]
  assert.deepEqual(await Promise.all(paths.map((path) => statusOf('http://app.test/', { path }))), [200, 403, 400])
})

test('a client gets no tunnel for requests that the routers would not see', async () => {
  await node.serve([routed('app')])
  const socket = connect(80, '127.0.0.1')
  socket.write('CONNECT app.test:80 HTTP/1.1\r\nHost: app.test:80\r\n\r\n')
  assert.match(String(await once(socket, 'data')), /^HTTP\/1.1 405/)
  socket.destroy()
  const headers = { connection: 'upgrade', upgrade: 'x, H2C' }
  assert.doesNotMatch((await received('http://app.test/', { headers })).headers.upgrade ?? '', /h2c/i)
})

test('headers are set literally, whatever they contain', async () => {
  const hostile = `it's "a" \\ %[env(PATH)] $PATH # if { }`
  await node.serve([
    withMiddleware('headers', {
      'customRequestHeaders.X-In': hostile,
      'customResponseHeaders.X-Powered-By': '',
      frameDeny: 'true',
      stsSeconds: '60',
      stsPreload: 'true',
      'sslProxyHeaders.X-Secure': 'yes',
      accessControlAllowOriginList: 'https://friend.test',
      accessControlAllowMethods: 'PUT',
    }),
  ])
  assert.equal((await received('http://app.test/')).headers['x-in'], hostile)
  const { headers } = await visit('http://app.test/', { headers: { origin: 'https://enemy.test' } })
  assert.deepEqual(
    Object.keys(headers).filter((name) => /^(x-|strict|access)/.test(name)),
    ['x-frame-options'],
  )
  for (const response of [
    await visit('https://app.test/'),
    await visit('http://app.test/', { headers: { 'x-secure': 'yes' } }),
  ])
    assert.equal(response.headers['strict-transport-security'], 'max-age=60; preload')
  const asked = { origin: 'https://friend.test', 'access-control-request-method': 'PUT' }
  const preflight = await visit('http://app.test/', { method: 'OPTIONS', headers: asked })
  assert.equal(preflight.headers['access-control-allow-origin'], asked.origin)
  assert.equal(preflight.headers['access-control-allow-methods'], 'PUT')
})

test('middlewares rewrite paths and redirect', async () => {
  const cases: [string, Record<string, string>, string, string][] = [
    ['stripprefix', { prefixes: '/x.y,/api' }, '/api/users?a=b', '/users?a=b'],
    ['stripprefix', { prefixes: '/x.y,/api' }, '/api', '/'],
    ['stripprefix', { prefixes: '/x.y,/api' }, '/x-y', '/x-y'],
    ['stripprefix', { prefixes: '/api' }, '/apiadmin', '/apiadmin'],
    ['addprefix', { prefix: '/v%201' }, '/users?a', '/v%201/users?a'],
    ['replacepath', { path: '/$1' }, '/users?a', '/$1?a'],
    ['replacepathregex', { regex: '^/old/(\\d{1,3})/(.*)', replacement: '/$2/${1}' }, '/old/12/x?a', '/x/12?a'],
    ['replacepathregex', { regex: '(.*)', replacement: '/new$1' }, '/x', '/new/x'],
    ['redirectscheme', { scheme: 'https', permanent: 'true' }, '/a?b', '301 https://app.test/a?b'],
    ['redirectregex', { regex: '^http://app\\.(.*)/a', replacement: 'https://${1}/b' }, '/a?c', '302 https://test/b?c'],
    ['redirectregex', { regex: '^http://app\\.(.*)/a', replacement: 'https://${1}/b' }, '/z', '/z'],
  ]
  for (const [type, options, path, expected] of cases) {
    await node.serve([withMiddleware(type, options)])
    const { status, headers, body } = await visit(`http://app.test${path}`)
    assert.equal(
      status === 200 ? (JSON.parse(body) as { url: string }).url : `${status} ${headers.location ?? ''}`,
      expected,
    )
  }
  assert.equal(await statusOf('http://app.test/a', { method: 'POST' }), 307)
})

test('error pages come from another service and keep the status', async () => {
  const app = withMiddleware('errors', { status: '404,500-599', service: 'pages', query: '/{status}.html' })
  const pages = routed('pages', {}, { addresses: ['127.0.0.7'] })
  const page = async (path: string): Promise<string> => {
    const { status, body } = await visit(`http://app.test${path}`)
    return `${status} ${body}`
  }
  await node.serve([app, pages])
  assert.match(await page('/status/502'), /^502 .*127.0.0.7.*\/502.html/)
  assert.match(await page('/status/403'), /^403 .*127.0.0.2/)
  await node.serve([{ ...app, addresses: [] }, pages])
  assert.match(await page('/'), /^503 .*\/503.html/)
  await node.serve([app, { ...pages, addresses: [] }])
  assert.match(await page('/status/404'), /^404 .*127.0.0.2/)
})

test('responses are compressed, while events, uploads and WebSockets stream', async () => {
  await node.serve([routed('app', { 'routers.app.middlewares': 'm', 'middlewares.m.compress': 'true' })])
  const headers = { host: 'app.test', 'accept-encoding': 'gzip' }
  assert.equal((await visit('https://app.test/', { headers })).headers['content-encoding'], 'gzip')
  const [events] = (await once(get('http://127.0.0.1/events', { headers }), 'response')) as [IncomingMessage]
  assert.equal(String(await once(events, 'data')), 'data: first\n\n')
  events.destroy()
  assert.equal((await received('https://app.test/', { method: 'PUT' }, Buffer.alloc(100e6))).bytes, 100e6)

  new WebSocketServer({ server: application }).on('connection', (peer) => peer.on('message', (data) => peer.send(data)))
  const socket = new WebSocket('wss://127.0.0.1/', { headers, rejectUnauthorized: false })
  await once(socket, 'open')
  const session = connectHttp2('https://127.0.0.1', { rejectUnauthorized: false })
  await once(session, 'remoteSettings')
  const tunnel = { ':method': 'CONNECT', ':protocol': 'websocket', ':authority': 'app.test', ':path': '/' }
  const response = await once(session.request({ ...tunnel, 'sec-websocket-version': '13' }), 'response')
  assert.partialDeepStrictEqual(response[0], { ':status': 200 }, 'a WebSocket over HTTP/2 (RFC 8441)')
  session.destroy()
  const before = node.pid
  await node.serve([withMiddleware('addprefix', { prefix: '/needs-a-new-process' })])
  assert.notEqual(node.pid, before)
  socket.send('still here')
  assert.equal(String((await once(socket, 'message'))[0]), 'still here')
  socket.terminate()
})

test('gRPC passes from HTTP/2 with TLS to a task with h2c', async (t) => {
  const same = (bytes: Buffer): Buffer => bytes
  const server = new grpc.Server()
  t.after(() => server.forceShutdown())
  server.register(
    '/test/Echo',
    (call: grpc.ServerDuplexStream<Buffer, Buffer>) =>
      void call.on('data', (bytes: Buffer) => call.write(bytes)).on('end', () => call.end()),
    same,
    same,
    'bidi',
  )
  await new Promise((resolve) => server.bindAsync('127.0.0.2:8001', grpc.ServerCredentials.createInsecure(), resolve))
  const certificate = certificateFor('app.test')
  const service = routed('app', { 'services.app.loadbalancer.server.scheme': 'h2c' }, { ports: [8_001] })
  await node.serve([service], { certificates: [certificate] })
  const options = {
    'grpc.ssl_target_name_override': 'app.test',
    'grpc.default_authority': 'app.test',
    'grpc.enable_http_proxy': 0,
  }
  const client = new grpc.Client(
    '127.0.0.1:443',
    grpc.credentials.createSsl(Buffer.from(certificate.chainPem)),
    options,
  )
  t.after(() => client.close())
  const call = client.makeBidiStreamRequest('/test/Echo', same, same)
  call.write(Buffer.from('hello'))
  assert.equal(String(await once(call, 'data')), 'hello')
  assert.partialDeepStrictEqual(await once(call.end(), 'status'), [{ code: grpc.status.OK }])
})

test('a task can speak TLS, and get its own address as the host', async (t) => {
  const { keyPem: key, chainPem: cert } = certificateFor('task.test')
  const server = createServer({ key, cert }, (request, response) => response.end(request.headers.host)).listen(8_002)
  t.after(() => server.close())
  const labels = {
    'services.app.loadbalancer.server.scheme': 'https',
    'services.app.loadbalancer.passhostheader': 'false',
  }
  for (const address of ['127.0.0.2', '127.0.0.4']) {
    await node.serve([routed('app', labels, { ports: [8_002], addresses: [address] })])
    assert.equal((await visit('http://app.test/')).body, `${address}:8002`)
  }
})
