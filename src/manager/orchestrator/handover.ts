/** Begins the `Handover` of a task that routes need. The withdrawal loop takes it through the further phases. */
import { HandoverPhase, TaskState, type Handover, type Service, type Task } from '../../../proto/gen/objects.ts'
import type { ReadView } from '../store/index.ts'
import { findLinks, listDependentRoutes } from '../task-rules/route-needs.ts'
import { isLost, mayGetConnections, shouldRun, stateOf } from '../task-rules/task-life.ts'

interface Demand {
  readonly routeServiceIds: readonly string[]
  /** See `TaskLinks`. */
  readonly sockets?: number | undefined
}

/** One transaction creates or stops up to 200 tasks of a service, and the search reads all tasks of its stack. */
const known = new WeakMap<Service, Demand & { readonly index: number }>()

function findDemand(view: ReadView, service: Service | undefined): Demand {
  if (service === undefined) return { routeServiceIds: [] }
  const cached = known.get(service)
  if (cached?.index === view.index) return cached
  const routeServiceIds = listDependentRoutes(view, service).map(({ id }) => id)
  const sockets = routeServiceIds.length > 0 ? findLinks(view, service)?.sockets : undefined
  const demand = { index: view.index, routeServiceIds, sockets }
  known.set(service, demand)
  return demand
}

/** Returns a task that is about to start, as it must be stored. */
export function withJoining(view: ReadView, task: Task): Task {
  const service = view.get('service', task.serviceId)
  const { routeServiceIds, sockets } = findDemand(view, service)
  if (routeServiceIds.length === 0) return task
  return {
    ...task,
    handover: { phase: HandoverPhase.JOINING, routeServiceIds },
    ...(service?.behavesAsInCompose && { awaitedSockets: sockets }),
  }
}

/** Returns the handover of a task that is being withdrawn, or undefined if no route needs it. */
export function planLeaving(view: ReadView, task: Task, to: TaskState): Handover | undefined {
  const service = view.get('service', task.serviceId)
  const { routeServiceIds } = findDemand(view, service)
  if (routeServiceIds.length === 0) return undefined
  const stays = (other: Task): boolean =>
    other.id !== task.id &&
    other.stop === undefined &&
    stateOf(other) === TaskState.RUNNING &&
    mayGetConnections(other) &&
    shouldRun(other) &&
    !isLost(view.get('node', other.nodeId))
  const isLast = ![...view.tasks({ serviceId: task.serviceId })].some(stays)
  const isReplaced = to === TaskState.SHUTDOWN || service?.suspended === true
  return { phase: isLast && isReplaced ? HandoverPhase.PAUSING : HandoverPhase.LEAVING, routeServiceIds }
}
