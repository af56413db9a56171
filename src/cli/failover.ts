/** Chooses the manager that a command talks to. docs/guides/laptop.md says what users can expect. */
import { once } from 'node:events'
import type { IncomingHttpHeaders, IncomingMessage } from 'node:http'
import { setTimeout as delay } from 'node:timers/promises'
import { CLUSTER_HEADER } from '../shared/api-types/system.ts'
import { unavailable } from '../shared/base/errors.ts'
import { toConnectionError } from './client-errors.ts'
import type { EngineEndpoint } from './endpoint.ts'
import { open } from './transport.ts'

/** The other managers that a context knows. */
export interface KnownManagers {
  readonly endpoints: readonly EngineEndpoint[]
  /** '' until the context's engine has responded once. */
  readonly clusterId: string
  /** False for a command that acts on one machine, such as `rm` or `swarm leave`. */
  readonly mayReplace: boolean
  /** Gets the response of the manager in use. */
  learn(contact: Contact): void
}

/** An engine that has responded to a ping. */
export interface Contact {
  readonly endpoint: EngineEndpoint
  readonly headers: IncomingHttpHeaders
}

/** A machine that is switched off sends no refusal. After this time the next manager is asked too. */
const HEAD_START_MS = 2_000
/** Longer than a manager waits for its leader. */
const PING_TIMEOUT_MS = 15_000

async function ping(endpoint: EngineEndpoint, signal?: AbortSignal): Promise<Contact> {
  const options = { method: 'HEAD', path: '/_ping', headers: { Host: 'docker' }, ...(signal && { signal }) }
  try {
    const request = await open(endpoint, options)
    const [response] = (await once(request.end(), 'response')) as [IncomingMessage]
    // The next request can reuse the connection only after the end.
    await once(response.resume(), 'end')
    return { endpoint, headers: response.headers }
  } catch (error) {
    throw toConnectionError(error, endpoint)
  }
}

/**
 * Returns the context's own engine if it is a manager that hears the leader. Otherwise returns such a manager of the
 * same cluster, or else whichever responds.
 *
 * @param signal aborts the ping of a single engine. A search among several managers has its own timeout
 * @throws the error of the context's own engine
 */
export async function findEngine(
  own: EngineEndpoint,
  others: KnownManagers | undefined,
  signal?: AbortSignal,
): Promise<Contact> {
  if (others === undefined || others.endpoints.length === 0) return ping(own, signal)
  if (others.mayReplace) return race(own, others)
  return ping(own, signal).catch((cause: unknown) => {
    if (signal?.aborted === true) throw cause
    const hosts = others.endpoints.map(({ url }) => url).join(', ')
    const why = `This command acts on one machine, so it uses none of the other managers (${hosts}).`
    throw unavailable('no-engine', `${toConnectionError(cause, own).message} ${why}`, { cause })
  })
}

async function race(own: EngineEndpoint, { endpoints, clusterId }: KnownManagers): Promise<Contact> {
  const done = new AbortController()
  const best = Promise.withResolvers<Contact>()
  const attempts: Promise<Contact | Error>[] = []
  const attempt = async (endpoint: EngineEndpoint): Promise<Contact> => {
    // ssh has its own limit, and may be asking for a passphrase.
    const limits = endpoint.kind === 'ssh' ? [] : [AbortSignal.timeout(PING_TIMEOUT_MS)]
    const contact = await ping(endpoint, AbortSignal.any([done.signal, ...limits]))
    const { swarm, warning, [CLUSTER_HEADER]: id } = contact.headers
    // A private address may lead to another cluster from this network.
    if (endpoint !== own && (swarm !== 'active/manager' || (clusterId !== '' && id !== clusterId)))
      throw unavailable('no-engine', `${endpoint.url} is no manager of this cluster`)
    // Only a refusal has no header `Swarm`, and other managers would refuse the key too.
    if (warning === undefined && [undefined, 'active/manager'].includes(swarm as string)) best.resolve(contact)
    return contact
  }
  void best.promise.then(() => done.abort())
  for (const endpoint of [own, ...endpoints]) {
    if (done.signal.aborted) break
    const result = attempt(endpoint).catch((error: unknown) => error as Error)
    attempts.push(result)
    // Two ssh would ask their questions on one terminal.
    const later = endpoint.kind === 'ssh' ? [] : [delay(HEAD_START_MS, undefined, { ref: false })]
    await Promise.race([result, best.promise, ...later])
  }
  const results: readonly (Contact | Error)[] = await Promise.race([
    best.promise.then((contact) => [contact]),
    Promise.all(attempts),
  ])
  const found = results.find((each): each is Contact => !(each instanceof Error))
  if (found !== undefined) return found
  const [cause] = results
  const { name, message } = cause as Error
  const first = name === 'AbortError' ? `${own.url} does not respond.` : message
  const hosts = endpoints.map(({ url }) => url).join(', ')
  throw unavailable('no-engine', `${first} The other managers cannot be reached either: ${hosts}`, { cause })
}

/** Their objects belong to the cluster, so every manager gives the same result. */
const CLUSTER_COMMANDS =
  /^(alert|api|audit|backup|compose|config|dashboard|history|http|key|node|port-forward|secret|service|stack|status|user|version|whoami)( |$)|^swarm (ca|join-token|unlock-key|update|upgrade)( |$)|^volume (history|restore)( |$)|^exec \S+\.\d+( |$)/

/** @param words the command's names and arguments, without its options */
export const worksOnAnyManager = (words: readonly string[]): boolean =>
  CLUSTER_COMMANDS.test(words.join(' ')) && !words.includes('self') && words.join(' ') !== 'node ps'
