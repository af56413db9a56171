/**
 * Runs the handlers on behalf of a viewer or deployer. They get a store that shows only the objects that the user may
 * see, and that asks `src/shared/access` before each write. So a handler needs no checks of its own. An admin's
 * writes to a delegated stack are checked in the same way.
 */
import type { FindContainerRequest, StackVariablesRequest, WebhookRequest } from '../../../../proto/gen/control.ts'
import type { ConfigSpec, NetworkSpec, SecretSpec, Service, ServiceSpec } from '../../../../proto/gen/objects.ts'
import type { StoredUser, Task } from '../../../../proto/gen/objects.ts'
import {
  actForStack,
  ADMIN,
  authorizeAdminChange,
  authorizeChange,
  authorizeEntry,
} from '../../../shared/access/index.ts'
import {
  authorizeShell,
  authorizeTaskStart,
  authorizeVariables,
  checkSpecSize,
  claimObject,
  claimService,
} from '../../../shared/access/index.ts'
import {
  findAdminsAccess,
  findDeployer,
  hasRole,
  isStackAccount,
  listStackAccounts,
} from '../../../shared/access/index.ts'
import { mayDeploy, refusal, toVisible, withGrantsOf } from '../../../shared/access/index.ts'
import type { Deployer, StoreWrite } from '../../../shared/access/index.ts'
import type { Clock } from '../../../shared/base/clock.ts'
import { invalidArgument, notFound, permissionDenied, unlessNotFound } from '../../../shared/base/errors.ts'
import { ownerOf } from '../../../shared/base/stack-labels.ts'
import { CpuShare } from '../../../shared/base/cpu-share.ts'
import type { CallContext, RpcCaller, MountedService } from '../../rpc/contract.ts'
import { containIfNew } from '../../access/stack-settings.ts'
import type { ObjectKind, ReadView, Store, WriteView } from '../../store/contract.ts'
import { redactTask } from '../redact.ts'
import { find, findTask } from '../references.ts'
import { tasksOfContainer } from '../container-references.ts'
import { findPublicContainerName } from '../../../shared/service-spec/compose-names.ts'

type UserCaller = Extract<RpcCaller, { kind: 'user' }>

const SPEC_METHOD = /^(?:create|update)(Service|Network|Secret|Config)$/

/** Returns the id of the calling user, or `ADMIN`. */
export const callerIdOf = ({ caller }: CallContext): string => (caller.kind === 'user' ? caller.userId : ADMIN)

/**
 * The leader has one thread for all calls and loops. So a user that has had its share of it waits.
 *
 * @param createService returns the service on a store. It is called again for each call of a user
 */
export function withUsers(store: Store, clock: Clock, createService: (store: Store) => MountedService): MountedService {
  const { definition, handlers } = createService(store)
  const forAdmins = createService(guardedStore(store)).handlers
  const share = new CpuShare(clock)
  const wrapped = Object.entries(handlers).map(([name, handler]) => {
    const serve = (caller: UserCaller, request: unknown, rest: never[]): unknown => {
      if (name === 'findContainer')
        return store.view((view) => findContainer(toDeployer(view, caller), view, request as FindContainerRequest))
      if (name === 'issueWebhook')
        store.view((view) => authorizeWebhook(toDeployer(view, caller), view, request as WebhookRequest))
      // The user's view would only look as if the stack had no variables.
      if (name.endsWith('StackVariables'))
        store.view((view) => authorizeVariables(toDeployer(view, caller), (request as StackVariablesRequest).stack))
      const claimed = store.view((view) => claim(toDeployer(view, caller), view, name, request as SpecRequest))
      return createService(scopedStore(store, caller, share)).handlers[name]?.(claimed as never, ...rest)
    }
    const call = async (request: unknown, ...rest: never[]): Promise<unknown> => {
      const { caller, signal } = (rest as unknown[]).at(-1) as CallContext
      if (caller.kind !== 'user') {
        if (!SPEC_METHOD.test(name)) return await handler(request as never, ...rest)
        const claimed = store.view((view) => claimForAdmin(view, name, request as SpecRequest))
        return await forAdmins[name]?.(claimed as never, ...rest)
      }
      if (share.delayMs(caller.userId) > 0) await share.wait(caller.userId, signal)
      return await share.measure(caller.userId, () => serve(caller, request, rest))
    }
    return [name, call] as const
  })
  return { definition, handlers: Object.fromEntries(wrapped) }
}

/** The permissions of the user who requests a change, within one transaction. */
export interface Actor {
  /** Undefined for an admin. */
  readonly user: StoredUser | undefined
  /** Finds only the objects that the user may see, and authorises each write. */
  readonly view: WriteView
  /** Return the spec with its owner. */
  claimService(spec: ServiceSpec, currentId: string | undefined): ServiceSpec
  claimObject<S extends NetworkSpec | SecretSpec | ConfigSpec>(spec: S): S
}

/**
 * For code that writes on behalf of a user outside the user's own call.
 *
 * @param userId `ADMIN` for an admin
 * @param images see `Deployer`
 * @throws permission-denied if the user was removed, or is no deployer
 */
export function actAs(view: WriteView, userId: string, images: readonly string[]): Actor {
  if (userId === ADMIN) return actAsAdmin(view, images)
  const deployer = toDeployer(view, { kind: 'user', userId, images })
  return {
    user: deployer.user,
    view: authorizingView(view, deployer),
    claimService: (spec, reference) => claim(deployer, view, 'updateService', { spec, reference }).spec ?? spec,
    claimObject: (spec) => claimObject(deployer, spec),
  }
}

const actAsAdmin = (view: WriteView, images: readonly string[]): Actor => ({
  user: undefined,
  view: guardedView(view, images),
  claimService: (spec, reference) => claimForAdmin(view, 'updateService', { spec, reference }).spec ?? spec,
  claimObject: (spec) => spec,
})

/** Reads the user in each transaction, so that no write follows its removal. */
function toDeployer(view: ReadView, { userId, images }: UserCaller): Deployer {
  const user = findDeployer(view, userId)
  const { enabled = false, dashboardDomain = '' } = view.cluster()?.api ?? {}
  if (user !== undefined && (enabled || dashboardDomain !== '' || isStackAccount(user)))
    return { user, facts: view, images }
  throw permissionDenied('user-removed', 'the user was removed, or the API was disabled')
}

function scopedStore(store: Store, caller: UserCaller, share: CpuShare): Store {
  const measured = <T>(work: () => T): T => share.measure(caller.userId, work)
  return {
    clock: store.clock,
    faults: store.faults,
    view: (read) => store.view((view) => measured(() => read(visibleView(view, toDeployer(view, caller).user)))),
    update: (write, signal) =>
      store.update((view) => measured(() => write(containingView(view, toDeployer(view, caller)))), signal),
    attempt: (write, signal) =>
      store.attempt(
        (view, isFull) => measured(() => write(containingView(view, toDeployer(view, caller)), isFull)),
        signal,
      ),
    ...ONLY_READS_AND_WRITES,
  }
}

function refuse(): never {
  throw permissionDenied('method-unknown', 'this call is not available to users')
}

const ONLY_READS_AND_WRITES = {
  draft: refuse,
  watch: refuse,
  onCommit: refuse,
  waitForIndex: refuse,
  apply: refuse,
  snapshot: refuse,
  restore: refuse,
}

const guardedStore = (store: Store): Store => ({
  clock: store.clock,
  faults: store.faults,
  view: (read) => store.view(read),
  update: (write, signal) => store.update((view) => write(guardedView(view, [])), signal),
  attempt: (write, signal) => store.attempt((view, isFull) => write(guardedView(view, []), isFull), signal),
  ...ONLY_READS_AND_WRITES,
})

/** Shows the whole store, and checks each write to a delegated stack. */
const guardedView = (view: WriteView, images: readonly string[]): WriteView => ({
  index: view.index,
  get: (kind, id) => view.get(kind, id),
  count: (kind) => view.count(kind),
  countTasksIn: (state) => view.countTasksIn(state),
  byName: (kind, name) => view.byName(kind, name),
  byIdPrefix: (kind, prefix, limit) => view.byIdPrefix(kind, prefix, limit),
  cluster: () => view.cluster(),
  ...toCheckedWrites(view, (write) => authorizeAdminChange(view, write, images)),
})

/** Returns the methods that write, and the complete lists in which handlers look for conflicts. */
function toCheckedWrites(view: WriteView, authorize: (write: StoreWrite) => void) {
  return {
    nowMs: view.nowMs,
    list: (kind) => view.list(kind),
    byKey: (index, key) => view.byKey(index, key),
    tasks: (query) => view.tasks(query),
    servicesUsing: (kind, id) => view.servicesUsing(kind, id),
    create(kind, after) {
      authorize({ kind, before: undefined, after })
      view.create(kind, after)
    },
    update(kind, after) {
      authorize({ kind, before: view.get(kind, after.id) ?? {}, after })
      view.update(kind, after)
    },
    remove(kind, id) {
      authorize({ kind, before: view.get(kind, id) ?? {}, after: undefined })
      view.remove(kind, id)
    },
  } satisfies Partial<WriteView>
}

function visibleView(view: ReadView, stored: StoredUser): ReadView {
  const user = withGrantsOf(stored, listStackAccounts(view, stored), ['Networks', 'Secrets', 'Configs'])
  const only = <T extends object>(kind: ObjectKind, objects: Iterable<T | undefined>): T[] =>
    [...objects].flatMap((object) => (object && toVisible(user, kind, object)) ?? [])
  return {
    index: view.index,
    get: (kind, id) => only(kind, [view.get(kind, id)])[0],
    list: (kind) => only(kind, view.list(kind)),
    count: (kind) => only(kind, view.list(kind)).length,
    countTasksIn: (state) => only('task', view.list('task')).filter(({ status }) => status?.state === state).length,
    byName: (kind, name) => only(kind, view.byName(kind, name)),
    byKey: (index, key) => only(index.kind, view.byKey(index, key)),
    byIdPrefix: (kind, prefix, limit) => only(kind, view.byIdPrefix(kind, prefix, Infinity)).slice(0, limit),
    tasks: (query) => only('task', view.tasks(query)),
    servicesUsing: (kind, id) => only('service', view.servicesUsing(kind, id)),
    // Handlers read its settings. No call that users may make returns it.
    cluster: () => view.cluster(),
  }
}

/** Objects are found among the visible ones. */
function authorizingView(view: WriteView, deployer: Deployer): WriteView {
  if (!hasRole(deployer.user, 'deployer')) throw refusal(deployer.user, '', 'change anything')
  const visible = visibleView(view, deployer.user)
  const isOthers = (service: Service | undefined): boolean =>
    service !== undefined && !mayDeploy(deployer.user, ownerOf(service.spec?.annotations?.labels))
  return {
    ...visible,
    // Versions are read only by the id of a service that the user has found, which it may only be allowed to see.
    // The estimates of all services decide whether a node has room for a second task. No reply contains them.
    get(kind, id) {
      const isOwnVersions = kind === 'serviceVersions' && !isOthers(view.get('service', id))
      return (isOwnVersions || kind === 'estimate' ? view : visible).get(kind, id)
    },
    ...toCheckedWrites(view, (write) => authorizeChange(deployer, write)),
  }
}

/**
 * As `authorizingView`, for a deployer's own call: its first service makes a stack. A release decides that at its
 * start.
 */
function containingView(view: WriteView, deployer: Deployer): WriteView {
  const authorizing = authorizingView(view, deployer)
  return {
    ...authorizing,
    create(kind, object) {
      if (kind === 'service') containIfNew(view, ownerOf((object as Service).spec?.annotations?.labels))
      authorizing.create(kind, object)
    },
  }
}

const KINDS = { Service: 'service', Network: 'network', Secret: 'secret', Config: 'config' } as const

interface SpecRequest {
  readonly reference?: string | undefined
  readonly spec?: ServiceSpec
}

/** Returns the request with the owner in its spec. */
function claim(deployer: Deployer, view: ReadView, method: string, request: SpecRequest): SpecRequest {
  const noun = SPEC_METHOD.exec(method)?.[1] as keyof typeof KINDS | undefined
  const { reference, spec } = request
  if (noun === undefined || spec === undefined) return request
  const visible = deployer.isAdmin === true ? view : visibleView(view, deployer.user)
  const findCurrent = <K extends (typeof KINDS)[typeof noun]>(kind: K) =>
    reference === undefined ? undefined : find(visible, kind, reference)
  if (noun !== 'Service') return { ...request, spec: claimObject(deployer, spec, findCurrent(KINDS[noun])) }
  checkSpecSize(deployer, spec)
  const findNetwork = (name: string) => unlessNotFound(() => find(visible, 'network', name))
  return { ...request, spec: claimService(deployer, spec, findCurrent('service'), findNetwork) }
}

/** Returns an admin's request with the labels that a service needs if its stack is delegated. */
function claimForAdmin(view: ReadView, method: string, request: SpecRequest): SpecRequest {
  const admin = method.endsWith('Service') && findAdminsAccess(view, ownerOf(request.spec?.annotations?.labels))
  return admin ? claim(admin, view, method, request) : request
}

/** The token lets its holder start new code in the service, as a shell would. */
function authorizeWebhook(deployer: Deployer, view: ReadView, { reference }: WebhookRequest): void {
  const { spec } = find(visibleView(view, deployer.user), 'service', reference)
  const permissions = actForStack(deployer, ownerOf(spec?.annotations?.labels))
  authorizeShell(permissions, { spec: spec?.task, serviceAnnotations: spec?.annotations })
}

/** If several tasks match, chooses the lowest slot, and its newest task. */
function findContainer(deployer: Deployer, view: ReadView, { reference, enters, starts }: FindContainerRequest): Task {
  const containerOf = (task: Task): string => task.status?.container?.containerId ?? ''
  const acceptsName = ({ id }: Service): boolean => {
    // The user's view hides the label that marks a delegated stack.
    const spec = view.get('service', id)?.spec
    return mayDeploy(deployer.user, ownerOf(spec?.annotations?.labels)) || findPublicContainerName(spec) !== undefined
  }
  const matches = tasksOfContainer(visibleView(view, deployer.user), reference, acceptsName)
  const tasks = matches.filter((each) => containerOf(each) !== '')
  const [task] = tasks.sort((a, b) => a.slot - b.slot || (b.meta?.createdAtMs ?? 0) - (a.meta?.createdAtMs ?? 0))
  if (task === undefined) throw notFound('no-such-container', `No such container: ${reference}`)
  if (tasks.length > 1 && tasks.every((each) => containerOf(each).startsWith(reference)))
    throw invalidArgument('container-ambiguous', `Multiple IDs found with provided prefix: ${reference}`)
  // The user sees only a part of the spec of a preview's task.
  if (enters) authorizeEntry(deployer, findTask(view, task.id))
  if (starts === true) authorizeTaskStart(view, findTask(view, task.id))
  return redactTask(task)
}
