/**
 * Reads the routers, services and middlewares that one service or container declares.
 * Source: https://doc.traefik.io/traefik/routing/providers/swarm/
 *
 * What Traefik calls a service is called a balancer here, because the cluster has services too.
 */
import { closest } from 'fastest-levenshtein'
import { hasCode } from '../../base/errors.ts'
import { LabelTree, type Labels } from './label-tree.ts'
import { readMiddleware, type MiddlewareEntry } from './middlewares.ts'
import { hostsOf, parseRule, type Term } from './rule.ts'

export type Scheme = 'http' | 'https'

export interface Router {
  readonly name: string
  readonly rule: string
  readonly terms: readonly Term[]
  /** The highest priority wins. The default is the length of the rule. */
  readonly priority: number
  readonly schemes: readonly Scheme[]
  /** The names of each certificate that the router needs. */
  readonly certificates: readonly (readonly string[])[]
  readonly middlewares: readonly string[]
  readonly balancer: string
  readonly accessLog: boolean
  /** Why the router refuses the requests that it matches. '' if it works. */
  readonly problem: string
}

export interface Balancer {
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

/** Replaces a router, balancer or middleware whose labels are invalid. */
export interface Invalid {
  readonly problem: string
}

export interface Declarations {
  readonly routers: readonly Router[]
  /** Routers whose rule is invalid. They have no terms. */
  readonly unreadable: readonly Router[]
  readonly balancers: ReadonlyMap<string, Balancer | Invalid>
  readonly middlewares: ReadonlyMap<string, readonly MiddlewareEntry[] | Invalid>
  /** One sentence for each label that is invalid or has no effect. */
  readonly warnings: readonly string[]
}

/** A service with more Traefik labels gets no routes, so that it cannot keep every node busy. */
const LABEL_LIMIT = 1_000
/** Limits the size of a service's rules in normal form: their values, plus `CONDITION_BYTES` for each condition. */
const RULES_LIMIT_BYTES = 256 * 1024
const CONDITION_BYTES = 100

export const PRIORITY_LIMIT = 2 ** 52

const ENTRY_POINTS: Readonly<Record<Scheme, readonly string[]>> = {
  http: ['http', 'web', 'insecure'],
  https: ['https', 'websecure', 'web-secure', 'web-secured', 'secure'],
}

/** These labels choose a network or one of several Traefiks. Essaim has one proxy, which reaches every task. */
const UNNECESSARY = /^traefik\.((docker|swarm)\.(network|lbswarm)|constraint(-label)?|tags|backend)$/

/**
 * All options of Traefik's routers. Any other option is a typing error, and makes the router refuse its requests.
 * Ignoring it could remove a password, if `middlewares` is misspelled.
 */
const ROUTER_OPTIONS = 'entrypoints middlewares observability parentrefs priority rule rulesyntax service tls'.split(
  ' ',
)

/** Returns the labels for the proxy. Includes labels with a misspelled `traefik`, so that they cause warnings. */
export function routeLabels(labels: Labels): Labels {
  const isMeant = (key: string): boolean => /^(traefik|essaim\.http|[^.]+\.http\.(routers|middlewares))\./i.test(key)
  return Object.fromEntries(Object.entries(labels).filter(([key]) => isMeant(key)))
}

/** Returns whether the labels ask for routes: by `traefik.enable=true`, or by routing labels without `traefik.enable`. */
export function wantsRoutes(labels: Labels): boolean {
  const keys = Object.keys(labels)
  const enable = keys.find((key) => key.toLowerCase() === 'traefik.enable')
  if (enable !== undefined) return /^(t|true|1)$/i.test(labels[enable]?.trim() ?? '')
  return keys.some((key) => /^traefik\.(http\.|frontend\.|port$)/i.test(key))
}

/**
 * Reads the labels of a service or container. Never throws: invalid labels become warnings.
 *
 * @param name name of the service or container, which is also the host of the default rule
 * @param ports its known TCP ports; the lowest is used if no label names one
 */
export function parseRoutes(name: string, labels: Labels, ports: readonly number[]): Declarations {
  const nothing: Declarations = {
    routers: [],
    unreadable: [],
    balancers: new Map(),
    middlewares: new Map(),
    warnings: [],
  }
  if (!wantsRoutes(labels)) return nothing
  const own = routeLabels(labels)
  if (Object.keys(own).length > LABEL_LIMIT)
    return { ...nothing, warnings: [`there are more than ${LABEL_LIMIT} Traefik labels, so none has an effect`] }
  const defaultName = name.toLowerCase().replaceAll(/[^a-z\d]+/g, '-')
  const declared = new LabelReader(LabelTree.of(fromVersion1(own, defaultName)), defaultName).read(ports)
  const conditions = declared.routers.values().flatMap(({ terms }) => terms.flat())
  const bytes = conditions.reduce((sum, each) => sum + CONDITION_BYTES + each.name.length + each.value.length, 0)
  return bytes <= RULES_LIMIT_BYTES
    ? declared
    : { ...nothing, warnings: ['the rules are too large, so none has an effect'] }
}

/** Returns the sets of domain names for which the routers need certificates. Each set is sorted and occurs once. */
export function certificateRequests({ routers }: Pick<Declarations, 'routers'>): string[][] {
  const sets = routers.flatMap((router) => router.certificates).map((names) => [...new Set(names)].sort())
  return [...new Map(sets.map((names) => [names.join(), names])).values()]
}

class LabelReader {
  readonly #labels: LabelTree
  readonly #defaultName: string
  readonly #warnings: string[] = []

  constructor(labels: LabelTree, defaultName: string) {
    this.#labels = labels
    this.#defaultName = defaultName
  }

  read(ports: readonly number[]): Declarations {
    const traefik = this.#labels.below('traefik')
    const http = traefik.below('http')
    // As in Traefik, a service that has only TCP or UDP routers gets no default HTTP router.
    const isHttp = http.keys().length > 0 || !traefik.names().some((name) => name === 'tcp' || name === 'udp')
    const defaults = isHttp ? [this.#defaultName] : []
    const middlewares = this.#readAll(http.below('middlewares'), [], readMiddleware)
    const balancers = this.#readAll(http.below('services'), defaults, (labels, name) =>
      readBalancer(labels.below('loadbalancer'), name, ports),
    )
    const routers = this.#readAll(http.below('routers'), defaults, (labels, name) =>
      this.#router(labels, name, [...balancers.keys()]),
    )
    for (const name of routers.size > 1 ? routers.keys() : []) {
      if (!http.below(`routers.${name}`).names().includes('rule'))
        this.#warnings.push(`router ${name} has no rule and serves only the host ${this.#defaultName}; check its name`)
    }
    for (const key of this.#labels.takeUnread()) {
      if (key !== 'traefik.enable' && !UNNECESSARY.test(key))
        this.#warnings.push(`label ${key} is not supported and has no effect`)
    }
    const all = [...routers.values()].filter((router) => 'rule' in router)
    const matching = withPriorities(all.filter(({ terms }) => terms.length > 0))
    const unreadable = all.filter(({ terms }) => terms.length === 0)
    return { routers: matching, unreadable, balancers, middlewares, warnings: this.#warnings }
  }

  #readAll<T>(
    section: LabelTree,
    defaults: readonly string[],
    read: (labels: LabelTree, name: string) => T,
  ): Map<string, T | Invalid> {
    const names = section.names().length > 0 ? section.names() : defaults
    return new Map(names.map((name) => [name, this.#attempt(section.below(name), (labels) => read(labels, name))]))
  }

  #attempt<T>(labels: LabelTree, read: (labels: LabelTree) => T): T | Invalid {
    try {
      return read(labels)
    } catch (error) {
      if (!hasCode(error, 'http-label')) throw error
      labels.takeUnread()
      this.#warnings.push(error.message)
      return { problem: error.message }
    }
  }

  /**
   * A router keeps all that can be read of it, even if its other labels are invalid. Otherwise its requests would go to
   * another router, which may not ask for a password.
   */
  #router(labels: LabelTree, name: string, balancers: readonly string[]): Router {
    let problem = ''
    const orElse = <T>(fallback: T, read: () => T): T => {
      const result = this.#attempt(labels, () => ({ value: read() }))
      if ('value' in result) return result.value
      problem ||= result.problem
      return fallback
    }
    const unknown = labels.names().find((option) => !ROUTER_OPTIONS.includes(option))
    if (unknown !== undefined) {
      orElse('', () => {
        throw labels.invalid(unknown, `is not one of ${ROUTER_OPTIONS.join(', ')}`)
      })
    }
    /** Returns whether an option is missing, and the unknown one may be meant for it. */
    const isMisspelled = (option: string): boolean =>
      unknown !== undefined && !labels.names().includes(option) && closest(unknown, ROUTER_OPTIONS) === option
    const byDefault = isMisspelled('rule') ? '' : `Host(\`${this.#defaultName}\`)`
    const rule = orElse('', () => labels.read('rule', (text) => text) ?? byDefault)
    const terms = orElse([], () => labels.read('rule', parseRule) ?? (rule === '' ? [] : parseRule(rule)))
    const schemes = orElse<readonly Scheme[]>(['http', 'https'], () => this.#schemes(labels))
    const priority = orElse(NaN, () => labels.integer('priority', -PRIORITY_LIMIT, PRIORITY_LIMIT) || rule.length)
    const details = {
      certificates: orElse([], () => (schemes.includes('https') ? readCertificates(labels.below('tls'), terms) : [])),
      middlewares: orElse([], () => labels.list('middlewares')),
      balancer: orElse(
        '',
        () => labels.text('service') ?? (balancers.length === 1 ? balancers.join() : labels.missing('service')),
      ),
      accessLog: orElse(
        false,
        () => labels.flag('observability.accesslogs') ?? this.#labels.isOn('essaim.http.access-log'),
      ),
    }
    return {
      name,
      rule: rule.replaceAll(/\s+/g, ' '),
      terms,
      priority: isMisspelled('priority') ? NaN : priority,
      schemes,
      ...details,
      problem,
    }
  }

  /** A router on an unknown entry point gets no requests: that entry point may have been a private one. */
  #schemes(labels: LabelTree): readonly Scheme[] {
    const names = labels.list('entrypoints').map((name) => name.toLowerCase())
    const known = Object.values(ENTRY_POINTS).flat()
    const possible: readonly Scheme[] = labels.isOn('tls') ? ['https'] : ['http', 'https']
    const schemes = possible.filter(
      (scheme) => names.length === 0 || names.some((name) => ENTRY_POINTS[scheme].includes(name)),
    )
    const warn = (why: string): unknown => this.#warnings.push(labels.invalid('entrypoints', why).message)
    if (names.some((name) => !known.includes(name)))
      warn(`names an entry point that does not exist; use ${known.join(', ')}`)
    else if (schemes.length === 0) warn('must include https, because the router uses TLS')
    return schemes
  }
}

/** Gives a router whose priority cannot be read (NaN) a higher one than all others of its service. */
function withPriorities(routers: readonly Router[]): readonly Router[] {
  const highest = Math.max(...routers.map(({ priority, rule }) => priority || rule.length))
  return routers.map((router) => (Number.isNaN(router.priority) ? { ...router, priority: highest + 1 } : router))
}

function readCertificates(tls: LabelTree, terms: readonly Term[]): readonly (readonly string[])[] {
  // Read the label only so that it causes no warning. The cluster has one certificate authority, which replaces every
  // resolver.
  tls.text('certresolver')
  const named = tls
    .names()
    .filter((name) => /^domains\[\d+\]$/.test(name))
    .map((name) => {
      const domains = [...tls.list(`${name}.main`), ...tls.list(`${name}.sans`)].map((each) => each.toLowerCase())
      if (domains.every((domain) => /^(\*\.)?[\w-]+(\.[\w-]+)*$/.test(domain))) return domains
      throw tls.invalid(name, 'must have domain names such as example.org or *.example.org')
    })
  // No authority certifies a name without a dot. A name that ends with a digit is an IP address.
  const sets = named.length > 0 ? named : [hostsOf(terms).filter((host) => /\..*\D$/.test(host))]
  return sets.filter((domains) => domains.length > 0)
}

function readBalancer(labels: LabelTree, name: string, ports: readonly number[]): Balancer {
  return {
    port:
      labels.integer('server.port', 1, 65_535) ?? ports.toSorted((a, b) => a - b)[0] ?? labels.missing('server.port'),
    scheme: labels.choice('server.scheme', ['http', 'https', 'h2c']) ?? 'http',
    passesHost: labels.flag('passhostheader') ?? true,
    cookie:
      (labels.flag('sticky.cookie') ?? labels.isOn('sticky'))
        ? readCookie(labels.below('sticky.cookie'), name)
        : undefined,
    healthCheck: labels.isOn('healthcheck') ? readHealthCheck(labels.below('healthcheck')) : undefined,
  }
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

function readHealthCheck(labels: LabelTree): HealthCheck {
  return {
    method: labels.token('method')?.toUpperCase() ?? 'GET',
    path: labels.path('path') ?? labels.missing('path'),
    host: labels.token('hostname') ?? 'localhost',
    port: labels.integer('port', 1, 65_535),
    status: labels.integer('status', 100, 599),
    intervalMs: Math.max(labels.durationMs('interval') ?? 30_000, SHORTEST_INTERVAL_MS),
    timeoutMs: labels.durationMs('timeout') || 5_000,
  }
}

/**
 * Translates the labels of Traefik 1 to those of Traefik 3. The router and the service get the given name.
 * Source: https://doc.traefik.io/traefik/migration/v1-to-v2/
 */
function fromVersion1(labels: Labels, name: string): Labels {
  const router = `traefik.http.routers.${name}`
  const balancer = `traefik.http.services.${name}.loadbalancer`
  const middleware = `traefik.http.middlewares.${name}`
  const renamed = new Map([
    ['port', `${balancer}.server.port`],
    ['protocol', `${balancer}.server.scheme`],
    ['backend.loadbalancer.stickiness', `${balancer}.sticky.cookie`],
    ['backend.healthcheck.path', `${balancer}.healthcheck.path`],
    ['backend.healthcheck.interval', `${balancer}.healthcheck.interval`],
    ['frontend.passhostheader', `${balancer}.passhostheader`],
    ['frontend.entrypoints', `${router}.entrypoints`],
    ['frontend.priority', `${router}.priority`],
    ['frontend.redirect.entrypoint', `${middleware}-1.redirectscheme.scheme`],
    ['frontend.whitelist.sourcerange', `${middleware}-2.ipallowlist.sourcerange`],
    ['frontend.whitelistsourcerange', `${middleware}-2.ipallowlist.sourcerange`],
    ['frontend.auth.basic', `${middleware}-3.basicauth.users`],
  ])
  const translate = (key: string, value: string): Labels => {
    const old = key.toLowerCase().replace(/^traefik\./, '')
    if (old === 'frontend.rule') return ruleLabels(value, router, `${middleware}-5`)
    const section = old
      .replace(/^frontend\.auth\.(basic|digest|forward)\./, `${middleware}-3.$1auth.`)
      .replace(/^frontend\.headers\./, `${middleware}-4.headers.`)
    return { [renamed.get(old) ?? (section === old ? key : section)]: value }
  }
  const entries = Object.entries(labels).flatMap(([key, value]) => Object.entries(translate(key, value)))
  const added = entries.flatMap(([key]) => (key.startsWith(middleware) && !(key in labels) ? [key.split('.')[3]] : []))
  const [key, named] = entries.find(([each]) => each.toLowerCase() === `${router}.middlewares`) ?? [
    `${router}.middlewares`,
    '',
  ]
  if (added.length > 0) entries.push([key, [named, ...[...new Set(added)].sort()].join()])
  return Object.fromEntries(entries)
}

/** Translates a rule such as `Host:a.example.org,b.example.org;PathPrefixStrip:/shop`. */
function ruleLabels(rule: string, router: string, middleware: string): Labels {
  const labels: Record<string, string> = {}
  const matchers = rule.split(';').flatMap((part) => {
    const [matcher = '', values = ''] = part.trim().split(/:(.*)/s)
    if (matcher.endsWith('Strip')) labels[`${middleware}.stripprefix.prefixes`] = values
    const quoted = values.split(',').map((value) => `\`${value.trim()}\``)
    return matcher === '' ? [] : `${matcher.replace(/Strip$/, '')}(${quoted.join(', ')})`
  })
  return { ...labels, [`${router}.rule`]: matchers.join(' && ') }
}
