/** Passes the page's calls on to the Engine API. Only the headers that are named here get through. */
import { once } from 'node:events'
import { Agent, request, type IncomingHttpHeaders, type IncomingMessage, type ServerResponse } from 'node:http'
import type { ClientRequest, OutgoingHttpHeaders } from 'node:http'
import type { Duplex } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { ALLOW_STALE_HEADER } from '../../shared/api-types/dashboard.ts'
import { messageOf, permissionDenied, unavailable } from '../../shared/base/errors.ts'

const REQUEST_HEADERS = ['content-type', 'content-length', 'transfer-encoding', ALLOW_STALE_HEADER]
const RESPONSE_HEADERS = ['content-type', 'content-length', 'warning', 'www-authenticate']
/** As many as a browser uses. */
const MAX_IDLE_CONNECTIONS = 6

const pick = (headers: IncomingHttpHeaders, names: readonly string[]): IncomingHttpHeaders =>
  Object.fromEntries(Object.entries(headers).filter(([name]) => names.includes(name)))

/** It keeps connections open, because each new one may start ssh. */
export class ApiProxy extends Agent {
  readonly #connect: () => Promise<Duplex>

  constructor(connect: () => Promise<Duplex>) {
    super({ keepAlive: true, keepAliveMsecs: 5_000, maxFreeSockets: MAX_IDLE_CONNECTIONS })
    this.#connect = connect
  }

  /** @throws unavailable `no-engine`, with the status 502 */
  async forward(incoming: IncomingMessage, response: ServerResponse, identity: OutgoingHttpHeaders): Promise<void> {
    const headers = { ...pick(incoming.headers, REQUEST_HEADERS), ...identity }
    const call = this.#open(incoming.method, incoming.url, headers)
    response.once('close', () => response.writableFinished || call.destroy())
    incoming.pipe(call)
    const [upstream] = (await once(call, 'response').catch(failConnection)) as [IncomingMessage]
    response.writeHead(upstream.statusCode ?? 502, pick(upstream.headers, RESPONSE_HEADERS)).flushHeaders()
    await pipeline(upstream, response)
  }

  /** Starts an exec with a terminal, and returns its raw connection. The exec ends with that connection. */
  startExec(path: string, identity: OutgoingHttpHeaders): Promise<Duplex> {
    const headers = { 'Content-Type': 'application/json', Connection: 'Upgrade', Upgrade: 'tcp', ...identity }
    const call = this.#open('POST', path, headers)
    return new Promise((resolve, reject) => {
      call.once('error', reject).end(JSON.stringify({ Tty: true, HangUp: true }))
      call.once('response', ({ statusCode: status = 502 }) => {
        reject(permissionDenied('exec-refused', 'the exec was not started', { facts: { status } }))
        call.destroy()
      })
      call.once('upgrade', (_response, socket, head) => {
        if (head.length > 0) socket.unshift(head)
        resolve(socket)
      })
    })
  }

  #open(method: string | undefined, path: string | undefined, headers: OutgoingHttpHeaders): ClientRequest {
    // After the response has begun, its stream reports the errors.
    return request({ agent: this, host: 'docker', method, path, headers }).on('error', () => undefined)
  }

  override createConnection(_options: unknown, done: (error: Error | null, socket: Duplex) => void): undefined {
    this.#connect().then(
      // The agent drops a connection when it closes, and these stay half open.
      (socket) =>
        done(
          null,
          socket.on('error', () => undefined).once('end', () => socket.destroy()),
        ),
      (error: unknown) => done(error as Error, undefined as never),
    )
  }
}

function failConnection(error: unknown): never {
  throw unavailable('no-engine', `the cluster does not respond: ${messageOf(error)}`, { facts: { status: 502 } })
}
