/** Follows the services that routes need, from the planned stop of a task until they serve again. */
import type { HttpService_Need as Need } from '../../../../proto/gen/dispatcher.ts'
import { HandoverPhase, TaskState, type Task } from '../../../../proto/gen/objects.ts'
import { staysStopped } from '../../../shared/service-spec/stops.ts'
import type { ReadView } from '../../store/contract.ts'

const runs = ({ status }: Task): boolean => status?.state === TaskState.RUNNING
const isPausing = ({ handover }: Task): boolean => handover?.phase === HandoverPhase.PAUSING
const isStopping = (task: Task): boolean => isPausing(task) || task.handover?.phase === HandoverPhase.FINISHING

export class Handovers {
  /** The ids of the services with routes, by the id of the service that they need. */
  readonly #routes = new Map<string, readonly string[]>()

  /** Call this with each changed task. Returns true if the result of `refresh` may have changed. */
  follow(task: Task): boolean {
    if (task.handover && isStopping(task)) this.#routes.set(task.serviceId, task.handover.routeServiceIds)
    return this.#routes.has(task.serviceId)
  }

  /** Forgets the handovers that have ended. Returns the others, by the id of a service with routes. */
  refresh(view: ReadView): ReadonlyMap<string, readonly Need[]> {
    const byRoute = new Map<string, readonly Need[]>()
    for (const [serviceId, routeIds] of this.#routes) {
      const need = toNeed(view, serviceId)
      const hasEnded = need.isServing && need.finishingTaskIds.length === 0
      const service = view.get('service', serviceId)
      if (hasEnded || service === undefined || staysStopped(service)) this.#routes.delete(serviceId)
      else for (const id of routeIds) byRoute.set(id, [...(byRoute.get(id) ?? []), need])
    }
    return byRoute
  }
}

function toNeed(view: ReadView, serviceId: string): Need {
  const running = [...view.tasks({ serviceId })].filter(runs)
  const activeTasks = running.filter(({ desiredState }) => desiredState === TaskState.RUNNING)
  return {
    serviceId,
    isServing: activeTasks.some(({ withdrawing, handover }) => !withdrawing && handover === undefined),
    isPausing: running.some(isPausing),
    finishingTaskIds: activeTasks.filter(isStopping).map(({ id }) => id),
  }
}
