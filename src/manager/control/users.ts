/** Handlers for users and the settings of the API. Only admins call them. */
import { createHmac } from 'node:crypto'
import { isIP } from 'node:net'
import type { AccessRequest, AccessState, GetRequest, RemovedAccess } from '../../../proto/gen/control.ts'
import type { Empty, PutUserRequest, RemoveAccessRequest, UpdateApiRequest } from '../../../proto/gen/control.ts'
import { ApiSettings, StoredUser, type Task, type UserSpec } from '../../../proto/gen/objects.ts'
import type { ReleaseReply } from '../../../proto/gen/releases.ts'
import {
  describeCredential,
  findDeployer,
  isStackAccount,
  nameOf,
  validateUserSpec,
} from '../../shared/access/index.ts'
import { STACK_ACCOUNT } from '../../shared/api-types/users.ts'
import { failedPrecondition, notImplemented } from '../../shared/base/errors.ts'
import { newClusterObjectId } from '../../shared/base/ids.ts'
import { createRoot } from '../ca/authority.ts'
import type { ReadView, WriteView } from '../store/contract.ts'
import { requireSpecSeen } from '../store/spec-lock.ts'
import { markOutdatedServices, updateOutdatedServices } from '../containment-change.ts'
import { requireChangeable } from './containment.ts'
import { endLinksOf, findCaller, listDependents, removeCredentials } from './credentials.ts'
import type { ControlParts } from './parts.ts'
import { badField, missing, nameTaken } from './refusals.ts'
import { nextRevision, putStackAccount } from './stack-grants.ts'
import { moveOffManagers } from './workers-only.ts'
import { listStackContents } from './stack-contents.ts'

/** Docker's port for the API with TLS. */
const DEFAULT_PORT = 2376
/** Every manager's essaimd reads all users after each change. */
const MAX_USERS = 1_000

export function userHandlers(parts: ControlParts) {
  const { store, random, systemClock = store.clock } = parts
  return {
    async getAccess({ knownRevision }: AccessRequest): Promise<AccessState> {
      return store.view((view) => {
        const { caKeyPem, ...settings } = view.cluster()?.api ?? ApiSettings.create({ port: DEFAULT_PORT })
        const users = settings.revision === knownRevision ? [] : [...view.list('user')]
        const challengeKey = createHmac('sha256', caKeyPem).update('passkeys').digest('base64url')
        return { settings: { ...settings, caKeyPem: '' }, users, challengeKey }
      })
    },

    updateApi: (request: UpdateApiRequest) => updateApi(parts, request),

    async putUser({ reference, version, spec }: PutUserRequest): Promise<StoredUser> {
      validateUserSpec(spec)
      if (isStackAccount({ spec })) return grantToStack(parts, { reference, version, spec })
      const name = nameOf({ spec })
      const id = newClusterObjectId(random)
      await store.update((view) => {
        changeSettings(view)
        if (reference === '') {
          if (view.byName('user', name).length > 0) throw nameTaken('user', `user ${name} already exists`)
          if (view.count('user') >= MAX_USERS) throw badField('Name', `a swarm can have ${MAX_USERS} users`)
          view.create('user', { id, meta: undefined, spec, previews: {}, certificates: [], sessions: [], passkeys: [] })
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

    listStackContents: async ({ reference }: GetRequest): Promise<ReleaseReply> =>
      store.view((view) => ({ json: JSON.stringify(listStackContents(view, reference)) })),

    removeUser: (request: RemoveAccessRequest): Promise<RemovedAccess> =>
      store.update((view) => {
        const { id } = findUser(view, request.reference)
        const caller = findCaller(view, request.caller, systemClock.wallMs())
        const made = listDependents(view, { id, userId: id }, request, caller).filter(({ user }) => user.id !== id)
        removeCredentials(view, made)
        view.remove('user', id)
        changeSettings(view)
        return { descriptions: made.map(describeCredential) }
      }),

    findContainer: (): Promise<Task> => Promise.reject(notImplemented('only-for-users', 'see as-user.ts')),
  }
}

async function grantToStack(parts: ControlParts, { reference, version, spec }: PutUserRequest): Promise<StoredUser> {
  const id = nameOf({ spec })
  if (reference !== id) throw badField('Name', `names that start with "${STACK_ACCOUNT}" are for the grants of stacks`)
  const stack = id.slice(STACK_ACCOUNT.length)
  await parts.store.update((view) => {
    const [source] = view.byName('gitSource', stack)
    if (source)
      throw badField('Name', `${stack} is a preview; it has the registries, images and limits of ${source.id}`)
    const stored = view.get('user', id)
    if (stored !== undefined || version !== 0) requireSpecSeen(stored?.meta, version)
    const differs = formatReach(stored?.spec) !== formatReach(spec)
    if (differs) requireChangeable(view, stack)
    putStackAccount(view, stack, spec)
    if (differs) markOutdatedServices(view, stack)
  })
  await updateOutdatedServices(parts.store, stack)
  const account = parts.store.view((view) => findDeployer(view, id)) ?? StoredUser.create()
  await moveOffManagers(parts, account)
  return account
}

const formatReach = (spec: UserSpec | undefined): string => spec?.grants['Reach']?.values.join() ?? ''

/**
 * An id prefix is not accepted: a typo must not give another user's permissions to somebody.
 *
 * @throws not-found if there is no such user
 */
export function findUser(view: ReadView, reference: string): StoredUser {
  const user = view.byName('user', reference)[0] ?? view.get('user', reference)
  if (user === undefined || isStackAccount(user)) throw missing('user', reference)
  return user
}

/** @throws failed-precondition `api-disabled` unless the API for users is enabled */
export function requireSettings(view: ReadView): ApiSettings {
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
  for (const user of [...view.list('user')]) {
    const sessions = user.sessions.filter(({ makesKey }) => makesKey)
    if (sessions.length < user.sessions.length) view.update('user', { ...user, sessions })
  }
  changeSettings(view, { ...api, dashboardDomain })
}
