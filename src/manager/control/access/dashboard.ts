/**
 * Handlers for the dashboard's domain, links and sessions. essaimd has checked whose they are, and sends only hashes.
 */
import type {
  CreateLinkRequest,
  Empty,
  RemoveRequest,
  StartSessionRequest,
  UpdateDashboardRequest,
} from '../../../../proto/gen/control.ts'
import { UserSession, type Credential, type Passkey, type StoredUser } from '../../../../proto/gen/objects.ts'
import {
  DEFAULT_KEY_LIFE_MS,
  DEFAULT_RENEWABLE_MS,
  listCredentials,
  refusal,
  isInForce,
  type HeldCredential,
} from '../../../shared/access/index.ts'
import { nameOf } from '../../../shared/service-spec/lookups.ts'
import type { Clock } from '../../../shared/base/clock.ts'
import { CLOCK_SKEW_MS, isInFuture, readDate } from '../../../shared/base/dates.ts'
import { failedPrecondition, unauthenticated } from '../../../shared/base/errors.ts'
import { newClusterObjectId } from '../../../shared/base/ids.ts'
import { hostsOf, sourcesOfServices } from '../../../shared/http-routes/index.ts'
import { isDomain, isWildcard } from '../../acme/index.ts'
import { httpServices } from '../../http-routes/http-services.ts'
import type { ReadView, WriteView } from '../../store/contract.ts'
import { correctLifetime, findCaller, inherit, isAdmin, MAX_VALID_MS } from './credentials.ts'
import type { ControlParts } from '../parts.ts'
import { missing } from '../refusals.ts'
import { badField } from '../../../shared/validation/bad-field.ts'
import { changeSettings, createSettings, findUser, setDashboardDomain } from './users.ts'

/** Long enough to send a link to a colleague. */
const LINK_MS = 3_600_000
/** The colleague may have to install the client first. */
const KEY_LINK_MS = 24 * 3_600_000
const SESSION_MS = 30 * 24 * 3_600_000
/** For each user, and for links and sessions separately. One more ends the oldest. */
const MAX_SESSIONS = 10

export function dashboardHandlers(parts: ControlParts) {
  const { store, random, systemClock = store.clock } = parts
  return {
    async updateDashboard({ domain }: UpdateDashboardRequest): Promise<Empty> {
      const initial = await createSettings(parts)
      await store.update((view) => {
        if (domain !== '') checkDomain(view, domain)
        setDashboardDomain(view, domain, view.cluster()?.api ?? initial)
      })
      return {}
    },

    createLink(request: CreateLinkRequest): Promise<UserSession> {
      const { user: reference, codeHash, key } = request
      const id = newClusterObjectId(random)
      return store.update((view) => {
        requireEntrance(view, key !== undefined)
        const nowMs = systemClock.wallMs()
        const user = findUser(view, reference)
        const caller = findCaller(view, request.caller, nowMs)
        const credential = { ...inherit(caller, user.id, nowMs), id, ...chooseTerms(user, caller, key, nowMs) }
        const link = UserSession.create({ id, secretHash: codeHash, credential, makesKey: key && true })
        return putSession(view, user, link, nowMs)
      })
    },

    /** The transaction uses the link or the challenge up, so two managers cannot both accept it. */
    async startSession({ codeHash, tokenHash, address, browser, passkey }: StartSessionRequest): Promise<Empty> {
      const id = newClusterObjectId(random)
      await store.update((view) => {
        const nowMs = systemClock.wallMs()
        requireEntrance(view, false)
        const { user, session } = passkey ? usePasskey(view, passkey, id, systemClock) : findLink(view, codeHash, nowMs)
        putSession(view, user, { ...session, started: true, secretHash: tokenHash, address, browser }, nowMs)
      })
      return {}
    },

    async endSession({ reference }: RemoveRequest): Promise<Empty> {
      await store.update((view) => {
        const { user } = findSession(view, ({ id }) => id === reference) ?? {}
        if (user === undefined) throw missing('session', reference)
        view.update('user', { ...user, sessions: user.sessions.filter(({ id }) => id !== reference) })
        changeSettings(view)
      })
      return {}
    },
  }
}

function requireEntrance(view: ReadView, isForKey: boolean): void {
  const api = view.cluster()?.api
  if (!isForKey && !api?.dashboardDomain)
    throw failedPrecondition('dashboard-disabled', 'links need a domain: run "essaim dashboard enable" first')
  if (!isForKey) return
  if (api?.enabled !== true)
    throw failedPrecondition('api-disabled', 'keys need the API: run "essaim api enable" first')
}

/** Only an admin's link sets a new last date. One for the dashboard gives no more time than the user's keys have. */
function chooseTerms(
  user: StoredUser,
  caller: HeldCredential | undefined,
  key: CreateLinkRequest['key'],
  nowMs: number,
): Pick<Credential, 'lastDateMs' | 'keyLifeMs'> {
  const { validMs = 0, renewableMs = 0 } = key ?? {}
  if (caller !== undefined && !isAdmin(caller)) {
    if (caller.user.id !== user.id) throw refusal(caller.user, 'User', 'create links for other users')
    if (validMs !== 0 || renewableMs !== 0) throw refusal(caller.user, 'ValidSeconds', 'choose how long a key lasts')
    return { lastDateMs: caller.lastDateMs, keyLifeMs: caller.keyLifeMs }
  }
  if ([validMs, renewableMs].some((ms) => ms !== 0 && (ms < 1_000 || ms > MAX_VALID_MS)))
    throw badField('ValidSeconds', 'a key lasts from 1 s to 10 years')
  const keys = listCredentials(user).filter(({ kind }) => kind === 'key')
  const [longest] = key ? [] : keys.sort((a, b) => b.lastDateMs - a.lastDateMs)
  return {
    lastDateMs: longest?.lastDateMs ?? nowMs + (renewableMs || Math.max(validMs, DEFAULT_RENEWABLE_MS)),
    keyLifeMs: longest?.keyLifeMs ?? (validMs || DEFAULT_KEY_LIFE_MS),
  }
}

function findLink(view: ReadView, codeHash: string, nowMs: number) {
  const found = findSession(
    view,
    ({ started, makesKey, secretHash }) => !started && !makesKey && secretHash === codeHash,
  )
  if (found !== undefined && isInForce(found.session, nowMs)) return found
  throw unauthenticated('link-used', 'this link was already used, or has expired')
}

/** Returns the user with the passkey's new state, and the draft of a session. */
function usePasskey(view: ReadView, { credential, counter, challengeMs }: Passkey, id: string, clock: Clock) {
  const nowMs = clock.wallMs()
  for (const user of view.list('user')) {
    const stored = user.passkeys.find((each) => each.credential?.id === credential?.id)
    const held = stored && listCredentials(user).find((each) => each.id === credential?.id)
    if (stored?.credential === undefined || held === undefined) continue
    // A login while the clock was ahead must not block all later ones.
    if (challengeMs <= stored.challengeMs && !isInFuture(stored.challengeMs, nowMs, CLOCK_SKEW_MS)) continue
    const corrected = correctLifetime(stored.credential, readDate(clock))
    const used = { ...stored, counter, challengeMs, credential: { ...corrected, usedAtMs: nowMs } }
    const passkeys = user.passkeys.map((each) => (each === stored ? used : each))
    const session = UserSession.create({
      id,
      credential: { ...inherit({ ...held, ...corrected }, user.id, nowMs), id },
    })
    return { user: { ...user, passkeys }, session }
  }
  throw unauthenticated('passkey-refused', 'the passkey was removed, or this login was already used; try again')
}

function checkDomain(view: ReadView, domain: string): void {
  if (!isDomain(domain) || isWildcard(domain))
    throw badField('Domain', `Domain must be a host name such as cluster.example.org, not ${JSON.stringify(domain)}`)
  if (view.cluster()?.http?.enabled !== true)
    throw failedPrecondition(
      'http-disabled',
      'the dashboard needs the HTTP ingress: run "essaim http enable --email ADDRESS"',
    )
  // A deployer that has the host only through a wildcard loses it.
  const owner = sourcesOfServices(httpServices(view)).find(
    ({ declarations, grants }) =>
      grants?.hosts.includes(domain) !== false &&
      declarations.routers.some(({ terms }) => hostsOf(terms).includes(domain)),
  )
  if (owner !== undefined)
    throw badField('Domain', `${owner.name} serves ${domain}; the dashboard needs a domain of its own`)
}

function findSession(view: ReadView, predicate: (session: UserSession) => boolean) {
  for (const user of view.list('user')) {
    const session = user.sessions.find(predicate)
    if (session !== undefined) return { user, session }
  }
  return undefined
}

/** Adds or replaces a session, and drops expired ones. */
function putSession(view: WriteView, user: StoredUser, draft: UserSession, nowMs: number): UserSession {
  const lastKeyMs = Math.max(...user.certificates.map((each) => each.notAfterMs))
  const lastMs = draft.credential?.lastDateMs ?? (user.certificates.length === 0 ? Infinity : lastKeyMs)
  if (lastMs <= nowMs) {
    const advice = `an admin can run "essaim user link ${nameOf(user)}"`
    throw failedPrecondition('user-expired', `user ${nameOf(user)} has expired: ${advice}`)
  }
  const lifeMs = draft.started ? SESSION_MS : draft.makesKey ? KEY_LINK_MS : LINK_MS
  const session = { ...draft, createdAtMs: nowMs, notAfterMs: Math.min(lastMs, nowMs + lifeMs) }
  const all = [...user.sessions.filter((each) => each.id !== session.id && isInForce(each, nowMs)), session]
  const sessions = [true, false].flatMap((kind) => all.filter(({ started }) => started === kind).slice(-MAX_SESSIONS))
  view.update('user', { ...user, sessions })
  changeSettings(view)
  return session
}
