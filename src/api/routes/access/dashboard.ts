/** The routes `/dashboard`, which Docker does not have. */
import type { StoredUser } from '../../../../proto/gen/objects.ts'
import { hasRole } from '../../../shared/access/index.ts'
import { nameOf } from '../../../shared/service-spec/lookups.ts'
import { LOGIN_FRAGMENT } from '../../../shared/api-types/dashboard.ts'
import type { DashboardLink, DashboardSession, DashboardStatus } from '../../../shared/api-types/dashboard.ts'
import { notFound } from '../../../shared/base/errors.ts'
import { createCode, hashSecret, readBearer } from '../../../shared/base/bearer-tokens.ts'
import type { ApiRoute } from '../../route.ts'
import { ownRoute, type Caller, type RouteCall } from '../../own-route.ts'
import { callerOf, readLinkUser, type UserRouteDeps } from './users.ts'

type Deps = Pick<UserRouteDeps, 'control' | 'settle' | 'now'>

export function dashboardRoutes(deps: Deps): readonly ApiRoute[] {
  return [
    ownRoute('GET /dashboard', (ctx) => readStatus(ctx, deps)),
    ownRoute('POST /dashboard/enable', (ctx) => setDomain(ctx, deps, ctx.body.Domain.toLowerCase())),
    ownRoute('POST /dashboard/disable', (ctx) => setDomain(ctx, deps, '')),
    ownRoute('POST /dashboard/links', (ctx) => createLink(ctx, deps)),
    ownRoute('GET /dashboard/sessions', (ctx) => listSessions(ctx, deps)),
    ownRoute('DELETE /dashboard/sessions/{id}', (ctx) => endSession(ctx, deps)),
  ]
}

/** Returns the caller if it may manage only its own links and sessions. */
const findLimited = ({ user }: Caller): StoredUser | undefined =>
  user !== undefined && !hasRole(user, 'admin') ? user : undefined

async function readStatus({ signal }: Caller, { control }: Deps): Promise<DashboardStatus> {
  const [access, http] = await Promise.all([
    control.getAccess({ knownRevision: -1 }, signal),
    control.getHttp({}, signal),
  ])
  const domain = access.settings?.dashboardDomain ?? ''
  if (domain === '') return { URL: '', Warnings: [] }
  const { enabled = false, httpsPort = 443 } = http.settings ?? {}
  const Warnings = enabled ? [] : ['the HTTP ingress is disabled: run "essaim http enable"']
  return { URL: new URL(`https://${domain}:${httpsPort}`).origin, Warnings }
}

async function setDomain(ctx: Caller, deps: Deps, domain: string): Promise<DashboardStatus> {
  await deps.control.updateDashboard({ domain }, ctx.signal)
  const problem = await deps.settle()
  const { URL, Warnings } = await readStatus(ctx, deps)
  return { URL, Warnings: problem === '' ? Warnings : [...Warnings, problem] }
}

async function createLink(ctx: RouteCall<'POST /dashboard/links'>, deps: Deps): Promise<DashboardLink> {
  const { body } = ctx
  const User = readLinkUser(ctx, body.User)
  const code = createCode()
  const link = await deps.control.createLink(
    { user: User, codeHash: hashSecret(code), caller: callerOf(ctx) },
    ctx.signal,
  )
  const { URL } = await readStatus(ctx, deps)
  return { User, URL: `${URL}/${LOGIN_FRAGMENT}${code}`, Expires: new Date(link.notAfterMs).toISOString() }
}

async function listSessions(ctx: Caller, { control, now }: Deps): Promise<readonly DashboardSession[]> {
  const { users } = await control.getAccess({ knownRevision: -1 }, ctx.signal)
  const limited = findLimited(ctx)
  const ownHash = hashSecret(readBearer(ctx.headers))
  return users
    .filter(({ id }) => limited === undefined || id === limited.id)
    .flatMap((user) => user.sessions.map((session) => ({ ...session, user })))
    .filter(({ notAfterMs, makesKey }) => notAfterMs > now() && makesKey !== true)
    .sort((a, b) => b.createdAtMs - a.createdAtMs)
    .map((session) => ({
      ID: session.id,
      User: nameOf(session.user),
      Started: session.started,
      Created: new Date(session.createdAtMs).toISOString(),
      Expires: new Date(session.notAfterMs).toISOString(),
      Address: session.address,
      Browser: session.browser,
      Current: session.secretHash === ownHash,
    }))
}

async function endSession(
  ctx: RouteCall<'DELETE /dashboard/sessions/{id}'>,
  deps: Deps,
): Promise<Record<string, never>> {
  const reference = ctx.params.id
  if (!(await listSessions(ctx, deps)).some(({ ID }) => ID === reference))
    throw notFound('session-not-found', `session ${reference} not found`)
  await deps.control.endSession({ reference, force: false }, ctx.signal)
  await deps.settle()
  return {}
}
