/** Finds and stops what exceeds the grants of a stack, or has lost its user. See docs/design/access.md. */
import { TaskState, type Service, type StoredUser, type Task } from '../../../../proto/gen/objects.ts'
import {
  describeMisfit,
  findServiceMisfit,
  findTaskExcess,
  grantsOf,
  isDelegated,
} from '../../../shared/access/index.ts'
import { listGrants, mayKeepRun, toGrantKey, type Misfit } from '../../../shared/access/index.ts'
import { nameOf } from '../../../shared/service-spec/lookups.ts'
import type { Excess } from '../../../shared/api-types/users.ts'
import { conflict, hasCode } from '../../../shared/base/errors.ts'
import { ownerOf } from '../../../shared/base/stack-labels.ts'
import { isHalted } from '../../../shared/service-spec/stops.ts'
import { containerName } from '../../../shared/service-spec/templates.ts'
import { listOneOffTasks, type OneOffTask } from '../../facts/service-state.ts'
import { listOwned } from '../../facts/stack-index.ts'
import { LARGE_TRANSACTION, type ReadView, type Store, type WriteView } from '../../store/index.ts'
import { isSingleJob, replaceExceedingTask, stopExceedingService } from '../../task-rules/grants.ts'
import { endRun, isEnding } from '../../task-rules/runs.ts'
import { canHalt, isFullyStopped, listStoppingTasks } from '../../task-rules/stops.ts'
import { isDead, isLost, mayRun, shouldRun, stateOf } from '../../task-rules/task-life.ts'

/** A service or a single task that exceeds the grants, and runs or is meant to. */
interface Offender {
  readonly misfit: Misfit
  /** Set if the whole service must stop. Otherwise there is one task. */
  readonly service?: Service
  readonly tasks: readonly Task[]
}

const isActive = (task: Task): boolean => mayRun(task) || (shouldRun(task) && !isDead(task))

/** Groups the tasks that have not ended by their stack. Those of a removed service are among them. */
export const groupActiveTasks = (view: ReadView): ReadonlyMap<string, readonly Task[]> =>
  Map.groupBy([...view.list('task')].filter(isActive), ({ serviceAnnotations }) => ownerOf(serviceAnnotations?.labels))

/** @param active the result of `groupActiveTasks`, for callers that check many stacks */
export function listOffenders(
  view: ReadView,
  account: StoredUser,
  active = groupActiveTasks(view),
): readonly Offender[] {
  const [stack = ''] = grantsOf(account, 'Stacks')
  if (!isDelegated(view, stack)) return []
  const tasks = active.get(stack) ?? []
  const services = listOwned(view, 'service', stack).flatMap((service) => {
    const misfit = findServiceMisfit(view, account, service)
    return misfit ? { misfit, service, tasks: tasks.filter(({ serviceId }) => serviceId === service.id) } : []
  })
  const covered = new Set(services.map(({ service }) => service.id))
  // A stopped replica may keep its container, if `preventRevokedStart` replaces it at its start.
  const waits = (task: Task): boolean => isHalted(task) && stateOf(task) <= TaskState.READY
  const others = tasks.filter((task) => !covered.has(task.serviceId) && !waits(task))
  return [...services.filter(({ service }) => !isStopped(view, service)), ...listTaskOffenders(view, account, others)]
}

function listTaskOffenders(view: ReadView, account: StoredUser, tasks: readonly Task[]): readonly Offender[] {
  // Replicas share their spec, so most of them need no check of their own.
  const bySpec = Map.groupBy(tasks, ({ spec }) => spec)
  const toKey = ({ serviceAnnotations, containment, endpoint }: Task): string =>
    JSON.stringify([serviceAnnotations?.name, containment, endpoint?.spec])
  const groups = [...bySpec.values()].flatMap((sharing) => [...Map.groupBy(sharing, toKey).values()])
  return groups.flatMap((group) => {
    const misfit = group[0] && findTaskExcess(view, account, group[0])
    return misfit ? group.map((task) => ({ misfit, tasks: [task] })) : []
  })
}

function isStopped(view: ReadView, service: Service): boolean {
  if (isSingleJob(service)) return ![...view.tasks({ serviceId: service.id })].some(isActive)
  return service.stop?.isWhole === true && service.stop.slots.length === 0 && isFullyStopped(view, service)
}

/** Describes what exceeds the grants of the account, which need not be stored. */
export function listExcess(view: ReadView, account: StoredUser): readonly Excess[] {
  const [stack = ''] = grantsOf(account, 'Stacks')
  const nodeOf = ({ nodeId }: Task) => view.get('node', nodeId)
  return listOffenders(view, account).map(({ misfit, service, tasks }) => {
    const running = service?.stop ? listStoppingTasks(view, service) : tasks.filter(mayRun)
    const removesContainers = service === undefined || tasks.some((task) => !canHalt(task))
    return {
      Service: misfit.service,
      Tasks: tasks.map(containerName).sort(),
      Kind: service ? 'service' : tasks[0]?.oneOff ? 'run' : 'task',
      Reason: describeMisfit(stack, misfit),
      RemovesContainers: removesContainers,
      IsUnreachable: running.length > 0 && running.every((task) => isLost(nodeOf(task))),
    }
  })
}

/** Returns whether the second account lacks a grant of the first. */
export function losesGrant(before: StoredUser, after: StoredUser): boolean {
  const kept = new Set(listGrants(after).map(toGrantKey))
  return listGrants(before).some((grant) => !kept.has(toGrantKey(grant)))
}

/** Stops one service or task. It reads that again, so it can also run in a later transaction. */
export type PlannedStop = (view: WriteView) => void

/**
 * Writes a change of access together with the stops that `write` returns. A deployer can make these too large for one
 * transaction. The change is then written first, so that nothing can start again, and the stops follow.
 */
export async function writeWithStops(store: Store, write: (view: WriteView) => readonly PlannedStop[]): Promise<void> {
  const writeAll = (view: WriteView): void => {
    for (const stop of write(view)) stop(view)
  }
  try {
    await store.update(writeAll, undefined, LARGE_TRANSACTION)
  } catch (error) {
    if (!hasCode(error, 'transaction-too-large')) throw error
    const stops = await store.update(write, undefined, LARGE_TRANSACTION)
    await Promise.all(stops.map((stop) => store.update(stop, undefined, LARGE_TRANSACTION)))
  }
}

/**
 * Plans to stop all that exceeds the grants of the account. Call it in the transaction that stores the account.
 * @param consent the admin's name, or '' for the local socket. Undefined if the admin has not agreed to any stop
 * @throws conflict `exceeds-grants`
 */
export function planRevocation(
  view: ReadView,
  account: StoredUser,
  consent: string | undefined,
): readonly PlannedStop[] {
  const offenders = listOffenders(view, account)
  if (offenders.length > 0 && consent === undefined) {
    const names = [...new Set(offenders.map(({ misfit }) => misfit.service))].sort().join(', ')
    const advice = 'to stop them, use "essaim stack revoke --yes", or the parameter "stop"'
    throw conflict('exceeds-grants', `nothing was revoked, because tasks of ${names} exceed the new grants; ${advice}`)
  }
  return offenders.flatMap(({ service, tasks }) => {
    // The stop of a service halts its replicas. It does not hurry a task that was already told to end.
    const ended = tasks.filter((task) => service === undefined || !isHaltable(task))
    const stops = ended.map(
      ({ id }): PlannedStop =>
        (later) =>
          endTask(later, id),
    )
    return service === undefined ? stops : [planServiceStop(service.id, consent), ...stops]
  })
}

function planServiceStop(id: string, user: string | undefined): PlannedStop {
  return (view) => {
    const service = view.get('service', id)
    if (service !== undefined) stopExceedingService(view, service, user)
  }
}

const isHaltable = (task: Task): boolean => shouldRun(task) && canHalt(task)

function endTask(view: WriteView, id: string): void {
  const task = view.get('task', id)
  if (task === undefined) return
  const { oneOff } = task
  if (oneOff !== undefined && shouldRun(task)) {
    endRun(view, { ...task, oneOff }, 'it exceeds the grants of its stack')
    return
  }
  // A job must not run a second time because of this.
  const service = view.get('service', task.serviceId)
  if (service?.jobStatus !== undefined && shouldRun(task))
    view.update('service', { ...service, jobStatus: { ...service.jobStatus, stopped: true } })
  replaceExceedingTask(view, task)
}

/** Returns the runs that go on although their user was removed, or has lost their stack. */
export const listOrphanedRuns = (view: ReadView): readonly OneOffTask[] =>
  listOneOffTasks(view).filter((task) => !isEnding(task) && !mayKeepRun(view, task))

/** Plans to end the runs that a user may no longer have. Call it after changing or removing the user. */
export function planEndOfRuns(view: ReadView, user: StoredUser): readonly PlannedStop[] {
  const isOwn = ({ oneOff }: OneOffTask): boolean => oneOff.userId === user.id || oneOff.userName === nameOf(user)
  const reason = `its user ${nameOf(user)} has lost the access to its stack`
  const lost = listOneOffTasks(view).filter((task) => isOwn(task) && !mayKeepRun(view, task))
  return lost.map(({ id }) => (later) => {
    const task = later.get('task', id)
    if (task?.oneOff !== undefined) endRun(later, { ...task, oneOff: task.oneOff }, reason)
  })
}
