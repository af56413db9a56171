/** Finds the services that sleep and wake together (`essaim.scale.with-stack`), as a preview's services do. Pure. */
import { TaskState, type Service, type Task } from '../../../proto/gen/objects.ts'
import { ownerOf } from '../../shared/base/stack-labels.ts'
import { hasRoutes } from '../http-routes/http-services.ts'
import { isBeingReleased, listOneOffTasks } from '../facts/service-state.ts'
import type { ReadView } from '../store/index.ts'
import { staysFinished } from '../task-rules/exit-marks.ts'
import { findFailedRun, stateOf } from '../task-rules/task-life.ts'
import { parsePolicies } from '../../shared/automation/policy.ts'

export interface SleepGroup {
  /** One of its services has a route, so a request can wake it. */
  readonly isRouted: boolean
  /** It has requests, or a release or a command is in progress. */
  readonly isNeeded: boolean
  /** It is needed, and the services without routes do not run yet. */
  readonly isStarting: boolean
  /** A service with a route may still get a request. */
  readonly isServing: boolean
}

/**
 * A task that never starts must not keep the site down, and a task that never stops must not keep the others awake. The
 * proxy holds a request for a minute.
 */
const WAIT_LIMIT_MS = 40_000

/**
 * A failed task counts as started, so nothing waits for it. The tasks from before the sleep are all being withdrawn or
 * removed.
 */
function hasStarted(task: Task): boolean {
  if (task.withdrawing || task.desiredState === TaskState.REMOVE) return false
  return stateOf(task) >= TaskState.RUNNING || findFailedRun(task) !== undefined
}

const isRunning = ({ status }: Task): boolean => status?.state === TaskState.RUNNING

/** Returns the group of each of these services that has one, by the service's id. */
export function findSleepGroups(
  view: ReadView,
  ids: ReadonlySet<string>,
  { isRequested, nowMs }: { readonly isRequested: (service: Service) => boolean; readonly nowMs: number },
): ReadonlyMap<string, SleepGroup> {
  const members = [...ids]
    .flatMap((id) => view.get('service', id) ?? [])
    .filter(({ spec }) => parsePolicies(spec).scale?.withStack)
  const isUp = (service: Service): boolean => {
    const { id, scaling } = service
    if (scaling === undefined || scaling.replicas === 0) return false
    const isOverdue = nowMs - scaling.decidedAtMs > WAIT_LIMIT_MS
    return isOverdue || staysFinished(service) || [...view.tasks({ serviceId: id })].some(hasStarted)
  }
  const isDown = ({ id, scaling }: Service): boolean =>
    scaling?.replicas === 0 &&
    (nowMs - scaling.decidedAtMs > WAIT_LIMIT_MS || ![...view.tasks({ serviceId: id })].some(isRunning))
  const stacks = Map.groupBy(members, ({ spec }) => ownerOf(spec?.annotations?.labels))
  return new Map(
    [...stacks].flatMap(([stack, services]) => {
      const routed = services.filter((service) => hasRoutes(service, view))
      const others = services.filter((service) => !routed.includes(service))
      const hasCommand = listOneOffTasks(view, stack).length > 0
      const isNeeded = hasCommand || services.some((service) => isRequested(service) || isBeingReleased(view, service))
      const group = {
        isRouted: routed.length > 0,
        isNeeded,
        isStarting: isNeeded && !others.every(isUp),
        isServing: !routed.every(isDown),
      }
      return services.map(({ id }) => [id, group] as const)
    }),
  )
}
