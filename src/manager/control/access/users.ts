/** Handlers for users and the settings of the API. Only admins call them, except `getStackAccount`. */
import { createHmac } from 'node:crypto'
import { isIP } from 'node:net'
import type {
  AccessRequest,
  AccessState,
  GetRequest,
  RemovedAccess,
  Empty,
  PutUserRequest,
  RemoveAccessRequest,
  UpdateApiRequest,
} from '../../../../proto/gen/control.ts'
import { ApiSettings, StoredUser, type Task, type UserSpec } from '../../../../proto/gen/objects.ts'
import type { ReleaseReply } from '../../../../proto/gen/releases.ts'
import {
  describeCredential,
  findAccount,
  findDeployer,
  grantsOf,
  isDelegated,
  isStackAccount,
  listMisfits,
  mayDeploy,
  listGrants,
  refusal,
  validateUserSpec,
} from '../../../shared/access/index.ts'
import { nameOf } from '../../../shared/service-spec/lookups.ts'
import { STACK_ACCOUNT } from '../../../shared/api-types/users.ts'
import { failedPrecondition, notImplemented } from '../../../shared/base/errors.ts'
import { newClusterObjectId } from '../../../shared/base/ids.ts'
import { createRoot } from '../../ca/authority.ts'
import { requireSafeDnsCommand } from '../../access/dns-command.ts'
import { withoutReviewed } from '../../access/grant-reviews.ts'
import { findPreviewSource } from '../../facts/previews.ts'
import type { ReadView, WriteView } from '../../store/index.ts'
import { requireSpecSeen } from '../../store/spec-lock.ts'
import { markOutdatedServices, updateOutdatedServices } from '../../access/containment-change.ts'
import { requireChangeable } from './containment.ts'
import { endLinksOf, findCaller, listDependents, removeCredentials } from './credentials.ts'
import type { ControlParts } from '../parts.ts'
import { missing, nameTaken } from '../refusals.ts'
import { badField } from '../../../shared/validation/bad-field.ts'
import type { CallContext } from '../../rpc/contract.ts'
import { markDelegated, nextRevision, putStackAccount } from '../../access/stack-accounts.ts'
import { prepareDelegation } from './delegation.ts'
import {
  listExcess,
  losesGrant,
  planEndOfRuns,
  planRevocation,
  writeWithStops,
  type PlannedStop,
} from './revocation.ts'
import { moveOffManagers } from './workers-only.ts'
import { listStackContents } from './stack-contents.ts'

/** Docker's port for the API with TLS. */
const DEFAULT_PORT = 2376
/** Every manager's essaimd reads all users after each change. */
const MAX_USERS = 1_000

export function userHandlers(parts: ControlParts) {
  const { store, wholeStore = store, systemClock = store.clock } = parts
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

    putUser: (request: PutUserRequest): Promise<StoredUser> =>
      isStackAccount(request) ? grantToStack(parts, request) : putUser(parts, request),

    getStackAccount: async ({ reference: stack }: GetRequest, { caller }: CallContext): Promise<StoredUser> =>
      wholeStore.view((view) => {
        const user = caller.kind === 'user' ? (findDeployer(view, caller.userId) ?? StoredUser.create()) : undefined
        if (user && !mayDeploy(user, stack)) throw refusal(user, '', `change the stack ${stack}`, ['Stacks', stack])
        return { ...findAccount(view, stack), delegated: isDelegated(view, stack) }
      }),

    async listExcess({ reference, spec }: PutUserRequest): Promise<ReleaseReply> {
      validateUserSpec(spec)
      // Only the grants of a stack limit what runs.
      if (!isStackAccount({ spec })) return { json: '[]' }
      const stack = requireStackOf(reference, spec)
      return store.view((view) => ({ json: JSON.stringify(listExcess(view, { ...findAccount(view, stack), spec })) }))
    },

    listStackContents: async ({ reference }: GetRequest): Promise<ReleaseReply> =>
      store.view((view) => ({ json: JSON.stringify(listStackContents(view, reference)) })),

    async removeUser(request: RemoveAccessRequest): Promise<RemovedAccess> {
      let descriptions: readonly string[] = []
      await writeWithStops(store, (view) => {
        const user = findUser(view, request.reference)
        const { id } = user
        const caller = findCaller(view, request.caller, systemClock.wallMs())
        const made = listDependents(view, { id, userId: id }, request, caller).filter((each) => each.user.id !== id)
        removeCredentials(view, made)
        view.remove('user', id)
        changeSettings(view)
        descriptions = made.map(describeCredential)
        return planEndOfRuns(view, user)
      })
      return { descriptions }
    },

    findContainer: (): Promise<Task> => Promise.reject(notImplemented('only-for-users', 'see as-user.ts')),
  }
}

/** Creates or updates a user. A deployer's stacks become delegated. */
async function putUser(parts: ControlParts, { reference, version, spec }: PutUserRequest): Promise<StoredUser> {
  const { store, random } = parts
  validateUserSpec(spec)
  const name = nameOf({ spec })
  const created = { ...StoredUser.create({ id: newClusterObjectId(random) }), spec }
  const stacks = grantsOf(created, 'Stacks').filter((stack) => mayDeploy(created, stack))
  const write = (view: WriteView): readonly PlannedStop[] => {
    changeSettings(view)
    const current = reference === '' ? undefined : findUser(view, reference)
    const newStacks = stacks.filter((stack) => current === undefined || !mayDeploy(current, stack))
    for (const stack of newStacks) {
      if (!isDelegated(view, stack) && view.get('gitSource', stack)?.adminRights === true) throw refuseGitAdmin(stack)
      prepareDelegation(view, stack)
      markDelegated(view, stack)
    }
    if (current === undefined) {
      if (view.byName('user', name).length > 0) throw nameTaken('user', `user ${name} already exists`)
      if (view.count('user') >= MAX_USERS) throw badField('Name', `a swarm can have ${MAX_USERS} users`)
      view.create('user', created)
      return []
    }
    requireSpecSeen(current.meta, version)
    if (nameOf(current) !== name) throw badField('Name', 'users cannot be renamed')
    view.update('user', { ...current, spec })
    if (current.spec?.role === 'admin' && spec.role !== 'admin') endLinksOf(view, current.id)
    return planEndOfRuns(view, current)
  }
  await writeWithStops(store, write)
  for (const stack of stacks) await moveOffManagers(parts, stack)
  return store.view((view) => findUser(view, name))
}

const refuseGitAdmin = (stack: string): Error =>
  failedPrecondition(
    'admin-only',
    `cannot delegate ${stack}, whose commits have an admin's permissions; first run "essaim stack update --git-admin=false ${stack}"`,
  )

/** @throws invalid-argument unless the spec is that of the stack's account which the reference names */
function requireStackOf(reference: string, spec: UserSpec): string {
  if (reference !== nameOf({ spec }) || !reference.startsWith(STACK_ACCOUNT))
    throw badField('Name', `names that start with "${STACK_ACCOUNT}" are for the grants of stacks`)
  return reference.slice(STACK_ACCOUNT.length)
}

async function grantToStack(parts: ControlParts, request: PutUserRequest): Promise<StoredUser> {
  const { reference, version, spec, reviewed, stopsTasks, userName = '' } = request
  validateUserSpec(spec)
  const stack = requireStackOf(reference, spec)
  const write = (view: WriteView): readonly PlannedStop[] => {
    const source = findPreviewSource(view, stack)
    if (source)
      throw badField('Name', `${stack} is a preview; it has the registries, images and limits of ${source.id}`)
    const before = findAccount(view, stack)
    if (before.meta !== undefined || version !== 0) requireSpecSeen(before.meta, version)
    const after = { ...before, spec }
    const grants = listGrants(after)
    requireSafeDnsCommand(view.cluster()?.http?.acme?.dnsProvider, grants)

    const isRevocation = losesGrant(before, after) && isDelegated(view, stack)
    // A deployer's release must not delay a revocation, which needs no update.
    const needsUpdate = changesReach(before, after, isRevocation)
    if (needsUpdate) requireChangeable(view, stack)
    const stops = isRevocation ? planRevocation(view, after, stopsTasks === true ? userName : undefined) : []
    const undecided = before.undecided === true && listMisfits(view, after).length > 0
    const hasRevoked = before.hasRevoked === true || isRevocation
    const account = { ...after, undecided: undecided || undefined, hasRevoked: hasRevoked || undefined }
    putStackAccount(view, withoutReviewed(account, reviewed?.values ?? []))
    if (needsUpdate) markOutdatedServices(view, stack)
    return stops
  }
  await writeWithStops(parts.store, write)
  await updateOutdatedServices(parts.store, stack)
  await moveOffManagers(parts, stack)
  return parts.store.view((view) => ({ ...findAccount(view, stack), delegated: isDelegated(view, stack) }))
}

/** Returns whether the tasks may reach other destinations now. A revocation itself ends those that reach too many. */
function changesReach(before: StoredUser, after: StoredUser, isRevocation: boolean): boolean {
  const earlier = new Set(grantsOf(before, 'Reach'))
  const granted = new Set(grantsOf(after, 'Reach'))
  return !granted.isSubsetOf(earlier) || (!isRevocation && !earlier.isSubsetOf(granted))
}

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
