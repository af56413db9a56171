/** Serves the dashboard on this machine's loopback, with the permissions of the current context. */
import { once } from 'node:events'
import type { AddressInfo, Socket } from 'node:net'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { LOGIN_FRAGMENT, type LoginRequest } from '../shared/api-types/dashboard.ts'
import { failedPrecondition, messageOf, unauthenticated } from '../shared/base/errors.ts'
import {
  createDashboardServer,
  createCode,
  createToken,
  hashSecret,
  type DashboardBackend,
} from '../api/dashboard/index.ts'
import type { Cli } from './command.ts'
import type { EngineEndpoint } from './endpoint.ts'
import { dialForReuse } from './transport.ts'

/** Codes and sessions last as long as the command runs. Other users of this machine can reach the port, too. */
export class LocalBackend implements DashboardBackend {
  readonly directory: string
  readonly scheme = 'http'
  readonly #findEndpoint: () => Promise<EngineEndpoint>
  readonly #codes = new Set<string>()
  readonly #tokens = new Set<string>()

  constructor(directory: string, findEndpoint: () => Promise<EngineEndpoint>) {
    this.directory = directory
    this.#findEndpoint = findEndpoint
  }

  createCode(): string {
    const code = createCode()
    this.#codes.add(hashSecret(code))
    return code
  }

  /** Accepts every port, because `ssh -L` may use another one. */
  isOwnHost(host: string): boolean {
    return /^(127\.0\.0\.1|localhost|\[::1\])(:\d+)?$/.test(host)
  }

  /** @throws unauthenticated `link-used` if the code is unknown or already used */
  async logIn(login: LoginRequest): Promise<string> {
    if (!('Code' in login) || !this.#codes.delete(hashSecret(login.Code)))
      throw unauthenticated('link-used', 'this link was already used')
    const token = createToken()
    this.#tokens.add(hashSecret(token))
    return token
  }

  async logOut(token: string): Promise<void> {
    this.#tokens.delete(hashSecret(token))
  }

  /** @throws unauthenticated `session-unknown` for an unknown token */
  identify(token: string) {
    if (!this.#tokens.has(hashSecret(token))) throw unauthenticated('session-unknown', 'your session has ended')
    return {}
  }

  async connect() {
    return dialForReuse(await this.#findEndpoint())
  }
}

/**
 * Runs until the command is interrupted. The port 0 means any free one.
 *
 * @throws failed-precondition `not-manager` unless the engine is a manager
 */
export async function serveLocalDashboard(cli: Cli, port: number): Promise<void> {
  const client = cli.client()
  const { Swarm } = await client.call('GET /info', { signal: cli.signal })
  if (!Swarm.ControlAvailable)
    throw failedPrecondition(
      'not-manager',
      `the dashboard needs a manager, and ${client.endpoint.url} is none. Use the context of a manager, or run "essaim swarm init"`,
    )
  const backend = new LocalBackend(join(import.meta.dirname, 'dashboard'), () => client.findEndpoint())
  const server = createDashboardServer(backend)
  // `closeAllConnections` would leave the shells open.
  const sockets = new Set<Socket>()
  server.on('connection', (socket) => sockets.add(socket.once('close', () => sockets.delete(socket))))
  await once(server.listen(port, '127.0.0.1'), 'listening').catch((error: unknown) => {
    throw failedPrecondition('listen', `cannot listen on port ${port}: ${messageOf(error)}`)
  })
  const origin = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  const printLink = (): void => void cli.stdout.write(`${origin}/${LOGIN_FRAGMENT}${backend.createCode()}\n`)
  cli.stderr.write('Open this link in a browser. It works once: press Enter for another one, or Ctrl+C to stop.\n')
  printLink()
  createInterface({ input: cli.stdin, terminal: false, signal: cli.signal }).on('line', printLink)
  if (!cli.signal.aborted) await once(cli.signal, 'abort')
  server.close()
  for (const socket of sockets) socket.destroy()
}
