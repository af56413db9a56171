/** A request has one reading: the routers, the login service and the application see the same request. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, Agent as PlainAgent, type IncomingHttpHeaders } from 'node:http'
import { connect } from 'node:http2'
import { after, afterEach, test } from 'node:test'
import { eventually } from '../../kit/cluster.ts'
import { routed, sendRaw, TestProxy, type TestService } from '../../kit/http-proxy.ts'
import { received, startApplication, statusOf } from './application.ts'

await startApplication()
const node = new TestProxy()
after(() => node[Symbol.asyncDispose]())
afterEach(() => assert.deepEqual(node.warnings.splice(0), []))

const GUARD = { 'routers.admin.middlewares': 'm', 'middlewares.m.ipallowlist.sourcerange': '127.0.0.9' }

/** Returns a service with an open router, and one that responds with 403. */
const guarded = (rule: string, open = 'Host(`app.test`)', more: Record<string, string> = {}): TestService =>
  routed('app', { 'routers.app.rule': open, 'routers.admin.rule': rule, ...GUARD, ...more })

/** Checks the status of each request target. */
async function expectStatuses(expected: Readonly<Record<string, number>>, headers = 'Host: app.test'): Promise<void> {
  const statuses: Record<string, number> = {}
  for (const target of Object.keys(expected)) statuses[target] = (await sendRaw(`GET ${target}`, headers)).status
  assert.deepEqual(statuses, expected)
}

test('a target in absolute form is refused unless it has only a host before its path', async () => {
  await node.serve([guarded('Host(`app.test`)', 'Host(`app.test`) && PathPrefix(`/public`)')])
  await expectStatuses({
    'http://app.test?a=1&x=@app.test/public': 400,
    'http://app.test#@app.test/public': 400,
    'http://user@app.test/public': 400,
    'ftp://app.test/public': 400,
    '*/public': 400,
    'app.test/public': 400,
    'http://app.test': 403,
    'http://app.test/public': 200,
  })
  assert.match((await sendRaw('GET HTTP://app.test/public?a', 'Host: app.test')).body, /"url":"\/public\?a"/)
  assert.equal((await sendRaw('OPTIONS *', 'Host: app.test')).status, 403)
})

test('a host that an application could read as another one is refused', async () => {
  await node.serve([guarded('Host(`app.test`)', 'PathPrefix(`/`)')])
  for (const host of ['app.test,x', 'x@app.test', 'app.test/x', 'app.test?', 'app.test x', '%61pp.test', 'app.test:x'])
    await expectStatuses({ '/': 400 }, `Host: ${host}`)
  await expectStatuses({ '/': 403 }, 'Host: APP.test.:80')
  await expectStatuses({ '/': 200, 'http://app.test/': 400 }, 'Accept: no host')
})

test('rules match the decoded path', async () => {
  const rules = [
    'PathRegexp(`^/my files`)',
    'PathRegexp(`^/my%20files`)',
    'PathPrefix(`/my files`)',
    'PathPrefix(`/my%20files`)',
  ]
  for (const rule of rules) {
    await node.serve([guarded(`Host(\`app.test\`) && (${rule} || PathPrefix(\`/@é\`) || PathRegexp(\`^/a/.*z$\`))`)])
    await expectStatuses({
      '/my%20files': 403,
      '/%6Dy%20files/x': 403,
      '/%40%c3%A9': 403,
      '/a/%0az': 403,
      '/my+files': 200,
    })
  }
  await node.serve([guarded('Host(`app.test`)', 'Host(`app.test`) && Path(`/public`)')])
  await expectStatuses({ '/public': 200, '/p%75blic': 400, '/public%3Fx': 403, '/public%00x': 400, '/public%': 400 })
})

test('a path that is too long to be decoded is refused', async () => {
  await node.serve([guarded('Host(`app.test`) && PathPrefix(`/admin`)')])
  assert.equal(await statusOf(`http://app.test/%61dmin/${'%3F'.repeat(5_000)}`), 403)
  for (const padding of ['', 'x', 'xx', 'xxx', 'xxxx'])
    assert.equal(await statusOf(`http://app.test/%61dmin/${padding}${'%3F'.repeat(8_000)}`), 400)
})

test('path and query reach the application byte for byte', async () => {
  await node.serve([guarded('Host(`app.test`) && PathPrefix(`/admin`)')])
  for (const target of [
    '/%7euser/%c3%a9%2fx?sig=%7e%2f+%41&&',
    '/a//b/./c/',
    '//a/b',
    '/img/http://x.test/A.png?',
    '/a?%',
  ])
    assert.equal((await received(`http://app.test${target}`)).url, target)
})

test('a path is refused if ignoring its case leads to a protected router', async () => {
  const api = routed('api', { 'routers.api.rule': 'Host(`app.test`) && PathPrefix(`/api`)' })
  await node.serve([guarded('Host(`app.test`) && PathPrefix(`/admin`)'), api])
  await expectStatuses({ '/ADMIN': 400, '/admin/Logo': 403, '/API_design': 200, '/Other': 200 })
  await node.serve([guarded('Host(`app.test`) && PathPrefix(`/Admin`)')])
  await expectStatuses({ '/admin': 400, '/Admin': 403, '/other': 200 })
})

test('rules match the decoded query, and a parameter with two readings is refused', async () => {
  await node.serve([guarded('Host(`app.test`) && Query(`action`, `admin`)'), routed('other')])
  const unclear = ['action=x&action=admin', 'x=1;action=admin', 'action[]=admin', '+action=admin', 'Action=admin']
  await expectStatuses({
    '/?%61ction=admin': 400,
    '/?action=%61dmin': 400,
    '/?x=%&y=%61&action=admin&action=admin': 403,
    '/?action=view&tag=a&tag=b;c': 200,
    '/?x=action=admin': 200,
    '/': 200,
    ...Object.fromEntries([...unclear, 'action=admin%', 'action=admin%00'].map((query) => [`/?${query}`, 400])),
  })
  await expectStatuses({ '/?action=x&action=admin': 200 }, 'Host: other.test')
  await node.serve([guarded('Host(`app.test`)', 'Host(`app.test`) && Query(`public`)')])
  await expectStatuses({ '/?public': 200, '/?public=': 200, '/?x=?public=': 403, '/?x=;public=': 400, '/': 403 })
  await expectStatuses({ '/?publi%63': 400 })
  await node.serve([guarded('Host(`app.test`)', 'Host(`app.test`) && Query(`page`, `~a b-c`)')])
  await expectStatuses({ '/?page=~a%20b-c': 200, '/?page=%7Ea+b-c': 200, '/?page=~a+b%2Dc': 400, '/?page=a': 403 })
})

test('a header is refused if only one of its values chooses the router', async () => {
  await node.serve([guarded('Host(`app.test`)', 'Host(`app.test`) && Header(`x-mode`, `public`)')])
  await expectStatuses({ '/': 400 }, 'Host: app.test\r\nX-Mode: admin\r\nX-Mode: public')
})

test('no spelling of a path avoids a middleware that rewrites it, and no rewrite adds ".."', async () => {
  const serve = (options: Record<string, string>) =>
    node.serve([routed('app', { 'routers.app.middlewares': 'm', ...options })])
  await serve({ 'middlewares.m.stripprefix.prefixes': '/api' })
  for (const [path, url] of Object.entries({
    '/%61pi/x': '/x',
    '//api/x': '/x',
    '/api//x/y': '/x/y',
    '/api/%7e//y': '/%7e//y',
  }))
    assert.equal((await received(`http://app.test${path}`)).url, url)
  await serve({
    'middlewares.m.redirectregex.regex': '^http://app.test/admin.*',
    'middlewares.m.redirectregex.replacement': '/',
  })
  await expectStatuses({ '/%61dmin': 302, '//admin': 302, '/./admin?x': 302, '/other': 200 })
  await serve({
    'middlewares.m.replacepathregex.regex': '^/x(.*)',
    'middlewares.m.replacepathregex.replacement': '/public/$1',
  })
  await expectStatuses({ '/x../admin': 400, '/x.%2e%2fadmin': 400 })
  assert.equal((await received('http://app.test/%78y')).url, '/public/y')
})

const WHOLE_HOST = { 'routers.admin.rule': 'Host(`app.test`)', 'routers.app.priority': '100' }
const MISTAKES: Readonly<Record<string, Record<string, string>>> = {
  'a misspelled option': { ...WHOLE_HOST, 'routers.admin.priority': '200', 'routers.admin.middleware': 'm' },
  'an invalid priority': { ...WHOLE_HOST, 'routers.admin.priority': 'high' },
  'a misspelled priority': { ...WHOLE_HOST, 'routers.admin.priorty': '200' },
  'an invalid value for TLS': { 'routers.admin.rule': 'Host(`app.test`) && Path(`/`)', 'routers.admin.tls': 'yes' },
  'an invalid rule': { 'routers.admin.rule': 'Host(`app.test`) && Path(/)' },
  'a misspelled rule': { 'routers.admin.rules': 'Host(`app.test`) && Path(`/`)' },
  'a misspelled chain': {
    'routers.admin.rule': 'Host(`app.test`) && Path(`/`)',
    'routers.admin.middlewares': 'c',
    'middlewares.c.chain.middleware': 'm',
  },
}
for (const [mistake, labels] of Object.entries(MISTAKES)) {
  test(`the requests of a protected router with ${mistake} get 503`, async () => {
    await node.serve([routed('app', { ...GUARD, ...labels })])
    await expectStatuses({ '/': 503 })
  })
}

test('a visitor behind a trusted proxy cannot choose what the login service sees', async () => {
  let seen: IncomingHttpHeaders = {}
  await using login = createServer((request, response) => response.end(void (seen = request.headers)))
  await once(login.listen(9_091, '127.0.0.2'), 'listening')
  const claims = {
    'x-forwarded-host': 'open.test',
    'x-forwarded-for': '10.0.0.1, 192.0.2.1',
    'x-original-url': '/public',
  }
  const ask = async (trust: string): Promise<unknown[]> => {
    const options = {
      'middlewares.m.forwardauth.address': 'http://app:9091',
      'middlewares.m.forwardauth.trustforwardheader': trust,
    }
    const listeners = { httpPort: 80, httpsPort: 443, trustedProxies: ['127.0.0.1'], redirectsToHttps: false }
    await node.serve([routed('app', { 'routers.app.middlewares': 'm', ...options })], { listeners })
    await received('http://APP.test.:80/./%61//b?%61', { headers: { ...claims, 'x-forwarded-proto': 'https' } })
    return [...Object.keys(claims), 'x-forwarded-proto', 'x-forwarded-uri'].map((name) => seen[name])
  }
  assert.deepEqual(await ask('false'), ['app.test:80', '192.0.2.1', undefined, 'https', '/a/b?%61'])
  assert.deepEqual(await ask('true'), [...Object.values(claims), 'https', '/a/b?%61'])
})

test('a visitor whom a login refuses cannot name a user to the service of the error page', async () => {
  const labels = {
    'routers.app.middlewares': 'page,login',
    'middlewares.page.errors.status': '401',
    'middlewares.page.errors.service': 'app',
    'middlewares.login.forwardauth.address': 'http://app:8000/status/401',
    'middlewares.login.forwardauth.authresponseheaders': 'Remote-User',
  }
  await node.serve([routed('app', labels)])
  const { body } = await sendRaw('GET /', 'Host: app.test\r\nRemote-User: root\r\nRemote_User: root\r\nAccept: mine')
  assert.match(body, /"url":"\/".*"accept":"mine"/)
  assert.doesNotMatch(body, /root/)
})

test('a POST that the task reads and does not respond to gets 502, so that the client does not send it again', async () => {
  await using task = createServer((request, response) =>
    request.resume().on('end', () => (request.method === 'GET' ? response.end() : request.socket.destroy())),
  )
  await once(task.listen(8_006), 'listening')
  await node.serve([routed('app', {}, { ports: [8_006] })])
  const session = connect('https://127.0.0.1', { rejectUnauthorized: false })
  const agent = new PlainAgent({ keepAlive: true })
  try {
    for (const bytes of [4, 1_000_000]) {
      const stream = session.request({ ':authority': 'app.test', ':method': 'POST' }).end(Buffer.alloc(bytes))
      assert.partialDeepStrictEqual(await once(stream.resume(), 'response'), [{ ':status': 502 }])
      assert.equal(await statusOf('http://app.test/', { agent }), 200)
      assert.equal(await statusOf('http://app.test/', { agent, method: 'POST' }, Buffer.alloc(bytes)), 502)
    }
  } finally {
    session.destroy()
  }
})

test('a request that a middleware responds to neither wakes a service nor counts as load', async () => {
  const cases = [
    [{ 'middlewares.m.ipallowlist.sourcerange': '127.0.0.9' }, 403],
    [{ 'middlewares.m.basicauth.users': `ann:{SHA}${'a'.repeat(27)}=` }, 401],
    [{ 'middlewares.m.redirectscheme.scheme': 'https' }, 302],
  ] as const
  const woken = Promise.withResolvers<string>()
  node.proxy.onWaiting(() => woken.resolve('woken'))
  for (const [labels, status] of cases) {
    for (const addresses of [[], ['127.0.0.2']]) {
      const scaling = { addresses, autoscaled: true, scalesToZero: true }
      await node.serve([routed('idle', { 'routers.idle.middlewares': 'm', ...labels }, scaling)])
      assert.equal(await Promise.race([statusOf('http://idle.test/'), woken.promise]), status)
      assert.deepEqual(await node.proxy.sample(), [])
    }
  }
})

test('a waiting request passes its middlewares once, even if its route moves to other processes', async () => {
  const serve = (prefix: string, addresses: string[]) => {
    const labels = { 'routers.idle.middlewares': 'm', 'middlewares.m.addprefix.prefix': prefix }
    return node.serve([routed('idle', labels, { addresses, autoscaled: true, scalesToZero: true })])
  }
  await serve('/first', [])
  const response = received('https://idle.test/x', { method: 'POST' }, Buffer.alloc(100_000))
  for (const prefix of ['/second', '/third']) {
    await eventually('the request to wait', async () => (await node.proxy.sample())[0]?.waiting === 1)
    await serve(prefix, [])
  }
  await serve('/third', ['127.0.0.2'])
  const { url, bytes, headers } = await response
  assert.deepEqual([url, bytes, headers.host, headers['essaim-route']], ['/first/x', 100_000, 'idle.test', undefined])
})
