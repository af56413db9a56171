/** Generates labels that are often valid, and full of what means something to HAProxy, Lua or PCRE. */
import * as fc from 'fast-check'

const pieces = (units: string, maxLength = 5) =>
  fc.string({ unit: fc.constantFrom(...units.split('  ')), minLength: 1, maxLength })

const TEXT = pieces(String.raw`a  /  '  "  \  #  %  %[  ]  {  }  (  )  ,  ;  :  $  $1  $$  -  --  é  x y  if  ||  !  .`)
const PATH = TEXT.map((text) => `/${text}`)
const NAME = pieces('a  A  0  -  _  .  if  host  content-length  connection', 2)
const NUMBER = fc.constantFrom('0', '1', '7', '100', '599', '65535', '1000000000', '2147483648')
const DURATION = fc.constantFrom('0', '1ms', '0.1ms', '1s', '24h')
const RANGE = fc.constantFrom(
  '10.0.0.0/8',
  '::1',
  '0.0.0.0/0',
  '::ffff:1.2.3.4/128',
  '::ffff:1.2.3',
  '1.2.3.4/08',
  '::/0',
  '::1.2.3.0x4',
  '0:0:0:0:0:0:0:00001',
)
const FLAG = fc.constantFrom('true', 'false')

const PATTERN = fc.oneof(
  pieces(
    String.raw`a  z  .  *  +  ?  (  )  (a)  (?:  (?i)  (?P<n>a)  (?=a)  [  ]  [^  [a-z]  [\w-.]  -  :  [:alpha:]  ^  $  |  {2}  {1,}  {,2}  {999}  {  }  \d  \b  \x41  \.  \Q  \E  \  \1  é  '  "  ,  #  x y  %20  (*UTF)`,
    7,
  ),
  fc.constantFrom('(sockets from the old1', 'cannot bind socket [0.0.0.0:80]', '((a{9}){99}){999}', '[a]'.repeat(800)),
)

/** Includes lists that would not fit on one line of HAProxy's configuration. */
const list = (item: fc.Arbitrary<string>) =>
  fc
    .tuple(fc.array(item, { minLength: 1, maxLength: 3 }), fc.constantFrom(1, 1, 70))
    .map(([items, copies]) => Array(copies).fill(items).join())

const USER = fc.tuple(
  TEXT,
  fc.constantFrom(
    `{SHA}${'a'.repeat(27)}=`,
    `$6$a$${'a'.repeat(22)}`,
    `$2y$04$${'_'.repeat(53)}`,
    `$1$_$${'a'.repeat(22)}`,
  ),
)

type Options = Readonly<Record<string, fc.Arbitrary<string>>>

const MIDDLEWARES: readonly Options[] = [
  { 'addprefix.prefix': PATH },
  {
    'basicauth.users': list(USER.map((user) => user.join(':'))),
    'basicauth.realm': TEXT,
    'basicauth.headerfield': NAME,
  },
  { 'chain.middlewares': list(fc.constantFrom('m0', 'm1', 'auth')) },
  { 'compress.includedcontenttypes': list(TEXT) },
  {
    'errors.status': fc.constantFrom('404', '000-999', '599-400'),
    'errors.service': fc.constant('web'),
    'errors.query': PATH,
  },
  {
    'forwardauth.address': PATH.map((path) => `http://sso:9091${path}`),
    'forwardauth.authresponseheaders': list(NAME),
    'forwardauth.addauthcookiestoresponse': list(NAME),
  },
  {
    'headers.customrequestheaders.if': TEXT,
    'headers.customresponseheaders.x': TEXT,
    'headers.contentsecuritypolicy': TEXT,
  },
  { 'headers.accesscontrolalloworiginlist': list(TEXT), 'headers.accesscontrolallowmethods': TEXT },
  { 'headers.stsseconds': NUMBER, 'headers.sslproxyheaders.x': TEXT },
  { 'inflightreq.amount': NUMBER, 'inflightreq.sourcecriterion.requestheadername': NAME },
  { 'ipallowlist.sourcerange': list(RANGE) },
  { 'ratelimit.average': NUMBER, 'ratelimit.burst': NUMBER, 'ratelimit.period': DURATION },
  { 'redirectregex.regex': PATTERN, 'redirectregex.replacement': TEXT, 'redirectregex.permanent': FLAG },
  { 'redirectscheme.scheme': fc.constant('https'), 'redirectscheme.port': NUMBER },
  { 'replacepath.path': PATH },
  { 'replacepathregex.regex': PATTERN, 'replacepathregex.replacement': TEXT },
  { 'stripprefix.prefixes': list(PATH) },
  { 'stripprefixregex.regex': list(PATTERN) },
  { 'headers.allowedhosts': list(TEXT) },
  { 'buffering.maxrequestbodybytes': NUMBER, 'buffering.maxresponsebodybytes': NUMBER },
]

const BALANCERS: readonly Options[] = [
  { 'server.port': fc.constant('8000') },
  { 'server.scheme': fc.constantFrom('h2c', 'https'), passhostheader: FLAG },
  { 'sticky.cookie.name': NAME, 'sticky.cookie.maxage': NUMBER },
  {
    'healthcheck.path': PATH,
    'healthcheck.method': NAME,
    'healthcheck.hostname': NAME,
    'healthcheck.timeout': DURATION,
  },
]

const MATCHER = fc.oneof(
  fc.tuple(fc.constantFrom('Path', 'PathPrefix'), PATH),
  fc.tuple(fc.constantFrom('PathRegexp', 'HostRegexp'), PATTERN),
  fc.tuple(fc.constantFrom('Header', 'Query'), NAME, TEXT),
  fc.tuple(fc.constantFrom('HeaderRegexp', 'QueryRegexp'), NAME, PATTERN),
  fc.tuple(
    fc.constantFrom('Path', 'PathPrefix'),
    PATTERN.map((pattern) => `/{id:${pattern}}`),
  ),
  fc.tuple(
    fc.constant('Query'),
    TEXT.map((text) => `a=${text}`),
  ),
  fc.tuple(fc.constant('Method'), NAME),
  fc.tuple(fc.constant('ClientIP'), RANGE),
)

const below = (prefix: string, choices: readonly Options[]) =>
  fc
    .oneof(...choices.map((options) => fc.record(options)))
    .map((labels) => Object.entries(labels).map(([key, value]) => [`${prefix}.${key}`, value] as const))

/**
 * The keys follow `traefik.http.`. All rules name `host`, because a rule for another service's host is meant to
 * compete.
 */
export function hostileLabels(host: string): fc.Arbitrary<Record<string, string>> {
  const rule = fc
    .tuple(fc.constantFrom('', '!'), MATCHER)
    .map(([not, [name, ...values]]) => `Host(\`${host}\`) && ${not}${name}(\`${values.join('`, `')}\`)`)
  const routers = ['m0', 'm1', 'm2', 'm3', 'auth', 'pages'].flatMap((name) => [
    below(`routers.${name}`, [{ rule, middlewares: fc.constantFrom(name, `pages,${name}`), priority: NUMBER }]),
    below(`middlewares.${name}`, MIDDLEWARES),
  ])
  return fc
    .tuple(...routers, below('services.web.loadbalancer', BALANCERS))
    .map((labels) => Object.fromEntries(labels.flat()))
}
