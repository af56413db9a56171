/**
 * Serves the dashboard on a manager.
 *
 *     browser ──TLS──► HAProxy ──► the dashboard's server ──► a socket of the API that admits only sessions
 */
import { once } from 'node:events'
import { rmSync } from 'node:fs'
import { createServer, type IncomingMessage, type Server } from 'node:http'
import { connect, isIP } from 'node:net'
import { join } from 'node:path'
import { nameOf } from '../../shared/service-spec/lookups.ts'
import type { LoginRequest } from '../../shared/api-types/dashboard.ts'
import type { AuditEntry } from '../../shared/api-types/users.ts'
import type { ApiRequest } from '../../api/server.ts'
import { messageOf, resourceExhausted, unauthenticated, unavailable } from '../../shared/base/errors.ts'
import { RateLimit } from '../../shared/base/rate-limit.ts'
import { createDashboardServer, createToken, hashSecret, readBearer } from '../../api/dashboard/index.ts'
import type { DashboardBackend } from '../../api/dashboard/index.ts'
import { PRODUCT_ROOT } from '../paths.ts'
import type { Login } from './directory.ts'
import type { Gate, GateNeeds } from './gate.ts'

/** More than HAProxy passes on at a time. */
const MAX_CONNECTIONS = 1_024
/**
 * Anybody can send a code. A code that this manager does not know may be very new, so a few unknown codes go to the
 * leader.
 */
const UNKNOWN_CODES = { perSecond: 2, burst: 50, maxKeys: 10_000 }

export class TeamDashboard implements DashboardBackend {
  readonly directory = join(PRODUCT_ROOT, 'dist/dashboard')
  readonly scheme = 'https'
  readonly #needs: GateNeeds
  readonly #gate: Gate
  readonly #socketPath: string
  readonly #unknownLogins: RateLimit
  readonly #api: Server
  readonly #web = createDashboardServer(this)

  constructor(needs: GateNeeds, gate: Gate, execRoot: string) {
    this.#needs = needs
    this.#gate = gate
    this.#socketPath = join(execRoot, 'sessions.sock')
    this.#unknownLogins = new RateLimit(needs, UNKNOWN_CODES)
    const api = needs.createServer(MAX_CONNECTIONS)
    this.#api = createServer()
    api.serve(this.#api, { admit: () => undefined, enter: (request) => this.#enter(request) })
    for (const server of [this.#api, this.#web])
      server.on('error', (error) => needs.logger.warn({ error }, 'the dashboard cannot accept connections'))
  }

  async open(): Promise<void> {
    if (this.#api.listening) return
    rmSync(this.#socketPath, { force: true })
    await once(this.#api.listen(this.#socketPath), 'listening')
    this.#needs.parts.proxy.serveDashboard(this.#web)
  }

  close(): void {
    this.#needs.parts.proxy.serveDashboard(undefined)
    this.#api.close()
  }

  isOwnHost(host: string): boolean {
    return host.replace(/:\d+$/, '') === this.#needs.directory.settings?.dashboardDomain
  }

  /**
   * @throws resource-exhausted `too-many-requests` after too many failed logins
   * @throws unauthenticated `passkey-refused`
   */
  async logIn(login: LoginRequest, request: IncomingMessage): Promise<string> {
    const { control, directory } = this.#needs
    const token = createToken()
    const address = readAddress(request)
    const browser = formatBrowser(request.headers['user-agent'] ?? '')
    const codeHash = 'Code' in login ? hashSecret(login.Code) : ''
    const link = directory.find({ kind: 'link', id: codeHash })
    let Detail = browser
    try {
      // Each address has its own limit for passkeys, so that a stranger cannot lock their users out.
      if (link === undefined && !this.#unknownLogins.take('Code' in login ? '' : `passkey ${address}`))
        throw resourceExhausted('too-many-requests', 'too many wrong logins; try again later', {
          facts: { status: 429 },
        })
      const passkey = 'Passkey' in login ? await (await this.#loadPasskeys()).verify(login.Passkey) : undefined
      if (passkey) Detail += `, with the passkey ${passkey.credential?.name ?? ''}`
      await control.startSession({ codeHash, tokenHash: hashSecret(token), address, browser, passkey })
    } catch (error) {
      this.#record(request, link, { Action: 'login', Result: 'refused', Detail: messageOf(error) })
      throw error
    }
    await directory.confirm()
    const session = directory.find({ kind: 'session', id: hashSecret(token) }) ?? link
    this.#record(request, session, { Action: 'login', Result: 'ok', Detail })
    return token
  }

  /** @throws unauthenticated `passkey-refused` if no user has a passkey */
  async offerLogin(): Promise<object> {
    return (await this.#loadPasskeys()).challenge()
  }

  /** Strangers cannot make a cluster without passkeys load the library. */
  async #loadPasskeys() {
    if (this.#needs.directory.passkeys.length === 0)
      throw unauthenticated('passkey-refused', 'nobody has added a passkey yet: log in with a link first')
    return new (await import('./passkeys.ts')).Passkeys(this.#needs)
  }

  async logOut(token: string, request: IncomingMessage): Promise<void> {
    const { control, directory } = this.#needs
    const id = hashSecret(token)
    const login = directory.find({ kind: 'session', id })
    const session = login?.user.sessions.find(({ secretHash }) => secretHash === id)
    if (session === undefined) return
    await control.endSession({ reference: session.id, force: false })
    this.#record(request, login, { Action: 'logout', Result: 'ok', Detail: '' })
    await directory.confirm()
  }

  #record(
    request: IncomingMessage,
    login: Login | undefined,
    facts: Pick<AuditEntry, 'Action' | 'Result' | 'Detail'>,
  ): void {
    const user = login && nameOf(login.user)
    const Credential = login?.name ?? ''
    this.#needs.audit.noteSession({ ...facts, user, Credential, Address: readAddress(request) })
  }

  identify(token: string, request: IncomingMessage) {
    return { Authorization: `Bearer ${token}`, 'X-Real-Ip': readAddress(request) }
  }

  async connect() {
    return connect({ path: this.#socketPath, allowHalfOpen: true })
  }

  async #enter(request: ApiRequest) {
    const { directory } = this.#needs
    const credential = { kind: 'session', id: hashSecret(readBearer(request.message.headers)) } as const
    // The session may have begun on another manager, and the page forgets its token after a refusal.
    if (directory.find(credential) === undefined && !(await directory.isCurrent(false)))
      throw unavailable('sessions-unconfirmed', 'this manager cannot reach the leader, so it cannot check your session')
    return this.#gate.enter(request, credential)
  }
}

/** HAProxy sets this header. */
function readAddress({ headers }: IncomingMessage): string {
  const address = String(headers['x-real-ip'])
  return isIP(address) === 0 ? '' : address
}

/** In this order, because browsers also name those that they descend from. */
const BROWSERS = Object.entries({ Edge: /Edg/, Firefox: /Firefox|FxiOS/, Chrome: /Chrome|CriOS/, Safari: /Safari/ })
const SYSTEMS = Object.entries({ Android: /Android/, iOS: /iP(hone|ad)/, macOS: /Mac/, Windows: /Win/, Linux: /Linux/ })

/** Returns only our own words, because an admin's terminal shows them. */
function formatBrowser(userAgent: string): string {
  const names = [BROWSERS, SYSTEMS].flatMap((known) => known.find(([, pattern]) => pattern.test(userAgent))?.[0] ?? [])
  return names.join(' on ') || 'unknown'
}
