/** The routes for the keys and passkeys of users, which Docker does not have. The leader checks whose they are. */
import { hash, X509Certificate } from 'node:crypto'
import { hasRole, listCredentials } from '../../../shared/access/index.ts'
import { nameOf } from '../../../shared/service-spec/lookups.ts'
import { KEY_LINK_SCHEME, type KeyLink, type KeyRemoval } from '../../../shared/api-types/keys.ts'
import type { PasskeyRequest, UserKey } from '../../../shared/api-types/keys.ts'
import type { UserCertificateReply } from '../../../shared/api-types/users.ts'
import { createCode, hashSecret } from '../../../shared/base/bearer-tokens.ts'
import { failedPrecondition } from '../../../shared/base/errors.ts'
import type { ApiRoute } from '../../route.ts'
import { ownRoute, type Caller, type RouteCall } from '../../own-route.ts'
import { callerOf, formatAddress, readAccess, readLinkUser, readRemoval, sendCertificate } from './users.ts'
import type { UserRouteDeps } from './users.ts'

export interface KeyRouteDeps extends UserRouteDeps {
  /** Loads the code for WebAuthn at the first call. */
  passkeys(): Promise<{
    offer(ctx: Caller): Promise<object>
    add(ctx: Caller, request: PasskeyRequest): Promise<void>
  }>
}

/** The only route that the code of a link opens. */
export const LOGIN_PATH = '/keys/create'

export function keyRoutes(deps: KeyRouteDeps): readonly ApiRoute[] {
  return [
    ownRoute('GET /keys', (ctx) => list(ctx, deps)),
    ownRoute('POST /users/links', (ctx) => createLink(ctx, deps)),
    ownRoute('POST /keys/create', (ctx) => certify(ctx, deps)),
    ownRoute('POST /keys/renew', (ctx) => certify(ctx, deps)),
    ownRoute('DELETE /keys/{id}', (ctx) => remove(ctx, deps)),
    ownRoute('POST /keys/passkeys/options', async (ctx) => {
      const passkeys = await deps.passkeys()
      return { ...(await passkeys.offer(ctx)) }
    }),
    ownRoute('POST /keys/passkeys/create', async (ctx) => {
      const passkeys = await deps.passkeys()
      await passkeys.add(ctx, ctx.body)
      await deps.settle()
      return {}
    }),
  ]
}

const toTime = (ms: number): string => new Date(ms).toISOString()

async function list(ctx: Caller, deps: KeyRouteDeps): Promise<readonly UserKey[]> {
  const { user: caller } = ctx
  const { users } = await readAccess(ctx, deps)
  const shown = users.filter(({ id }) => caller === undefined || hasRole(caller, 'admin') || id === caller.id)
  return shown.flatMap(listCredentials).flatMap(({ kind, ...held }) => {
    if (kind === 'session' || kind === 'link' || (kind === 'key link' && held.notAfterMs <= deps.now())) return []
    return {
      ID: held.id,
      User: nameOf(held.user),
      Kind: kind === 'key link' ? 'link' : kind,
      Name: held.name,
      Created: held.createdAtMs === 0 ? null : toTime(held.createdAtMs),
      LastUsed: held.usedAtMs === 0 ? null : toTime(held.usedAtMs),
      Expires: toTime(held.notAfterMs),
      LastDate: toTime(held.lastDateMs),
      MadeWith: held.creatorIds,
      Current: kind === 'key' && held.proof === ctx.proof,
    }
  })
}

async function createLink(ctx: RouteCall<'POST /users/links'>, deps: KeyRouteDeps): Promise<KeyLink> {
  const { body } = ctx
  const User = readLinkUser(ctx, body.User)
  const code = createCode()
  const key = { validMs: (body.ValidSeconds ?? 0) * 1_000, renewableMs: (body.RenewableSeconds ?? 0) * 1_000 }
  const request = { user: User, codeHash: hashSecret(code), key }
  const { notAfterMs, credential } = await deps.control.createLink({ ...request, caller: callerOf(ctx) }, ctx.signal)
  await deps.settle()
  const { settings } = await readAccess(ctx, deps)
  const pin = hash('sha256', new X509Certificate(settings.caPem).raw, 'base64url')
  const Link = `${KEY_LINK_SCHEME}${formatAddress(settings, deps)}/${code}.${pin}`
  return { User, Link, Expires: toTime(notAfterMs), LastDate: toTime(credential?.lastDateMs ?? 0) }
}

async function certify(
  ctx: RouteCall<'POST /keys/create' | 'POST /keys/renew'>,
  deps: KeyRouteDeps,
): Promise<UserCertificateReply> {
  const { PublicKey = '', Name } = ctx.body
  if (ctx.user === undefined)
    throw failedPrecondition('no-key', 'the local socket has no key; use the context of a user')
  const request = { publicKeyPem: PublicKey, name: Name, user: '', validMs: 0, keepOld: false }
  return sendCertificate(ctx, deps, request)
}

async function remove(ctx: RouteCall<'DELETE /keys/{id}'>, deps: KeyRouteDeps): Promise<KeyRemoval> {
  const { descriptions } = await deps.control.removeCredential(readRemoval(ctx), ctx.signal)
  await deps.settle()
  return { Removed: descriptions }
}
