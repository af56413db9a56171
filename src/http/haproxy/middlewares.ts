/** Translates middlewares to the rules of an HAProxy backend. */
import { escapePattern, type Headers, type Middleware } from '../routes/index.ts'
import { argument, bounded, fingerprint, literal, matches, word } from './syntax.ts'

export interface Rules {
  /** These run in the order of the middlewares. */
  readonly request?: readonly string[]
  /** These run in the opposite order, as the response passes back through the middlewares. */
  readonly response?: readonly string[]
  /** A section of the configuration that the rules refer to. */
  readonly section?: string
}

type Of<Kind extends Middleware['kind']> = Extract<Middleware, { kind: Kind }>

/** Server-sent events are missing on purpose: compression would hold them back. */
const COMPRESSIBLE = [
  ...['html', 'css', 'plain', 'javascript', 'xml', 'csv', 'markdown'].map((type) => `text/${type}`),
  ...['json', 'javascript', 'xml', 'wasm', 'xhtml+xml', 'rss+xml', 'atom+xml'].map((type) => `application/${type}`),
  'image/svg+xml',
]

/** The scheme that the visitor uses, even behind a trusted proxy. */
const SCHEME = 'req.hdr(x-forwarded-proto)'

/** @param position position in the router's list, which keeps the variables of middlewares apart */
export function rulesOf(middleware: Middleware, position: number): Rules {
  const variable = `txn.step${position}`
  switch (middleware.kind) {
    case 'headers':
      return {
        request: setHeaders('http-request', middleware.request),
        response: setHeaders('http-after-response', middleware.response),
      }
    case 'hsts':
      return hsts(middleware, variable)
    case 'cors':
      return cors(middleware, variable)
    case 'basicAuth':
      return basicAuth(middleware)
    case 'allowClients':
      return allowClients(middleware, `allowed${position}`)
    case 'redirectScheme':
      return redirectScheme(middleware)
    case 'redirect':
      return redirectByPattern(middleware, variable)
    case 'stripPrefix':
      return stripPrefix(middleware, variable)
    case 'addPrefix':
      return { request: [`http-request set-path ${word(`${literal(middleware.prefix)}%[path]`)}`] }
    case 'replacePath':
      return replacePath(middleware, variable)
    case 'compress':
      return compress(middleware)
    case 'errorPage':
      return errorPage(middleware)
  }
}

const isSet = (variable: string): string => `{ var(${variable}) -m found }`

function setHeaders(phase: string, headers: Headers): readonly string[] {
  return headers.map(([name, value]) =>
    value === '' ? `${phase} del-header ${name}` : `${phase} set-header ${name} ${word(literal(value))}`,
  )
}

function hsts({ value, always, tlsHeaders }: Of<'hsts'>, isTls: string): Rules {
  const signs = tlsHeaders.map(([name, wanted]) => matches(`req.fhdr(${name})`, 'str', wanted))
  return {
    request: [always ? 'TRUE' : matches(SCHEME, 'str', 'https'), ...signs].map(
      (condition) => `http-request set-var(${isTls}) bool(1) if ${condition}`,
    ),
    response: [`http-after-response set-header strict-transport-security ${word(value)} if ${isSet(isTls)}`],
  }
}

function cors({ origins, preflight }: Of<'cors'>, allowed: string): Rules {
  const headers = preflight.map(([name, value]) => `hdr ${name} ${word(literal(value))} `).join('')
  const isPreflight = 'METH_OPTIONS { req.fhdr(origin) -m found } { req.fhdr(access-control-request-method) -m found }'
  return {
    request: [
      ...origins.map((origin) =>
        origin === '*'
          ? `http-request set-var(${allowed}) str(*)`
          : `http-request set-var(${allowed}) req.fhdr(origin) if ${matches('req.fhdr(origin)', 'str', origin)}`,
      ),
      `http-request return status 200 ${headers}if ${isPreflight}`,
    ],
    response: [
      `http-after-response set-header access-control-allow-origin %[var(${allowed})] if ${isSet(allowed)}`,
      ...(origins.every((origin) => origin === '*') ? [] : ['http-after-response add-header vary Origin']),
    ],
  }
}

function basicAuth({ users, realm, userHeader, removesHeader }: Of<'basicAuth'>): Rules {
  const hashes = [...new Map(users.map(({ name, hash }) => [name, hash]))]
  // crypt(3) checks these through a user list. The script checks the other hashes of htpasswd itself.
  const listed = hashes.filter(([, hash]) => /^\$\d/.test(hash))
  const list = `users-${fingerprint(JSON.stringify(listed))}`
  return {
    section: [`userlist ${list}`, ...listed.map(([name, hash]) => `user ${word(name)} password ${word(hash)}`)].join(
      '\n',
    ),
    request: [
      'http-request unset-var(txn.hash)',
      'http-request unset-var(txn.login)',
      ...hashes.map(
        ([name, hash]) =>
          `http-request set-var-fmt(txn.hash) ${word(hash)} if ${matches('http_auth_user', 'str', name)}`,
      ),
      `http-request lua.check_password ${list} if ${isSet('txn.hash')}`,
      'http-request deny deny_status 429 if { var(txn.login) -m str busy }',
      `http-request auth realm ${word(realm)} unless { var(txn.login) -m str valid }`,
      ...(userHeader === '' ? [] : [`http-request set-header ${userHeader} %[http_auth_user]`]),
      // CGI and PHP would take a client's `X_User` for `X-User`.
      ...(/^[a-z\d-]+$/i.test(userHeader) ? ['option http-restrict-req-hdr-names delete'] : []),
      ...(removesHeader ? ['http-request del-header authorization'] : []),
    ],
  }
}

function allowClients({ ranges }: Of<'allowClients'>, acl: string): Rules {
  return { request: [...ranges.map((range) => `acl ${acl} src ${word(range)}`), `http-request deny unless ${acl}`] }
}

/** Methods other than GET and HEAD get a status that tells the client to keep its method and body. */
export function redirect(location: string, permanent: boolean, condition: string): readonly string[] {
  return [
    `http-request redirect location ${location} code ${permanent ? 301 : 302} if METH_GET ${condition}`,
    `http-request redirect location ${location} code ${permanent ? 308 : 307} if ${condition}`,
  ]
}

/** Returns the log format of the request's URL with another scheme and port. */
export function urlWith(scheme: string, port: number | undefined): string {
  const isDefault = port === undefined || port === (scheme === 'https' ? 443 : 80)
  return `${scheme}://%[var(txn.host)]${isDefault ? '' : `:${port}`}%[pathq]`
}

function redirectScheme({ scheme, port, permanent }: Of<'redirectScheme'>): Rules {
  return { request: redirect(urlWith(scheme, port), permanent, `!${matches(SCHEME, 'str', scheme)}`) }
}

/** Returns a converter that works like Go's `ReplaceAllString`, which Traefik uses. */
function substitute(pattern: string, replacement: string): string {
  const converted = replacement.replaceAll(/\\|\$\$|\$\d|\$\{\d\}/g, (sign) =>
    sign === '$$' ? '$' : `\\${sign.replaceAll(/[${}]/g, '')}`,
  )
  // Unlike Go, HAProxy would let `(.*)` match a second time, with the empty rest of the text.
  return `regsub(${argument(bounded(`(?=.)(?:${pattern})`))},${argument(converted)},g)`
}

function redirectByPattern({ pattern, replacement, permanent }: Of<'redirect'>, target: string): Rules {
  return {
    request: [
      `http-request set-var-fmt(txn.url) %[${SCHEME}]://%[req.fhdr(host)]%[pathq]`,
      `http-request set-var(${target}) ${word(`var(txn.url),${substitute(pattern, replacement)}`)}`,
      ...redirect(`%[var(${target})]`, permanent, `${isSet(target)} !{ var(${target}),strcmp(txn.url) eq 0 }`),
    ],
  }
}

function stripPrefix({ prefixes }: Of<'stripPrefix'>, found: string): Rules {
  // Only whole segments count. Otherwise `/apiadmin` would avoid a router for `/api/admin`, and still become `/admin`.
  const segments = (prefix: string): string => `${escapePattern(prefix.replace(/\/$/, ''))}(?:/|$)`
  const remember = (prefix: string): string =>
    `http-request set-var-fmt(${found}) ${word(literal(prefix))} if ${matches('path', 'reg', `^${segments(prefix)}`)}`
  return {
    request: [
      ...prefixes.toReversed().map(remember),
      `http-request add-header x-forwarded-prefix %[var(${found})] if ${isSet(found)}`,
      `http-request replace-path ${word(`^(?:${prefixes.map(segments).join('|')})(.*)`)} ${word('/\\1')}`,
    ],
  }
}

function replacePath({ pattern, replacement }: Of<'replacePath'>, path: string): Rules {
  const replaced = word(`path,${substitute(pattern, replacement)},ltrim(/)`)
  return {
    request: [
      `http-request set-var(${path}) ${replaced} if ${matches('path', 'reg', bounded(pattern))}`,
      `http-request set-header x-replaced-path %[path] if ${isSet(path)}`,
      `http-request set-path /%[var(${path})] if ${isSet(path)}`,
    ],
  }
}

function compress({ included, excluded }: Of<'compress'>): Rules {
  const types = (included.length > 0 ? included : COMPRESSIBLE).filter((type) => !excluded.includes(type))
  if (types.length === 0) return {}
  return { request: ['compression algo gzip', ...types.map((type) => `compression type ${word(type)}`)] }
}

function errorPage({ statuses, service, path }: Of<'errorPage'>): Rules {
  const page = `lua.error_page ${fingerprint(service)} ${word(path)}`
  const covers503 = statuses.some(([first, last]) => first <= 503 && last >= 503)
  return {
    response: [
      // Without a task, there is no response whose status could be tested.
      ...(covers503 ? [`http-request ${page} if { nbsrv eq 0 }`] : []),
      ...statuses.map(([first, last]) => `http-response ${page} if { status ${first}:${last} }`),
    ],
  }
}
