/** Stops what exceeds the grants of its stack. See docs/design/access.md#revoking-a-grant. Pure. */
import { ServiceStop, TaskState, type Service, type StoredUser, type Task } from '../../../proto/gen/objects.ts'
import {
  authorizeServiceStart,
  authorizeTaskStart,
  findServiceMisfit,
  findTaskExcess,
  stackAccountId,
} from '../../shared/access/index.ts'
import { hasCode } from '../../shared/base/errors.ts'
import { ownerOf } from '../../shared/base/stack-labels.ts'
import type { ReadView, WriteView } from '../store/index.ts'
import { findGraceMs } from './stop-timeout.ts'
import { shouldRun, withDesiredState } from './task-life.ts'

/** Replaces the grace period, which a deployer has chosen and can make last an hour. */
const REVOKED_GRACE_SECONDS = 10

/** Returns whether a user may start the task's container. */
export function mayUserStart(view: ReadView, task: Task): boolean {
  return isGranted(() => authorizeTaskStart(view, task))
}

/** Returns the stopped services that no user may start, because they exceed the grants of their stacks. */
export function listUngrantedStops(view: ReadView): readonly Service[] {
  const stopped = [...view.list('service')].filter(({ stop }) => stop !== undefined)
  return stopped.filter((service) => !isGranted(() => authorizeServiceStart(view, service)))
}

function isGranted(authorize: () => void): boolean {
  try {
    authorize()
    return true
  } catch (error) {
    if (hasCode(error, 'not-granted')) return false
    throw error
  }
}

/** Returns the account of the stack with these labels, if that stack has ever lost a grant. */
function findRevokedAccount(view: ReadView, annotations: Task['serviceAnnotations']): StoredUser | undefined {
  const account = view.get('user', stackAccountId(ownerOf(annotations?.labels)))
  return account?.hasRevoked === true ? account : undefined
}

/** Returns true if the service exceeds the grants of a stack that has lost one. */
export function isRevoked(view: ReadView, service: Service): boolean {
  const account = findRevokedAccount(view, service.spec?.annotations)
  return account !== undefined && findServiceMisfit(view, account, service) !== undefined
}

/**
 * Limits the timeouts of a task that exceeds the grants and is told to stop. A deployer can replace the revocation's
 * order, for example with another stop. So this applies to what the node gets, whoever has written it.
 */
export function withRevokedGrace(view: ReadView, task: Task): Task {
  const isToldToStop = task.stop !== undefined || task.desiredState > TaskState.COMPLETE
  if (!isToldToStop || findRevokedAccount(view, task.serviceAnnotations) === undefined) return task
  if (mayUserStart(view, task)) return task
  const timeoutSeconds = Math.min(Math.ceil(findGraceMs(view, task) / 1_000), REVOKED_GRACE_SECONDS)
  return { ...task, stop: task.stop && { ...task.stop, timeoutSeconds }, stopTimeoutSeconds: timeoutSeconds }
}

/** A job without a schedule has no recorded stop, because nothing would begin another run. */
export const isSingleJob = ({ jobStatus, schedule }: Service): boolean =>
  jobStatus !== undefined && schedule === undefined

/** Records a stop of the whole service, which waits for no dependent, and replaces a start that is under way. */
export function stopExceedingService(view: WriteView, service: Service, user = ''): void {
  const jobStatus = service.jobStatus && { ...service.jobStatus, stopped: true }
  // The id need only differ from that of the last stop, and each write changes the index.
  const order = { id: `grants-${view.index}`, timeoutSeconds: REVOKED_GRACE_SECONDS }
  const { isDown, missedRelease } = service.stop ?? {}
  const stop = ServiceStop.create({
    order,
    user,
    isWhole: true,
    isDown,
    missedRelease,
    specVersion: service.specVersion,
  })
  view.update('service', { ...service, jobStatus, stop: isSingleJob(service) ? undefined : stop })
}

/** Ends a task whose service fits the grants. Its slot gets another task, whatever the restart policy says. */
export function replaceExceedingTask(view: WriteView, task: Task): void {
  const isRemoved = (task.withdrawing ? task.afterWithdrawal : task.desiredState) === TaskState.REMOVE
  view.update('task', {
    ...withDesiredState(task, isRemoved ? TaskState.REMOVE : TaskState.SHUTDOWN, view),
    withdrawing: false,
    handover: undefined,
    stop: task.stop && { ...task.stop, timeoutSeconds: REVOKED_GRACE_SECONDS },
    stopTimeoutSeconds: REVOKED_GRACE_SECONDS,
    ...(shouldRun(task) && { runsAgain: true }),
  })
}

/**
 * Takes the place of a start that the cluster itself has decided on, if the task exceeds the grants. A rollback, for
 * example, can return to the spec that a revocation has stopped. Call it in the transaction of the start.
 *
 * A stack that has never lost a grant is not checked. What exceeds its grants stems from an upgrade, and keeps running.
 */
export function preventRevokedStart(view: WriteView, taskId: string): void {
  const task = view.get('task', taskId)
  if (task?.desiredState !== TaskState.RUNNING && task?.desiredState !== TaskState.COMPLETE) return
  const account = findRevokedAccount(view, task.serviceAnnotations)
  const service = view.get('service', task.serviceId)
  if (account === undefined || service === undefined) return
  const serviceExceeds = findServiceMisfit(view, account, service) !== undefined
  if (!serviceExceeds && findTaskExcess(view, account, task) === undefined) return
  // The replacement of a task that is up to date would exceed the grants too.
  const isCurrent = task.specVersion === service.specVersion && task.status?.state === TaskState.NEW
  if (serviceExceeds || isCurrent) stopExceedingService(view, service)
  replaceExceedingTask(view, task)
}
