/** The sections of HAProxy's configuration that accept requests and choose their backend. */
import { WEBHOOK_PATH } from '../../shared/api-types/swarm.ts'
import type { Scheme } from '../../shared/http-routes/index.ts'
import { HEALTH_BACKEND, HEALTH_PATH, healthBackend, proxyProtocolRules } from './balancers.ts'
import { forwardingHeaders, hasOtherScheme, usesScheme, type TrustedProxies } from './clients.ts'
import { REMOVE_IDENTITY } from './compression.ts'
import { connectionLimits, LIMIT_TABLES, requestLimits, type Limits } from './limits.ts'
import {
  ambiguityRules,
  HAS_HTTPS,
  hasCapitals,
  matchingRules,
  ROUTED_HOST,
  SCHEMES,
  TABLE_FILE,
  type PlacedRoute,
} from './matching.ts'
import { redirect, urlWith } from './middlewares.ts'
import { IS_PLAIN_PATH, READ_LOOSELY, READ_TARGET } from './readings.ts'
import { matches, socketFile, word } from './syntax.ts'
import { CHOSEN_SERVER } from './versions.ts'

export interface Listeners extends TrustedProxies {
  /** 0 if the proxy must not listen for the scheme. */
  readonly ports: Readonly<Record<Scheme, number>>
  readonly hasIpv6: boolean
  readonly limits: Limits
  readonly redirectsToHttps: boolean
  readonly dashboardDomain?: string | undefined
  readonly proxyProtocolFrom?: readonly string[] | undefined
  /** Whether the health address fails. */
  readonly isLeaving?: boolean
}

export const CERTIFICATE_LIST = '../certificates.list'
export const CHALLENGE_PATH = '/.well-known/acme-challenge/'
export const WEBHOOK_SOCKET = 'webhooks.sock'
export const DASHBOARD_SOCKET = 'dashboard.sock'

/** Prevents tunnels by an upgrade to HTTP or TLS. Requests in a tunnel would bypass the routers. */
const CHECK_UPGRADE = [
  'http-request del-header upgrade if { req.hdr(upgrade) -i -m beg h2 http tls }',
  'http-request set-header connection upgrade if { req.hdr(upgrade) -m found }',
]

/**
 * Most requests need none of the rules for upgrades, unusual paths and `/.well-known/`. Those rules would cost them a
 * twentieth of the proxy's time.
 */
const IS_ORDINARY = `${IS_PLAIN_PATH} !{ req.hdr(upgrade) -m found }`

const CHALLENGE = `path,concat(?),map_beg(${TABLE_FILE})`
const SERVE_CHALLENGE = [
  `http-request return content-type text/plain lf-string %[${CHALLENGE}]`,
  `if { path -m beg ${CHALLENGE_PATH} } { ${CHALLENGE} -m found }`,
].join(' ')

const NOT_FOUND = 'http-request return status 404 content-type text/plain string "404 page not found\\n"'

export function frontendSections(listeners: Listeners, routes: readonly PlacedRoute[]): readonly string[] {
  // An imported proxy does not choose the router. If it has ended TLS, a redirect would never end.
  const hasHttpsRoute = `!{ var(txn.route) -m beg unrouted } !${usesScheme('https')}`
  const toHttps = [
    ...matchingRules(routes, { scheme: 'https' }),
    ...redirect(urlWith('https', listeners.ports.https), false, hasHttpsRoute),
  ]
  return [
    ...SCHEMES.flatMap((scheme) => [
      `frontend ${scheme}`,
      ...bindPort(scheme, listeners),
      `bind unix@${socketFile(scheme)} mode 666 accept-proxy`,
      ...frontendRules(scheme, listeners, routes),
      // A replaced process keeps its connections, but its routes and tasks no longer change. So it passes all requests
      // on.
      ...successorBackend(scheme),
      ...tracer(scheme, routes),
      `backend unrouted-${scheme}`,
      'http-request set-log-level silent',
      ...(scheme === 'http' && listeners.ports.https !== 0 ? toHttps : []),
      NOT_FOUND,
    ]),
    ...healthBackend(listeners.isLeaving === true),
    ...LIMIT_TABLES,
    'backend webhooks',
    // The path is a secret.
    'http-request set-log-level silent',
    `server essaimd unix@${WEBHOOK_SOCKET} maxconn 32`,
    ...dashboardBackend(listeners),
    // The script fetches error pages and asks login services here. Waiting requests of a replaced process arrive here.
    'frontend internal',
    `bind unix@${socketFile('internal')} mode 666`,
    `http-request set-var(txn.route) req.hdr(essaim-route),regsub(^,internal:),map_beg(${TABLE_FILE})`,
    `http-request set-var(${CHOSEN_SERVER}) req.hdr(essaim-route),field(2,/)`,
    'http-request del-header essaim-route',
    // These requests skip the rules of their middlewares.
    REMOVE_IDENTITY,
    'use_backend %[var(txn.route),field(1,:)]',
  ]
}

function bindPort(scheme: Scheme, { ports, hasIpv6 }: Listeners): readonly string[] {
  const port = ports[scheme]
  const tls = scheme === 'https' ? ` ssl crt-list ${CERTIFICATE_LIST} alpn h2,http/1.1` : ''
  return port === 0 ? [] : [`bind 0.0.0.0:${port}${hasIpv6 ? `,:::${port} v6only` : ''}${tls}`]
}

/** Returns the rules that check a request and choose its route. */
function frontendRules(scheme: Scheme, listeners: Listeners, routes: readonly PlacedRoute[]): readonly string[] {
  const { limits, trustedProxies, importedProxies, proxyProtocolFrom = [] } = listeners
  const trusted = [...trustedProxies, ...importedProxies[scheme]]
  const entrance = { scheme, hasOtherScheme: hasOtherScheme(scheme, listeners) }
  return [
    'log ring@requests len 2048 local0',
    `log-format '%b %[var(txn.rate)] %[var(txn.held_ms)] %ST %Tr %Ta %B/%U/%[var(txn.length)]/%ts %ci %s %HM %[var(txn.key)]%HPO'`,
    ...proxyProtocolRules(proxyProtocolFrom),
    ...connectionLimits(limits, { trusted, hasBalancers: proxyProtocolFrom.length > 0 }),
    // Converting the address to text is slow, so it is done once for each connection.
    'tcp-request session set-var(sess.peer) src,concat()',
    // `allow` skips the remaining rules. A replaced process sets no route, so its successor gets the request.
    'http-request allow if { stopping }',
    'http-request deny deny_status 405 if METH_CONNECT',
    ...READ_TARGET,
    // A client could send `Connection: X-Forwarded-For`. A task that is itself a proxy would then remove that header.
    'http-request del-header connection',
    ...forwardingHeaders(scheme, listeners.ports[scheme], listeners),
    ...matchingRules(routes, entrance),
    ...requestLimits(limits),
    ...(scheme === 'http' || trustedProxies.length > 0 ? redirectCertified(listeners) : []),
    ...(hasCapitals(routes) ? [] : [`http-request allow if ${IS_ORDINARY}`]),
    ...CHECK_UPGRADE,
    // Also over HTTPS: the authority follows the redirect of a CDN.
    SERVE_CHALLENGE,
    `acl webhook path -m beg ${WEBHOOK_PATH}`,
    'http-request set-var(txn.route) str(webhooks) if webhook',
    `acl health path -m str ${HEALTH_PATH}`,
    `http-request set-var(txn.route) str(${HEALTH_BACKEND}) if health`,
    'http-request allow if webhook || health',
    ...READ_LOOSELY,
    ...ambiguityRules(routes, entrance),
    ...chooseDashboard(listeners),
    `use_backend %[var(txn.route,successor-${scheme}),field(1,:)]`,
  ]
}

/** No route can take the dashboard's requests, whatever its priority. In a replaced process, `txn.key` is not set. */
function chooseDashboard({ dashboardDomain }: Listeners): readonly string[] {
  if (dashboardDomain === undefined) return []
  return [
    `use_backend dashboard if ${matches(ROUTED_HOST, 'str', dashboardDomain)} !{ var(txn.route) -m str webhooks ${HEALTH_BACKEND} }`,
  ]
}

const NO_DASHBOARD = 'This node does not serve the dashboard: it is a worker, or its essaimd is not running.'

function dashboardBackend({ dashboardDomain, ports }: Listeners): readonly string[] {
  if (dashboardDomain === undefined) return []
  return [
    'backend dashboard',
    'http-request set-log-level silent',
    ...redirect(urlWith('https', ports.https || undefined), false, `!${usesScheme('https')}`),
    `http-error status 503 content-type text/plain string ${word(NO_DASHBOARD)}`,
    // The audit log must not get an address that an imported proxy has passed on.
    'http-request set-header x-real-ip %ci',
    // A request takes one of the server's connections only when it is complete, and one visitor cannot take them all.
    'http-request wait-for-body time 10s',
    'stick-table type ipv6 size 10k expire 1s store conn_cur',
    'http-request track-sc1 src,ipmask(32,64)',
    'http-request deny deny_status 429 if { sc_conn_cur(1) gt 128 }',
    'retries 0',
    `server essaimd unix@${DASHBOARD_SOCKET} maxconn 512`,
  ]
}

/** The table has this key, followed by the name and `?`, for each name of a certificate. */
export const CERTIFIED = 'certified:'

/** Returns the rules that redirect plain requests for hosts with a certificate. */
function redirectCertified({ redirectsToHttps, ports }: Listeners): readonly string[] {
  if (!redirectsToHttps || ports.https === 0) return []
  const isCertified = (converter: string): string =>
    `acl certified ${word(`${ROUTED_HOST},regsub(${converter}),concat(?),map_beg(${TABLE_FILE})`)} -m found`
  const conditions = [
    `{ var(txn.route) -m sub ${HAS_HTTPS} } certified`,
    // A trusted proxy may have received the request over HTTPS. A redirect would then never end.
    usesScheme('http'),
    `!{ path -m beg ${CHALLENGE_PATH} ${WEBHOOK_PATH} }`,
    `!{ path -m str ${HEALTH_PATH} }`,
  ]
  return [
    isCertified(`^,${CERTIFIED}`),
    isCertified(`"^[^.]*",${CERTIFIED}*`),
    ...redirect(urlWith('https', ports.https), false, conditions.join(' ')),
  ]
}

/**
 * Returns a backend that passes requests to the newest process, with the address of their connection (PROXY protocol).
 */
function successorBackend(scheme: Scheme): readonly string[] {
  const socket = socketFile(scheme)
  return [
    `backend successor-${scheme}`,
    'http-request set-log-level silent',
    // Undo the `set-src` of `forwardingHeaders`. The other process must see that the peer is a trusted proxy, or it
    // would remove the `X-Forwarded-*` headers.
    'http-request set-src var(sess.peer)',
    'http-reuse never',
    'use-server h2 if { fc_http_major eq 2 } !{ req.hdr(upgrade) -m found }',
    `server h1 unix@${socket} send-proxy-v2`,
    // When the other process is replaced, it closes its idle connections. A stream that is on its way would be reset.
    `server h2 unix@${socket} send-proxy-v2 proto h2 weight 0 max-reuse 0`,
  ]
}

/**
 * Returns a frontend that responds with the name of the request's backend, for `essaim http trace` and for the requests
 * of a release. It refuses the paths that a visitor may not send.
 */
function tracer(scheme: Scheme, routes: readonly PlacedRoute[]): readonly string[] {
  return [
    `frontend trace-${scheme}`,
    `bind unix@${socketFile(`trace-${scheme}`)} mode 600 accept-proxy`,
    ...READ_TARGET,
    ...matchingRules(routes, { scheme }),
    ...READ_LOOSELY,
    ...ambiguityRules(routes, { scheme }),
    // The rules above may end with `allow`, which skips all further rules of the frontend.
    `default_backend traced-${scheme}`,
    `backend traced-${scheme}`,
    'http-request return hdr essaim-backend %[var(txn.route),field(1,:)]',
  ]
}
