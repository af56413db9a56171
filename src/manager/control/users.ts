/** Handlers for users, their certificates, and the settings of the API. Only admins call them. */
import { createPublicKey, X509Certificate } from 'node:crypto'
import { isIP } from 'node:net'
import type { AccessRequest, AccessState, ApiCertificate, ApiCertificateRequest } from '../../../proto/gen/control.ts'
import type { Empty, PutUserRequest, RemoveRequest, UpdateApiRequest } from '../../../proto/gen/control.ts'
import { ApiSettings, StoredUser, type Task } from '../../../proto/gen/objects.ts'
import { findDeployer, isStackAccount, nameOf, validateUserSpec } from '../../access/index.ts'
import { STACK_ACCOUNT } from '../../api-types/users.ts'
import { failedPrecondition, notImplemented } from '../../base/errors.ts'
import { requireLevel, STACK_GRANTS_LEVEL } from '../../base/feature-level.ts'
import { newClusterObjectId } from '../../base/ids.ts'
import { createRoot, signApiLeaf } from '../ca/authority.ts'
import type { ReadView, WriteView } from '../store/contract.ts'
import { requireSpecSeen } from '../store/spec-lock.ts'
import type { ControlParts } from './parts.ts'
import { badField, missing, nameTaken } from './refusals.ts'
import { nextRevision, putStackAccount } from './stack-grants.ts'
import { moveOffManagers } from './workers-only.ts'

/** Docker's port for the API with TLS. */
const DEFAULT_PORT = 2376
/** Every manager's essaimd reads all users after each change. */
const MAX_USERS = 1_000
const MAX_CERTIFICATES = 10
const MAX_VALID_MS = 10 * 365 * 24 * 3_600_000

export function userHandlers(parts: ControlParts) {
  const { store, random } = parts
  return {
    async getAccess({ knownRevision }: AccessRequest): Promise<AccessState> {
      return store.view((view) => {
        const settings = { ...(view.cluster()?.api ?? ApiSettings.create({ port: DEFAULT_PORT })), caKeyPem: '' }
        return { settings, users: settings.revision === knownRevision ? [] : [...view.list('user')] }
      })
    },

    updateApi: (request: UpdateApiRequest) => updateApi(parts, request),
    issueApiCertificate: (request: ApiCertificateRequest) => issueCertificate(parts, request),

    async putUser({ reference, version, spec }: PutUserRequest): Promise<StoredUser> {
      validateUserSpec(spec)
      if (isStackAccount({ spec })) return grantToStack(parts, { reference, version, spec })
      const [name, id] = [nameOf({ spec }), newClusterObjectId(random)]
      await store.update((view) => {
        changeSettings(view)
        if (reference === '') {
          if (view.byName('user', name).length > 0) throw nameTaken('user', `user ${name} already exists`)
          if (view.count('user') >= MAX_USERS) throw badField('Name', `a swarm can have ${MAX_USERS} users`)
          view.create('user', { id, meta: undefined, spec, previews: {}, certificates: [], sessions: [] })
          return
        }
        const user = findUser(view, reference)
        requireSpecSeen(user.meta, version)
        if (nameOf(user) !== name) throw badField('Name', 'users cannot be renamed')
        view.update('user', { ...user, spec })
        if (user.spec?.role === 'admin' && spec.role !== 'admin') endLinksOf(view, user.id)
      })
      const stored = store.view((view) => findUser(view, name))
      await moveOffManagers(parts, stored)
      return stored
    },

    async removeUser({ reference }: RemoveRequest): Promise<Empty> {
      await store.update((view) => {
        const { id } = findUser(view, reference)
        endLinksOf(view, id)
        view.remove('user', id)
        changeSettings(view)
      })
      return {}
    },

    findContainer: (): Promise<Task> => Promise.reject(notImplemented('only-for-users', 'see as-user.ts')),
  }
}

async function grantToStack(parts: ControlParts, { reference, version, spec }: PutUserRequest): Promise<StoredUser> {
  const id = nameOf({ spec })
  if (reference !== id) throw badField('Name', `names that start with "${STACK_ACCOUNT}" are for the grants of stacks`)
  await parts.store.update((view) => {
    requireLevel(view.cluster()?.featureLevel ?? 0, STACK_GRANTS_LEVEL, 'stacks can have grants')
    const stored = view.get('user', id)
    if (stored !== undefined || version !== 0) requireSpecSeen(stored?.meta, version)
    putStackAccount(view, id.slice(STACK_ACCOUNT.length), spec)
  })
  const account = parts.store.view((view) => findDeployer(view, id)) ?? StoredUser.create()
  await moveOffManagers(parts, account)
  return account
}

/** Ends the links that a user has made for others, and their sessions: the user may have opened them itself. */
function endLinksOf(view: WriteView, creatorId: string): void {
  for (const user of [...view.list('user')]) {
    const sessions = user.sessions.filter(({ creatorIds }) => !creatorIds.includes(creatorId))
    if (sessions.length < user.sessions.length) view.update('user', { ...user, sessions })
  }
}

/** An id prefix is not accepted: a typo must not give another user's rights to somebody. */
export function findUser(view: ReadView, reference: string): StoredUser {
  const user = view.byName('user', reference)[0] ?? view.get('user', reference)
  if (user === undefined || isStackAccount(user)) throw missing('user', reference)
  return user
}

function requireSettings(view: ReadView): ApiSettings {
  const api = view.cluster()?.api
  if (api === undefined)
    throw failedPrecondition(
      'api-disabled',
      'users need a way in: run "essaim api enable" or "essaim dashboard enable" first',
    )
  return api
}

export function changeSettings(view: WriteView, api = requireSettings(view)): void {
  const cluster = view.cluster()
  if (cluster !== undefined) view.update('cluster', { ...cluster, api: nextRevision(api) })
}

async function updateApi(parts: ControlParts, request: UpdateApiRequest): Promise<Empty> {
  const { enabled, port, names } = request
  if (port !== undefined && (port < 1 || port > 65_535))
    throw badField('Port', `Port must be from 1 to 65535, not ${port}`)
  const invalid = names?.names.find((name) => isIP(name) === 0 && !/^[a-z\d][a-z\d.-]{0,252}$/i.test(name))
  if (invalid !== undefined) throw badField('Names', `Names must be host names or IP addresses, not "${invalid}"`)
  const initial = await createSettings(parts)
  await parts.store.update((view) => {
    const known = view.cluster()?.api
    if (!enabled && known === undefined) return
    const api = known ?? initial
    changeSettings(view, { ...api, enabled, port: port ?? api.port, names: names?.names ?? api.names })
    // An admin who shuts the users out must not have to remember a second door.
    if (!enabled) setDashboardDomain(view, '')
  })
  return {}
}

/** Returns the settings for a cluster that has none yet. They open nothing. */
export async function createSettings({ random, clock }: ControlParts): Promise<ApiSettings> {
  const root = await createRoot({ random }, clock.wallMs(), 'essaim-users')
  return ApiSettings.create({ port: DEFAULT_PORT, caPem: root.certificatePem, caKeyPem: root.keyPem })
}

/** A change ends all sessions, because the old domain, to which browsers send them, may get another owner. */
export function setDashboardDomain(view: WriteView, dashboardDomain: string, api = requireSettings(view)): void {
  if (api.dashboardDomain === dashboardDomain) return
  for (const user of [...view.list('user')])
    if (user.sessions.length > 0) view.update('user', { ...user, sessions: [] })
  changeSettings(view, { ...api, dashboardDomain })
}

async function issueCertificate(parts: ControlParts, request: ApiCertificateRequest): Promise<ApiCertificate> {
  const { store, random, systemClock = store.clock } = parts
  const isServer = request.user === '' && request.serverNames.length > 0
  const validMs = isServer ? MAX_VALID_MS : request.validMs
  if (validMs < 1_000 || validMs > MAX_VALID_MS)
    throw badField('ValidSeconds', 'a certificate lasts from 1 s to 10 years')
  const { caPem, caKeyPem } = store.view(requireSettings)
  const user = isServer ? undefined : store.view((view) => findUser(view, request.user))
  const nowMs = systemClock.wallMs()
  const leaf = {
    publicKey: parsePublicKey(request.publicKeyPem),
    commonName: user === undefined ? 'essaim-api' : nameOf(user),
    serverNames: isServer ? request.serverNames : [],
    notAfterMs: nowMs + validMs,
  }
  const certificatePem = await signApiLeaf(random, { certificatePem: caPem, keyPem: caKeyPem }, leaf)
  const issued = { fingerprint: new X509Certificate(certificatePem).fingerprint256, notAfterMs: leaf.notAfterMs }
  if (user !== undefined)
    await store.update((view) => {
      const current = findUser(view, user.id)
      const kept = request.keepOld ? current.certificates.filter(({ notAfterMs }) => notAfterMs > nowMs) : []
      if (kept.length >= MAX_CERTIFICATES) throw badField('KeepOld', `a user can have ${MAX_CERTIFICATES} certificates`)
      // Whoever had the old key may have made links with it.
      const sessions = request.keepOld ? current.sessions : []
      view.update('user', { ...current, certificates: [...kept, issued], sessions })
      if (!request.keepOld) endLinksOf(view, current.id)
      changeSettings(view)
    })
  return { certificatePem, caPem, notAfterMs: leaf.notAfterMs }
}

function parsePublicKey(pem: string): Uint8Array {
  try {
    const key = createPublicKey(pem)
    if (key.asymmetricKeyDetails?.namedCurve === 'prime256v1') return key.export({ type: 'spki', format: 'der' })
  } catch {
    // OpenSSL's message would not help.
  }
  throw badField('PublicKey', 'PublicKey must be an ECDSA P-256 key in PEM format')
}
