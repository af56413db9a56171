/**
 * Gives one setup to a real Traefik and to Essaim's proxy, one after the other on ports 80 and 443, and records what
 * each does with the same requests. It needs a machine of its own (test/kit/own-machine.sh).
 */
// Needs: haproxy traefik
import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { createServer, type IncomingHttpHeaders, type Server } from 'node:http'
import { networkInterfaces, tmpdir } from 'node:os'
import { join } from 'node:path'
import { stringify } from 'yaml'
import { readTraefikFiles } from '../../src/cli/traefik-files.ts'
import { addImport, importedService, type Labels } from '../../src/shared/http-routes/index.ts'
import { eventually } from '../kit/cluster.ts'
import { routed, TestProxy, visit, type ProxyResponse, type TestService } from '../kit/http-proxy.ts'

export interface Setup {
  /** The labels of each service, without `traefik.http.`. The n-th service has one task, at 127.0.1.n. */
  readonly services: Readonly<Record<string, Labels>>
  /** Traefik's static configuration, and its dynamic file. Essaim imports both. */
  readonly static?: Readonly<Record<string, unknown>>
  readonly dynamic?: Readonly<Record<string, unknown>>
  /** Essaim gets only the labels. */
  readonly withoutImport?: boolean
  /** Essaim's `--trusted-proxy`. */
  readonly trustedProxies?: readonly string[]
}

export interface Request {
  readonly url: string
  /** Sent as the request target instead of the URL's path. */
  readonly target?: string
  readonly method?: string
  readonly headers?: IncomingHttpHeaders
  readonly client?: string
  readonly bodyBytes?: number
}

/** What a visitor and the task see of a request. */
export interface Outcome {
  readonly status: number
  readonly headers: IncomingHttpHeaders
  /** Undefined if no task of test/integration/ingress/application.ts has responded. */
  readonly received: { readonly task: string; readonly url: string; readonly headers: IncomingHttpHeaders } | undefined
}

export type Send = (request: Request) => Promise<Outcome>

const directory = mkdtempSync(join(tmpdir(), 'traefik-'))
process.on('exit', () => rmSync(directory, { recursive: true }))
const file = (name: string): string => join(directory, name)
assert.deepEqual(Object.keys(networkInterfaces()), ['lo'], 'run these tests with "npm run test:traefik"')
writeFileSync(file('hosts'), '')
execFileSync('mount', ['--bind', file('hosts'), '/etc/hosts'])

/** The name of a server outside the cluster. */
export const OUTSIDE = 'outside.test'
export const ENTRY_POINTS = { web: { address: ':80' }, websecure: { address: ':443', http: { tls: {} } } }

/** Runs the visits against both proxies. */
export async function withBoth<T>(
  setup: Setup,
  visits: (send: Send) => Promise<T>,
): Promise<{ traefik: T; essaim: T }> {
  const services = Object.entries({
    ...setup.services,
    ready: { 'routers.ready.priority': '100000', 'routers.ready.tls': 'true' },
  }).map(([name, labels], at) => routed(name, labels, { addresses: [`127.0.1.${at + 1}`] }))
  const hosts = services.map(({ name, addresses }) => `${addresses.join()} ${name}\n`)
  writeFileSync(file('hosts'), `127.0.0.1 localhost\n127.0.2.1 ${OUTSIDE}\n${hosts.join('')}`)
  const providers = { docker: { endpoint: `unix://${file('docker.sock')}` }, file: { filename: file('dynamic.yml') } }
  const global = { checkNewVersion: false, sendAnonymousUsage: false }
  const all = {
    global,
    entryPoints: ENTRY_POINTS,
    ...setup.static,
    providers: { ...providers, providersThrottleDuration: 0 },
  }
  writeFileSync(file('traefik.yml'), stringify(all))
  writeFileSync(file('dynamic.yml'), stringify(setup.dynamic ?? {}))
  return { traefik: await withTraefik(services, visits), essaim: await withEssaim(setup, services, visits) }
}

async function withTraefik<T>(services: readonly TestService[], visits: (send: Send) => Promise<T>): Promise<T> {
  const docker = await serveLabels(services)
  const traefik = spawn('traefik', [`--configfile=${file('traefik.yml')}`], {
    stdio: process.env['TRAEFIK_LOG'] ? 'inherit' : 'ignore',
  })
  const ended = once(traefik, 'exit')
  try {
    await eventually('Traefik to have its routes', async () => {
      const status = await visit('https://ready.test/').then(
        ({ status }) => status,
        () => 404,
      )
      return status !== 404
    })
    return await visits(send)
  } finally {
    traefik.kill('SIGKILL')
    await ended
    docker.close().closeAllConnections()
  }
}

/** Traefik reads labels only from Docker's API. This is the part of it that Traefik calls. */
async function serveLabels(services: readonly TestService[]): Promise<Server> {
  const containers = services.map(({ name, labels, ports, addresses }) => ({
    Id: name,
    Name: `/${name}`,
    State: { Running: true, Status: 'running' },
    Config: { Labels: labels },
    HostConfig: { NetworkMode: 'bridge' },
    NetworkSettings: {
      Ports: { [`${ports.join()}/tcp`]: null },
      Networks: { bridge: { IPAddress: addresses.join() } },
    },
  }))
  const server = createServer(({ url = '' }, response) => {
    response.setHeader('api-version', '1.44').setHeader('content-type', 'application/json')
    const id = /\/containers\/([^/]+)\/json/.exec(url)?.[1]
    if (url.includes('/events')) response.flushHeaders()
    else if (url.includes('/containers/json')) response.end(JSON.stringify(containers.map(({ Id }) => ({ Id }))))
    else response.end(JSON.stringify(containers.find(({ Id }) => Id === id) ?? { ApiVersion: '1.44' }))
  })
  await once(server.listen(file('docker.sock')), 'listening')
  return server
}

async function withEssaim<T>(
  { withoutImport, trustedProxies = [] }: Setup,
  services: readonly TestService[],
  visits: (send: Send) => Promise<T>,
): Promise<T> {
  const values = readTraefikFiles([file('traefik.yml'), file('dynamic.yml')], {})
  const imported = { ...importedService(addImport({}, values).labels), addresses: [] }
  await using node = new TestProxy()
  const listeners = { httpPort: 80, httpsPort: 443, trustedProxies, redirectsToHttps: false }
  await node.serve(withoutImport ? services : [imported, ...services], { listeners })
  await eventually('the outside server to be looked up', async () => {
    const { Routes } = await node.proxy.report()
    return Routes.every(({ ID, Tasks, Problem }) => !ID.startsWith('@file/') || Tasks > 0 || Problem !== '')
  })
  const result = await visits(send)
  assert.deepEqual(node.warnings, [])
  return result
}

async function send({
  url,
  target,
  method = 'GET',
  headers = {},
  client = '127.0.0.1',
  bodyBytes,
}: Request): Promise<Outcome> {
  const options = { method, headers, localAddress: client, ...(target === undefined ? {} : { path: target }) }
  return toOutcome(await visit(url, options, bodyBytes === undefined ? undefined : Buffer.alloc(bodyBytes)))
}

/** These headers describe one connection or one moment. */
const CONNECTION = ['connection', 'keep-alive', 'date', 'content-length', 'transfer-encoding']
/** Traefik adds these two to every request. The reference of labels lists that. */
const ADDED = ['x-forwarded-server', 'accept-encoding']
/** These describe the text of a refusal, which is not compared. */
const OWN_TEXT = ['content-type', 'x-content-type-options', 'cache-control']

const without = (headers: IncomingHttpHeaders, names: readonly string[]): IncomingHttpHeaders =>
  Object.fromEntries(Object.entries(headers).filter(([name]) => !CONNECTION.includes(name) && !names.includes(name)))

function toOutcome({ status, headers, body }: ProxyResponse): Outcome {
  if (!body.startsWith('{"task"')) return { status, headers: without(headers, OWN_TEXT), received: undefined }
  const { task, url, headers: sent } = JSON.parse(body) as NonNullable<Outcome['received']>
  return { status, headers: without(headers, []), received: { task, url, headers: without(sent, ADDED) } }
}

/** Sends the requests one after the other, and returns the two outcomes of each. */
export async function compare<R extends Request>(setup: Setup, requests: readonly R[]) {
  const { traefik, essaim } = await withBoth(setup, async (send) => {
    const outcomes: Outcome[] = []
    for (const request of requests) outcomes.push(await send(request))
    return outcomes
  })
  return requests.map((request, at) => ({ request, traefik: traefik[at]!, essaim: essaim[at]! }))
}

/** Returns a line for each value that differs, or only one if the statuses do. */
export function differences(traefik: Outcome, essaim: Outcome): readonly string[] {
  return traefik.status === essaim.status
    ? changedValues(traefik, essaim)
    : changedValues(traefik.status, essaim.status, 'status')
}

function changedValues(traefik: unknown, essaim: unknown, place = ''): readonly string[] {
  if (typeof traefik !== 'object' || typeof essaim !== 'object' || traefik === null || essaim === null)
    return traefik === essaim ? [] : [`${place}: Traefik ${JSON.stringify(traefik)}, Essaim ${JSON.stringify(essaim)}`]
  const left = new Map(Object.entries(traefik))
  const right = new Map(Object.entries(essaim))
  const keys = new Set([...left.keys(), ...right.keys()])
  return [...keys].flatMap((key) => changedValues(left.get(key), right.get(key), `${place}.${key}`))
}
