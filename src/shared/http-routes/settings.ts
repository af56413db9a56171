/**
 * Reads the parts of an imported configuration that apply to the labels of every service: entry points, TLS options and
 * transports. Source: https://doc.traefik.io/traefik/reference/install-configuration/entrypoints/
 *
 * Traefik can have any number of entry points. The proxy has one for HTTP and one for HTTPS. Other entry points may
 * have been private, so their routers get no requests.
 */
import { attempt, badLabel, isAddressRange, type Invalid, type Labels, type LabelTree } from './label-tree.ts'
import type { RuleSyntax } from './rule.ts'

export type Scheme = 'http' | 'https'

const SCHEMES = ['http', 'https'] as const

/** The settings that an entry point applies to the requests of all its routers. */
export interface EntryPoint {
  readonly middlewares: readonly string[]
  /** Name of the TLS options, or ''. */
  readonly tlsOptions: string
  /** Undefined if the entry point was not imported. */
  readonly usesTls: boolean | undefined
  /** Their `X-Forwarded-*` headers are kept. Unlike with `--trusted-proxy`, they still count as the client. */
  readonly trustedProxies: readonly string[]
  /** Whether it responds to every request with a redirect to HTTPS. */
  readonly redirects: boolean
}

/** How the proxy connects to a server over TLS. */
export interface ServersTransport {
  readonly verifies: boolean
  /** The name for SNI and for the check of the certificate. '' for the host of the server's URL. */
  readonly serverName: string
  readonly offersHttp2: boolean
}

export interface TraefikSettings {
  /** The scheme of each public entry point, by name. */
  readonly schemes: ReadonlyMap<string, Scheme>
  /** The schemes of a router that names no entry point. */
  readonly defaultSchemes: readonly Scheme[]
  readonly entryPoints: Readonly<Record<Scheme, EntryPoint | Invalid>>
  /** A problem means that routers with these options cannot be served. */
  readonly tlsOptions: ReadonlyMap<string, object | Invalid>
  /** The transport with the name '' is the default. */
  readonly transports: ReadonlyMap<string, ServersTransport | Invalid>
  readonly ruleSyntax: RuleSyntax
  /** Whether only services with `traefik.enable=true` have routes. */
  readonly needsEnable: boolean
  /** The labels, as `key=value`, with which Traefik chose its services. */
  readonly constraints: readonly string[]
}

const USUAL_NAMES: Readonly<Record<Scheme, readonly string[]>> = {
  http: ['http', 'web', 'insecure'],
  https: ['https', 'websecure', 'web-secure', 'web-secured', 'secure'],
}

const PLAIN: EntryPoint = { middlewares: [], tlsOptions: '', usesTls: undefined, trustedProxies: [], redirects: false }

/** Reads the keys below `traefik.`. Never throws. Without keys, it returns the defaults. */
export function readSettings(traefik: LabelTree): TraefikSettings {
  const section = traefik.below('entrypoints')
  const declared = section.names().map((name) => describe(name, section.below(name)))
  const chosen = { http: choose(declared, 'http'), https: choose(declared, 'https') }
  const names = (scheme: Scheme): readonly string[] => [
    ...USUAL_NAMES[scheme].filter((name) => !section.names().includes(name)),
    ...chosen[scheme].map(({ name }) => name),
  ]
  const constraints = attempt(traefik.below('providers'), readConstraints)
  // Without the constraints, nobody knows which services are meant to be public.
  const entryPoint = (scheme: Scheme) =>
    'problem' in constraints ? constraints : attempt(section, () => readEntryPoint(scheme, chosen, declared))
  const hasDefault = (list: readonly Declared[]): boolean => list.some(({ isDefault }) => isDefault)
  const exposes = ['docker', 'swarm'].map((name) => traefik.read(`providers.${name}.exposedbydefault`, String))
  return {
    schemes: new Map(SCHEMES.flatMap((scheme) => names(scheme).map((name) => [name, scheme] as const))),
    defaultSchemes: SCHEMES.filter((scheme) => !hasDefault(declared) || hasDefault(chosen[scheme])),
    entryPoints: { http: entryPoint('http'), https: entryPoint('https') },
    tlsOptions: readEach(traefik.below('tls.options'), readTlsOptions),
    transports: readEach(traefik.below('http.serverstransports'), readTransport).set(
      '',
      attempt(traefik.below('serverstransport'), readTransport),
    ),
    ruleSyntax: traefik.read('core.defaultrulesyntax', String) === 'v2' ? 'v2' : 'v3',
    needsEnable: exposes.some((value) => /^[f0]/i.test(value ?? '')),
    constraints: 'problem' in constraints ? [] : constraints,
  }
}

function readConstraints(providers: LabelTree): readonly string[] {
  const parse = (text: string): string => {
    const [, key, value = ''] = /^\s*Label\(`(traefik\.[^`]+)`,\s*`([^`]*)`\)\s*$/.exec(text) ?? []
    if (key === undefined) throw badLabel('only Label(`traefik.…`, `…`) and "&&" are supported')
    return `${key}=${value}`
  }
  const read = (name: string) =>
    providers.read(`${name}.constraints`, (text) => (text === '' ? [] : text.split('&&').map(parse)))
  return ['docker', 'swarm'].flatMap((name) => read(name) ?? [])
}

/** Returns a label without which Traefik would have ignored the service. The service may not be meant to be public. */
export function missingLabel({ needsEnable, constraints }: TraefikSettings, labels: Labels): string | undefined {
  const entries = Object.entries(labels)
  if (entries.some(isFromRouteOption)) return undefined
  if (needsEnable && !entries.some(([key]) => key.toLowerCase() === 'traefik.enable')) return 'traefik.enable=true'
  return constraints.find((constraint) => !entries.some((entry) => entry.join('=') === constraint))
}

/** The option `--route` was never meant for Traefik. It names its router after the host, and adds a hash. */
function isFromRouteOption([key, value]: readonly [string, string]): boolean {
  const router = /^traefik\.http\.routers\.([\w-]+)-[\da-f]{4}\.rule$/.exec(key)?.[1]
  const host = /^Host\(`([^`]+)`/.exec(value)?.[1]?.toLowerCase().replaceAll(/\W+/g, '-')
  return host !== undefined && router?.startsWith(host) === true
}

function readEach<T>(section: LabelTree, read: (labels: LabelTree) => T): Map<string, T | Invalid> {
  return new Map(section.names().map((name) => [name, attempt(section.below(name), read)]))
}

interface Declared {
  readonly name: string
  readonly labels: LabelTree
  /** 0 for UDP or an invalid address. */
  readonly port: number
  readonly isOnAllAddresses: boolean
  readonly isDefault: boolean
}

function describe(name: string, labels: LabelTree): Declared {
  const [, host, port = 0] = /^(.*):(\d+)(?:\/tcp)?$/.exec(labels.read('address', String) ?? '') ?? []
  const isDefault = /^(t|1|$)/i.test(labels.read('asdefault', String) ?? 'false')
  return { name, labels, port: Number(port), isOnAllAddresses: /^(|0\.0\.0\.0|\[::\])$/.test(host ?? '?'), isDefault }
}

/** Returns the entry points that the proxy's port for the scheme replaces. */
function choose(declared: readonly Declared[], scheme: Scheme): readonly Declared[] {
  const onPort = declared.filter(({ port }) => port === (scheme === 'http' ? 80 : 443))
  if (onPort.some((each) => each.isOnAllAddresses)) return onPort.filter((each) => each.isOnAllAddresses)
  // A container may listen on 8443 and publish that as 443.
  const named = declared.filter(({ name, port, isOnAllAddresses }) => {
    return USUAL_NAMES[scheme].includes(name) && isOnAllAddresses && port !== 80 && port !== 443
  })
  const candidates = onPort.length > 0 ? onPort : named
  // If there are several candidates, choose none: any of them may be private.
  return candidates.length === 1 ? candidates : []
}

function readEntryPoint(
  scheme: Scheme,
  bySchemes: Readonly<Record<Scheme, readonly Declared[]>>,
  declared: readonly Declared[],
): EntryPoint {
  const chosen = bySchemes[scheme]
  const others = declared.filter((each) => !bySchemes.https.includes(each))
  const isGuard = (key: string): boolean => /^http\.(middlewares|tls\.options)/.test(key)
  const guarded = chosen.length > 0 ? undefined : others.find(({ labels }) => labels.keys().some(isGuard))
  if (guarded !== undefined) {
    const advice = `import the public entry point with the address ":${scheme === 'http' ? 80 : 443}"`
    throw guarded.labels.invalid(
      'address',
      `does not show if its middlewares or TLS options guard ${scheme}; ${advice}`,
    )
  }
  // Traefik had only HTTPS. Plain requests would pass by its middlewares and client certificates.
  if (chosen.length === 0 && bySchemes.https.length > 0) return { ...PLAIN, redirects: true }
  return chosen.reduce((sum: EntryPoint, { labels }) => {
    const trusted = labels.list('forwardedheaders.trustedips')
    if (!trusted.every(isAddressRange))
      throw labels.invalid('forwardedheaders.trustedips', 'must be IP addresses or subnets')
    const redirects = scheme === 'http' && readRedirect(labels.below('http.redirections.entrypoint'))
    // Read this key only so that it causes no warning. All certificates come from the cluster's authority.
    if (scheme === 'https') labels.text('http.tls.certresolver')
    return {
      middlewares: [...sum.middlewares, ...labels.list('http.middlewares')],
      tlsOptions: labels.text('http.tls.options') ?? sum.tlsOptions,
      usesTls: scheme === 'https' && labels.isOn('http.tls') && sum.usesTls !== false,
      trustedProxies: [...sum.trustedProxies, ...trusted],
      redirects: sum.redirects || redirects,
    }
  }, PLAIN)
}

/** Returns the subnets whose `X-Forwarded-*` headers the entry point keeps. */
export function trustedBy({ entryPoints }: TraefikSettings, scheme: Scheme): readonly string[] {
  const entry = entryPoints[scheme]
  return 'problem' in entry ? [] : entry.trustedProxies
}

function readRedirect(labels: LabelTree): boolean {
  labels.choice('scheme', ['https'])
  return labels.text('to') !== undefined
}

/** Versions and ciphers have no effect, because the proxy has its own. Client certificates are access control. */
function readTlsOptions(labels: LabelTree): object {
  if (labels.names().includes('clientauth') && labels.text('clientauth.clientauthtype') !== 'NoClientCert')
    throw labels.invalid('clientauth', 'asks for client certificates, which are not supported')
  return {}
}

function readTransport(labels: LabelTree): ServersTransport {
  return {
    verifies: !labels.flag('insecureskipverify'),
    serverName: labels.token('servername') ?? '',
    offersHttp2: !labels.flag('disablehttp2'),
  }
}

/**
 * Returns the name under which an item is stored: without its provider, and with the dots of a file's names encoded.
 */
export const storedName = (reference: string): string =>
  reference.toLowerCase().replace(/@.*/, '').replaceAll('.', '%2e')

/**
 * Returns why a router with these TLS options cannot be served, or ''. Unknown options may ask for client certificates.
 */
export function tlsProblem({ tlsOptions }: TraefikSettings, reference: string): string {
  const name = storedName(reference) || 'default'
  const options = tlsOptions.get(name)
  if (options !== undefined) return 'problem' in options ? options.problem : ''
  return name === 'default' ? '' : `the TLS options ${reference} are unknown; ${IMPORT_ADVICE}`
}

export const IMPORT_ADVICE = 'read Traefik\'s files with "essaim http import"'
