/** The routes for the keys and passkeys of users, which Docker does not have. The leader checks whose they are. */
import { hash, X509Certificate } from 'node:crypto'
import { hasRole, listCredentials, nameOf } from '../../shared/access/index.ts'
import { KEY_LINK_SCHEME, type KeyLink, type KeyLinkRequest, type KeyRemoval } from '../../shared/api-types/keys.ts'
import type { OwnKeyRequest, PasskeyRequest, UserKey } from '../../shared/api-types/keys.ts'
import type { UserCertificateReply } from '../../shared/api-types/users.ts'
import { createCode, hashSecret } from '../../shared/base/bearer-tokens.ts'
import { failedPrecondition } from '../../shared/base/errors.ts'
import { readBody } from '../fields/index.ts'
import type { ApiRoute, RouteContext } from '../route.ts'
import { callerOf, formatAddress, readAccess, readLinkUser, readRemoval, sendCertificate } from './users.ts'
import type { UserRouteDeps } from './users.ts'

export interface KeyRouteDeps extends UserRouteDeps {
  /** Loads the code for WebAuthn at the first call. */
  passkeys(): Promise<{
    offer(ctx: RouteContext): Promise<object>
    add(ctx: RouteContext, request: PasskeyRequest): Promise<void>
  }>
}

/** The only route that the code of a link opens. */
export const LOGIN_PATH = '/keys/create'

export function keyRoutes(deps: KeyRouteDeps): readonly ApiRoute[] {
  const route = (
    method: ApiRoute['method'],
    path: string,
    answer: (ctx: RouteContext) => Promise<unknown>,
  ): ApiRoute => ({
    role: 'viewer',
    method,
    path,
    async handle(ctx) {
      ctx.json(200, await answer(ctx))
    },
  })
  return [
    route('GET', '/keys', (ctx) => list(ctx, deps)),
    route('POST', '/users/links', (ctx) => createLink(ctx, deps)),
    route('POST', LOGIN_PATH, (ctx) => certify(ctx, deps)),
    route('POST', '/keys/renew', (ctx) => certify(ctx, deps)),
    route('DELETE', '/keys/{id}', (ctx) => remove(ctx, deps)),
    route('POST', '/keys/passkeys/options', async (ctx) => (await deps.passkeys()).offer(ctx)),
    route('POST', '/keys/passkeys/create', async (ctx) => {
      await (await deps.passkeys()).add(ctx, await readBody(ctx, 'POST /keys/passkeys/create'))
      await deps.settle()
      return {}
    }),
  ]
}

const toTime = (ms: number): string => new Date(ms).toISOString()

async function list(ctx: RouteContext, deps: KeyRouteDeps): Promise<readonly UserKey[]> {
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

async function createLink(ctx: RouteContext, deps: KeyRouteDeps): Promise<KeyLink> {
  const body: KeyLinkRequest = await readBody(ctx, 'POST /users/links')
  const User = readLinkUser(ctx, body.User)
  const code = createCode()
  const key = { validMs: (body.ValidSeconds ?? 0) * 1_000, renewableMs: (body.RenewableSeconds ?? 0) * 1_000 }
  const request = { user: User, codeHash: hashSecret(code), callerId: '', callerFingerprints: [], key }
  const { notAfterMs, credential } = await deps.control.createLink({ ...request, caller: callerOf(ctx) }, ctx.signal)
  await deps.settle()
  const { settings } = await readAccess(ctx, deps)
  const pin = hash('sha256', new X509Certificate(settings.caPem).raw, 'base64url')
  const Link = `${KEY_LINK_SCHEME}${formatAddress(settings, deps)}/${code}.${pin}`
  return { User, Link, Expires: toTime(notAfterMs), LastDate: toTime(credential?.lastDateMs ?? 0) }
}

async function certify(ctx: RouteContext, deps: KeyRouteDeps): Promise<UserCertificateReply> {
  const isLogin = ctx.path === LOGIN_PATH
  const { PublicKey = '', Name }: OwnKeyRequest = await readBody(
    ctx,
    isLogin ? 'POST /keys/create' : 'POST /keys/renew',
  )
  if (ctx.user === undefined)
    throw failedPrecondition('no-key', 'the local socket has no key; use the context of a user')
  const request = { publicKeyPem: PublicKey, name: Name, user: '', validMs: 0, keepOld: false }
  return sendCertificate(ctx, deps, request)
}

async function remove(ctx: RouteContext, deps: KeyRouteDeps): Promise<KeyRemoval> {
  const { descriptions } = await deps.control.removeCredential(readRemoval(ctx), ctx.signal)
  await deps.settle()
  return { Removed: descriptions }
}
