/**
 * Identifies the user of each request, checks the route's role, and ends requests whose user has lost its permissions.
 */
import type { IncomingMessage } from 'node:http'
import { isDeepStrictEqual } from 'node:util'
import type { StoredUser } from '../../../proto/gen/objects.ts'
import { hasRole, refusal, roleOf, isInForce } from '../../shared/access/index.ts'
import { nameOf } from '../../shared/service-spec/lookups.ts'
import { NAMES_HEADER } from '../../shared/api-types/system.ts'
import type { ApiRoute } from '../../api/route.ts'
import { isLong, type ApiRequest } from '../../api/server.ts'
import { bestEffort } from '../../shared/base/best-effort.ts'
import type { Clock, Timer } from '../../shared/base/clock.ts'
import { resourceExhausted, unauthenticated, unavailable } from '../../shared/base/errors.ts'
import type { Logger } from '../../shared/base/logger.ts'
import { RateLimit } from '../../shared/base/rate-limit.ts'
import type { AuditLog } from './audit.ts'
import type { UserCredential, UserDirectory } from './directory.ts'
import type { UserNeeds } from './contract.ts'
import { ScopedRoutes } from './scoped-routes.ts'
import { RequestTurns } from './request-turns.ts'

export interface GateNeeds extends UserNeeds {
  readonly clock: Clock
  readonly logger: Logger
  readonly directory: UserDirectory
  readonly audit: AuditLog
}

interface OpenRequest {
  readonly message: IncomingMessage
  readonly credential: UserCredential
  readonly user: StoredUser
  readonly onlyReads: boolean
  /** Whether it is a `docker cp` of a user who is no admin. */
  readonly isCopy: boolean
}

/** A user cannot take the connections of the others. */
const MAX_REQUESTS_PER_USER = 200
/** A node runs 32 copies concurrently, and an upload may stall for ever. */
const MAX_COPIES_PER_USER = 4
/** The largest config fits. */
const MAX_JSON_BYTES = 2 << 20
/** Each change goes to the Raft log, and pushes older entries of the user out of a full audit log. */
const CHANGES = { perSecond: 5, burst: 1_000, maxKeys: 1_000 }
/** The time of a key's last use goes to the Raft log, so it is noted every ten minutes at most. */
const USES = { perSecond: 1 / 600, burst: 1, maxKeys: 10_000 }
const CHECK_PERIOD_MS = 500
/** Without a leader, shells and uploads end after this time. An election takes less. */
const MAX_UNCONFIRMED_MS = 15_000
const NO_LEADER = 'this manager cannot reach the leader, so its list of users may be old'

export class Gate {
  readonly #needs: GateNeeds
  readonly #scoped: ScopedRoutes
  readonly #open = new Set<OpenRequest>()
  readonly #changes: RateLimit
  readonly #turns: RequestTurns
  readonly #uses: RateLimit
  #timer: Timer | undefined

  constructor(needs: GateNeeds) {
    this.#needs = needs
    this.#changes = new RateLimit(needs, CHANGES)
    this.#turns = new RequestTurns(needs.clock)
    this.#uses = new RateLimit(needs, USES)
    this.#scoped = new ScopedRoutes(needs)
  }

  /**
   * Sets `ctx.user`, and returns the route that serves this user.
   *
   * @throws unauthenticated; permission-denied `not-granted`; unavailable `users-unconfirmed`
   */
  async enter(request: ApiRequest, credential: UserCredential): Promise<ApiRoute | undefined> {
    const { message, exchange, route } = request
    const onlyReads = route === undefined || (route.role === 'viewer' && ['GET', 'HEAD'].includes(route.method))
    // A stranger must not make this manager wait for the leader.
    this.#identify(request, credential)
    const isCurrent = await this.#needs.directory.isCurrent(!onlyReads)
    const user = this.#identify(request, credential)
    this.#needs.audit.noteLogin(request, this.#needs.directory.find(credential)?.name)
    if (!isCurrent && !onlyReads)
      throw unavailable('users-unconfirmed', `${NO_LEADER}; it allows only reads. Use another manager`)
    if (!isCurrent) exchange.setHeader('Warning', `110 - "${NO_LEADER}"`)
    if (isCurrent && credential.kind === 'certificate') await this.#noteUse(user, credential)
    if (route === undefined) return undefined
    if (route.path === '/_ping') exchange.setHeader(NAMES_HEADER, this.#needs.directory.settings?.names.join() ?? '')
    if (!hasRole(user, route.role)) {
      const advice = `that needs the role ${route.role}, and its role is ${roleOf(user)}`
      throw refusal(user, '', `call ${route.method} ${route.path}`, { advice })
    }
    const isCopy = route.path === '/containers/{id}/archive' && !hasRole(user, 'admin')
    this.#track({ message, credential, user, onlyReads, isCopy }, exchange.signal)
    if (hasRole(user, 'admin')) return route
    exchange.maxJsonBytes = MAX_JSON_BYTES
    if (route.method !== 'GET' && !this.#changes.take(user.id)) throw tooMany('too many changes; try again in a minute')
    // An upload of files is long too, but essaimd itself unpacks it.
    await this.#turns.take(user.id, exchange.signal, isLong(route, exchange.query) && !route.path.endsWith('/{tree}'))
    return this.#scoped.find(user, route)
  }

  /** The first use of a renewed key ends the old one before the response is sent. */
  async #noteUse({ id: userId }: StoredUser, credential: UserCredential): Promise<void> {
    const { control, directory } = this.#needs
    const caller = { userId, proof: credential.id }
    if (directory.find(credential)?.isNew === true) {
      await control.useKey(caller)
      await directory.confirm()
    } else if (this.#uses.take(credential.id)) void bestEffort('record the use of a key', () => control.useKey(caller))
  }

  /** Closes the connections of requests whose user's permissions have changed since they began. */
  endRevoked(): void {
    const { clock, directory } = this.#needs
    for (const { message, credential, user, onlyReads } of this.#open) {
      const login = directory.find(credential)
      const isValid = login !== undefined && isInForce(login, clock.wallMs()) && isSameSpec(login.user, user)
      if (isValid && (onlyReads || directory.ageMs < MAX_UNCONFIRMED_MS)) continue
      // A user who renews its own certificate, or ends its own session, needs the response.
      if (message.complete && /^(\/v[\d.]+)?\/(users|keys|dashboard)\//.test(message.url ?? '')) continue
      message.socket.destroy()
    }
  }

  #identify({ exchange }: ApiRequest, credential: UserCredential): StoredUser {
    const login = this.#needs.directory.find(credential)
    exchange.user = login?.user
    exchange.proof = credential.id
    if (login !== undefined && isInForce(login, this.#needs.clock.wallMs())) return login.user
    if (credential.kind === 'session') {
      exchange.setHeader('WWW-Authenticate', 'Bearer')
      throw unauthenticated('session-unknown', 'your session has ended')
    }
    exchange.setHeader('Connection', 'close')
    if (credential.kind === 'key link')
      throw unauthenticated('link-used', 'this link was already used, or has expired; ask for a new one')
    if (credential.id === '')
      throw unauthenticated('certificate-required', 'this port needs the certificate of a user: see "essaim user add"')
    if (login === undefined)
      throw unauthenticated('certificate-unknown', 'the certificate belongs to no user: it was removed or replaced')
    const name = nameOf(login.user)
    const advice = `an admin can make a link for a new one with "essaim user link ${name}"`
    throw unauthenticated('certificate-expired', `the certificate of user ${name} has expired; ${advice}`)
  }

  #track(request: OpenRequest, ended: AbortSignal): void {
    const { clock, directory } = this.#needs
    if (ended.aborted) return
    const own = [...this.#open].filter(({ user }) => user.id === request.user.id)
    if (own.length >= MAX_REQUESTS_PER_USER) throw tooMany(`a user can have ${MAX_REQUESTS_PER_USER} open requests`)
    if (request.isCopy && own.filter(({ isCopy }) => isCopy).length >= MAX_COPIES_PER_USER)
      throw tooMany(`a user can run ${MAX_COPIES_PER_USER} copies concurrently`)
    this.#open.add(request)
    ended.addEventListener('abort', () => this.#open.delete(request), { once: true })
    this.#timer ??= clock.every(CHECK_PERIOD_MS, () => {
      this.endRevoked()
      if (this.#open.size > 0) return void directory.isCurrent(false)
      this.#timer?.clear()
      this.#timer = undefined
    })
  }
}

const tooMany = (message: string): Error => resourceExhausted('too-many-requests', message, { facts: { status: 429 } })

const isSameSpec = (a: StoredUser, b: StoredUser): boolean => a === b || isDeepStrictEqual(a.spec, b.spec)
