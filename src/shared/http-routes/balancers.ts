/**
 * Reads what Traefik calls a service: the servers that get a router's requests. It is called a balancer here, because
 * the cluster has services too. Source: https://doc.traefik.io/traefik/routing/services/
 */
import { badLabel, type LabelTree } from './label-tree.ts'
import { IMPORT_ADVICE, storedName, type Scheme, type TraefikSettings, type ServersTransport } from './settings.ts'

export interface Server {
  readonly host: string
  readonly port: number
}

export interface Balancer {
  /** The servers that an imported configuration names by their URLs. Empty if tasks get the requests. */
  readonly servers: readonly Server[]
  readonly transport: ServersTransport
  readonly port: number
  /** Protocol between the proxy and the tasks. `h2c` is HTTP/2 without TLS, which gRPC servers use. */
  readonly scheme: Scheme | 'h2c'
  readonly passesHost: boolean
  readonly cookie: { readonly name: string; readonly attributes: readonly string[] } | undefined
  readonly healthCheck: HealthCheck | undefined
}

export interface HealthCheck {
  readonly method: string
  readonly path: string
  readonly host: string
  readonly port: number | undefined
  /** By default, every status from 200 to 399 is healthy. */
  readonly status: number | undefined
  readonly intervalMs: number
  readonly timeoutMs: number
}

/** Tasks have no certificate for their address, which changes with every start. */
export const TO_TASKS: ServersTransport = { verifies: false, serverName: '', offersHttp2: true }

interface Context {
  readonly name: string
  /** The known ports of the tasks. Undefined for an imported configuration, which has URLs instead. */
  readonly ports: readonly number[] | undefined
  readonly settings: TraefikSettings
}

/** @throws invalid-argument `http-label` */
export function readBalancer(service: LabelTree, { name, ports, settings }: Context): Balancer {
  const kind = service.names().find((each) => ['weighted', 'mirroring', 'failover', 'middlewares'].includes(each))
  // Middlewares of a service may ask for a password.
  if (kind !== undefined) throw service.invalid(kind, 'is not supported')
  const labels = service.below('loadbalancer')
  const destination = ports === undefined ? readUrls(labels, settings) : readTasks(labels, ports, settings)
  const host = destination.servers[0]?.host ?? 'localhost'
  return {
    ...destination,
    passesHost: labels.flag('passhostheader') ?? true,
    cookie:
      (labels.flag('sticky.cookie') ?? labels.isOn('sticky'))
        ? readCookie(labels.below('sticky.cookie'), name)
        : undefined,
    healthCheck: labels.isOn('healthcheck') ? readHealthCheck(labels.below('healthcheck'), host) : undefined,
  }
}

type Destination = Pick<Balancer, 'servers' | 'transport' | 'port' | 'scheme'>

function readTasks(labels: LabelTree, ports: readonly number[], { transports }: TraefikSettings): Destination {
  // The usual transport only turns off the check of the certificate. So a route to tasks also works without it.
  const transport = transports.get(storedName(labels.text('serverstransport') ?? ''))
  return {
    servers: [],
    transport: transport === undefined || 'problem' in transport ? TO_TASKS : { ...transport, verifies: false },
    port:
      labels.integer('server.port', 1, 65_535) ?? ports.toSorted((a, b) => a - b)[0] ?? labels.missing('server.port'),
    scheme: labels.choice('server.scheme', ['http', 'https', 'h2c']) ?? 'http',
  }
}

function readUrls(labels: LabelTree, settings: TraefikSettings): Destination {
  const urls = labels
    .names()
    .filter((name) => /^servers\[\d+\]$/.test(name))
    .map((name) => {
      if (labels.flag(`${name}.preservepath`))
        throw labels.invalid(`${name}.preservepath`, 'is not supported; use addPrefix')
      return labels.read(`${name}.url`, parseServerUrl) ?? labels.missing(`${name}.url`)
    })
  const { scheme, host, port } = urls[0] ?? labels.missing('servers')
  if (urls.some((url) => url.scheme !== scheme)) throw labels.invalid('servers', 'must all have the same scheme')
  const transport = transportTo(host, labels.text('serverstransport') ?? '', settings)
  if (
    scheme === 'https' &&
    transport.verifies &&
    transport.serverName === host &&
    urls.some((url) => url.host !== host)
  )
    throw labels.invalid('servers', 'must all have the same host, unless their transport has a serverName')
  return { servers: urls.map(({ host, port }) => ({ host, port })), transport, port, scheme }
}

/**
 * Returns the transport to a server outside the cluster. '' names the default.
 * @throws invalid-argument `http-label`
 */
function transportTo(host: string, reference: string, { transports }: TraefikSettings): ServersTransport {
  const transport = transports.get(reference === 'default@internal' ? '' : storedName(reference))
  if (transport === undefined) throw badLabel(`the transport ${reference} is unknown; ${IMPORT_ADVICE}`)
  if ('problem' in transport) throw badLabel(transport.problem)
  return { ...transport, serverName: transport.serverName || host }
}

/** Traefik ignores the path of the URL too. */
function parseServerUrl(text: string): Server & { readonly scheme: Balancer['scheme'] } {
  const [, name, host, digits] = /^(\w+):\/\/(\w[\w.-]{0,252})(?::(\d{1,5}))?(?:\/|$)/.exec(text.toLowerCase()) ?? []
  const scheme = (['http', 'https', 'h2c'] as const).find((each) => each === name)
  const port = Number(digits ?? (scheme === 'https' ? 443 : 80))
  if (scheme !== undefined && host !== undefined && port >= 1 && port <= 65_535) return { scheme, host, port }
  throw badLabel('it must start with http, https or h2c, and have a host name or an IPv4 address, but no password')
}

function readCookie(labels: LabelTree, balancer: string): Balancer['cookie'] {
  const sameSite = labels.choice('samesite', ['none', 'lax', 'strict'])
  const maxAge = labels.integer('maxage', 0, 2 ** 31)
  const attributes = [
    labels.flag('secure') && 'Secure',
    labels.flag('httponly') && 'HttpOnly',
    sameSite && `SameSite=${sameSite}`,
    maxAge && `Max-Age=${maxAge}`,
  ]
  const name = labels.token('name') ?? `_${balancer.replaceAll(/\W/g, '_')}`
  return { name, attributes: attributes.filter((each) => typeof each === 'string') }
}

/** Every node checks every task, so shorter intervals are raised to this one. */
const SHORTEST_INTERVAL_MS = 100

function readHealthCheck(labels: LabelTree, host: string): HealthCheck {
  return {
    method: labels.token('method')?.toUpperCase() ?? 'GET',
    path: labels.path('path') ?? labels.missing('path'),
    host: labels.token('hostname') ?? host,
    port: labels.integer('port', 1, 65_535),
    status: labels.integer('status', 100, 599),
    intervalMs: Math.max(labels.durationMs('interval') ?? 30_000, SHORTEST_INTERVAL_MS),
    timeoutMs: labels.durationMs('timeout') || 5_000,
  }
}
