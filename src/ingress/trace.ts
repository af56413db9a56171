/** Explains step by step how this node's proxy would handle a request. No application gets the request. */
import type { TraceStep } from '../shared/api-types/http.ts'
import type { HttpAssignment, HttpEndpoint } from './contract.ts'
import type { Haproxy, Probe } from './haproxy/index.ts'
import { probeServer, type Reachability } from './probes.ts'
import { hostsOf, mayRedirect, type Middleware, type Route } from '../shared/http-routes/index.ts'

export interface TraceRequest extends Pick<Probe, 'method' | 'headers' | 'client'> {
  readonly url: URL
  /**
   * Returns whether the caller may see the routes of a stack; '' stands for routes outside all stacks. Default: all.
   */
  readonly shows?: (stack: string) => boolean
  /** Returns the reasons why the tasks of a service are not ready. Only the managers know them. Never rejects. */
  readonly explainTasks?:
    ((service: { readonly id: string; readonly name: string }) => Promise<readonly string[]>) | undefined
}

export interface TracedProxy extends Pick<TraceRequest, 'explainTasks'> {
  readonly haproxy: Haproxy
  readonly assignment: HttpAssignment
  endpointsOf(route: Route): readonly HttpEndpoint[]
}

/** A trace tries at most this many tasks, and lists at most this many other routers. */
const LISTED_LIMIT = 20
const FOREIGN = 'a route of another stack takes this request; an admin can trace it'
const REFUSED = 'responds with 400: the path is malformed, or applications could read it as that of another route'

const FAULTS: Readonly<Record<Reachability, string>> = {
  accepts: '',
  refuses: 'refuses connections; check the label of the port, and that the application listens on 0.0.0.0',
  silent: 'does not respond; check that the firewalls allow the data path port (4789/udp) between the nodes',
}

type Shown = (route: Route) => boolean

const step = (Step: string, Result: TraceStep['Result'], Detail: string): TraceStep => ({ Step, Result, Detail })

export async function trace(
  proxy: TracedProxy,
  { url, shows = () => true, ...request }: Omit<TraceRequest, 'explainTasks'>,
): Promise<readonly TraceStep[]> {
  const isShown: Shown = ({ source, targets }) => [source, ...targets].every(({ stack }) => shows(stack))
  const scheme = url.protocol === 'https:' ? 'https' : 'http'
  const headers = { ...request.headers, host: url.host }
  const probe: Probe = { ...request, scheme, headers, path: url.pathname + url.search }
  const entry = [portStep(proxy, url), ...(scheme === 'https' ? [certificateStep(proxy, url.hostname)] : [])]
  if (url.hostname === proxy.assignment.listeners.dashboardDomain)
    return [...entry, step('router', 'ok', 'this is the domain of the dashboard, which the managers serve')]
  const route = await proxy.haproxy.match(probe)
  if (route === 'refused') return [...entry, step('router', 'failed', REFUSED)]
  if (route === undefined) return [...entry, ...(await unroutedSteps(proxy, probe, url.hostname, isShown))]
  if (!isShown(route)) return [...entry, step('router', 'warning', FOREIGN)]
  const router = step(
    'router',
    'ok',
    `${route.id} matches with priority ${route.router.priority}: ${route.router.rule}`,
  )
  const { redirectsToHttps, httpsPort } = proxy.assignment.listeners
  const redirects = scheme === 'http' && redirectsToHttps && httpsPort !== 0 && mayRedirect(route)
  if (redirects && certificateStep(proxy, url.hostname).Result === 'ok')
    return [...entry, router, step('redirect', 'ok', 'redirects to HTTPS, because the host has a certificate')]
  if (route.problem !== '') return [...entry, router, step('labels', 'failed', `responds with 503: ${route.problem}`)]
  const middlewares = await Promise.all(
    route.middlewares.map((middleware) => middlewareSteps(proxy, middleware, isShown)),
  )
  return [...entry, router, ...middlewares.flat(), ...(await taskSteps(proxy, route))]
}

async function middlewareSteps(
  proxy: TracedProxy,
  middleware: Middleware,
  isShown: Shown,
): Promise<readonly TraceStep[]> {
  const described = step('middleware', 'ok', describe(middleware))
  if (middleware.kind !== 'forwardAuth') return [described]
  const login = (await proxy.haproxy.routes()).find(({ route }) => route.id === middleware.route)
  const tasks = login === undefined || !isShown(login.route) ? [] : await taskSteps(proxy, login.route)
  return [described, ...tasks.map((task) => ({ ...task, Step: 'login' }))]
}

function portStep({ haproxy, assignment: { listeners } }: TracedProxy, url: URL): TraceStep {
  const [port, usual] = url.protocol === 'https:' ? [listeners.httpsPort, 443] : [listeners.httpPort, 80]
  const asked = Number(url.port) || usual
  if (port === 0) return step('port', 'failed', 'a service publishes the port; see "essaim http status"')
  if (haproxy.busyPorts.has(port)) return step('port', 'failed', `another program or a container uses port ${port}`)
  if (asked !== port) return step('port', 'warning', `the proxy listens on port ${port}, not on ${asked}`)
  return step('port', 'ok', `the proxy listens on port ${port}`)
}

function certificateStep({ assignment }: TracedProxy, host: string): TraceStep {
  const domains = assignment.certificates.flatMap((certificate) => certificate.domains)
  const name = [host, host.replace(/^[^.]*/, '*')].find((each) => domains.includes(each))
  return name === undefined
    ? step('certificate', 'warning', 'the certificate is self-signed; "essaim http status" says why')
    : step('certificate', 'ok', `the proxy has a certificate for ${name}`)
}

async function unroutedSteps(
  { haproxy }: TracedProxy,
  probe: Probe,
  host: string,
  isShown: Shown,
): Promise<readonly TraceStep[]> {
  const secure = probe.scheme === 'http' ? await haproxy.match({ ...probe, scheme: 'https' }) : undefined
  if (secure === 'refused') return [step('router', 'failed', REFUSED)]
  if (secure !== undefined && !isShown(secure)) return [step('router', 'warning', FOREIGN)]
  if (secure !== undefined) return [step('router', 'ok', `redirects to HTTPS, where ${secure.id} matches`)]
  const near = (await haproxy.routes()).filter(
    ({ route }) => isShown(route) && hostsOf(route.router.terms).includes(host),
  )
  const hint = near.length === 0 ? `, and none names ${host}; "essaim http status" lists labels without effect` : ''
  return [
    step('router', 'failed', `responds with 404: no router matches${hint}`),
    ...near.slice(0, LISTED_LIMIT).map(({ route: { id, router } }) => {
      const schemes = router.schemes.join(' and ') || 'no entry point'
      return step('router', 'warning', `${id} takes only ${router.rule}, on ${schemes}`)
    }),
  ]
}

async function taskSteps(proxy: TracedProxy, route: Route): Promise<readonly TraceStep[]> {
  const { balancer, targets } = route
  if (balancer === undefined) return []
  const endpoints = proxy.endpointsOf(route).slice(0, LISTED_LIMIT)
  if (endpoints.length === 0) return await stepsWithoutTask(proxy, targets)
  const unhealthy = (await proxy.haproxy.routes()).find((each) => each.route.id === route.id)?.unhealthy ?? []
  return Promise.all(
    endpoints.map(async ({ name, address, port = balancer.port, isOnOverlay = false }) => {
      const server = `${address}:${port}`
      const fault =
        FAULTS[await probeServer({ server, isOnOverlay })] || (unhealthy.includes(server) && 'fails its health check')
      return step('task', fault ? 'failed' : 'ok', `${name} at ${server} ${fault || 'accepts connections'}`)
    }),
  )
}

async function stepsWithoutTask(proxy: TracedProxy, targets: Route['targets']): Promise<readonly TraceStep[]> {
  if (targets.some(({ scalesToZero }) => scalesToZero))
    return [step('task', 'ok', 'the service is idle; the request starts a task and waits for it')]
  const names = targets.map(({ name }) => name).join(', ')
  const reasons = await Promise.all(targets.map(async (target) => (await proxy.explainTasks?.(target)) ?? []))
  return [`responds with 503: ${names} has no task that is ready`, ...reasons.flat().slice(0, LISTED_LIMIT)].map(
    (detail) => step('task', 'failed', detail),
  )
}

function describe(middleware: Middleware): string {
  switch (middleware.kind) {
    case 'headers':
      return `changes ${middleware.request.length} request and ${middleware.response.length} response headers`
    case 'hsts':
      return `sets Strict-Transport-Security: ${middleware.value}`
    case 'cors':
      return `allows cross-origin requests from ${middleware.origins.join(', ')}`
    case 'basicAuth':
      return 'responds with 401 without a valid user and password'
    case 'forwardAuth':
      return `asks the login service at ${middleware.server.host}:${middleware.server.port} about each request`
    case 'rateLimit':
      return `responds with 429 above ${middleware.requests} requests in ${middleware.windowMs / 1_000} s per ${middleware.key.subject}`
    case 'openLimit':
      return `responds with 429 above ${middleware.requests} open requests per ${middleware.key.subject}`
    case 'allowClients':
      return `responds with 403 to clients outside ${middleware.ranges.join(', ')}`
    case 'allowHosts':
      return `responds with 500 for hosts other than ${middleware.hosts.join(', ')}`
    case 'bodyLimit':
      return `limits bodies to ${middleware.requestBytes || 'any number of'} bytes in requests, and ${middleware.responseBytes || 'any number'} in responses`
    case 'stripPattern':
      return `removes what matches ${middleware.patterns.join(' or ')} from the start of the path`
    case 'redirectScheme':
      return `redirects other schemes to ${middleware.scheme}`
    case 'redirect':
      return `redirects URLs that match ${middleware.pattern} to ${middleware.replacement}`
    case 'stripPrefix':
      return `removes ${middleware.prefixes.join(' or ')} from the start of the path`
    case 'addPrefix':
      return `puts ${middleware.prefix} before the path`
    case 'replacePath':
      return `replaces ${middleware.pattern} in the path with ${middleware.replacement}`
    case 'compress':
      return 'compresses the response'
    case 'errorPage':
      return `replaces error responses with the page ${middleware.path}`
  }
}
