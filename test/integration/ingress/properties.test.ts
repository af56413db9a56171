/**
 * Generated requests and labels against the real HAProxy, with real web servers behind it.
 * `SCALE=100` generates a hundred times as many. `SEED` chooses other ones.
 */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import { connect, type ClientHttp2Session } from 'node:http2'
import { text } from 'node:stream/consumers'
import { after, test } from 'node:test'
import * as fc from 'fast-check'
import { routed, sendRaw, TestProxy, visit, type TestService } from '../../kit/http-proxy.ts'
import { startApplication } from './application.ts'
import { hostileLabels } from './hostile-labels.ts'
import { BACKEND_PORTS, parseReadRequest, startBackends, type ReadRequest } from './real-backends.ts'

const SCALE = Number(process.env['SCALE'] ?? 1)
const seed = Number(process.env['SEED'] ?? 1)

await startApplication()
const node = new TestProxy()
const backends = await startBackends(node.directory)
after(async () => {
  await backends[Symbol.asyncDispose]()
  await node[Symbol.asyncDispose]()
})

interface Setup {
  /** What follows ``Host(…) &&`` in the rules of the open and the protected router. */
  readonly open: string
  readonly guarded: string
  readonly more?: Record<string, string>
  isProtected(read: ReadRequest): boolean
}

const isAdmin = ({ path }: ReadRequest): boolean => path.startsWith('/admin')
const SETUPS: Readonly<Record<string, Setup>> = {
  prefix: { open: '', guarded: 'PathPrefix(`/admin`)', isProtected: isAdmin },
  pattern: { open: '', guarded: 'PathRegexp(`^/admin.*$`)', isProtected: isAdmin },
  space: { open: '', guarded: 'PathRegexp(`^/my files`)', isProtected: ({ path }) => path.startsWith('/my files') },
  negation: { open: '!PathPrefix(`/admin`)', guarded: '', isProtected: isAdmin },
  public: { open: 'PathPrefix(`/public/`)', guarded: '', isProtected: ({ path }) => !path.startsWith('/public/') },
  exact: { open: 'Path(`/public`)', guarded: '', isProtected: ({ path }) => path !== '/public' },
  query: { open: '', guarded: 'Query(`action`, `admin`)', isProtected: ({ action }) => action === 'admin' },
  view: { open: 'Query(`action`, `view`)', guarded: '', isProtected: ({ action }) => action !== 'view' },
  'strip-pattern': {
    open: 'PathPrefix(`/public/`)',
    guarded: 'PathPrefix(`/public/admin`)',
    more: { 'routers.open.middlewares': 'strip', 'middlewares.strip.stripprefixregex.regex': '/[a-z]+' },
    isProtected: isAdmin,
  },
  template: { open: 'Path(`/public/{name}`)', guarded: '', isProtected: ({ path }) => !path.startsWith('/public/') },
  strip: {
    open: 'PathPrefix(`/public/`)',
    guarded: 'PathPrefix(`/public/admin`)',
    more: { 'routers.open.middlewares': 'strip', 'middlewares.strip.stripprefix.prefixes': '/public' },
    isProtected: isAdmin,
  },
}

function toService(name: string, { open, guarded, more }: Setup, port: number): TestService {
  const rule = (rest: string): string => `Host(\`${name}.test\`)${rest && ` && ${rest}`}`
  const labels = {
    [`routers.${name}.rule`]: rule(guarded),
    [`routers.${name}.middlewares`]: 'login',
    'middlewares.login.basicauth.users': `ann:{SHA}${'a'.repeat(27)}=`,
    'routers.open.rule': rule(open),
    ...more,
  }
  return routed(name, labels, { ports: [port] })
}

const pieces = (maxLength: number, ...units: string[]) => fc.string({ unit: fc.constantFrom(...units), maxLength })
/** Prefers the usual spelling, so that most requests get far. */
const mostly = (usual: string, ...others: string[]) =>
  fc.oneof({ weight: 3, arbitrary: fc.constant(usual) }, fc.constantFrom(...others))

const SEGMENT = fc.tuple(
  mostly('/', '//', '/./', '/../', '%2f', '%5C', '\\', '/;x/', '/%2e%2E/', '/..;/', '/.%2F', '%252F'),
  mostly('', '.', '%20', '%09', ';', '%'),
  fc.constantFrom(
    'admin',
    'admin',
    'public',
    'public',
    'x',
    '',
    '%61dmin',
    'ADMIN',
    'publi%63',
    'my%20files',
    'my+files',
  ),
  mostly('', ';x', '%3Bx', '%00', '%0A', '%3F', '%23', '#', '..', '%FF', '@'),
)
const PAIR = fc.tuple(
  mostly('action', '%61ction', 'Action', 'action[]', '+action', 'action%00x', 'x', 'x=?action'),
  mostly('=', '', '%3D', '=='),
  fc.oneof(fc.constantFrom('admin', 'view', '%76iew'), pieces(2, 'admin', '%61dmin', 'view', '%', '%00', '+', '#')),
  mostly('&', ';', '&&', '%26'),
)
const REQUEST = fc.record({
  /** `H` stands for the host. */
  start: mostly('', 'http://H', 'https://H:443', 'http://H?@H', 'http://x@H', 'http://H#@H', 'x://H', 'H', '*', '//H'),
  host: mostly('H', 'H.', 'H:80', 'H:80@x', 'H,x', 'H/public', 'H?', 'H#'),
  path: fc.array(SEGMENT, { minLength: 1, maxLength: 3 }).map((segments) => segments.flat().join('')),
  query: fc.array(PAIR, { maxLength: 3 }).map((pairs) => (pairs.length === 0 ? '' : `?${pairs.flat().join('')}`)),
  isHttp2: fc.boolean(),
})

/** A stream that is reset counts as refused. */
async function sendHttp2(session: ClientHttp2Session, authority: string, path: string) {
  try {
    const stream = session.request({ ':authority': authority, ':path': path })
    const [headers] = (await Promise.race([once(stream, 'response'), once(stream, 'close')])) as [{ ':status': number }]
    return { status: headers[':status'], body: await text(stream) }
  } catch {
    return { status: 400, body: '' }
  }
}

test('no generated request reaches a protected path of nginx, PHP or Node.js without a login', async (t) => {
  const sites = Object.entries(BACKEND_PORTS).flatMap(([backend, port]) =>
    Object.entries(SETUPS).map(([kind, setup]) => ({ name: `${kind}-${backend}`, setup, port })),
  )
  await node.serve(sites.map(({ name, setup, port }) => toService(name, setup, port)))
  const open = () => connect('https://127.0.0.1', { rejectUnauthorized: false }).on('error', () => undefined)
  let session = open()
  t.after(() => session.destroy())
  const outcomes = new Set<string>()
  const property = fc.property(REQUEST, fc.constantFrom(...sites), async (request, { name, setup }) => {
    const [start = '', host = ''] = [request.start, request.host].map((each) => each.replaceAll('H', `${name}.test`))
    const target = start + request.path + request.query
    if (session.closed || session.destroyed) session = open()
    const { status, body } = await (request.isHttp2
      ? sendHttp2(session, host, target)
      : sendRaw(`GET ${target}`, `Host: ${host}`))
    outcomes.add(`${name} ${status}`).add(`${request.isHttp2} ${status}`)
    if (status !== 200) return
    const read = parseReadRequest(body)
    assert.equal(read.host.replace(/\.$/, ''), `${name}.test`)
    assert.ok(!setup.isProtected(read), `${name} has read ${target} as ${JSON.stringify(read)}`)
    if (start === '' && setup.more === undefined) assert.equal(read.target, target)
  })
  // Some seeds never generate a well-formed request for the protected query.
  const plain = { start: '', host: 'H', path: '/', query: '?action=admin', isHttp2: false }
  const examples = sites.map((site): [typeof plain, typeof site] => [plain, site])
  await fc.assert(property, { numRuns: 6_000 * SCALE, seed, examples })
  const expected = ['true', 'false', 'prefix-nginx', 'query-php', 'negation-node'].flatMap((each) =>
    [200, 400, 401].map((status) => `${each} ${status}`),
  )
  assert.deepEqual(new Set(expected).difference(outcomes), new Set())
})

/** A stack whose services use each other's middlewares, error pages and login service by their short names. */
function shop(address: string): readonly TestService[] {
  const web = {
    'routers.shop_web.rule': 'Host(`shop.test`)',
    'routers.shop_web.middlewares': 'pages',
    'routers.admin.rule': 'Host(`shop.test`) && PathRegexp(`^/admin`)',
    'routers.admin.middlewares': 'auth',
  }
  const shared = {
    'middlewares.auth.forwardauth.address': 'http://sso:9091/',
    'middlewares.pages.errors.status': '404',
    'middlewares.pages.errors.service': 'web',
    'services.web.loadbalancer.server.port': '8000',
  }
  return [
    routed('shop_web', web, { stack: 'shop', addresses: [address] }),
    routed('shop_shared', shared, { stack: 'shop', addresses: ['127.0.0.6'] }),
    routed('shop_sso', {}, { stack: 'shop', labels: {}, addresses: ['127.0.0.7'] }),
  ]
}

test('no generated labels of one service change the responses of another, or hold up its changes', async () => {
  await using login = createServer(({ socket }, response) =>
    response.writeHead(socket.localAddress === '127.0.0.7' ? 401 : 200, { connection: 'close' }).end(),
  )
  await once(login.listen(9_091, '0.0.0.0'), 'listening')
  let round = 0
  let working = 0
  let broken = 0
  const names = fc.constantFrom('sso', 'a_sso', 'a_web', 'shop_x_sso', 'z_shared')
  const property = fc.property(names, hostileLabels('other.test'), async (name, labels) => {
    const address = `127.0.1.${(round += 1) % 200}`
    const other = routed(name, labels, { stack: name.replace(/_?[a-z]+$/, ''), addresses: ['127.0.0.9'] })
    await node.serve([other, ...shop(address)])
    const responses = ['/', '/Admin?a=1&a=2', '/admin', '/status/404'].map(async (path) => {
      const { status, body } = await visit(`http://shop.test${path}`)
      return `${status} ${/127[\d.]+/.exec(body)?.[0] ?? ''}`
    })
    assert.deepEqual(await Promise.all(responses), [`200 ${address}`, '400 ', '401 ', '404 127.0.0.6'])
    const { Problem, Warnings, Routes } = await node.proxy.report()
    assert.deepEqual([Problem, node.warnings], ['', []])
    assert.doesNotMatch(Warnings.join('\n'), /HAProxy refuses/, 'the label parser has missed a mistake')
    working += Routes.filter(({ Service, Problem }) => Service === name && Problem === '').length
    broken += Warnings.length
  })
  await fc.assert(property, { numRuns: 40 * SCALE, seed, endOnFailure: true })
  assert.ok(working > round && broken > round, `${working} routes have worked, with ${broken} warnings`)
})
