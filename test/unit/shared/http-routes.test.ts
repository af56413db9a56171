/** Labels, rules and the route table. test/integration/ingress has their effect in the real proxy. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { HttpService } from '../../../proto/gen/dispatcher.ts'
import { matchingRules, routeTable } from '../../../src/ingress/haproxy/matching.ts'
import { toProfile } from '../../../src/ingress/haproxy/profile.ts'
import { percentile, RouteMeter } from '../../../src/ingress/meters.ts'
import {
  linkRoutes,
  loginMembers,
  toServiceMember,
  parseRoutes,
  parseRule,
  sourcesOfServices,
  warningsOf,
  type Labels,
} from '../../../src/shared/http-routes/index.ts'
import { parsePattern } from '../../../src/shared/http-routes/pattern.ts'

/** The keys of `labels` follow `traefik.`. */
function source(name: string, labels: Labels) {
  const full = Object.fromEntries(Object.entries(labels).map(([key, value]) => [`traefik.${key}`, value]))
  const stack = /^([^_]+)_/.exec(name)?.[1] ?? ''
  return sourcesOfServices([HttpService.create({ id: name, name, stack, labels: full, ports: [8_080, 80] })])[0]!
}

test('the normal form of a rule is true exactly when the rule is', async () => {
  interface Formula {
    readonly text: string
    holds(headers: readonly string[]): boolean
  }
  const { formula } = fc.letrec<{ formula: Formula }>((tie) => ({
    formula: fc.oneof(
      { maxDepth: 2 },
      fc
        .constantFrom('a', 'b', 'c')
        .map((name): Formula => ({ text: `Header(\`${name}\`, "1")`, holds: (set) => set.includes(name) })),
      tie('formula').map((a): Formula => ({ text: `!${a.text}`, holds: (set) => !a.holds(set) })),
      fc.tuple(tie('formula'), tie('formula'), tie('formula')).map(([a, b, c]): Formula => ({
        text: `(${a.text} || ${b.text} && !${c.text})`,
        holds: (set) => a.holds(set) || (b.holds(set) && !c.holds(set)),
      })),
    ),
  }))
  await fc.assert(
    fc.property(
      formula,
      fc.subarray(['a', 'b', 'c']),
      ({ text, holds }, set) =>
        parseRule(text).some((term) => term.every(({ name, negated }) => set.includes(name) !== negated)) ===
        holds(set),
    ),
  )
})

test('the longest prefix in the table is the matching route with the highest priority', async () => {
  const path = fc.stringMatching(/^\/[ab/]{0,3}$/).filter((text) => !text.includes('//'))
  const rule = fc.record({ path, isExact: fc.boolean(), priority: fc.integer({ min: 1, max: 99 }) })
  await fc.assert(
    fc.property(fc.uniqueArray(rule, { selector: ({ priority }) => priority }), path, (rules, asked) => {
      const sources = rules.map((each) =>
        source(`s${each.priority}`, {
          'http.routers.r.rule': `Host(\`h\`) && ${each.isExact ? 'Path' : 'PathPrefix'}(\`${each.path}\`)`,
          'http.routers.r.priority': String(each.priority),
        }),
      )
      const table = routeTable(linkRoutes(sources).map((route) => ({ route, backend: 'b' })))
      const longest =
        [...table.keys()]
          .filter((key) => `http:h:${asked}?`.startsWith(key))
          .sort()
          .at(-1) ?? ''
      const matching = rules.filter((each) => (each.isExact ? asked === each.path : asked.startsWith(each.path)))
      assert.equal(
        table.get(longest)?.split(':')[1] ?? '-Infinity',
        String(Math.max(...matching.map(({ priority }) => priority))),
      )
    }),
  )
})

test('a service gets a default router and its lowest port, unless it is disabled', () => {
  assert.partialDeepStrictEqual(linkRoutes([source('My_app', { enable: 'true' })]), [
    { router: { rule: 'Host(`my-app`)', schemes: ['http', 'https'] }, balancer: { port: 80 } },
  ])
  assert.deepEqual(linkRoutes([source('app', { enable: 'false', 'http.routers.a.rule': 'Host(`a`)' })]), [])
})

test('an international host name is matched as browsers send it', () => {
  const read = (host: string) => parseRule(`Host(\`${host}\`)`)[0]?.[0]?.value
  assert.equal(read('Bücher.test'), 'xn--bcher-kva.test')
  for (const host of ['bücher.test:80', 'me@bücher.test', 'bücher.test/a', 'ｅxample.test'])
    assert.throws(() => read(host), /is not a host name/)
})

test('labels of Traefik 1 are translated', () => {
  const labels = {
    port: '81',
    'frontend.rule': 'Host:a.org;PathPrefixStrip:/x',
    'frontend.whiteList.sourceRange': '::1',
  }
  assert.partialDeepStrictEqual(linkRoutes([source('app', labels)]), [
    {
      router: { rule: 'Host(`a.org`) && PathPrefix(`/x`)' },
      middlewares: [{ kind: 'allowClients' }, { kind: 'stripPrefix' }],
      balancer: { port: 81 },
    },
  ])
})

test('equal routes share their requests, and equal names alone do not', () => {
  const named = (name: string, host: string) =>
    source(name, { 'http.routers.web.rule': `Host(\`${host}\`)`, 'http.services.web.loadbalancer.server.port': '80' })
  const routes = linkRoutes([named('blue', 'a'), named('green', 'a'), named('other', 'b')])
  assert.deepEqual(
    routes.map(({ targets }) => targets.map(({ name }) => name).join()),
    ['blue,green', 'other'],
  )
})

const uses = { 'http.routers.a.middlewares': 'm' }
const WARNINGS: readonly (readonly [Labels, RegExp])[] = [
  [{ 'http.routers.a.rule': "Host('a')" }, /routers.a.rule is invalid: expected a value in backticks/],
  [{ 'http.routers.a.rule': 'Host(``)' }, /"" is not a host name/],
  [{ 'http.routers.a.rule': '('.repeat(5_000) }, /nested more than 32 times/],
  [{ 'http.routers.a.rule': Array(20).fill('Host(`a`,`b`)').join('&&') }, /too complex/],
  [{ 'http.routers.a.entrypoints': 'vpn' }, /names an entry point that does not exist; use http, web/],
  [{ 'http.routers.a.service': 'api@internal' }, /exists only in Traefik/],
  [{ 'http.services.a.loadbalancer.server.port': 'web' }, /port must be a whole number from 1 to 65535/],
  [{ port: '80', 'backend.healthcheck.path': '/', 'backend.healthcheck.interval': '99999h' }, /must be at most 24h/],
  [{ 'http.routers.a.rule': `${'Host(`a`,`b`)&&'.repeat(8)}PathRegexp("${'x'.repeat(999)}")` }, /rules are too large/],
  [{ 'http.routers.app.middlewares': 'auth', 'frontend.headers.frameDeny': 'true' }, /declares the middleware auth/],
  [{ 'http.routers.a.middleware': 'm' }, /router a serves no requests: .*a.middleware is not one of .*middlewares/],
  [{ ...uses, 'http.routers.b.rule': 'Host(`b`)' }, /router a has no rule and serves only the host app/],
  [uses, /router a serves no requests: no label declares the middleware m/],
  [{ ...uses, 'http.middlewares.m.chain.middlewares': 'm,m' }, /the chain m includes itself/],
  [{ ...uses, 'http.middlewares.m.basicauth.users': 'me:plain' }, /^(?!.*plain).*must be name:hash/],
  [{ ...uses, 'http.middlewares.m.retry.attempts': '9' }, /^label .*attempts is not supported and has no effect$/],
  [{ 'frontend.auth.digest.users': 'me:realm:hash' }, /serves no requests: .*digestauth is not one of/],
  [
    { 'frontend.auth.forward.address': 'http://login' },
    /serves no requests: no service or container is known as login/,
  ],
  [{ ...uses, 'http.middlewares.m.forwardauth.address': 'login:80' }, /address must be a URL/],
  [{ 'frontend.auth.forward.address': 'http://app', 'frontend.auth.forward.forwardBody': 'true' }, /serves no.*body/],
  [{ 'http.routers.a.middlewares': 'm,m,m', 'http.middlewares.m.inflightreq.amount': '9' }, /more than 2 middlewares/],
]
for (const [labels, expected] of WARNINGS) {
  test(`a warning says ${expected.source}`, () => {
    const app = source('app', labels)
    assert.match(warningsOf(app, linkRoutes([app])).join(), expected)
  })
}

test('a label with a misspelled prefix causes a warning', () => {
  const labels = { 'traefik.port': '80', 'treafik.http.routers.app.middlewares': 'password' }
  assert.match(parseRoutes('app', labels, []).warnings.join(), /label treafik.* has no effect/)
})

test('the order of two spellings of traefik.enable does not decide about the routes', () => {
  const pair = Object.entries({ 'traefik.enable': 'false', 'Traefik.enable': 'true' })
  for (const order of [pair, pair.toReversed()])
    assert.deepEqual(parseRoutes('app', Object.fromEntries(order), [80]).routers, [])
})

test('a pattern that can refuse requests sees only those for the wildcard of its rule', () => {
  const routes = linkRoutes([source('app', { 'http.routers.a.rule': 'HostRegexp(`slow`) && Host(`*.p.test`)' })])
  const rules = matchingRules(
    routes.map((route) => ({ route, backend: 'b' })),
    { scheme: 'https' },
  )
  const [wildcard = -1, pattern = -1] = [/unset-var.*test/, /slow/].map((text) =>
    rules.findIndex((rule) => text.test(rule)),
  )
  assert.ok(wildcard >= 0 && wildcard < pattern, rules.join('\n'))
})

test('a short name means the login service of the same stack, and any other needs its full name', () => {
  const loginOf = (host: string, ...others: string[]): string | undefined => {
    const app = source('a_app', { ...uses, 'http.middlewares.m.forwardauth.address': `http://${host}:9091/` })
    const routes = linkRoutes([app, ...others.map((name) => source(name, { port: '80' }))])
    return routes.find(({ balancer }) => balancer?.port === 9_091)?.source.name ?? warningsOf(app, routes).join()
  }
  assert.equal(loginOf('login', 'a_login', 'b_login', 'a_no_login', 'login'), 'a_login')
  assert.equal(loginOf('login', 'b_login', 'login'), 'login')
  assert.equal(loginOf('tasks.b_login', 'a_login', 'b_login'), 'b_login')
  assert.match(loginOf('login', 'b_login', 'a_no_login')!, /no service or container is known as login; .* full name/)
})

test('labels can put a service without labels behind the proxy only in their own stack', () => {
  const all = ['a_app', 'a_sso', 'b_sso', 'b_db'].map((name) => toServiceMember(name, name.charAt(0)))
  const names = loginMembers(['sso', 'b_db'], all[0]!, all).map(({ name }) => name)
  assert.deepEqual(names, ['a_sso'])
})

const PATTERNS: readonly (readonly [string, string | RegExp])[] = [
  [String.raw`^(?i)/(?P<id>\d{1,3}?|[^/]+)\.php$`, String.raw`^(?i)/(?P<id>\d{1,3}?|[^\/]+)\.php$`],
  [String.raw`[\w-.][:a:][]a-c[:digit:]-]`, String.raw`[\w\-\.][\:a\:][\]a-c[:digit:]\-]`],
  [String.raw`a{,2}é+\Q(.`, String.raw`a\{,2\}(?:é)+\(\.`],
  ['(a', /"\(" without/],
  ['a)|(b', /"\)" without/],
  ['[a', /"\[" without/],
  ['[z-a]', /range that ends before/],
  ['a**', /repetition of nothing/],
  ['a{1001}', /up to 1000/],
  ['((a{9}){99}){999}', /too large/],
  ['(?<a>)(?<a>)', /two groups named a/],
  ['('.repeat(99), /nested more than/],
  ...[String.raw`(a)\1`, '(*UTF)a', '(?R)', String.raw`\pL`, '[é]', '\\'].map(
    (text) => [text, /use RE2's syntax/] as const,
  ),
]
for (const [text, expected] of PATTERNS) {
  test(`the regular expression ${text.slice(0, 40)} is ${typeof expected === 'string' ? 'translated' : 'refused'}`, () => {
    if (typeof expected === 'string') assert.equal(parsePattern(text).source, expected)
    else assert.throws(() => parsePattern(text), expected)
  })
}

test('a rate limit allows the bursts and the average of its labels', () => {
  const windowOf = (options: Labels): unknown => {
    const labels = Object.entries(options).map(
      ([key, value]) => [`http.middlewares.m.ratelimit.${key}`, value] as const,
    )
    const [limit] = linkRoutes([source('app', { ...uses, ...Object.fromEntries(labels) })])[0]!.middlewares
    return limit?.kind === 'rateLimit' && [limit.requests, limit.windowMs]
  }
  assert.deepEqual(windowOf({ average: '100', burst: '50' }), [50, 500])
  assert.deepEqual(windowOf({ average: '100' }), [100, 1_000])
  assert.deepEqual(windowOf({ average: '6', period: '1m', burst: '12' }), [12, 120_000])
  assert.deepEqual(windowOf({ average: '1', period: '12h', burst: '1000' }), [2, 86_400_000])
  assert.equal(windowOf({ average: '0' }), false)
})

test('no value of a label throws, or adds a line to the configuration', async () => {
  const options = ['headers.customrequestheaders.x', 'addprefix.prefix', 'stripprefix.prefixes', 'redirectregex.regex']
  const keys = [
    ...options.map((key) => `middlewares.m.${key}`),
    'routers.a.rule',
    'services.a.loadbalancer.healthcheck.path',
  ]
  const value = fc.string({ unit: fc.constantFrom('/', '\n', '\0', "'", '`', 'a', 'Path(`/', '`)', '\ud800', '\\') })
  await fc.assert(
    fc.property(fc.constantFrom(...keys), value, (key, text) => {
      const routes = linkRoutes([source('app', { ...(key.startsWith('m') && uses), [`http.${key}`]: text })])
      const table = routeTable(routes.map((route) => ({ route, backend: 'b' })))
      assert.doesNotMatch([...table.keys(), ...routes.flatMap((route) => toProfile(route).lines)].join(), /\p{Cc}/u)
    }),
    { numRuns: 500 },
  )
})

test('sampled requests count with their weight, for one minute', () => {
  const meter = new RouteMeter()
  const request = { heldMs: 0, durationMs: 0, bytes: 0, client: '', server: '', method: '', url: '' }
  meter.record('r', { ...request, weight: 95, status: 200, latencyMs: 3 }, 0)
  meter.record('r', { ...request, weight: 5, status: 502, latencyMs: 1_234 }, 20_000)
  const { RequestsPerSecond, ErrorsPerSecond, Latencies } = meter.figures('r', 50_000)
  assert.deepEqual([RequestsPerSecond, ErrorsPerSecond], [2, 0.1])
  assert.deepEqual([percentile(Latencies, 0.5), percentile(Latencies, 0.99)], [3, 1_200])
  assert.equal(meter.figures('r', 90_000).RequestsPerSecond, 0)
})

test('labels that choose a network or one of several Traefiks cause no warning', () => {
  const keys = ['swarm.network', 'docker.network', 'docker.lbswarm', 'constraint', 'constraint-label', 'backend']
  const labels = Object.fromEntries(keys.map((key) => [key, 'public']))
  assert.deepEqual(source('app', { enable: 'true', ...labels }).declarations.warnings, [])
})

test('without an import, a guard for HTTP also gets HTTPS where a router without tls would pass by it', () => {
  const schemesOfGuard = (open: Labels, rule = 'Host(`a.test`) && PathPrefix(`/admin`)'): string => {
    const guard = { rule, entrypoints: 'web', middlewares: 'lan' }
    const labels = Object.entries({ guard, open: { rule: 'Host(`a.test`)', ...open } }).flatMap(([name, options]) =>
      Object.entries(options).map(([key, value]) => [`http.routers.${name}.${key}`, value] as const),
    )
    const app = source('app', { ...Object.fromEntries(labels), 'http.middlewares.lan.ipallowlist.sourcerange': '::1' })
    const guards = linkRoutes([app]).filter(({ router }) => router.name.startsWith('guard'))
    return guards.flatMap(({ router }) => router.schemes).join()
  }
  const exposing = [{}, { rule: 'PathPrefix(`/`)' }, { rule: 'Host(`*.test`)' }, { entrypoints: 'websecure' }]
  for (const open of exposing) assert.equal(schemesOfGuard(open), 'https,http', JSON.stringify(open))
  const harmless = [{ tls: 'true' }, { rule: 'Host(`b.test`)' }, { rule: 'Path(`/api`)' }, { middlewares: 'lan' }]
  for (const open of harmless) assert.equal(schemesOfGuard(open), 'http', JSON.stringify(open))
  assert.equal(schemesOfGuard({ entrypoints: 'websecure' }, 'Host(`a.test`)'), 'http')
})

test('a route from a wildcard grant never matches a host that another stack names, and keeps all others', async () => {
  const HOSTS = ['a.x.test', 'b.x.test', 'c.y.test', 'd.a.x.test']
  const rule = fc.subarray([...HOSTS, '*.x.test', '*.y.test', '*.a.x.test'], { minLength: 1, maxLength: 3 })
  const service = (stack: string, hosts: readonly string[], more: Partial<HttpService> = {}): HttpService => {
    const labels = { 'traefik.http.routers.r.rule': hosts.map((host) => `Host(\`${host}\`)`).join(' || ') }
    return { ...HttpService.create({ id: stack, name: `${stack}_web`, stack, labels, ports: [80] }), ...more }
  }
  const names = (hosts: readonly string[], host: string): boolean =>
    hosts.includes(host) || hosts.includes(host.replace(/^\w+/, '*'))
  await fc.assert(
    fc.property(rule, rule, fc.subarray(HOSTS), (own, others, granted) => {
      const shop = service('shop', own, { grants: { hosts: granted, stacks: ['shop'] } })
      const { router } = linkRoutes(sourcesOfServices([shop, service('bank', others)])).find(
        ({ id }) => id === 'shop_web/r',
      )!
      for (const host of HOSTS) {
        const matches = router.terms.some((term) =>
          term.every(
            ({ test, value, negated }) =>
              negated !== (test === 'equals' ? value === host : new RegExp(value).test(host)),
          ),
        )
        const isOwn = (own.includes(host) && granted.includes(host)) || (names(own, host) && !names(others, host))
        assert.equal(matches && router.schemes.length > 0, isOwn, host)
      }
    }),
  )
})

test('without an import, an open router without tls leaves HTTPS to a protected router with tls', () => {
  const labels = {
    'http.routers.a.rule': 'Host(`a.test`)',
    'http.routers.a.middlewares': 'secure',
    'http.routers.b.rule': 'Host(`a.test`)',
    'http.routers.b.tls': 'true',
    'http.routers.b.middlewares': 'lan',
    'http.routers.c.rule': 'Host(`a.test`) && Path(`/health`)',
    'http.routers.d.rule': 'Host(`a.test`) && Path(`/public`)',
    'http.routers.d.entrypoints': 'websecure',
    'http.middlewares.secure.redirectscheme.scheme': 'https',
    'http.middlewares.lan.ipallowlist.sourcerange': '10.0.0.0/8',
  }
  assert.deepEqual(
    linkRoutes([source('web', labels)]).map(
      ({ router }) => `${router.name} ${router.schemes.join()} ${router.priority}`,
    ),
    ['a http 14', 'b https 14', 'c http 33', 'c.https https 13', 'd https 33'],
  )
})
