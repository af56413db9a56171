/** Writes the services of a release. The plan does this on a draft of the store, and the loop on the store itself. */
import {
  PublishMode,
  Service,
  UpdateOrder,
  UpdateState,
  type ReleaseService,
  type ServiceSpec,
  type Task,
} from '../../../../../proto/gen/objects.ts'
import {
  authorizeServiceStart,
  ADMIN,
  checkResourceLimits,
  findAdminsAccess,
  mayDeploy,
  refusal,
  withConstraintOf,
} from '../../../../shared/access/index.ts'
import { imagesIn } from '../../../../shared/service-spec/lookups.ts'
import { notImplemented } from '../../../../shared/base/errors.ts'
import { newClusterObjectId } from '../../../../shared/base/ids.ts'
import type { Random } from '../../../../shared/base/random.ts'
import { actAs, type Actor } from '../../../control/access/as-user.ts'
import { find } from '../../../control/references.ts'
import { loginFor } from '../../../control/registry-logins.ts'
import { addService, changeService } from '../../../control/service-changes.ts'
import { validateServiceSpec } from '../../../../shared/validation/service.ts'
import { containerOf } from '../../../facts/service-state.ts'
import { removeService, type SpecChange } from '../../../task-rules/service-versions.ts'
import type { ReadView, WriteView } from '../../../store/index.ts'
import { isTaskDirty } from '../../../task-rules/dirty.ts'
import { afterRollback, hasFinished } from '../../../task-rules/ended.ts'
import { staysFinished, withFileRules } from '../../../task-rules/exit-marks.ts'
import { isSameTask } from '../../../task-rules/same-spec.ts'
import { findChosenCondition } from '../../../task-rules/servers.ts'
import { shouldRun } from '../../../task-rules/task-life.ts'
import { mayStartFirst } from '../../../task-rules/start-first.ts'
import { withPermissionToLeave } from '../../../volumes/index.ts'
import { listServices } from '../../../facts/stack-index.ts'
import { regainsClaims } from './claims.ts'
import { findService } from './records.ts'
import { runsOnce, withContainer } from './specs.ts'

export interface Writer {
  /** The whole store. */
  readonly view: WriteView
  readonly random: Random
  readonly nowMs: number
  readonly stack: string
  readonly number: number
  /** As in `Release`. */
  readonly user: string
  readonly deployerId: string
}

/**
 * Returns the actor through which the release writes, with the current permissions of the release's user.
 * @throws permission-denied `not-granted` if the user may not deploy the stack; the errors of `actAs`
 */
export function actorOf({ view, deployerId, stack }: Writer, images: readonly string[] = []): Actor {
  const actor = actAs(view, deployerId, images)
  if (actor.user === undefined || mayDeploy(actor.user, stack)) return actor
  throw refusal(actor.user, '', `change the stack ${stack}`, ['Stacks', stack])
}

/**
 * Returns whether a replicated service turns into a job. Earlier versions and other clients deploy a migration as a
 * service that is never restarted.
 */
function becomesJob(before: ServiceSpec | undefined, spec: ServiceSpec): boolean {
  return before?.mode?.mode?.$case === 'replicated' && runsOnce(spec)
}

export const changesMode = (before: ServiceSpec | undefined, spec: ServiceSpec | undefined): boolean =>
  before?.mode?.mode?.$case !== spec?.mode?.mode?.$case

/** Another mode needs a new service. That is safe if no rollback would return to the present one. */
function mayChangeMode({ spec: before, unverified, stop }: Service, spec: ServiceSpec): boolean {
  return becomesJob(before, spec) || unverified?.wasInterrupted === false || stop?.isDown === true
}

/** Returns the `forceUpdate` of a service's new spec. A higher number than the current one replaces its tasks. */
export function chooseForceUpdate(
  current: Service | undefined,
  { followsRestart, isRecreated }: ReleaseService,
): number {
  return (current?.spec?.task?.forceUpdate ?? 0) + (followsRestart === true || isRecreated === true ? 1 : 0)
}

/**
 * Creates or updates a service, with all checks of the control API.
 * @param images the images to which the user has proven access. Defaults to the spec's images, because the plan has
 * accepted them
 * @throws permission-denied `not-granted`; not-implemented `mode-change`; the errors of `validateServiceSpec`,
 * `addService` and `changeService`
 */
export function deployService(
  writer: Writer,
  entry: ReleaseService & { readonly spec: ServiceSpec },
  images = imagesIn(entry.spec.task),
): { readonly service: Service; readonly warnings: readonly string[] } {
  const { view, stack } = writer
  const actor = actorOf(writer, images)
  const found = findService(view, stack, entry.name)
  const sent = withOwnersLogin(writer, entry.spec, entry.preStartOf)
  const spec = actor.claimService(sent, found?.id)
  validateServiceSpec(spec)
  if (found && changesMode(found.spec, spec) && mayChangeMode(found, spec)) removeService(actor.view, found.id)
  const current = found && view.get('service', found.id)
  if (current && changesMode(current.spec, spec)) {
    const advice = `remove the service first with "essaim service rm ${entry.name}"; its volumes stay`
    throw notImplemented('mode-change', `service mode change is not allowed; ${advice}`, { facts: { field: 'Mode' } })
  }
  const id = current?.id ?? newClusterObjectId(writer.random)
  const warnings = current
    ? changeService(actor.view, current, toUpdate(spec), causeOf(writer, 'updated'))
    : addService(actor.view, id, spec, causeOf(writer, 'created'), findStackTraits(writer))
  // A user who removes the restart key means the default, whatever the service has been before.
  const dropsPolicy = findChosenCondition(current?.spec) !== undefined && findChosenCondition(spec) === undefined
  if (current === undefined || dropsPolicy) amend(view, id, withFileRules)
  if (entry.leavesData === true) amend(view, id, (written) => withPermissionToLeave(written, true))
  // The stored spec may have kept a volume that the file lacks.
  const stored = find(view, 'service', id)
  maybeKeepTasks(view, current, stored)
  if (entry.endsStop === true || entry.startsEnded === true) authorizeServiceStart(view, stored)
  const startsFirst = current !== undefined && !entry.hasOrder && !entry.lacksMemory && mayStartFirst(view, stored)
  const service = amend(view, id, ({ specVersion }) => ({
    startFirstVersion: startsFirst ? specVersion : undefined,
    ...(entry.endsStop && { stop: undefined }),
    acceptedPorts: entry.acceptedPorts,
  }))
  return { service, warnings }
}

/**
 * Gives a command or a step of `pre_start` the stored registry login of its service. It is created each time, so it
 * has none of its own to keep.
 * @param owner the name of that service; '' for any other spec
 */
function withOwnersLogin({ view, stack }: Writer, spec: ServiceSpec, owner: string): ServiceSpec {
  const container = containerOf(spec)
  if (owner === '' || container?.registryAuth !== '') return spec
  return withContainer(spec, { registryAuth: loginFor(container.image, findService(view, stack, owner)?.spec) })
}

/**
 * Decides `joinsVolumes` for a new service. In a new stack, a volume name refers to one directory in the cluster. A
 * stack from Docker's client or an earlier build keeps Swarm's meaning: one directory per node.
 */
function findStackTraits({ view, stack }: Writer): Pick<Service, 'joinsVolumes'> {
  const others = listServices(view, stack)
  return others.length === 0 || others.some(({ joinsVolumes }) => joinsVolumes) ? { joinsVolumes: true } : {}
}

/**
 * Makes new tasks count as starting until their port is open. Use this only for a service that the release watches,
 * because the watch verifies that the port does open.
 */
export function awaitPorts(view: WriteView, { id }: Service): void {
  amend(view, id, () => ({ behavesAsInCompose: true }))
}

/** Prevents the cluster from stopping or repeating a migration whose node is down, but may only be partitioned. */
export function awaitNode(view: WriteView, { id }: Service): void {
  amend(view, id, ({ jobStatus }) => ({ jobStatus: jobStatus && { ...jobStatus, awaitsNode: true } }))
}

/**
 * Removes a service with the permissions of the release's user.
 * @throws permission-denied `not-granted`
 */
export function dropService(writer: Writer, { id }: Service): void {
  removeService(actorOf(writer).view, id)
}

/**
 * Restores the spec that a service had before the release. A job or a finished service does not run again.
 *
 * A rollback must work even if the stack has lost grants, so only the limits are checked. Otherwise a deployer
 * could free resources in a release, use them elsewhere, and then cancel the release.
 * @throws permission-denied `not-granted`; the errors of `validateServiceSpec`, `addService` and `changeService`
 */
export function restoreService(writer: Writer, entry: ReleaseService, earlier: ServiceSpec): Service {
  const { view, nowMs } = writer
  const current = findService(view, writer.stack, entry.name)
  const change = {
    cause: `rolled back, because release ${writer.number} did not succeed`,
    isRollback: true,
    atMs: nowMs,
  }
  const access = findAdminsAccess(view, writer.stack)
  const spec = access ? withConstraintOf(access.user, earlier) : earlier
  validateServiceSpec(spec)
  if (access && writer.deployerId !== ADMIN)
    checkResourceLimits(access, current, { ...(current ?? Service.create()), spec }, true)
  if (current === undefined) {
    const id = newClusterObjectId(writer.random)
    addService(view, id, spec, change, findStackTraits(writer))
    amend(view, id, withFileRules)
    keepFinished(view, id, entry)
    return amend(view, id, ({ jobStatus }) => ({ ...toEarlierTraits(entry), jobStatus: stopped(spec, jobStatus) }))
  }
  changeService(view, withPermissionToLeave(current, false), toUpdate(spec), change)
  // A replica that the release has only started again keeps running.
  if (staysFinished(current) || !isSameTask(current.spec?.task, spec.task)) keepFinished(view, current.id, entry)
  const wasStartFirst = entry.hasOrder
    ? spec.update?.order === UpdateOrder.START_FIRST
    : mayStartFirst(view, { ...current, spec })
  const startsFirst = !entry.hasRollbackOrder && !entry.lacksMemory && wasStartFirst && mayStartFirst(view, current)
  return amend(view, current.id, ({ specVersion, jobStatus, imageUpdate }) => ({
    // The tag still points to the failed image, so automatic image updates must not try it again.
    imageUpdate: imageUpdate && { ...imageUpdate, triedImage: containerOf(current.spec)?.image ?? '' },
    // As after an automatic rollback, `service rollback` must not bring the failed version back.
    previousSpec: undefined,
    previousSpecVersion: 0,
    ...toEarlierTraits(entry),
    startFirstVersion: startsFirst ? specVersion : undefined,
    jobStatus: stopped(spec, runsOnce(spec) ? current.jobStatus : jobStatus),
    updateStatus: jobStatus
      ? undefined
      : { state: UpdateState.ROLLBACK_STARTED, startedAtMs: nowMs, completedAtMs: 0, message: change.cause },
  }))
}

/** Keeps a service that had finished before the release from running the spec that a rollback has just written. */
export function keepFinished(view: WriteView, id: string, { hadFinished }: ReleaseService): void {
  if (hadFinished === true) amend(view, id, (restored) => afterRollback(view, restored))
}

/**
 * Gives a service that stays after a failed release a spec with fewer ports, routes or aliases.
 *
 * Its tasks may be importing data, so they get the new spec without a restart. That works because nodes take aliases
 * and mesh ports from the service. Only host ports and the labels of a container need a new task.
 * @throws the errors of `changeService`
 */
export function reduceService({ view, nowMs, number }: Writer, service: Service, spec: ServiceSpec): void {
  const cause = `made to give back its ports, routes and names, because release ${number} did not succeed`
  changeService(view, service, toUpdate(spec), { cause, atMs: nowMs })
  if (countHostPorts(spec) === countHostPorts(service.spec)) keepTasks(view, service, spec)
}

/** Keeps the tasks through a deployment that only reverses `reduceService`. They may still be importing. */
function maybeKeepTasks(view: WriteView, before: Service | undefined, after: Service): void {
  if (before && after.spec && regainsClaims(view, before, after)) keepTasks(view, before, after.spec)
}

/** Gives the aliases and ports of the new spec to the tasks that were up to date, so that they are not replaced. */
function keepTasks(view: WriteView, service: Service, spec: ServiceSpec): void {
  const isCurrent = (task: Task): boolean => shouldRun(task) && !isTaskDirty(service, task, undefined)
  const tasks = [...view.tasks({ serviceId: service.id })].filter(isCurrent)
  for (const task of tasks.slice(0, MAX_KEPT_TASKS))
    view.update('task', {
      ...task,
      spec: task.spec && { ...task.spec, networks: spec.task?.networks ?? [] },
      endpoint: task.endpoint && { ...task.endpoint, spec: spec.endpoint },
    })
}

/** Keeps a transaction below the store's limit. The orchestrator replaces further tasks. */
const MAX_KEPT_TASKS = 100

const countHostPorts = (spec: ServiceSpec | undefined): number =>
  spec?.endpoint?.ports.filter(({ mode }) => mode === PublishMode.HOST).length ?? 0

/** Returns what a rollback must restore beside the spec. */
export const readTraits = (
  view: ReadView,
  service: Service | undefined,
): Pick<ReleaseService, 'behavedAsInCompose' | 'hadFinished'> => ({
  behavedAsInCompose: service?.behavesAsInCompose === true,
  hadFinished: (service && hasFinished(view, service)) || undefined,
})

const toEarlierTraits = ({ behavedAsInCompose }: ReleaseService): Partial<Service> => ({
  behavesAsInCompose: behavedAsInCompose || undefined,
})

/** Stops the tasks of a job. Returns false if there is nothing to do. */
export function stopJob(view: WriteView, service: Service | undefined): boolean {
  if (service?.jobStatus === undefined || service.jobStatus.stopped === true || !runsOnce(service.spec)) return false
  view.update('service', { ...service, jobStatus: { ...service.jobStatus, stopped: true } })
  return true
}

const stopped = (spec: ServiceSpec, status: Service['jobStatus']): Service['jobStatus'] =>
  status && runsOnce(spec) ? { ...status, stopped: true } : status

const toUpdate = (spec: ServiceSpec) => ({ spec, rollback: false, registryAuthFrom: '', isPlanned: true })

function causeOf({ number, user, nowMs }: Writer, verb: string): SpecChange {
  return { cause: `${verb} by release ${number}`, user: user || undefined, atMs: nowMs }
}

export function amend(view: WriteView, id: string, change: (service: Service) => Partial<Service>): Service {
  const service = find(view, 'service', id)
  view.update('service', { ...service, ...change(service) })
  return find(view, 'service', id)
}
