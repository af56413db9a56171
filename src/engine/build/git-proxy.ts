/**
 * An HTTP proxy for all connections of one git clone. It refuses the addresses that `DownloadPolicy` forbids, such as
 * link-local ones. Checking the repository's URL is not enough: redirects, submodules and DNS can lead to other
 * addresses.
 */
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import {
  createServer,
  request,
  type ClientRequest,
  type IncomingMessage,
  type RequestOptions,
  type ServerResponse,
} from 'node:http'
import { request as secureRequest } from 'node:https'
import { BlockList, connect, isIP, type AddressInfo } from 'node:net'
import { addAbortSignal, pipeline, type Duplex } from 'node:stream'
import { unavailable } from '../../shared/base/errors.ts'
import { trustSystemAuthorities } from '../../shared/base/internet.ts'
import { bareHost, DownloadPolicy, type LoopbackAccess } from '../../runtime/registry/index.ts'

/** git opens a few connections at the same time. Further ones are closed. */
const MAX_CONNECTIONS = 64
/** Marks a tunnel for `git://` or SSH, which never uses the machine's proxy. */
const DIRECT_HEADER = 'essaim-direct'

/**
 * For `git://`, git calls a program (and so does ssh) with host and port, and talks to the server through its input and
 * output. This script is that program, and connects through the proxy. A shell script could not close only one
 * direction of a connection. So it is written in Perl, which git's package already depends on.
 */
export const TUNNEL_SCRIPT = String.raw`#!/usr/bin/perl
use IO::Socket::INET;
my ($host, $port) = @ARGV;
$host = "[$host]" if $host =~ /:/;
my $proxy = IO::Socket::INET->new("127.0.0.1:$ENV{TUNNEL_PORT}") or exit 1;
print $proxy "CONNECT $host:$port HTTP/1.1\r\nProxy-Authorization: $ENV{TUNNEL_LOGIN}\r\n${DIRECT_HEADER}: 1\r\n\r\n";
my $head = "";
sysread $proxy, $head, 1, length $head or exit 1 until $head =~ /\r\n\r\n/;
$| = 1;
if (fork // exit 1) { print while sysread $proxy, $_, 65536; exit }
close STDOUT;
print $proxy $_ while sysread STDIN, $_, 65536;
shutdown $proxy, 1;
`

export class GitProxy implements Disposable {
  /** Why the last connection has failed. git sees only a closed connection, so its error does not give the reason. */
  failure: Error | undefined
  readonly #policy: DownloadPolicy
  /**
   * Other users of the machine can reach the port. Without a password, they could use it to connect through the
   * machine's proxy (`http_proxy`) with essaimd's credentials.
   */
  readonly #password = randomUUID()
  readonly #closed = new AbortController()
  readonly #server = createServer({ requestTimeout: 0 })

  /** @param host the repository's host, as its address names it */
  constructor(host: string, loopback: LoopbackAccess) {
    this.#policy = new DownloadPolicy(host, loopback)
    this.#server.maxConnections = MAX_CONNECTIONS
    // For example EMFILE when a connection is accepted. Without a listener, it would crash essaimd.
    this.#server.on('error', (error) => (this.failure = error))
    this.#server.on('request', (asked, response) => this.#serve(asked, response, () => this.#forward(asked, response)))
    this.#server.on('connect', (asked, client) => this.#serve(asked, client, () => this.#tunnel(asked, client)))
  }

  /** @returns the environment that leads git and `TUNNEL_SCRIPT` here */
  async listen(): Promise<NodeJS.ProcessEnv> {
    await once(this.#server.listen(0, '127.0.0.1'), 'listening')
    const { port } = this.#server.address() as AddressInfo
    const url = `http://git:${this.#password}@127.0.0.1:${port}`
    return {
      http_proxy: url,
      https_proxy: url,
      GIT_HTTP_PROXY_AUTHMETHOD: 'basic',
      TUNNEL_PORT: String(port),
      TUNNEL_LOGIN: basicLogin('git', this.#password),
    }
  }

  [Symbol.dispose](): void {
    this.#closed.abort()
    this.#server.close().closeAllConnections()
  }

  #serve({ headers }: IncomingMessage, client: Duplex | ServerResponse, work: () => Promise<void>): void {
    client.on('error', () => undefined)
    if (headers['proxy-authorization'] !== basicLogin('git', this.#password)) client.destroy()
    else
      work().catch((error: unknown) => {
        this.failure = error as Error
        client.destroy()
      })
  }

  /** Passes on a request of plain HTTP. */
  async #forward(asked: IncomingMessage, response: ServerResponse): Promise<void> {
    const url = new URL(asked.url ?? '')
    this.#policy.check(url.hostname)
    const { 'proxy-authorization': _, ...headers } = asked.headers
    const options = { method: asked.method, headers, agent: false, signal: this.#closed.signal }
    const proxy = proxyFor(url)
    const call = proxy
      ? requestThrough(proxy, { ...options, path: url.href })
      : request(url, { ...options, lookup: this.#policy.lookup })
    asked.pipe(call.on('error', () => undefined))
    const [reply] = (await once(call, 'response')) as [IncomingMessage]
    pipeline(reply, response.writeHead(reply.statusCode ?? 502, reply.headers), () => undefined)
  }

  async #tunnel({ url: target = '', headers }: IncomingMessage, client: Duplex): Promise<void> {
    const url = new URL(`https://${target}`)
    this.#policy.check(url.hostname)
    const proxy = DIRECT_HEADER in headers ? undefined : proxyFor(url)
    const server = proxy ? await this.#connectThrough(proxy, target) : await this.#connect(url)
    client.write('HTTP/1.1 200 OK\r\n\r\n')
    pipeline(client, server, client, () => undefined)
  }

  async #connect({ hostname, port }: URL): Promise<Duplex> {
    const { lookup } = this.#policy
    const server = connect({
      host: bareHost(hostname),
      port: Number(port || 443),
      lookup,
      allowHalfOpen: true,
      signal: this.#closed.signal,
    })
    await once(server, 'connect')
    return server
  }

  async #connectThrough(proxy: URL, target: string): Promise<Duplex> {
    const options = { method: 'CONNECT', path: target, headers: { host: target }, signal: this.#closed.signal }
    const [reply, server] = (await once(requestThrough(proxy, options).end(), 'connect')) as [IncomingMessage, Duplex]
    if (reply.statusCode === 200) return addAbortSignal(this.#closed.signal, server)
    server.destroy()
    throw unavailable(
      'proxy-refused',
      `the proxy ${proxy.host} responds with ${String(reply.statusCode)} for ${target}`,
    )
  }
}

function basicLogin(user: string, password: string): string {
  return `Basic ${Buffer.from(`${decodeURIComponent(user)}:${decodeURIComponent(password)}`).toString('base64')}`
}

function requestThrough(proxy: URL, options: RequestOptions & { readonly headers: object }): ClientRequest {
  const login = proxy.username === '' ? {} : { 'proxy-authorization': basicLogin(proxy.username, proxy.password) }
  const headers = Object.assign(login, options.headers)
  if (proxy.protocol === 'https:') trustSystemAuthorities()
  return (proxy.protocol === 'https:' ? secureRequest : request)(proxy.origin, { ...options, headers, agent: false })
}

const setting = (name: string): string => process.env[name] ?? process.env[name.toUpperCase()] ?? ''

/** Returns the machine's proxy for an address, by the rules of curl. */
function proxyFor({ protocol, hostname }: URL): URL | undefined {
  const proxy = setting(`${protocol.slice(0, -1)}_proxy`) || setting('all_proxy')
  const exceptions = setting('no_proxy')
    .toLowerCase()
    .split(/[\s,]+/)
  if (proxy === '' || exceptions.some((exception) => covers(exception, bareHost(hostname)))) return undefined
  return new URL(proxy.includes('://') ? proxy : `http://${proxy}`)
}

/** @param exception `*`, a domain, an address or a subnet */
function covers(exception: string, host: string): boolean {
  const [name = '', length] = exception.split('/')
  if (length === undefined) return name === '*' || `.${host}`.endsWith(`.${name.replace(/^\*?\./, '')}`)
  if (isIP(name) === 0 || isIP(name) !== isIP(host)) return false
  const subnet = new BlockList()
  const family = isIP(name) === 6 ? 'ipv6' : 'ipv4'
  subnet.addSubnet(name, Number(length), family)
  return subnet.check(host, family)
}
