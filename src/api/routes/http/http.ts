/**
 * The routes `/http` of the HTTP ingress, which Docker does not have. Settings come from the leader. Traffic and logs
 * come from the proxies: a manager asks every node, through the routes of `nodeHttpRoutes`.
 */
import { isIP } from 'node:net'
import type { CertificateState } from '../../../../proto/gen/objects.ts'
import { UpdateHttpRequest, type HttpImports_Item } from '../../../../proto/gen/control.ts'
import { ignoreClass, invalidArgument } from '../../../shared/base/errors.ts'
import { hasRole, mayDeploy, refusal } from '../../../shared/access/index.ts'
import type {
  AccessLogReply,
  DomainCertificate,
  HttpImportReply,
  HttpRoute,
  HttpStatus,
  ImportedItem,
  NodeHttpReport,
  NodeRoute,
  TraceStep,
} from '../../../shared/api-types/http.ts'
import { percentile, toStackLogName, type HttpProxy } from '../../../ingress/index.ts'
import type { NodeResponse, Peers } from '../../../shared/peer/index.ts'
import { concernsHttp, formatProblem, parseNodeReport, toRouteReports } from '../../../shared/problems/index.ts'
import { ACCESS_LOG_QUERY } from '../../../shared/api-types/routes/http.ts'
import type { ControlClient } from '../../control-client.ts'
import type { ApiRoute } from '../../route.ts'
import { ownRoute, readParameters, type Caller, type RouteCall } from '../../own-route.ts'
import { readJson, type RemoteEngine } from '../remote-containers.ts'
import { toHttpSettingsJson, toHttpUpdate } from './settings.ts'
import { listTaskReasons } from './task-reasons.ts'

export interface HttpRouteDeps {
  readonly control: ControlClient
  readonly proxy: HttpProxy
  readonly peers: Pick<Peers, 'askEach'>
  remoteEngine(nodeId: string): RemoteEngine
}

/** Prefix of the routes between nodes. They are not part of the Engine API. */
const NODE_PREFIX = '/node'
const REPLY_LIMIT_BYTES = 32 * 1024 * 1024

export function httpRoutes(deps: HttpRouteDeps): readonly ApiRoute[] {
  return [
    ownRoute('GET /http', (ctx) => status(ctx, deps)),
    ownRoute('POST /http/enable', async ({ body, signal }) => {
      await deps.control.updateHttp(toHttpUpdate(body), signal)
    }),
    ownRoute('POST /http/plan', async ({ body, signal }) =>
      toHttpSettingsJson((await deps.control.planHttp(toHttpUpdate(body), signal)).settings),
    ),
    ownRoute('POST /http/disable', (ctx) => disable(ctx, deps)),
    ownRoute('POST /http/import', (ctx) => addImports(ctx, deps)),
    ownRoute('GET /http/import', (ctx) => listImports(ctx, deps)),
    ownRoute('DELETE /http/import', (ctx) => removeImports(ctx, deps)),
    ownRoute('GET /http/trace', (ctx) => trace(ctx, deps)),
    ownRoute('GET /http/logs/{name}', (ctx) => readLog(ctx, deps, ctx.params.name, ctx.query.tail)),
    ownRoute('GET /http/errors/{stack}', (ctx) => listErrors(ctx, deps)),
  ]
}

/** Returns the routes that managers may call on this node. */
export function nodeHttpRoutes(proxy: HttpProxy): readonly ApiRoute[] {
  return [
    {
      method: 'GET',
      path: `${NODE_PREFIX}/http`,
      role: 'admin',
      handle: async (ctx) => ctx.json(200, await proxy.report()),
    },
    {
      method: 'GET',
      path: `${NODE_PREFIX}/http/logs/{name}`,
      role: 'admin',
      async handle(ctx) {
        const { name = '' } = ctx.params
        const { tail } = readParameters(ACCESS_LOG_QUERY, ctx.query)
        ctx.json(200, await proxy.accessLog.tail(name, tail))
      },
    },
  ]
}

async function disable(ctx: Caller, { control }: HttpRouteDeps): Promise<void> {
  await control.updateHttp(UpdateHttpRequest.create({ enabled: false }), ctx.signal)
}

const toItem = ({ name, problem, warnings }: HttpImports_Item): ImportedItem => ({
  Name: name,
  Problem: problem,
  Warnings: warnings,
})

async function addImports(ctx: RouteCall<'POST /http/import'>, { control }: HttpRouteDeps): Promise<HttpImportReply> {
  const { body } = ctx
  const { items, skipped } = await control.importHttp({ values: body.Values ?? {} }, ctx.signal)
  return { Items: items.map(toItem), Skipped: skipped }
}

async function listImports(ctx: Caller, { control }: HttpRouteDeps): Promise<readonly ImportedItem[]> {
  return (await control.listHttpImports({}, ctx.signal)).items.map(toItem)
}

async function removeImports(ctx: RouteCall<'DELETE /http/import'>, { control }: HttpRouteDeps): Promise<void> {
  await control.removeHttpImports({ names: ctx.query.name }, ctx.signal)
}

async function status(ctx: RouteCall<'GET /http'>, deps: HttpRouteDeps): Promise<HttpStatus> {
  const { settings, warnings, certificates } = await deps.control.getHttp({}, ctx.signal)
  const { parseReport } = await import('./http-replies.ts')
  const [responses, failing] = await Promise.all([
    settings?.enabled === true ? askNodes(ctx, deps, '/http', parseReport) : [],
    // A lost proxy is among the problems of the nodes.
    ctx.query.probe ? deps.proxy.countFailingServers().catch(ignoreClass('unavailable')) : undefined,
  ])
  const reports = responses.flatMap(({ reply }) => reply ?? [])
  const routes = mergeRoutes(reports.flatMap(({ Routes }) => Routes)).map((route) => ({
    ...route,
    HealthyTasks: Math.min(route.HealthyTasks, Math.max(0, route.Tasks - (failing?.get(route.ID) ?? 0))),
  }))
  const ofNodes = responses.length === 0 ? [] : await listWarnings(ctx, deps, responses)
  return {
    Enabled: settings?.enabled ?? false,
    ...toHttpSettingsJson(settings),
    Certificates: certificates.map(toCertificate),
    Nodes: responses.map(({ nodeId, hostname, reply, error }) => ({
      ID: nodeId,
      Hostname: hostname,
      Problem: error ? error.message : reply.Problem,
    })),
    Routes: routes,
    Warnings: [...new Set([...ofNodes, ...warnings])],
  }
}

/** Returns the problems of `essaim status` that concern HTTP, and then the proxies' other warnings about labels. */
async function listWarnings(
  ctx: Caller,
  { control }: HttpRouteDeps,
  responses: readonly NodeResponse<NodeHttpReport>[],
): Promise<readonly string[]> {
  const reports = responses.map(({ nodeId, reply, error }) => {
    const facts = { error: error?.message, proxyProblem: reply?.Problem, routes: toRouteReports(reply?.Routes ?? []) }
    return { ...parseNodeReport(facts), nodeId }
  })
  const problems = (await control.peekProblems({ reports, undelivered: {} }, ctx.signal)).problems.filter(concernsHttp)
  const isTold = (text: string): boolean =>
    // eslint-disable-next-line essaim/no-text-decisions -- only avoids showing one sentence twice
    problems.some(({ kind, detail }) => kind === 'route-invalid' && text.endsWith(`serves no requests: ${detail}`))
  const others = new Set(responses.flatMap(({ reply }) => reply?.Warnings ?? []))
  return [...problems.map(formatProblem), ...[...others].filter((text) => !isTold(text))]
}

function toCertificate({ domain, state, source, notAfterMs, reason, retryAtMs }: CertificateState): DomainCertificate {
  const time = (ms: number): string | null => (ms === 0 ? null : new Date(ms).toISOString())
  return {
    Domain: domain,
    State: state,
    Source: source,
    Expires: time(notAfterMs),
    Reason: reason,
    NextAttempt: time(retryAtMs),
  }
}

/** Adds up the traffic of each route. The number of healthy tasks is the lowest that any node reports. */
function mergeRoutes(routes: readonly NodeRoute[]): readonly HttpRoute[] {
  return [...Map.groupBy(routes, ({ ID }) => ID).values()].map((views) => {
    const { Latencies: _, ...merged } = views.reduce((sum, view) => ({
      ...sum,
      HealthyTasks: Math.min(sum.HealthyTasks, view.HealthyTasks),
      RequestsPerSecond: sum.RequestsPerSecond + view.RequestsPerSecond,
      ErrorsPerSecond: sum.ErrorsPerSecond + view.ErrorsPerSecond,
    }))
    const latencies = views.flatMap(({ Latencies }) => Latencies)
    return { ...merged, P50Ms: percentile(latencies, 0.5), P99Ms: percentile(latencies, 0.99) }
  })
}

const badParameter = (name: string, allowed: string): Error =>
  invalidArgument('bad-parameter', `invalid value for parameter "${name}": it must be ${allowed}`)

async function trace(
  ctx: RouteCall<'GET /http/trace'>,
  { proxy, control }: HttpRouteDeps,
): Promise<readonly TraceStep[]> {
  const url = URL.parse(ctx.query.url)
  if (url === null || !/^https?:$/.test(url.protocol)) throw badParameter('url', 'a URL with http:// or https://')
  const method = ctx.query.method.toUpperCase()
  if (!/^(?!CONNECT)[A-Z-]+$/.test(method)) throw badParameter('method', 'an HTTP method such as GET or POST')
  const { client } = ctx.query
  if (isIP(client) === 0) throw badParameter('client', 'an IP address')
  const headers = ctx.query.header.map((line): [string, string] => {
    const [, name, value = ''] = /^([\w-]+):([ -~]*)$/.exec(line) ?? []
    if (name === undefined) throw badParameter('header', '"Name: value"')
    return [name.toLowerCase(), value.trim()]
  })
  const { user } = ctx
  const shows = (stack: string): boolean => user === undefined || hasRole(user, 'admin') || mayDeploy(user, stack)
  const explainTasks = listTaskReasons.bind(undefined, control)
  return await proxy.trace({ url, method, client, headers: Object.fromEntries(headers), shows, explainTasks })
}

async function listErrors(ctx: RouteCall<'GET /http/errors/{stack}'>, deps: HttpRouteDeps): Promise<AccessLogReply> {
  const { user } = ctx
  const { stack } = ctx.params
  if (user !== undefined && !hasRole(user, 'admin') && !mayDeploy(user, stack))
    throw refusal(user, '', `read the requests of the stack ${stack}`, ['Stacks', stack])
  return await readLog(ctx, deps, toStackLogName(stack), ctx.query.tail)
}

async function readLog(ctx: Caller, deps: HttpRouteDeps, name: string, tail: number): Promise<AccessLogReply> {
  const { parseLog } = await import('./http-replies.ts')
  const responses = await askNodes(ctx, deps, `/http/logs/${encodeURIComponent(name)}?tail=${tail}`, parseLog)
  const entries = responses.flatMap(({ hostname, reply = [] }) => reply.map((entry) => ({ ...entry, Node: hostname })))
  return {
    Entries: entries.sort((a, b) => Date.parse(a.Time) - Date.parse(b.Time)).slice(-tail),
    Warnings: responses.flatMap(({ hostname, error }) => (error ? `${hostname}: ${error.message}` : [])),
  }
}

/** Sends a request to every node. */
function askNodes<T>(
  ctx: Caller,
  deps: HttpRouteDeps,
  target: string,
  parse: (json: unknown) => T,
): Promise<readonly NodeResponse<T>[]> {
  const path = `${NODE_PREFIX}${target}`
  const ask = async (nodeId: string, signal: AbortSignal): Promise<T> => {
    const request = { method: 'GET', path, headers: {}, body: undefined, upgrade: false, signal }
    const reply = await deps.remoteEngine(nodeId).ask(request)
    const json = await readJson(reply.body, REPLY_LIMIT_BYTES)
    if (reply.status === 404) throw new Error('its version of Essaim has no HTTP ingress')
    if (reply.status !== 200) throw new Error(`it responds with status ${reply.status}; see its log`)
    return parse(json)
  }
  return deps.peers.askEach(ask, { signal: ctx.signal })
}
