/** Begins the `Handover` of a task that routes need. The drain loop takes it through the further phases. */
import { HandoverPhase, TaskState, type Handover, type Service, type Task } from '../../../proto/gen/objects.ts'
import type { ReadView } from '../store/index.ts'
import { listDependentRoutes } from '../task-rules/route-needs.ts'
import { isLost, isServing, isWanted } from '../task-rules/task-life.ts'

/** One transaction creates or stops up to 200 tasks of a service, and the search reads all tasks of its stack. */
const known = new WeakMap<Service, { readonly index: number; readonly ids: readonly string[] }>()

function findRouteServiceIds(view: ReadView, service: Service | undefined): readonly string[] {
  if (service === undefined) return []
  const cached = known.get(service)
  if (cached?.index === view.index) return cached.ids
  const ids = listDependentRoutes(view, service).map(({ id }) => id)
  known.set(service, { index: view.index, ids })
  return ids
}

/** Returns a new task as it must be stored. */
export function withJoining(view: ReadView, task: Task): Task {
  const service = view.get('service', task.serviceId)
  const routeServiceIds = findRouteServiceIds(view, service)
  if (routeServiceIds.length === 0) return task
  return {
    ...task,
    handover: { phase: HandoverPhase.JOINING, routeServiceIds },
    ...(service?.awaitsPorts && { awaitsAnyPort: true }),
  }
}

/** Returns the handover of a task that begins to drain, or undefined if no route needs it. */
export function planLeaving(view: ReadView, task: Task, to: TaskState): Handover | undefined {
  const service = view.get('service', task.serviceId)
  const routeServiceIds = findRouteServiceIds(view, service)
  if (routeServiceIds.length === 0) return undefined
  const stays = (other: Task): boolean =>
    other.id !== task.id && isServing(other) && isWanted(other) && !isLost(view.get('node', other.nodeId))
  const isLast = ![...view.tasks({ serviceId: task.serviceId })].some(stays)
  const isReplaced = to === TaskState.SHUTDOWN || service?.suspended === true
  return { phase: isLast && isReplaced ? HandoverPhase.PAUSING : HandoverPhase.LEAVING, routeServiceIds }
}
