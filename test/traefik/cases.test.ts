/** Written cases: each kind of rule and middleware, imported files, and the attacks that once got past a login. */
import assert from 'node:assert/strict'
import { hash } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { test } from 'node:test'
import type { Labels } from '../../src/shared/http-routes/index.ts'
import { startApplication } from '../integration/ingress/application.ts'
import { TASK_PORT } from '../kit/http-proxy.ts'
import { compare, differences, ENTRY_POINTS, OUTSIDE, withBoth, type Request, type Setup } from './proxies.ts'

const REFERENCE = readFileSync(new URL('../../docs/reference/http-labels.md', import.meta.url), 'utf8')
const LOGIN_PORT = 9_091

await startApplication()
/** Lets the user in who has a cookie. */
const login = createServer(({ headers }, response) => {
  const asked = ['method', 'proto', 'host', 'uri', 'for'].map((name) => headers[`x-forwarded-${name}`]).join(' ')
  response.writeHead(headers.cookie === 'user=ann' ? 200 : 401, { 'x-user': 'ann', 'x-asked': asked }).end()
})
await once(login.listen(LOGIN_PORT).unref(), 'listening')

interface Case extends Request {
  /** The status that Essaim must give. It keeps a case from passing because both proxies respond with 404. */
  readonly status: number
  /** For a known difference: words from its row in the reference of labels. */
  readonly differs?: string
}

const get = (url: string, status = 200, more: Partial<Case> = {}): Case => ({
  url: url.includes('://') ? url : `http://${url}`,
  status,
  ...more,
})

function both(name: string, setup: Setup, cases: readonly Case[]): void {
  test(name, async () => {
    const faults = (await compare(setup, cases)).flatMap(({ request, traefik, essaim }) => {
      const found = differences(traefik, essaim)
      const { status, differs } = request
      const lines = [
        ...(essaim.status === status ? [] : [`Essaim responds with ${essaim.status}`]),
        ...(differs === undefined ? found : []),
        ...(differs !== undefined && found.length === 0 ? ['there is no difference'] : []),
        ...(differs !== undefined && !REFERENCE.includes(differs)
          ? [`the reference does not list: ${found.join('; ')}`]
          : []),
      ]
      return lines.map((line) => `${JSON.stringify(request)} ${line}`)
    })
    assert.ok(faults.length === 0, faults.join('\n'))
  })
}

/**
 * Returns a service for the host `<name>.test`. The keys of `options` are `<type>.<option>`; each type is a middleware.
 */
function guarded(name: string, options: Labels, rule = `Host(\`${name}.test\`)`): Record<string, Labels> {
  const own = (key: string): string => `${name}-${key.split('.')[0]}`
  const labels = Object.entries(options).map(([key, value]) => [`middlewares.${own(key)}.${key}`, value] as const)
  const names = [...new Set(Object.keys(options).map(own))].join()
  return {
    [name]: {
      [`routers.${name}.rule`]: rule,
      ...(names && { [`routers.${name}.middlewares`]: names }),
      ...Object.fromEntries(labels),
    },
  }
}

const ruled = (name: string, rule: string): Record<string, Labels> => guarded(name, {}, rule)
const PASSWORD = { 'basicauth.users': `ann:{SHA}${hash('sha1', 'secret', 'base64')}` }
const AS_ANN = { headers: { authorization: `Basic ${btoa('ann:secret')}` } }
const LOGIN = {
  'forwardauth.address': `http://login:${LOGIN_PORT}/check`,
  'forwardauth.authresponseheaders': 'X-User,X-Asked',
}
const LAN = { 'ipallowlist.sourcerange': '127.0.0.8/29' }

both(
  'no spelling of a request avoids the router with the password',
  {
    services: {
      ...guarded('h', PASSWORD),
      ...ruled('public', 'Host(`h.test`) && PathPrefix(`/public`)'),
      open: {},
      ...guarded('plus', PASSWORD, 'Host(`open.test`) && PathPrefix(`/c++`)'),
      ...guarded('query', PASSWORD, 'Host(`open.test`) && Query(`action`, `admin`)'),
      ...guarded('files', PASSWORD, 'Host(`open.test`) && PathRegexp(`^/my files`)'),
      typo: {
        'routers.typo.rule': 'Host(`typo.test`)',
        'routers.typo.priority': '200',
        'routers.typo.middleware': 'h-basicauth',
      },
      low: { 'routers.low.rule': 'Host(`typo.test`)', 'routers.low.priority': '100' },
    },
  },
  [
    get('h.test/', 401),
    get('h.test/', 200, AS_ANN),
    get('h.test/public'),
    get('h.test/', 400, { target: 'http://h.test?a=1&x=@h.test/public', differs: 'could read in another way' }),
    get('h.test/public/../x', 400, { differs: 'could read in another way' }),
    get('open.test/?%61ction=admin', 400, { differs: 'could read in another way' }),
    get('open.test/?action=%61dmin', 400, { differs: 'could read in another way' }),
    get('open.test/?a=1&action=admin', 401),
    get('open.test/my%20files', 401),
    get('open.test/c%2B%2B', 401, { differs: 'an escaped `+` or `:`' }),
    get('open.test/%6dy%20files', 401),
    get('open.test/a%2B?x=%7e+%2f'),
    get('open.test/a%7eb%2b', 200, { differs: 'byte for byte' }),
    get('typo.test/', 503, { differs: 'a router has an unknown option' }),
  ],
)

both(
  'a login service sees the same request, and a visitor cannot forge it',
  { services: { login: {}, ...guarded('app', LOGIN) } },
  [
    get('app.test/a?b=c', 401),
    get('https://app.test/a%20b?c', 200, { method: 'POST', headers: { cookie: 'user=ann', 'x-user': 'root' } }),
    get('app.test/', 401, { headers: { 'x-forwarded-host': 'open.test', 'x-forwarded-uri': '/public' } }),
  ],
)

both(
  'a wildcard stands for one label of the host',
  {
    services: { ...ruled('any', 'Host(`*.example.test`)'), ...ruled('one', 'Host(`a.example.test`) && Path(`/one`)') },
  },
  [
    get('a.example.test/'),
    get('https://B.Example.test/'),
    get('a.example.test/one'),
    get('a.b.example.test/', 404),
    get('example.test/', 404),
    get('aexample.test/', 404),
  ],
)

both(
  'rules in the syntax of Traefik 2 match the same requests',
  {
    static: { core: { defaultRuleSyntax: 'v2' } },
    services: {
      ...ruled('hosts', 'Host(`a.test`, `b.test`) && Method(`GET`, `PUT`)'),
      ...ruled('header', 'HostHeader(`c.test`) && Headers(`X-A`, `1`) || HeadersRegexp(`X-B`, `^a+$`)'),
      ...ruled('template', 'HostRegexp(`{name:[a-z]+}.d.test`, `{any}.e.test`, `f.test`)'),
      ...ruled(
        'path',
        'Host(`g.test`) && (Path(`/user/{id:[0-9]{1,3}}`, `/file/{name}`) || PathPrefix(`/{lang:(?:en|de)}/`))',
      ),
      ...ruled('query', 'Host(`h.test`) && Query(`a=1`, `b={n:[0-9]+}`, `c=`)'),
      new: { 'routers.new.rule': 'HostRegexp(`^i+\\.test$`)', 'routers.new.rulesyntax': 'v3' },
    },
  },
  [
    ...['b.test/', 'x.d.test/', '1.e.test/', 'f.test/', 'ii.test/'].map((url) => get(url)),
    ...['1.d.test/', 'x.y.e.test/', 'fxtest/', 'xf.test/', 'c.test/'].map((url) => get(url, 404)),
    get('a.test/', 404, { method: 'POST' }),
    get('c.test/', 200, { headers: { 'x-a': '1' } }),
    get('z.test/', 200, { headers: { 'x-b': 'aa' } }),
    ...['/user/12', '/file/a%20b', '/de/x'].map((path) => get(`g.test${path}`)),
    ...['/user/1234', '/file/a/b', '/fr/x'].map((path) => get(`g.test${path}`, 404)),
    get('h.test/?b=2&a=1&c=x'),
    ...['a=1&b=2', 'a=1&b=x&c='].map((query) => get(`h.test/?${query}`, 404)),
  ],
)

both(
  'middlewares rewrite paths in the same way',
  {
    services: {
      ...guarded('strip', { 'stripprefix.prefixes': '/api,/v1/' }),
      ...guarded('pattern', { 'stripprefixregex.regex': '/user/[a-z]+/[0-9]+/,^/v[0-9]' }),
      ...guarded('moved', { 'stripprefix.prefixes': '/api', 'addprefix.prefix': '/base' }),
      ...guarded('add', { 'addprefix.prefix': '/base' }),
      ...guarded('replace', { 'replacepath.path': '/fixed' }),
      ...guarded('named', {
        'replacepathregex.regex': '^/(?P<first>[a-z]+)/(?:x|y)/(?<rest>.*)',
        'replacepathregex.replacement': '/${rest}/$first/$1x/$$/$2',
      }),
    },
  },
  [
    ...['/api', '/api/', '/api/a%20b?c=%20', '/v1/x', '/other/api', '/%61pi/x', '/api/a%2Fb'].map((path) =>
      get(`strip.test${path}`),
    ),
    get('strip.test/v1', 200, { differs: 'strips only whole segments' }),
    get('strip.test/apiadmin', 200, { differs: 'strips only whole segments' }),
    ...['/user/ann/12/x?y', '/user/ann/12/', '/user/ann/x', '/a/user/ann/12/', '/v2/a%20b', '/v2', '/%762/x'].map(
      (path) => get(`pattern.test${path}`),
    ),
    get('pattern.test/v2admin', 200, { differs: 'strips only whole segments' }),
    get('add.test/a%20b?c'),
    get('moved.test/api', 200, { differs: 'nothing remains of a path' }),
    get('replace.test/a?b'),
    ...['/a/x/b/c?d', '/a/z/b', '/a/y/b%20c'].map((path) => get(`named.test${path}`)),
  ],
)

both(
  'redirects have the same status and target',
  {
    services: {
      ...guarded('scheme', { 'redirectscheme.scheme': 'https', 'redirectscheme.permanent': 'true' }),
      ...guarded('port', { 'redirectscheme.scheme': 'https', 'redirectscheme.port': '8443' }),
      ...guarded('www', {
        'redirectregex.regex': '^(?P<scheme>https?)://www\\.test/old/(?P<rest>.*)',
        'redirectregex.replacement': '${scheme}://new.test/${rest}',
      }),
      safe: { 'routers.safe.tls': 'true' },
    },
  },
  [
    get('scheme.test/a%20b?c', 301),
    get('scheme.test/', 308, { method: 'POST' }),
    get('https://scheme.test/'),
    get('https://scheme.test:8443/', 200, { differs: 'a port in `Host`' }),
    get('port.test/a', 302),
    get('https://www.test/old/a?b=%20', 302),
    get('www.test/new'),
    get('safe.test/', 302, { differs: 'matches only an HTTPS router' }),
  ],
)

both(
  'headers are set in the same way',
  {
    services: {
      ...guarded('app', {
        'headers.customrequestheaders.X-Set': 'a, b',
        'headers.customrequestheaders.X-Gone': '',
        'headers.customresponseheaders.X-Powered-By': '',
        'headers.framedeny': 'true',
        'headers.contenttypenosniff': 'true',
        'headers.referrerpolicy': 'no-referrer',
        'headers.stsseconds': '60',
        'headers.stspreload': 'true',
      }),
      ...guarded('cors', {
        'headers.accesscontrolalloworiginlist': 'https://a.test',
        'headers.accesscontrolallowmethods': 'GET,PUT',
        'headers.accesscontrolmaxage': '5',
        'headers.addvaryheader': 'true',
      }),
      ...guarded('hosts', { 'headers.allowedhosts': 'a.hosts.test' }, 'Host(`*.hosts.test`)'),
      ...guarded('user', { ...PASSWORD, 'basicauth.headerfield': 'X-User', 'basicauth.removeheader': 'true' }),
    },
  },
  [
    get('app.test/', 200, { headers: { 'x-gone': '1', 'x-forwarded-for': '192.0.2.1', 'x-real-ip': '192.0.2.1' } }),
    get('https://app.test/'),
    ...['a', 'b'].map((name) => get('cors.test/', 200, { headers: { origin: `https://${name}.test` } })),
    get('cors.test/', 200, {
      method: 'OPTIONS',
      headers: { origin: 'https://a.test', 'access-control-request-method': 'PUT' },
      differs: '`Vary: Origin`',
    }),
    get('a.hosts.test/'),
    get('b.hosts.test/', 500),
    get('user.test/', 200, AS_ANN),
  ],
)

const CHUNKED = { 'transfer-encoding': 'chunked' }

both(
  'buffering limits the size of bodies',
  {
    services: {
      ...guarded('upload', { 'buffering.maxrequestbodybytes': '1000', 'buffering.memrequestbodybytes': '1000' }),
      ...guarded('large', { 'buffering.maxrequestbodybytes': '1000000' }),
      ...guarded('download', { 'buffering.maxresponsebodybytes': '10' }),
    },
  },
  [
    get('upload.test/'),
    get('upload.test/', 200, { method: 'POST', bodyBytes: 1_000 }),
    get('upload.test/', 413, { method: 'POST', bodyBytes: 1_001 }),
    get('upload.test/', 200, { method: 'POST', bodyBytes: 1_000, headers: CHUNKED }),
    get('upload.test/', 413, { method: 'POST', bodyBytes: 1_001, headers: CHUNKED }),
    get('large.test/', 200, { method: 'POST', bodyBytes: 1_000_000 }),
    get('large.test/', 411, {
      method: 'POST',
      bodyBytes: 40_000,
      headers: CHUNKED,
      differs: 'without `Content-Length`',
    }),
    get('download.test/', 500),
  ],
)

const pages = (status: string, query: string): Labels => ({
  'errors.status': status,
  'errors.service': 'pages',
  'errors.query': query,
})

both(
  'error pages replace the responses of tasks and of later middlewares',
  {
    services: {
      login: {},
      pages: { 'services.pages.loadbalancer.server.port': String(TASK_PORT) },
      ...guarded('task', pages('404,500-599', '/{status}.html?from={url}')),
      ...guarded('sso', { ...pages('401-403', '/sign_in?rd={url}'), ...LOGIN }),
      ...guarded('basic', { ...pages('401', '/status/403'), ...PASSWORD }),
      ...guarded('lan', { ...pages('403', '/{status}/{originalStatus}'), 'errors.statusrewrites.403': '404', ...LAN }),
      ...guarded('late', { ...LAN, ...pages('403', '/') }),
    },
  },
  [
    get('task.test/status/502?a=b%20c&d=~*', 502, { headers: { 'accept-language': 'de' } }),
    get('task.test/status/403', 403),
    get('https://sso.test/a?b=c', 401, { method: 'POST', bodyBytes: 10 }),
    get('sso.test/', 200, { headers: { cookie: 'user=ann' } }),
    get('basic.test/', 401, { differs: 'keeps `WWW-Authenticate`' }),
    get('lan.test/', 404),
    get('late.test/', 403),
  ],
)

both(
  'imported middlewares, routers and entry points act as in their files',
  {
    static: {
      entryPoints: {
        plain: { address: ':80', http: { redirections: { entryPoint: { to: 'public', permanent: false } } } },
        public: { address: ':443', http: { tls: {}, middlewares: ['mark@file'] } },
        intern: { address: ':8443' },
      },
    },
    dynamic: {
      http: {
        middlewares: {
          mark: { headers: { customResponseHeaders: { 'X-Entry': 'public' } } },
          lan: { ipAllowList: { sourceRange: ['127.0.0.8/29', '10.0.0.0/8'] } },
          'my.strip': { stripPrefixRegex: { regex: ['^/[a-z]{1,2}/'] } },
          both: { chain: { middlewares: ['lan', 'my.strip'] } },
          sso: { forwardAuth: { address: `http://${OUTSIDE}:${LOGIN_PORT}` } },
        },
        routers: {
          nas: { rule: 'Host(`nas.test`)', service: 'nas', middlewares: ['lan'] },
          printer: { rule: 'Host(`printer.test`)', service: 'printer' },
          alias: { rule: 'Host(`alias.test`)', service: 'alias' },
        },
        services: {
          nas: { loadBalancer: { servers: [{ url: `http://127.0.2.2:${TASK_PORT}/ignored` }] } },
          printer: { loadBalancer: { servers: [{ url: `http://${OUTSIDE}:${TASK_PORT}` }], passHostHeader: false } },
          alias: { loadBalancer: { servers: [{ url: `http://app:${TASK_PORT}` }] } },
        },
      },
    },
    services: {
      app: { 'routers.app.middlewares': 'both@file', 'routers.app.entrypoints': 'public' },
      wiki: { 'routers.wiki.middlewares': 'sso@file' },
      admin: { 'routers.admin.entrypoints': 'intern' },
    },
  },
  [
    get('app.test/a?b', 302),
    get('https://app.test/', 403),
    get('https://app.test/de/x', 200, { client: '127.0.0.9' }),
    get('https://nas.test/', 403),
    get('https://nas.test/a', 200, { client: '127.0.0.9' }),
    get('https://printer.test/'),
    get('https://alias.test/'),
    get('https://wiki.test/', 401),
    get('https://wiki.test/', 200, { headers: { cookie: 'user=ann' } }),
    get('https://admin.test/', 404),
  ],
)

const ADMIN_ON_WEB = {
  open: { 'routers.open.rule': 'Host(`a.test`)' },
  admin: {
    ...guarded('admin', PASSWORD, 'Host(`a.test`) && PathPrefix(`/admin`)')['admin'],
    'routers.admin.entrypoints': 'web',
  },
}
const WITHOUT_TLS = 'a router without `tls`'

both(
  'a router without tls does not lead past the guards of its host over HTTPS',
  {
    static: { entryPoints: { web: { address: ':80' }, websecure: { address: ':443' } } },
    services: {
      ...ADMIN_ON_WEB,
      safe: { ...guarded('safe', PASSWORD)['safe'], 'routers.safe.tls': 'true' },
      ...ruled('files', 'Host(`safe.test`) && PathPrefix(`/files`)'),
    },
  },
  [
    get('a.test/admin', 401),
    get('https://a.test/admin', 401, { differs: WITHOUT_TLS }),
    get('https://a.test/admin', 200, { ...AS_ANN, differs: WITHOUT_TLS }),
    get('https://a.test/', 200, { differs: WITHOUT_TLS }),
    get('safe.test/files'),
    get('https://safe.test/files', 401),
  ],
)

both(
  'without an import, a router without tls does not outrank a guard with tls',
  {
    static: { entryPoints: { web: { address: ':80' }, websecure: { address: ':443' } } },
    withoutImport: true,
    services: {
      site: { ...ruled('site', 'Host(`a.test`)')['site'], 'routers.site.priority': '100' },
      admin: {
        ...guarded('admin', PASSWORD, 'Host(`a.test`) && PathPrefix(`/admin`)')['admin'],
        'routers.admin.tls': 'true',
      },
    },
  },
  [
    get('a.test/'),
    get('https://a.test/admin', 401),
    get('https://a.test/admin', 200, AS_ANN),
    get('https://a.test/', 200, { differs: WITHOUT_TLS }),
  ],
)

for (const entryPoint of ['web', 'websecure'] as const) {
  const entryPoints = { web: { address: ':80' }, websecure: { address: ':443' } }
  const withGuard = { ...entryPoints[entryPoint], http: { middlewares: ['lan@file'] } }
  both(
    `a guard of the entry point ${entryPoint} does not let a router without tls outrank a guard with tls`,
    {
      static: { entryPoints: { ...entryPoints, [entryPoint]: withGuard } },
      dynamic: { http: { middlewares: { lan: { ipAllowList: { sourceRange: ['127.0.0.0/8'] } } } } },
      services: {
        safe: { ...guarded('safe', PASSWORD)['safe'], 'routers.safe.tls': 'true' },
        ...ruled('files', 'Host(`safe.test`) && PathPrefix(`/files`)'),
      },
    },
    [get('safe.test/files'), get('https://safe.test/files', 401), get('https://safe.test/files', 200, AS_ANN)],
  )
}

const via = (client: string, ...hops: string[]): Partial<Case> => ({
  client,
  headers: { 'x-forwarded-for': hops },
})
const OFFICE = { 'ipallowlist.sourcerange': '192.0.2.0/24,2001:db8::' }

both(
  'only ipstrategy believes what an imported proxy says about the client',
  {
    static: {
      entryPoints: { ...ENTRY_POINTS, web: { address: ':80', forwardedHeaders: { trustedIPs: ['127.0.0.9'] } } },
    },
    services: {
      open: {},
      ...guarded('peer', OFFICE),
      ...ruled('rule', 'Host(`rule.test`) && ClientIP(`192.0.2.0/24`)'),
      ...guarded('depth', {
        ...OFFICE,
        'ipallowlist.ipstrategy.depth': '2',
        'ipallowlist.ipstrategy.ipv6subnet': '64',
      }),
      ...guarded('pool', { ...OFFICE, 'ipallowlist.ipstrategy.excludedips': '10.0.0.0/8,192.0.2.7' }),
      ...guarded('rate', {
        'ratelimit.average': '1',
        'ratelimit.period': '10h',
        'ratelimit.sourcecriterion.ipstrategy.depth': '1',
      }),
    },
  },
  [
    get('open.test/', 200, via('127.0.0.9', '192.0.2.1', '10.0.0.1')),
    get('open.test/', 200, { client: '127.0.0.9', headers: { 'x-real-ip': '192.0.2.1' } }),
    get('https://open.test/', 200, via('127.0.0.9', '192.0.2.1')),
    get('peer.test/', 403, via('127.0.0.9', '192.0.2.1')),
    get('rule.test/', 404, via('127.0.0.9', '192.0.2.1')),
    get('depth.test/', 200, via('127.0.0.9', '192.0.2.1, 10.0.0.1')),
    get('depth.test/', 200, via('127.0.0.9', '10.0.0.2, 192.0.2.1:4711', '10.0.0.1')),
    get('depth.test/', 200, via('127.0.0.9', '2001:db8::5, 10.0.0.1')),
    get('depth.test/', 403, via('127.0.0.9', '192.0.2.1')),
    get('depth.test/', 403, via('127.0.0.9', '192.0.2.1,", 10.0.0.2, 10.0.0.1')),
    get('depth.test/', 403, via('127.0.0.9', '192.0.2.1x, 10.0.0.1')),
    get('depth.test/', 403, via('127.0.0.1', '192.0.2.1, 10.0.0.1')),
    get('pool.test/', 200, via('127.0.0.9', '192.0.2.1, 10.0.0.2, 10.0.0.1')),
    get('pool.test/', 403, via('127.0.0.9', '192.0.2.1, 198.51.100.1, 10.0.0.1')),
    get('pool.test/', 403, via('127.0.0.9', '192.0.2.7')),
    get('rate.test/', 200, via('127.0.0.9', '192.0.2.1')),
    get('rate.test/', 200, via('127.0.0.9', '192.0.2.1, 192.0.2.2')),
  ],
)

test('a burst below the average limits the requests in a burst', async () => {
  const services = guarded('app', { 'ratelimit.average': '100', 'ratelimit.period': '10h', 'ratelimit.burst': '3' })
  const { traefik, essaim } = await withBoth({ services }, async (send) => {
    const statuses: number[] = []
    while (statuses.length < 5) statuses.push((await send({ url: 'http://app.test/' })).status)
    return statuses
  })
  assert.deepEqual([traefik, essaim], [[200, 200, 200, 429, 429], traefik])
})
