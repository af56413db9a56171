/**
 * Gives a real docker-registry the personality of a hosted one. It has the private repositories `team/*`, and the
 * public ones `public/*`. Every user name has the password `secret`.
 */
import { once } from 'node:events'
import { createServer, request as httpRequest, type IncomingMessage, type Server, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { pipeline } from 'node:stream'
import { failure, type Personality, type Reply } from './registry-personalities.ts'

export const loginOf = (username: string) => ({ username, password: 'secret' })

/** What a token says. */
interface Grant {
  readonly user?: string
  readonly scopes: readonly string[]
}

const exists = (repository: string): boolean => /^(team|public)\//.test(repository)
const isRead = ({ method }: IncomingMessage): boolean => method === 'GET' || method === 'HEAD'

export class HostedRegistry implements Disposable {
  readonly personality: Personality
  /** `METHOD /path` of each request, with its User-Agent. */
  readonly requests: { readonly line: string; readonly agent: string | undefined }[] = []
  readonly expiredUsers = new Set<string>()
  /** No user may read these. */
  readonly lockedRepositories = new Set<string>()
  /** Each replaces the response to one request whose `METHOD /path` matches. */
  readonly mishaps: { readonly on: RegExp; readonly reply: Reply | 'hang up' }[] = []
  hasPullsLeft = true
  /** With 3, every third request gets a 429. */
  limitsEvery = Infinity
  readonly #upstream: string
  readonly #front = createServer((request, response) => this.#serve(request, response))
  readonly #storage = createServer((request, response) => this.#serveStorage(request, response))
  /** Digests by the path of their tag. */
  readonly #tags = new Map<string, string>()
  readonly #manifestPaths = new Set<string>()
  #lastPullMs = -Infinity

  private constructor(personality: Personality, upstream: string) {
    this.personality = personality
    this.#upstream = upstream
  }

  /** @param upstream `HOST:PORT` of a docker-registry without a password */
  static async start(personality: Personality, upstream: string, address = '127.0.0.1'): Promise<HostedRegistry> {
    const registry = new HostedRegistry(personality, upstream)
    const servers = [registry.#front, registry.#storage]
    await Promise.all(servers.map((server) => once(server.listen(0, address), 'listening')))
    return registry
  }

  get host(): string {
    return hostOf(this.#front)
  }

  /** Refuses the next request that matches each pattern. */
  limitRateOnce(...patterns: readonly RegExp[]): void {
    for (const on of patterns) this.mishaps.push({ on, reply: this.personality.tooManyRequests })
  }

  /** Deletes the manifests that have lost their tag, if this registry does so. */
  async passDay(): Promise<void> {
    if (!this.personality.deletesUntagged) return
    const tagged = [...this.#tags].map(([path, digest]) => path.replace(/[^/]+$/, digest))
    for (const path of this.#manifestPaths.difference(new Set(tagged)))
      await fetch(`http://${this.#upstream}${path}`, { method: 'DELETE' })
  }

  [Symbol.dispose](): void {
    for (const server of [this.#front, this.#storage]) server.close().closeAllConnections()
  }

  #serve(request: IncomingMessage, response: ServerResponse): void {
    const url = new URL(request.url ?? '', 'http://registry')
    const line = `${request.method} ${url.pathname}`
    this.requests.push({ line, agent: request.headers['user-agent'] })
    if (this.requests.length % this.limitsEvery === 0) {
      send(request, response, this.personality.tooManyRequests)
      return
    }
    const refusal = url.pathname === '/token' ? this.#issueToken(request, url) : this.#check(request, url)
    // A mishap waits for a request that would have succeeded.
    const at = (refusal?.status ?? 200) === 200 ? this.mishaps.findIndex(({ on }) => on.test(line)) : -1
    const reply = at < 0 ? refusal : this.mishaps.splice(at, 1)[0]?.reply
    if (reply === 'hang up') request.socket.destroy()
    else if (reply !== undefined) send(request, response, reply)
    // All of them keep layers in a storage service: distribution's specification, "Pulling a Layer".
    else if (/^GET .*\/blobs\/sha256:/.test(line))
      response.writeHead(307, { location: `http://${hostOf(this.#storage)}${url.pathname}` }).end()
    else this.#forward(request, response)
  }

  /** S3 refuses a signed address that comes with another authorisation. */
  #serveStorage(request: IncomingMessage, response: ServerResponse): void {
    if (request.headers.authorization === undefined) this.#forward(request, response)
    else send(request, response, { status: 400, body: 'Only one auth mechanism allowed' })
  }

  #forward(request: IncomingMessage, response: ServerResponse): void {
    const { method, url = '', headers } = request
    const passed = httpRequest(`http://${this.#upstream}${url}`, { method, headers, agent: false }, (reply) => {
      if (method === 'PUT' && url.includes('/manifests/') && reply.statusCode === 201) {
        const digest = String(reply.headers['docker-content-digest'])
        this.#manifestPaths.add(url.replace(/[^/]+$/, digest))
        this.#tags.set(url, digest)
      }
      pipeline(reply, response.writeHead(reply.statusCode ?? 502, reply.headers), () => undefined)
    })
    request.pipe(passed.on('error', () => response.destroy()))
  }

  /** Returns the user of a request with a password, or the reply if that is no longer valid. */
  #identify({ headers }: IncomingMessage): { readonly user?: string; readonly refusal?: Reply } {
    if (headers.authorization === undefined) return {}
    const [user = '', password] = atob(headers.authorization.replace('Basic ', '')).split(':')
    return password === 'secret' && !this.expiredUsers.has(user) ? { user } : { refusal: this.personality.expiredLogin }
  }

  #issueToken(request: IncomingMessage, { searchParams }: URL): Reply {
    const { user, refusal } = this.#identify(request)
    const scopes = searchParams.getAll('scope')
    const wantsPrivate = scopes.some((scope) => /^repository:(?!public\/)/.test(scope))
    const ofStranger = user === undefined && wantsPrivate ? this.personality.stranger : undefined
    return refusal ?? ofStranger ?? { status: 200, body: { token: btoa(JSON.stringify({ user, scopes })) } }
  }

  /** Returns undefined if the request may pass. */
  #check(request: IncomingMessage, url: URL): Reply | undefined {
    const { scheme, unknownRepository } = this.personality
    const repository = /^\/v2\/(.+)\/(?:manifests|blobs|tags|referrers)\//.exec(url.pathname)?.[1]
    const actions = isRead(request) ? 'pull' : 'pull,push'
    const scope = this.personality.scope ?? (repository && `repository:${repository}:${actions}`)
    const challenge = (error = ''): Reply => ({
      ...failure(401, 'UNAUTHORIZED', 'authentication required'),
      headers: {
        'www-authenticate': `${scheme} realm="http://${this.host}/token",service="hosted",scope="${scope ?? ''}"${error}`,
      },
    })
    const [sent, token = ''] = request.headers.authorization?.split(' ') ?? []
    if (sent !== scheme) return challenge()
    const { user, refusal, scopes }: Partial<Grant> & { refusal?: Reply } =
      scheme === 'Basic' ? this.#identify(request) : (JSON.parse(atob(token)) as Grant)
    if (refusal !== undefined || repository === undefined) return refusal
    if (user !== undefined && !exists(repository) && unknownRepository) return unknownRepository

    const needed = [repository, ...url.searchParams.getAll('from')]
    const mayUse = (name: string): boolean =>
      exists(name) &&
      !this.lockedRepositories.has(name) &&
      (user !== undefined || (name.startsWith('public/') && isRead(request)))
    const isInScope = scopes?.some((each) => each.startsWith(scope ?? '')) ?? true
    if (!isInScope || !needed.every(mayUse)) return challenge(',error="insufficient_scope"')
    return request.method === 'GET' && url.pathname.includes('/manifests/') ? this.#countPull(user) : undefined
  }

  #countPull(user: string | undefined): Reply | undefined {
    const { noPullsLeft, pullIntervalMs = 0, tooManyRequests } = this.personality
    if (!this.hasPullsLeft) return noPullsLeft
    if (user !== undefined) return undefined
    if (performance.now() - this.#lastPullMs < pullIntervalMs) return tooManyRequests
    this.#lastPullMs = performance.now()
    return undefined
  }
}

function hostOf(server: Server): string {
  const { address, port } = server.address() as AddressInfo
  return `${address}:${port}`
}

function send(request: IncomingMessage, response: ServerResponse, { status, headers, body = '' }: Reply): void {
  const isText = typeof body === 'string'
  response.writeHead(status, { 'content-type': isText ? 'text/plain' : 'application/json', ...headers })
  request.resume().once('end', () => response.end(isText ? body : JSON.stringify(body)))
}
