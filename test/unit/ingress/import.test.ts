/** From Traefik's files to routes. test/traefik compares their effect with a real Traefik. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { HttpService } from '../../../proto/gen/dispatcher.ts'
import { readTraefikFiles } from '../../../src/cli/traefik-files.ts'
import { addImport, importedItems, importedService, linkRoutes } from '../../../src/shared/http-routes/index.ts'
import { settingsOf, sourcesOfServices, type Labels, type Route } from '../../../src/shared/http-routes/index.ts'

const directory = mkdtempSync(join(tmpdir(), 'import-'))
after(() => rmSync(directory, { recursive: true }))

function read(text: string, name = 'traefik.yml'): Labels {
  writeFileSync(join(directory, name), text)
  return readTraefikFiles([join(directory, name)], { TRUSTED: '192.0.2.0/24' })
}

const imported = (yaml: string): HttpService => importedService(addImport({}, read(yaml)).labels)

/** The keys of `labels` follow `traefik.`. */
function service(name: string, labels: Labels): HttpService {
  const full = Object.entries(labels).map(([key, value]) => [`traefik.${key}`, value] as const)
  return HttpService.create({ id: name, name, labels: Object.fromEntries(full), ports: [80] })
}

const app = (labels: Labels = {}): HttpService =>
  service('app', { 'http.routers.app.rule': 'Host(`a.test`)', ...labels })
const routesOf = (...services: HttpService[]): readonly Route[] => linkRoutes(sourcesOfServices(services))

/** Describes each route as `schemes: middlewares`, or as `schemes: 503`. */
const summary = (...services: HttpService[]): readonly string[] =>
  routesOf(...services).map(({ router, middlewares, problem }) =>
    `${router.schemes.join()}: ${problem === '' ? middlewares.map(({ kind }) => kind).join() : 503}`.trim(),
  )

const LAN = 'http: { middlewares: { lan: { ipAllowList: { sourceRange: [10.0.0.0/8] } } } }\n'

test('stack files are merged before their Traefik service is read', () => {
  const base = join(directory, 'base.yml')
  const production = join(directory, 'production.yml')
  writeFileSync(base, 'services: { proxy: { image: traefik, command: --entrypoints.web.address=:8000 } }')
  writeFileSync(production, 'services: { proxy: { command: --entrypoints.web.address=:80 } }')
  assert.deepEqual(readTraefikFiles([base, production], {}), { 'entrypoints.web.address': ':80' })
})

test('YAML, TOML, flags and variables give the same import', () => {
  const expected = {
    'entrypoints.web.address': ':80',
    'entrypoints.web.forwardedheaders.trustedips': '192.0.2.0/24,::1',
    'entrypoints.web.http.tls': 'true',
  }
  const stack = (lines: string): string =>
    `services:\n  db: { image: postgres }\n  proxy:\n    image: traefik:v3.7\n${lines}`
  const forms = [
    read(
      'entryPoints: { web: { address: ":80", forwardedHeaders: { trustedIPs: [192.0.2.0/24, "::1"] }, http: { tls: {} } } }',
    ),
    read(
      '[entryPoints.web]\naddress = ":80"\nforwardedHeaders.trustedIPs = ["192.0.2.0/24", "::1"]\n[entryPoints.web.http.tls]',
      'a.toml',
    ),
    read(
      stack(
        '    command: --entryPoints.web.http.tls --entrypoints.web.address :80 --entrypoints.web.forwardedHeaders.trustedIPs=${TRUSTED} --entrypoints.web.forwardedHeaders.trustedIPs=::1',
      ),
    ),
    read(
      stack(
        '    environment:\n      - TZ=UTC\n      - TRAEFIK_ENTRYPOINTS_WEB_ADDRESS=:80\n      - TRAEFIK_ENTRYPOINTS_WEB_HTTP_TLS=true\n      - TRAEFIK_ENTRYPOINTS_WEB_FORWARDEDHEADERS_TRUSTEDIPS=192.0.2.0/24,::1',
      ),
    ),
  ]
  for (const form of forms) assert.deepEqual(form, expected)
})

test("the middlewares in the labels of Traefik's service outlive it, and its image sets the rule syntax", () => {
  const values = read(`services:
  traefik:
    image: traefik:v2.11
    deploy:
      labels:
        traefik.http.routers.dashboard.service: api@internal
        traefik.http.middlewares.secure.redirectscheme.scheme: https`)
  const file = importedService(addImport({}, values).labels)
  assert.deepEqual(summary(file, app({ 'http.routers.app.middlewares': 'secure@docker' })), [
    'http,https: redirectScheme',
  ])
  assert.equal(settingsOf([file]).ruleSyntax, 'v2')
})

test('a file that cannot be read with certainty is refused, and the error does not quote it', () => {
  const files = [
    'http:\n  middlewares:\n    a: { basicAuth: { users: [\'{{ env "USERS" }}\'] } }',
    'http: { middlewares: { a: { addPrefix: { prefix: /a } }, A: { addPrefix: { prefix: /b } } } }',
    'http: [password\nnext: line',
    '[entryPoints]',
    'services:\n  web: { image: nginx }',
  ]
  for (const text of files) assert.throws(() => read(text), { code: 'traefik-file', message: /^(?!.*password)/s }, text)
})

test('a second import replaces whole items of the same name, and keeps the others', () => {
  const first = addImport({}, read(`${LAN}entryPoints: { web: { address: ":80" } }`))
  const second = addImport(first.labels, read('http: { middlewares: { lan: { addPrefix: { prefix: /a } } } }'))
  assert.deepEqual(second.names, ['middleware/lan'])
  assert.deepEqual(second.labels, {
    'traefik.entrypoints.web.address': ':80',
    'traefik.http.middlewares.lan.addprefix.prefix': '/a',
  })
})

test('an import names what it leaves out, and does not store it', () => {
  const { labels, skipped } = addImport(
    {},
    read(
      'log: { level: INFO }\ncertificatesResolvers: { le: { acme: { eab: { hmacEncoded: secret } } } }\ntcp: { routers: { a: { rule: x } } }\ntracing: {}',
    ),
  )
  assert.deepEqual(labels, {})
  assert.deepEqual(
    skipped.map((text) => text.split(' ')[0]),
    ['certificatesresolvers', 'tcp', 'tracing'],
  )
})

test('the list of imported items has the problems and the options without effect', () => {
  const file = imported(`
entryPoints: { admin: { address: ":9000" }, web: { address: ":80", proxyProtocol: { insecure: true } } }
http:
  middlewares: { bouncer: { plugin: { crowdsec: { enabled: true } } }, my.gzip: { compress: {} } }
  routers: { nas: { rule: 'Host(\`nas.test\`)', service: nas, middlewares: [bouncer] } }
  services: { nas: { loadBalancer: { servers: [{ url: "http://192.0.2.1" }] } } }`)
  assert.deepEqual(
    importedItems([file]).map(({ name, problem, warnings }) => [name, problem !== '', warnings.length]),
    [
      ['entrypoint/admin', false, 1],
      ['entrypoint/web', false, 1],
      ['middleware/bouncer', true, 0],
      ['middleware/my.gzip', false, 0],
      ['router/nas', true, 0],
      ['service/nas', false, 0],
    ],
  )
})

test('an import is refused if one of its routers would lose its requests to another router', () => {
  for (const rule of ['rule: "Unknown(`a`)", ', ''])
    assert.throws(() => imported(`http: { routers: { a: { ${rule}service: a } } }`), { code: 'http-label' })
})

test('an import that is too large is refused', () => {
  const keys = Array.from({ length: 4_001 }, (_, at) => [`http.middlewares.m${at}.compress`, 'true'] as const)
  assert.throws(() => addImport({}, Object.fromEntries(keys)), { code: 'http-label' })
})

const entryPoints = (yaml: string): string => `${LAN}entryPoints: { ${yaml} }`
const GUARD = 'http: { middlewares: [lan@file] }'
const PUBLIC_ONLY = 'providers: { docker: { constraints: "Label(`traefik.tags`, `public`)" } }'
const MTLS = '{ clientAuth: { caFiles: [ca.pem], clientAuthType: RequireAndVerifyClientCert } }'

const CASES: readonly (readonly [name: string, yaml: string, labels: Labels, routes: readonly string[]])[] = [
  [
    'a name with @file means the imported middleware, even if the service has its own',
    LAN,
    { 'http.routers.app.middlewares': 'lan@file,lan', 'http.middlewares.lan.compress': 'true' },
    ['http,https: allowClients,compress'],
  ],
  [
    'the middlewares of an entry point guard only its scheme',
    entryPoints(`a: { address: ":443", ${GUARD} }, b: { address: ":80" }`),
    {},
    ['http:', 'https: allowClients'],
  ],
  [
    'a service cannot replace the middleware of an entry point',
    entryPoints('a: { address: ":443", http: { middlewares: [lan@docker] } }').replace('lan:', 'lan@docker:'),
    { 'http.routers.app.tls': 'true', 'http.middlewares.lan.compress': 'true' },
    ['https: allowClients'],
  ],
  [
    'a missing middleware of an entry point closes its routes',
    entryPoints('a: { address: ":443", http: { middlewares: [gone@file] } }, b: { address: ":80" }'),
    {},
    ['http:', 'https: 503'],
  ],
  [
    'an entry point that redirects serves no router',
    entryPoints('web: { address: ":80", http: { redirections: { entryPoint: { to: websecure } } } }'),
    {},
    ['https:'],
  ],
  [
    'an entry point has the scheme of its port, whatever its name',
    entryPoints('public: { address: ":443" }'),
    { 'http.routers.app.entrypoints': 'public' },
    ['https:'],
  ],
  [
    'an entry point with a usual name may have another port',
    entryPoints(`websecure: { address: ":8443", ${GUARD} }`),
    { 'http.routers.app.entrypoints': 'websecure' },
    ['https: allowClients'],
  ],
  [
    'a private entry point stays closed even with a usual name',
    entryPoints('public: { address: ":443" }, secure: { address: "10.0.0.1:443" }'),
    { 'http.routers.app.entrypoints': 'secure' },
    [':'],
  ],
  [
    'a guarded entry point that may be the public one closes the routes',
    entryPoints(`web: { address: ":80" }, main: { address: ":4443", ${GUARD} }`),
    {},
    ['http:', 'https: 503'],
  ],
  [
    'a router without entry points uses only the default ones',
    entryPoints('web: { address: ":80" }, lan: { address: ":81", asDefault: true }'),
    {},
    [':'],
  ],
  [
    'TLS options that ask for client certificates close the route',
    `tls: { options: { staff: ${MTLS} } }`,
    { 'http.routers.app.tls.options': 'staff@file' },
    ['https: 503'],
  ],
  [
    'default TLS options that ask for client certificates close HTTPS',
    `tls: { options: { default: ${MTLS} } }`,
    {},
    ['http:', 'https: 503'],
  ],
  ['unknown TLS options close the route', LAN, { 'http.routers.app.tls.options': 'staff@file' }, ['https: 503']],
  [
    'TLS options that only choose versions leave the route open',
    'tls: { options: { modern: { minVersion: VersionTLS13 } } }',
    { 'http.routers.app.tls.options': 'modern@file' },
    ['https:'],
  ],
  [
    'a router with a parent is closed, because the parent may guard it',
    LAN,
    { 'http.routers.app.parentrefs': 'login@file' },
    ['http,https: 503'],
  ],
  [
    'a service with middlewares of its own is closed',
    LAN,
    { 'http.services.app.middlewares': 'lan@file' },
    ['http,https: 503'],
  ],
  [
    'without traefik.enable a service has no routes, if Traefik did not expose it',
    'providers: { swarm: { exposedByDefault: false } }',
    {},
    [],
  ],
  [
    'a route from --route needs no traefik.enable',
    'providers: { swarm: { exposedByDefault: false } }',
    { 'http.routers.b-test-3f0a.rule': 'Host(`b.test`)' },
    ['http,https:', 'http,https:'],
  ],
  ["a service outside Traefik's constraints has no routes", PUBLIC_ONLY, { tags: 'intern' }, []],
  ["a service within Traefik's constraints has its routes", PUBLIC_ONLY, { tags: 'public' }, ['http,https:']],
  [
    'constraints that cannot be read close all routes',
    'providers: { swarm: { constraints: "!Label(`a`, `b`)" } }',
    {},
    ['http,https: 503'],
  ],
  [
    'anchors and merge keys of YAML are resolved',
    `${LAN}entryPoints: { a: &a { address: ":80", ${GUARD} }, b: { <<: *a, address: ":443" } }`,
    {},
    ['http,https: allowClients'],
  ],
]

for (const [name, yaml, labels, routes] of CASES)
  test(name, () => assert.deepEqual(summary(imported(yaml), app(labels)), routes))

test('the problem of a missing middleware from a file names the command that imports it', () => {
  assert.match(routesOf(app({ 'http.routers.app.middlewares': 'auth@file' }))[0]!.problem, /essaim http import/)
})

test('an imported URL leads to a server outside, or to the service that it names', () => {
  const to = (url: string): Route =>
    routesOf(
      imported(
        `http: { routers: { r: { rule: 'Path(\`/\`)', service: s } }, services: { s: { loadBalancer: { servers: [{ url: "${url}" }] } } } }`,
      ),
      app(),
    ).find(({ source }) => source.kind === 'file')!
  assert.deepEqual(to('https://nas.test').balancer?.servers, [{ host: 'nas.test', port: 443 }])
  assert.equal(to('https://nas.test').balancer?.transport.verifies, true)
  assert.deepEqual([to('http://app:81').targets[0]?.name, to('http://app:81').balancer?.port], ['app', 81])
  for (const url of ['http://unknown', 'http://user:password@nas.test', 'ftp://nas.test', 'http://nas.test:0'])
    assert.notEqual(to(url).problem, '', url)
})

test('an entry of a list in a file may contain a comma', () => {
  const file = imported("http: { middlewares: { m: { stripPrefixRegex: { regex: ['/a{1,2}', /b] } } } }")
  const [strip] = routesOf(file, app({ 'http.routers.app.middlewares': 'm@file' }))[0]!.middlewares
  assert.equal(strip?.kind === 'stripPattern' && strip.patterns.join(' '), '/a{1,2} /b')
})

const VERSION_1 = { 'frontend.rule': 'Host:old.test', port: '81' }

test('labels of Traefik 2 replace those of Traefik 1 on the same service', () => {
  const shapes = [
    [
      {
        ...VERSION_1,
        'http.routers.blog.rule': 'Host(`new.test`)',
        'http.services.blog.loadbalancer.server.port': '82',
      },
      'Host(`new.test`) 82',
    ],
    [{ ...VERSION_1, 'http.routers.blog.rule': 'Host(`new.test`)' }, 'Host(`new.test`) 81'],
    [{ ...VERSION_1, 'http.services.blog.loadbalancer.server.port': '82' }, 'Host(`old.test`) 82'],
  ] as const
  for (const [labels, expected] of shapes) {
    const routes = routesOf(service('app', labels))
    assert.deepEqual(
      routes.map(({ router, balancer }) => `${router.rule} ${balancer?.port}`),
      [expected],
    )
    assert.deepEqual(routes[0]!.source.declarations.warnings, [])
  }
})

test('an allowlist of Traefik 1 also guards a new router that has no middlewares', () => {
  const old = { ...VERSION_1, 'frontend.whitelist.sourcerange': '10.0.0.0/8', 'http.routers.blog.rule': 'Path(`/`)' }
  assert.deepEqual(summary(service('app', old)), ['http,https: allowClients'])
  const own = { 'http.routers.blog.middlewares': 'gzip', 'http.middlewares.gzip.compress': 'true' }
  assert.deepEqual(summary(service('app', { ...old, ...own })), ['http,https: compress'])
})

test('a scheme for which Traefik had no entry point does not lead past the guard of the other one', () => {
  const only = (address: string): HttpService =>
    imported(`${LAN}entryPoints: { main: { address: "${address}", http: { middlewares: [lan@file] } } }`)
  assert.deepEqual(summary(only(':443'), app()), ['https: allowClients'])
  assert.deepEqual(summary(only(':80'), app()), ['http: allowClients', 'https: 503'])
})

test("a typing error in the name of a router's middlewares or entry point does not open its path", () => {
  const admin = 'http.routers.admin'
  const guard = {
    [`${admin}.rule`]: 'Host(`a.test`) && Path(`/admin`)',
    'http.middlewares.lan.ipallowlist.sourcerange': '10.0.0.0/8',
  }
  const after = (labels: Labels): readonly string[] => summary(app({ ...guard, ...labels }))
  assert.deepEqual(after({ 'http.router.admin.middlewares': 'lan' }), ['http,https: 503', 'http,https: 503'])
  assert.deepEqual(after({ [`${admin}.middlewares`]: 'lan', [`${admin}.entrypoints`]: 'websecur' }), [
    'http,https: 503',
    'http,https:',
  ])
  assert.deepEqual(after({ [`${admin}.middleware`]: 'lan', [`${admin}.rule`]: 'Pat(`/admin`)' }), ['http,https: 503'])
})
