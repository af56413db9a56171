/**
 * Keeps HTTP connections to registries open between requests, with each registry's certificates, and creates clients
 * that use them.
 */
import { getCACertificates } from 'node:tls'
import type { Dispatcher } from 'undici'
import type { AuthConfig } from '../../shared/api-types/images.ts'
import { bestEffort } from '../../shared/base/best-effort.ts'
import type { Clock } from '../../shared/base/clock.ts'
import { EssaimError } from '../../shared/base/errors.ts'
import { trustSystemAuthorities } from '../../shared/base/internet.ts'
import { RegistryClient } from './client.ts'
import { Credentials } from './credentials.ts'
import { requireLeastRate } from './least-rate.ts'
import { ManifestCache } from './manifest-cache.ts'
import { pinned, refusePlainHttp, RegistryPolicy } from './destinations.ts'
import { resolveEndpoints, readCertificates, type RegistryEndpoint, type RegistryOptions } from './endpoints.ts'
import { Retries, type RetryOptions } from './retries.ts'

/** Timeouts while the registry sends no data. After that, a download resumes where it stopped. */
const CONNECT_TIMEOUT_MS = 15_000
const HEADERS_TIMEOUT_MS = 60_000
const BODY_TIMEOUT_MS = 60_000
const KEEP_ALIVE_MS = 10_000
const CONNECTIONS_PER_HOST = 8

/** Maximum number of registries with open connections. Beyond this, the least recently used ones are closed. */
const MOST_HOSTS = 64

export class RegistryConnections {
  readonly #options: RegistryOptions
  readonly #clock: Clock
  readonly #dispatchers = new Map<string, Dispatcher>()
  readonly #manifests = new ManifestCache()
  readonly #retries: Retries

  constructor(options: { readonly registry: RegistryOptions; readonly clock: Clock }) {
    this.#options = options.registry
    this.#clock = options.clock
    this.#retries = new Retries(options.clock)
  }

  async stop(): Promise<void> {
    const open = [...this.#dispatchers.values()]
    this.#dispatchers.clear()
    await Promise.all(open.map(async (dispatcher) => await dispatcher.destroy()))
  }

  /**
   * Runs `action` with each endpoint of a registry until one succeeds. After any error of a mirror, the next endpoint
   * is tried. After an error of the registry itself, the next one is tried only when the connection has failed.
   */
  async withClient<T>(
    domain: string,
    purpose: 'pull' | 'push',
    auth: AuthConfig,
    action: (client: RegistryClient) => Promise<T>,
    { signal, onRateLimit }: RetryOptions = {},
  ): Promise<T> {
    let last: unknown
    for (const endpoint of await resolveEndpoints(domain, this.#options, purpose)) {
      try {
        return await action(await this.client(endpoint, endpoint.isMirror ? {} : auth, onRateLimit))
      } catch (error) {
        signal?.throwIfAborted()
        if (!endpoint.isMirror && !isUnreachable(error)) throw error
        // An insecure registry is tried over HTTPS, then HTTP. If the HTTP port refuses the connection, the HTTPS error
        // is more useful.
        last = isUnreachable(last) && isRefused(error) ? last : error
      }
    }
    throw last
  }

  async client(endpoint: RegistryEndpoint, auth: AuthConfig, onRateLimit?: () => void): Promise<RegistryClient> {
    const dispatcher = await this.dispatcher(endpoint)
    const credentials = new Credentials({ auth, dispatcher, clock: this.#clock })
    const shared = { manifests: this.#manifests, retries: this.#retries, clock: this.#clock }
    return new RegistryClient({ endpoint, dispatcher, credentials, onRateLimit, ...shared })
  }

  async dispatcher(endpoint: RegistryEndpoint): Promise<Dispatcher> {
    const key = `${endpoint.url} ${endpoint.verify} ${endpoint.addresses?.join() ?? ''}`
    // undici is loaded on first use. It takes 6 MB, and most nodes rarely contact a registry.
    const [{ ca, pairs }, undici] = await Promise.all([
      readCertificates(this.#options.certsDirectory, endpoint.host),
      import('./undici.ts'),
    ])
    const fullKey = `${key} ${ca.join('')} ${pairs.map((pair) => pair.cert).join('')}`
    const known = this.#dispatchers.get(fullKey)
    this.#dispatchers.delete(fullKey)
    const dispatcher =
      known ??
      makeDispatcher(undici, endpoint, {
        verify: endpoint.verify,
        ca,
        cert: pairs.map((pair) => pair.cert),
        key: pairs.map((pair) => pair.key),
      }).compose(requireLeastRate(this.#clock))
    this.#dispatchers.set(fullKey, dispatcher)
    for (const [oldKey, old] of this.#dispatchers) {
      if (this.#dispatchers.size <= MOST_HOSTS) break
      this.#dispatchers.delete(oldKey)
      // `close` waits for running requests.
      void bestEffort('close the connections to a registry', () => old.close())
    }
    return dispatcher
  }
}

function makeDispatcher(
  undici: typeof import('./undici.ts'),
  { url, addresses }: RegistryEndpoint,
  tls: {
    readonly verify: boolean
    readonly ca: readonly string[]
    readonly cert: readonly string[]
    readonly key: readonly string[]
  },
): Dispatcher {
  const registry = new URL(url)
  if (tls.verify) trustSystemAuthorities()
  const policy = new RegistryPolicy(registry.hostname)
  const lookup = addresses ? pinned(registry.hostname, addresses, policy.lookup) : policy.lookup
  const secure = {
    rejectUnauthorized: tls.verify,
    ...(tls.ca.length === 0 ? {} : { ca: [...getCACertificates(), ...tls.ca] }),
    ...(tls.cert.length === 0 ? {} : { cert: [...tls.cert], key: [...tls.key] }),
  }
  const options = {
    connect: { ...secure, timeout: CONNECT_TIMEOUT_MS, lookup },
    headersTimeout: HEADERS_TIMEOUT_MS,
    bodyTimeout: BODY_TIMEOUT_MS,
    keepAliveTimeout: KEEP_ALIVE_MS,
    connections: CONNECTIONS_PER_HOST,
    // Proxies and unusual servers may handle HTTP/2 badly.
    allowH2: false,
  }
  // A proxy would resolve the name again.
  const dispatcher = undici.createAgent(options, addresses && registry.hostname)
  return dispatcher.compose(
    policy.interceptor,
    ...(registry.protocol === 'https:' && tls.verify ? [refusePlainHttp] : []),
  )
}

function isUnreachable(error: unknown): boolean {
  return error instanceof EssaimError && (error.code === 'registry-unreachable' || error.code === 'registry-tls')
}

function isRefused(error: unknown): boolean {
  return error instanceof EssaimError && error.facts['reason'] === 'ECONNREFUSED'
}
