/** Handlers for the dashboard's domain, links and sessions. essaimd has checked whose they are, and sends only hashes. */
import type { CreateLinkRequest, Empty, RemoveRequest } from '../../../proto/gen/control.ts'
import type { StartSessionRequest, UpdateDashboardRequest } from '../../../proto/gen/control.ts'
import { UserSession, type StoredUser } from '../../../proto/gen/objects.ts'
import { nameOf } from '../../access/index.ts'
import { failedPrecondition, unauthenticated } from '../../base/errors.ts'
import { newClusterObjectId } from '../../base/ids.ts'
import { USER_LIMITS_LEVEL } from '../../base/feature-level.ts'
import { hostsOf, sourcesOfServices } from '../../ingress/routes/index.ts'
import { isDomain, isWildcard } from '../acme/index.ts'
import { httpServices } from '../http-services.ts'
import type { ReadView, WriteView } from '../store/contract.ts'
import type { ControlParts } from './parts.ts'
import { badField, missing } from './refusals.ts'
import { changeSettings, createSettings, findUser, setDashboardDomain } from './users.ts'

/** Long enough to send a link to a colleague. */
const LINK_MS = 3_600_000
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
      const { user: reference, codeHash } = request
      const link = UserSession.create({ id: newClusterObjectId(random), secretHash: codeHash })
      return store.update((view) => {
        if (!view.cluster()?.api?.dashboardDomain)
          throw failedPrecondition('dashboard-disabled', 'links need a domain: run "essaim dashboard enable" first')
        requireCaller(view, request)
        const user = findUser(view, reference)
        const creatorIds = listCreators(view, request).filter((id) => id !== user.id)
        return putSession(view, user, { ...link, creatorIds }, systemClock.wallMs())
      })
    },

    /** The transaction uses the link up, so two managers cannot both accept it. */
    async startSession({ codeHash, tokenHash, address, browser }: StartSessionRequest): Promise<Empty> {
      await store.update((view) => {
        const nowMs = systemClock.wallMs()
        const found = findSession(view, ({ started, secretHash }) => !started && secretHash === codeHash)
        if (found === undefined || found.session.notAfterMs <= nowMs)
          throw unauthenticated('link-used', 'this link was already used, or has expired')
        putSession(
          view,
          found.user,
          { ...found.session, started: true, secretHash: tokenHash, address, browser },
          nowMs,
        )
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

/** An admin who opens its own link for another user must not get a lasting session by making a further link there. */
function listCreators(view: ReadView, { callerId, callerTokenHash }: CreateLinkRequest): readonly string[] {
  if (callerId === '' || (view.cluster()?.featureLevel ?? 0) < USER_LIMITS_LEVEL) return []
  const session = view.get('user', callerId)?.sessions.find(({ secretHash }) => secretHash === callerTokenHash)
  return [...new Set([callerId, ...(session?.creatorIds ?? [])])]
}

/** A request with a stolen key may be on its way while an admin renews or removes the user. Its link would outlive that. */
function requireCaller(view: ReadView, { callerId, callerFingerprints: known }: CreateLinkRequest): void {
  if (callerId === '') return
  const now = view.get('user', callerId)?.certificates.map(({ fingerprint }) => fingerprint)
  if (now !== undefined && (now.length + known.length === 0 || now.some((each) => known.includes(each)))) return
  throw unauthenticated('certificate-unknown', 'the user was removed or renewed')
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

function findSession(view: ReadView, isWanted: (session: UserSession) => boolean) {
  for (const user of view.list('user')) {
    const session = user.sessions.find(isWanted)
    if (session !== undefined) return { user, session }
  }
  return undefined
}

/** Adds or replaces a session, and drops expired ones. It ends no later than the user's last certificate. */
function putSession(view: WriteView, user: StoredUser, draft: UserSession, nowMs: number): UserSession {
  const lastMs =
    user.certificates.length === 0 ? Infinity : Math.max(...user.certificates.map((each) => each.notAfterMs))
  if (lastMs <= nowMs)
    throw failedPrecondition(
      'user-expired',
      `user ${nameOf(user)} has expired: run "essaim user renew ${nameOf(user)}"`,
    )
  const notAfterMs = Math.min(lastMs, nowMs + (draft.started ? SESSION_MS : LINK_MS))
  const session = { ...draft, createdAtMs: nowMs, notAfterMs }
  const all = [...user.sessions.filter((each) => each.id !== session.id && each.notAfterMs > nowMs), session]
  const sessions = [true, false].flatMap((kind) => all.filter(({ started }) => started === kind).slice(-MAX_SESSIONS))
  view.update('user', { ...user, sessions })
  changeSettings(view)
  return session
}
