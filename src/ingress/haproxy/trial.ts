/** Tries the host's HAProxy beside the node's own proxy, with the real configuration but without ports. */
import { once } from 'node:events'
import { createServer, request, type IncomingMessage } from 'node:http'
import { connect } from 'node:net'
import { dirname, join } from 'node:path'
import { text } from 'node:stream/consumers'
import { HttpListeners } from '../../../proto/gen/dispatcher.ts'
import { WEBHOOK_PATH } from '../../shared/api-types/swarm.ts'
import { unavailable } from '../../shared/base/errors.ts'
import { Haproxy, type HaproxyComponents, type ProxyState } from './index.ts'
import { socketFile } from './syntax.ts'

export type TrialComponents = Pick<HaproxyComponents, 'clock' | 'logger' | 'memory'>

const STATE: ProxyState = {
  listeners: HttpListeners.create(),
  importedProxies: { http: [], https: [] },
  routes: [],
  certificates: [],
  challenges: [],
  isLeaving: false,
}
const ignore = (): void => undefined
const LISTENER = { request: ignore, waiting: ignore, healthChecked: ignore, lost: ignore }

/** Calls for one directory must not overlap. */
export class ProxyTrial {
  readonly #haproxy: Haproxy

  constructor(components: TrialComponents, directory: string) {
    this.#haproxy = new Haproxy({ ...components, memoryBytes: 0, listener: LISTENER }, directory)
  }

  /**
   * Starts HAProxy, and replaces it as a change of routes would. Then sends the content through it and back.
   * @throws failed-precondition `haproxy-missing`; unavailable `proxy-start`, `proxy-lost`; the errors of the request
   */
  async echo(content: string, signal: AbortSignal): Promise<string> {
    const haproxy = this.#haproxy
    await using started = new AsyncDisposableStack()
    started.defer(() => this.remove())
    await haproxy.apply(STATE)
    haproxy.retireProcess()
    await haproxy.apply(STATE)

    const server = createServer((asked, response) => asked.pipe(response))
    started.defer(() => server.close().closeAllConnections())
    await once(server.listen({ path: haproxy.webhookSocket, writableAll: true }), 'listening')
    return await post(join(dirname(haproxy.webhookSocket), socketFile('http')), content, signal)
  }

  /** Stops the processes, also those of an essaimd that was killed during a trial. */
  remove(): Promise<void> {
    return this.#haproxy.remove()
  }
}

async function post(socketPath: string, content: string, signal: AbortSignal): Promise<string> {
  const createConnection = () => {
    const socket = connect(socketPath)
    socket.write('PROXY TCP4 127.0.0.1 127.0.0.1 1 1\r\n')
    return socket
  }
  const call = request({ method: 'POST', path: `${WEBHOOK_PATH}trial`, createConnection, signal })
  const [response] = (await once(call.on('error', ignore).end(content), 'response')) as [IncomingMessage]
  const body = await text(response)
  if (response.statusCode === 200) return body
  throw unavailable('proxy-lost', `HAProxy responds to a request with status ${response.statusCode}`)
}
