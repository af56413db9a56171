/** Generated routers and requests. `ROUNDS` and `SEED` come from scripts/test-traefik.sh. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import type { Labels } from '../../src/shared/http-routes/index.ts'
import { startApplication } from '../integration/ingress/application.ts'
import { compare, differences, type Outcome, type Request } from './proxies.ts'

const ROUNDS = Number(process.env['ROUNDS'] ?? 10)
const SEED = Number(process.env['SEED'] ?? 1)
const ROUTERS = 25
const REQUESTS = 200

await startApplication()

const one = fc.constantFrom
const call = (name: string, ...values: readonly fc.Arbitrary<string>[]): fc.Arbitrary<string> =>
  fc.tuple(...values).map((texts) => `${name}(${texts.map((text) => `\`${text}\``).join(', ')})`)

const HOSTS = ['a.test', 'b.test', 'x.a.test', 'y.x.a.test', 'c1.test']
const SEGMENTS = ['api', 'admin', 'v1', '12', 'a b', 'é', 'x.php']
const host = one(...HOSTS)
const path = fc.array(one(...SEGMENTS), { maxLength: 2 }).map((segments) => `/${segments.join('/')}`)
const method = one('GET', 'POST', 'PUT', 'DELETE')
const name = one('k', 'mode')
const value = one('1', 'on', 'a b', 'é')
const header = one('X-A', 'x-b')
const headerValue = one('1', 'on', 'a, b')
const client = call('ClientIP', one('127.0.0.1', '127.0.0.8/29', '10.0.0.0/8'))

const SYNTAXES = {
  v3: {
    host: fc.oneof(
      { weight: 4, arbitrary: call('Host', one(...HOSTS, 'A.Test', '*.a.test', '*.test')) },
      call('HostRegexp', one('^.+\\.a\\.test$', '^[a-c]\\d?\\.test$', 'x')),
    ),
    other: fc.oneof(
      call('Path', path),
      { weight: 3, arbitrary: call('PathPrefix', path) },
      call('PathRegexp', one('\\.php$', '^/(api|v1)/', '^/[0-9]+$', 'a b', '^/é', '(?i)^/ADMIN', '^/[^/]+/[^/]+$')),
      call('Method', method),
      call('Header', header, headerValue),
      call('HeaderRegexp', header, one('^o', '\\d', ', ')),
      call('Query', name, value),
      call('QueryRegexp', name, one('^o', '\\d', ' ')),
      client,
    ),
  },
  v2: {
    host: fc.oneof(
      call('Host', host),
      call('Host', host, host),
      call('HostRegexp', one('{name}.a.test', '{any:.+}.test', '{c:[a-c][0-9]?}.test', 'b.test')),
    ),
    other: fc.oneof(
      call('Path', path, path),
      call('PathPrefix', path),
      call('Path', one('/{name}', '/api/{id:[0-9]+}')),
      call('PathPrefix', one('/{version:v[0-9]}', '/{first}/admin')),
      call('Method', method, method),
      call('Headers', header, headerValue),
      call('HeadersRegexp', header, one('^o', '\\d')),
      call('Query', one('k=1', 'mode=on', 'k={n:[0-9]+}')),
      call('Query', one('k=1'), one('mode=on', 'mode=')),
      client,
    ),
  },
}

function rule({ host, other }: (typeof SYNTAXES)['v3']): fc.Arbitrary<string> {
  const { formula } = fc.letrec<{ formula: string }>((tie) => ({
    formula: fc.oneof(
      { maxDepth: 2 },
      { weight: 3, arbitrary: other },
      tie('formula').map((text) => `!(${text})`),
      fc.tuple(tie('formula'), one('&&', '||'), tie('formula')).map((parts) => `(${parts.join(' ')})`),
    ),
  }))
  const both = fc.tuple(host, formula).map((parts) => parts.join(' && '))
  return fc.oneof(
    host,
    { weight: 8, arbitrary: both },
    fc.tuple(both, both).map((parts) => parts.join(' || ')),
  )
}

const MIDDLEWARES: readonly Labels[] = [
  { 'addprefix.prefix': '/base' },
  { 'stripprefix.prefixes': '/api,/v1' },
  { 'stripprefixregex.regex': '^/[0-9]+/,/admin/[a-z0-9]+/' },
  { 'replacepath.path': '/fixed' },
  { 'replacepathregex.regex': '^/(?P<first>api|v1)/(.*)', 'replacepathregex.replacement': '/$2/${first}' },
  {
    'redirectregex.regex': '^https?://([^/]+)/admin/(?P<rest>.*)',
    'redirectregex.replacement': 'https://$1/new/${rest}',
  },
  { 'redirectscheme.scheme': 'https', 'redirectscheme.permanent': 'true' },
  { 'ipallowlist.sourcerange': '127.0.0.8/29' },
  { 'headers.customrequestheaders.X-A': 'set', 'headers.customresponseheaders.X-Powered-By': '' },
  { 'headers.customresponseheaders.X-C': '100%', 'headers.stsseconds': '5' },
  { 'buffering.maxrequestbodybytes': '10' },
]

const router = one('v3' as const, 'v3' as const, 'v2' as const).chain((syntax) =>
  fc.record({
    syntax: one(syntax),
    rule: rule(SYNTAXES[syntax]),
    middlewares: fc.shuffledSubarray([...MIDDLEWARES], { maxLength: 3 }),
    hasPriority: fc.boolean(),
  }),
)

/** Returns the services of a round. No two routers have the same priority, because Traefik would choose either. */
async function generateServices(seed: number): Promise<Record<string, Labels>> {
  const taken = new Set<number>()
  const routers = await fc.sample(router, { seed, numRuns: ROUTERS })
  const services = routers.map(({ syntax, rule, middlewares, hasPriority }, at) => {
    const length = Buffer.byteLength(rule)
    let priority = hasPriority ? 1 + ((at * 37) % 100) : length
    while (taken.has(priority)) priority += 1
    taken.add(priority)
    const options = middlewares.flatMap((labels, position) =>
      Object.entries(labels).map(([key, text]) => [`middlewares.r${at}m${position}.${key}`, text] as const),
    )
    const labels = {
      [`routers.r${at}.rule`]: rule,
      [`routers.r${at}.rulesyntax`]: syntax,
      ...(priority !== length && { [`routers.r${at}.priority`]: String(priority) }),
      ...(middlewares.length > 0 && {
        [`routers.r${at}.middlewares`]: middlewares.map((_, position) => `r${at}m${position}`).join(),
      }),
    }
    return [`r${at}`, { ...labels, ...Object.fromEntries(options) }] as const
  })
  return Object.fromEntries(services)
}

/** Returns one of the ways in which a client may encode the text. */
const spelled = (text: string): fc.Arbitrary<string> =>
  fc.oneof(
    { weight: 5, arbitrary: one(encodeURI(text)) },
    one(
      encodeURIComponent(text),
      encodeURI(text).replace(/^\w/, (letter) => `%${letter.charCodeAt(0).toString(16)}`),
    ),
  )

const segment = fc.oneof(
  { weight: 30, arbitrary: one(...SEGMENTS, 'a+b', 'a:b').chain(spelled) },
  one('', '.', '..', 'a%2Fb', 'api;x', 'ADMIN'),
)
const parameter = fc.tuple(name.chain(spelled), value.chain(spelled)).map((parts) => parts.join('='))
const request: fc.Arbitrary<Request> = fc
  .record({
    scheme: one('http', 'https'),
    hasPort: one(false, false, false, true),
    host: one(...HOSTS, 'B.test', 'other.example'),
    segments: fc.array(segment, { maxLength: 3 }),
    end: one('', '', '/'),
    query: fc.array(parameter, { maxLength: 2 }),
    method,
    headers: fc.dictionary(header, headerValue),
    client: one('127.0.0.1', '127.0.0.9'),
    bodyBytes: one(0, 10, 11),
  })
  .map(({ scheme, host, hasPort, segments, end, query, bodyBytes, ...rest }) => ({
    ...rest,
    ...(/^P/.test(rest.method) && { bodyBytes }),
    url: `${scheme}://${host}${hasPort ? `:${scheme === 'http' ? 80 : 443}` : ''}/${segments.join('/')}${segments.length > 0 ? end : ''}${query.length > 0 ? '?' : ''}${query.join('&')}`,
  }))

/** Returns the outcome with the paths in the form to which Traefik changes them (RFC 3986, section 6.2.2). */
function respelled({ status, headers, received }: Outcome): Outcome {
  const respell = (url: string): string =>
    url.replace(/^(\w+:\/\/[^/]*)?([^?]*)/, (_, origin = '', path: string) => {
      const decoded = path.replaceAll(
        /%(2[de]|[3-7]\w)/gi,
        (escape) => /[\w.~-]/.exec(decodeURIComponent(escape))?.[0] ?? escape,
      )
      return (
        String(origin).toLowerCase() +
        decoded
          .replaceAll(/\/\.(?=\/|$)/g, '')
          .replaceAll(/\/+/g, '/')
          .replace(/^$/, '/')
      )
    })
  const inHeaders = (all: Outcome['headers']): Outcome['headers'] =>
    Object.fromEntries(
      Object.entries(all).map(([name, text]) => [
        name,
        /^(location|x-replaced-path)$/.test(name) ? respell(String(text)) : text,
      ]),
    )
  return {
    status,
    headers: inHeaders(headers),
    received: received && { ...received, url: respell(received.url), headers: inHeaders(received.headers) },
  }
}

/** Returns words from the row of the reference of labels that explains why the outcomes differ, if there is one. */
function knownDifference({ url }: Request, traefik: Outcome, essaim: Outcome): string | undefined {
  const { searchParams } = new URL(url)
  const hasTwoValues = [...searchParams.keys()].some((key) => new Set(searchParams.getAll(key)).size > 1)
  const isOdd = /\/\/|\/\.|%2F|%[3-7]|;|ADMIN/.test(url.replace(/^\w+:\/\/[^/]*/, ''))
  if (essaim.status === 400 && (isOdd || hasTwoValues)) return 'could read in another way'
  const isStripped = ({ headers, received }: Outcome): boolean =>
    received?.headers['x-forwarded-prefix'] === '/api' || headers.location?.includes('/;x') === true
  if (url.includes('api;x') && isStripped(traefik) && traefik.received?.task === essaim.received?.task)
    return 'strips only whole segments'
  const prefixOf = ({ received }: Outcome): string => String(received?.headers['x-forwarded-prefix'])
  const isCutAtEscape = /\/a\/?$/.test(prefixOf(traefik)) && prefixOf(traefik) !== prefixOf(essaim)
  if (url.includes('a%2Fb') && isCutAtEscape && traefik.received?.task === essaim.received?.task)
    return '`%2F` ends no segment'
  const rest = differences(respelled(traefik), respelled(essaim))
  if (rest.length === 0) return 'byte for byte'
  // Traefik merges the slashes of a request, so these come from a replacement.
  const hasDoubleSlash = traefik.received?.url.startsWith('//') === true
  const isAboutPrefix = (line: string): boolean => /^\.received\.(url|headers\.x-forwarded-prefix):/.test(line)
  if (hasDoubleSlash && prefixOf(traefik) !== prefixOf(essaim) && rest.every(isAboutPrefix))
    return '`//` counts as one slash'
  const trimmed = (outcome: Outcome): Outcome =>
    JSON.parse(JSON.stringify(respelled(outcome)).replaceAll(/\/(?=["?])/g, '')) as Outcome
  const isRestEmpty = traefik.received?.headers['x-forwarded-prefix'] !== undefined || /\/\.(\?|$)/.test(url)
  if (isRestEmpty && differences(trimmed(traefik), trimmed(essaim)).length === 0) return 'nothing remains of a path'
  const isAdded = (line: string): boolean => /^\.headers\.(x-c|strict-transport-security): Traefik undefined/.test(line)
  if (essaim.received === undefined && rest.every(isAdded)) return 'a response of the proxy itself'
  const [replaced, last] = [traefik, essaim].map(({ received }) => String(received?.headers['x-replaced-path']))
  // An earlier replacement may have left a double slash, as above.
  const endsWithLast = replaced!.replace(/, \/+/g, ', /').endsWith(`, ${last}`)
  const isLast = rest.length === 1 && rest[0]!.includes('x-replaced-path') && endsWithLast
  return isLast ? '`X-Replaced-Path`' : undefined
}

for (let seed = SEED; seed < SEED + ROUNDS; seed += 1) {
  test(`generated routers treat generated requests alike (seed ${seed})`, async (t) => {
    const services = await generateServices(seed)
    const results = await compare({ services }, await fc.sample(request, { seed, numRuns: REQUESTS }))
    const verdicts = results.map(({ request, traefik, essaim }) => {
      const found = differences(traefik, essaim)
      if (found.length === 0) return essaim.status === 404 ? 'unrouted' : 'equal'
      const labels = [traefik, essaim].map(({ received }) => services[`r${Number(received?.task.split('.')[3]) - 1}`])
      return (
        knownDifference(request, traefik, essaim) ??
        `FAULT ${JSON.stringify(request)} ${found.join('; ')} ${JSON.stringify([...new Set(labels)])}`
      )
    })
    const faults = verdicts.filter((verdict) => verdict.startsWith('FAULT'))
    assert.ok(faults.length === 0, `${faults.join('\n')}\nrun it again: npm run test:traefik -- 1 ${seed}`)
    const counts = Object.entries(Object.groupBy(verdicts, String)).map(
      ([verdict, all = []]) => `${all.length} ${verdict}`,
    )
    t.diagnostic(counts.join(', '))
    assert.ok(verdicts.filter((verdict) => verdict === 'equal').length > REQUESTS / 4, 'too few requests have a route')
  })
}
