/**
 * The routes `/http` of the HTTP ingress, which Docker does not have. Settings come from the leader. Traffic and logs
 * come from the proxies: a manager asks every node, through the routes of `nodeHttpRoutes`.
 */
import { isIP } from 'node:net'
import { AcmeSettings, type CertificateState } from '../../../proto/gen/objects.ts'
import { UpdateHttpRequest, type HttpImports_Item } from '../../../proto/gen/control.ts'
import { invalidArgument } from '../../shared/base/errors.ts'
import { hasRole, mayDeploy } from '../../shared/access/index.ts'
import type {
  AccessLogReply,
  DomainCertificate,
  HttpEnableRequest,
  HttpImportReply,
  HttpImportRequest,
  HttpRoute,
  HttpStatus,
  ImportedItem,
  NodeHttpReport,
  NodeRoute,
} from '../../shared/api-types/http.ts'
import { percentile, type HttpProxy } from '../../ingress/index.ts'
import type { NodeAnswer, Peers } from '../../shared/peer/index.ts'
import { concernsHttp, formatProblem, parseNodeReport, toRouteReports } from '../../shared/problems/index.ts'
import type { ControlClient } from '../control-client.ts'
import { readBody } from '../fields/index.ts'
import type { ApiRoute, RouteContext } from '../route.ts'
import { readJson, type RemoteEngine } from './remote-containers.ts'

export interface HttpRouteDeps {
  readonly control: ControlClient
  readonly proxy: HttpProxy
  readonly peers: Pick<Peers, 'askEach'>
  remoteEngine(nodeId: string): RemoteEngine
}

/** Prefix of the routes between nodes. They are not part of the Engine API. */
const NODE_PREFIX = '/node'
const REPLY_LIMIT_BYTES = 32 * 1024 * 1024
const TAIL_LIMIT = 10_000

export function httpRoutes(deps: HttpRouteDeps): readonly ApiRoute[] {
  return [
    { method: 'GET', path: '/http', role: 'admin', handle: (ctx) => status(ctx, deps) },
    { method: 'POST', path: '/http/enable', role: 'admin', handle: (ctx) => enable(ctx, deps) },
    { method: 'POST', path: '/http/disable', role: 'admin', handle: (ctx) => disable(ctx, deps) },
    { method: 'POST', path: '/http/import', role: 'admin', handle: (ctx) => addImports(ctx, deps) },
    { method: 'GET', path: '/http/import', role: 'admin', handle: (ctx) => listImports(ctx, deps) },
    { method: 'DELETE', path: '/http/import', role: 'admin', handle: (ctx) => removeImports(ctx, deps) },
    { method: 'GET', path: '/http/trace', role: 'deployer', handle: (ctx) => trace(ctx, deps) },
    { method: 'GET', path: '/http/logs/{name}', role: 'admin', handle: (ctx) => logs(ctx, deps) },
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
      handle: async (ctx) => ctx.json(200, await ownLogs(ctx, proxy)),
    },
  ]
}

async function enable(ctx: RouteContext, { control }: HttpRouteDeps): Promise<void> {
  const body: HttpEnableRequest = await readBody(ctx, 'POST /http/enable')
  const request: UpdateHttpRequest = {
    enabled: true,
    httpPort: body.HttpPort,
    httpsPort: body.HttpsPort,
    trustedProxies: body.TrustedProxies && { ranges: body.TrustedProxies },
    redirectsToHttps: body.RedirectToHttps,
    acme: {
      email: body.Email,
      directoryUrl: body.AcmeDirectory,
      caPem: body.AcmeCA,
      eabKeyId: body.EabKeyID,
      eabSecret: body.EabSecret,
      challenge: body.Challenge,
      dnsProvider: body.DnsProvider,
      dnsSecret: body.DnsSecret,
      dnsResolver: body.DnsResolver,
    },
  }
  await control.updateHttp(request, ctx.signal)
  ctx.empty(200)
}

async function disable(ctx: RouteContext, { control }: HttpRouteDeps): Promise<void> {
  await control.updateHttp(UpdateHttpRequest.create({ enabled: false }), ctx.signal)
  ctx.empty(200)
}

const toItem = ({ name, problem, warnings }: HttpImports_Item): ImportedItem => ({
  Name: name,
  Problem: problem,
  Warnings: warnings,
})

async function addImports(ctx: RouteContext, { control }: HttpRouteDeps): Promise<void> {
  const body: HttpImportRequest = await readBody(ctx, 'POST /http/import')
  const { items, skipped } = await control.importHttp({ values: body.Values ?? {} }, ctx.signal)
  ctx.json(200, { Items: items.map(toItem), Skipped: skipped } satisfies HttpImportReply)
}

async function listImports(ctx: RouteContext, { control }: HttpRouteDeps): Promise<void> {
  ctx.json(200, (await control.listHttpImports({}, ctx.signal)).items.map(toItem))
}

async function removeImports(ctx: RouteContext, { control }: HttpRouteDeps): Promise<void> {
  const names = ctx.query.all('name')
  if (names.length === 0) throw badParameter('name', 'the name of an imported item, such as middleware/auth')
  await control.removeHttpImports({ names }, ctx.signal)
  ctx.empty(204)
}

async function status(ctx: RouteContext, deps: HttpRouteDeps): Promise<void> {
  const { settings, warnings, certificates } = await deps.control.getHttp({}, ctx.signal)
  const acme = settings?.acme ?? AcmeSettings.create()
  const { parseReport } = await import('./http-replies.ts')
  const answers = settings?.enabled === true ? await askNodes(ctx, deps, parseReport) : []
  const reports = answers.flatMap(({ reply }) => reply ?? [])
  const routes = mergeRoutes(reports.flatMap(({ Routes }) => Routes))
  const ofNodes = answers.length === 0 ? [] : await listWarnings(ctx, deps, answers)
  const reply: HttpStatus = {
    Enabled: settings?.enabled ?? false,
    HttpPort: settings?.httpPort ?? 0,
    HttpsPort: settings?.httpsPort ?? 0,
    TrustedProxies: settings?.trustedProxies ?? [],
    RedirectToHttps: settings?.redirectsToHttps ?? false,
    Email: acme.email,
    AcmeDirectory: acme.directoryUrl,
    AcmeCA: acme.caPem,
    EabKeyID: acme.eabKeyId,
    EabSecret: acme.eabSecret,
    Challenge: acme.challenge,
    DnsProvider: acme.dnsProvider,
    DnsSecret: acme.dnsSecret,
    DnsResolver: acme.dnsResolver,
    Certificates: certificates.map(toCertificate),
    Nodes: answers.map(({ nodeId, hostname, reply, error }) => ({
      ID: nodeId,
      Hostname: hostname,
      Problem: error ? error.message : reply.Problem,
    })),
    Routes: routes,
    Warnings: [...new Set([...ofNodes, ...warnings])],
  }
  ctx.json(200, reply)
}

/** Returns the problems of `essaim status` that concern HTTP, and then what else the proxies say about labels. */
async function listWarnings(
  ctx: RouteContext,
  { control }: HttpRouteDeps,
  answers: readonly NodeAnswer<NodeHttpReport>[],
): Promise<readonly string[]> {
  const reports = answers.map(({ nodeId, reply, error }) => {
    const facts = { error: error?.message, proxyProblem: reply?.Problem, routes: toRouteReports(reply?.Routes ?? []) }
    return { ...parseNodeReport(facts), nodeId }
  })
  const problems = (await control.peekProblems({ reports, undelivered: {} }, ctx.signal)).problems.filter(concernsHttp)
  const isTold = (text: string): boolean =>
    problems.some(({ kind, detail }) => kind === 'route-invalid' && text.endsWith(`serves no requests: ${detail}`))
  const others = new Set(answers.flatMap(({ reply }) => reply?.Warnings ?? []))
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

async function trace(ctx: RouteContext, { proxy }: HttpRouteDeps): Promise<void> {
  const url = URL.parse(ctx.query.text('url') ?? '')
  if (url === null || !/^https?:$/.test(url.protocol)) throw badParameter('url', 'a URL with http:// or https://')
  const method = ctx.query.text('method')?.toUpperCase() ?? 'GET'
  if (!/^(?!CONNECT)[A-Z-]+$/.test(method)) throw badParameter('method', 'an HTTP method such as GET or POST')
  // An address for documentation (RFC 5737) stands for a visitor from the internet.
  const client = ctx.query.text('client') ?? '203.0.113.1'
  if (isIP(client) === 0) throw badParameter('client', 'an IP address')
  const headers = ctx.query.all('header').map((line): [string, string] => {
    const [, name, value = ''] = /^([\w-]+):([ -~]*)$/.exec(line) ?? []
    if (name === undefined) throw badParameter('header', '"Name: value"')
    return [name.toLowerCase(), value.trim()]
  })
  const { user } = ctx
  const shows = (stack: string): boolean => user === undefined || hasRole(user, 'admin') || mayDeploy(user, stack)
  ctx.json(200, await proxy.trace({ url, method, client, headers: Object.fromEntries(headers), shows }))
}

function tailOf(ctx: RouteContext): number {
  const tail = ctx.query.integer('tail') ?? 100
  if (tail < 1 || tail > TAIL_LIMIT) throw badParameter('tail', `from 1 to ${TAIL_LIMIT}`)
  return tail
}

const ownLogs = (ctx: RouteContext, proxy: HttpProxy) => proxy.accessLog.tail(ctx.params['name'] ?? '', tailOf(ctx))

async function logs(ctx: RouteContext, deps: HttpRouteDeps): Promise<void> {
  const tail = tailOf(ctx)
  const { parseLog } = await import('./http-replies.ts')
  const answers = await askNodes(ctx, deps, parseLog)
  const entries = answers.flatMap(({ hostname, reply = [] }) => reply.map((entry) => ({ ...entry, Node: hostname })))
  const reply: AccessLogReply = {
    Entries: entries.sort((a, b) => Date.parse(a.Time) - Date.parse(b.Time)).slice(-tail),
    Warnings: answers.flatMap(({ hostname, error }) => (error ? `${hostname}: ${error.message}` : [])),
  }
  ctx.json(200, reply)
}

/** Sends the request to every node. */
function askNodes<T>(
  ctx: RouteContext,
  deps: HttpRouteDeps,
  parse: (json: unknown) => T,
): Promise<readonly NodeAnswer<T>[]> {
  const path = `${NODE_PREFIX}${ctx.path}?${ctx.query.toString()}`
  const ask = async (nodeId: string, signal: AbortSignal): Promise<T> => {
    const request = { method: 'GET', path, headers: {}, body: undefined, upgrade: false, signal }
    const reply = await deps.remoteEngine(nodeId).ask(request)
    const json = await readJson(reply.body, REPLY_LIMIT_BYTES)
    if (reply.status === 404) throw new Error('its version of Essaim has no HTTP ingress')
    if (reply.status !== 200) throw new Error(`it answers with status ${reply.status}; see its log`)
    return parse(json)
  }
  return deps.peers.askEach(ask, { signal: ctx.signal })
}
