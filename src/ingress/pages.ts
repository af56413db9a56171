/**
 * Requests the home page of a host with its scripts and styles, so that a release can verify a site without visitors.
 *
 * The requests go straight to the backend of their route. So no login or limit stops them, they call no other service,
 * and they are not logged. A visitor may have written the page's links, so none is followed past a login or a list of
 * addresses that the home page lacks. Nor is a path requested that the proxy would refuse from a visitor.
 */
import type { IncomingMessage } from 'node:http'
import { isDeepStrictEqual } from 'node:util'
import type { VisitedPage } from '../../proto/gen/control.ts'
import type { Route } from '../shared/http-routes/index.ts'
import type { Haproxy, Probe } from './haproxy/index.ts'
import { isOnHost, listAssets } from './page-assets.ts'

export interface PageVisit {
  readonly haproxy: Pick<Haproxy, 'match' | 'send'>
  /** Only its tasks get requests. */
  readonly stack: string
  hasTasks(route: Route): boolean
  readonly signal: AbortSignal
}

/** A site that hangs delays its own fix by this long. */
const TIMEOUT_MS = 8_000
const MAX_REDIRECTS = 3
const MAX_ASSETS = 20
/** The rest of a page is not read. */
const MAX_PAGE_BYTES = 512 << 10
const MAX_PATH_LENGTH = 200
/** An address for documentation (RFC 5737). An application may give privileges to a private one. */
const CLIENT = '192.0.2.1'
/** With these, the task alone does not show what a visitor gets. */
const OPAQUE_MIDDLEWARES = ['forwardAuth', 'redirect', 'replacePath', 'stripPattern']
/** These decide who may send a request. */
const GUARD_MIDDLEWARES = ['basicAuth', 'allowClients', 'allowHosts']

type Outcome =
  | { readonly kind: 'response'; readonly route: Route; readonly serviceId: string; readonly response: IncomingMessage }
  | { readonly kind: 'unrouted' | 'skipped' }

/** Leaves out the pages that are late, and those for which no task of the stack can be asked. */
export async function visitPages(visit: PageVisit, urls: readonly string[]): Promise<readonly VisitedPage[]> {
  const signal = AbortSignal.any([visit.signal, AbortSignal.timeout(TIMEOUT_MS)])
  const results = await Promise.allSettled(urls.map((url) => visitPage({ ...visit, signal }, url)))
  return results.flatMap((result) => (result.status === 'fulfilled' && result.value) || [])
}

async function visitPage(visit: PageVisit, home: string): Promise<VisitedPage | undefined> {
  let url = new URL(home)
  let homeRoute: Route | undefined
  for (let redirects = 0; ; redirects += 1) {
    const outcome = await get(visit, url, 'text/html,*/*', homeRoute)
    if (outcome.kind !== 'response') return undefined
    const { serviceId, response } = outcome
    homeRoute ??= outcome.route
    const { statusCode: status = 0, headers } = response
    const html = status === 200 && isHtml(response) ? await readStart(response) : ''
    response.destroy()
    const next = status >= 300 && status < 400 && headers.location ? URL.parse(headers.location, url.href) : null
    if (next === null || !isOnHost(next, url) || redirects === MAX_REDIRECTS)
      return { url: home, serviceId, status, missing: await listMissing(visit, listAssets(html, url), homeRoute) }
    url = next
  }
}

/** Requests one file at a time, because a small server may have only one worker. */
async function listMissing(visit: PageVisit, assets: readonly URL[], homeRoute: Route): Promise<readonly string[]> {
  const missing: string[] = []
  for (const url of assets.slice(0, MAX_ASSETS)) {
    const outcome = await get(visit, url, '*/*', homeRoute)
    if (outcome.kind === 'response') outcome.response.destroy()
    if (isMissing(outcome)) missing.push(url.pathname.slice(0, MAX_PATH_LENGTH))
  }
  return missing
}

function isMissing(outcome: Outcome): boolean {
  if (outcome.kind !== 'response') return outcome.kind === 'unrouted'
  const { statusCode: status = 0 } = outcome.response
  // A single-page application responds to an unknown path with its home page.
  return status === 404 || status === 410 || status >= 500 || (status === 200 && isHtml(outcome.response))
}

const isHtml = ({ headers }: IncomingMessage): boolean => /^text\/html/i.test(headers['content-type'] ?? '')

async function readStart(response: IncomingMessage): Promise<string> {
  let text = ''
  for await (const chunk of response.setEncoding('utf8')) {
    text += chunk as string
    if (text.length >= MAX_PAGE_BYTES) break
  }
  return text
}

/** @param homeRoute undefined for the request of the home page itself */
async function get(
  { haproxy, stack, hasTasks, signal }: PageVisit,
  url: URL,
  accept: string,
  homeRoute: Route | undefined,
): Promise<Outcome> {
  const scheme = url.protocol === 'https:' ? 'https' : 'http'
  const headers = {
    host: url.host,
    accept,
    'user-agent': 'Essaim release check',
    'x-forwarded-for': CLIENT,
    'x-forwarded-host': url.host,
    'x-forwarded-port': url.port || (scheme === 'https' ? '443' : '80'),
    'x-forwarded-proto': scheme,
    'x-real-ip': CLIENT,
  }
  const probe: Probe = { scheme, method: 'GET', path: url.pathname + url.search, headers, client: CLIENT }
  // The proxy redirects a plain request for which only HTTPS has a route.
  const route = (await haproxy.match(probe)) ?? (await haproxy.match({ ...probe, scheme: 'https' }))
  if (route === undefined) return { kind: 'unrouted' }
  if (route === 'refused') return { kind: 'skipped' }
  const [target] = route.targets
  const isOwn = route.targets.every((each) => each.kind === 'service' && each.stack === stack)
  const isOpaque = route.middlewares.some(({ kind }) => OPAQUE_MIDDLEWARES.includes(kind))
  if (target === undefined || !isOwn || isOpaque || !hasTasks(route)) return { kind: 'skipped' }
  if (homeRoute !== undefined && hasFurtherGuard(route, homeRoute)) return { kind: 'skipped' }
  return {
    kind: 'response',
    route,
    serviceId: target.id,
    response: await haproxy.send(route, rewrite(probe, route), signal),
  }
}

function hasFurtherGuard(route: Route, homeRoute: Route): boolean {
  // The proxy refuses all requests of a broken route, whose login may be the part that is missing.
  if (route.problem !== '') return true
  const guards = route.middlewares.filter(({ kind }) => GUARD_MIDDLEWARES.includes(kind))
  return guards.some((guard) => !homeRoute.middlewares.some((ofHome) => isDeepStrictEqual(ofHome, guard)))
}

/** Changes the request as the route's middlewares would. */
function rewrite(probe: Probe, { middlewares }: Route): Probe {
  let { path } = probe
  const headers = new Map(Object.entries(probe.headers))
  for (const middleware of middlewares) {
    if (middleware.kind === 'addPrefix') path = middleware.prefix + path
    if (middleware.kind === 'headers')
      for (const [name, value] of middleware.request) headers.set(name.toLowerCase(), value)
    const prefix =
      middleware.kind === 'stripPrefix' ? middleware.prefixes.find((each) => isBelow(path, each)) : undefined
    if (prefix === undefined) continue
    path = path.slice(withoutSlash(prefix).length).replace(/^\/*/, '/')
    headers.set('x-forwarded-prefix', prefix)
  }
  return { ...probe, path, headers: Object.fromEntries([...headers].filter(([, value]) => value !== '')) }
}

const withoutSlash = (prefix: string): string => prefix.replace(/\/$/, '')
const isBelow = (path: string, prefix: string): boolean =>
  `${path.replace(/\?.*/, '')}/`.startsWith(`${withoutSlash(prefix)}/`)
