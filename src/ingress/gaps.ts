/**
 * Finds the planned gaps of services: the time from the orderly stop of the last task until the next one serves.
 * A route's requests are held during a gap of its own service, or of a service that it needs.
 */
import type { HttpService } from '../../proto/gen/dispatcher.ts'
import type { Route } from '../shared/http-routes/index.ts'
import type { HttpAssignment } from './contract.ts'

/** A longer gap is an outage. Its requests are no longer held. */
const GAP_LIMIT_MS = 60_000

export class PlannedGaps {
  /** The services that had a task in the last assignment. */
  #served: ReadonlySet<string> = new Set()
  /** By service id. These are times of day, so that HAProxy keeps the limit also without essaimd. */
  #deadlinesMs: ReadonlyMap<string, number> = new Map()
  /**
   * The same for needed services: by the id of the service with the routes, and then by the id of the needed service.
   */
  #neededDeadlinesMs: ReadonlyMap<string, ReadonlyMap<string, number>> = new Map()

  /** Call this with every assignment. A crash, a stop, a first start and scaling to zero begin no gap. */
  follow(
    { services, endpoints, replacing }: Pick<HttpAssignment, 'services' | 'endpoints' | 'replacing'>,
    wallMs: number,
  ): void {
    const served = new Set<string>()
    const deadlinesMs = new Map<string, number>()
    for (const { id, suspended = false, isStopped = false } of services) {
      // A health check that asks the needed service fails during its gap, and the task is replaced.
      const isInNeededGap = [...(this.#neededDeadlinesMs.get(id)?.values() ?? [])].some((untilMs) => untilMs > wallMs)
      const isPlanned = suspended || replacing?.has(id) === true || isInNeededGap
      const deadlineMs = isPlanned && this.#served.has(id) ? wallMs + GAP_LIMIT_MS : this.#deadlinesMs.get(id)
      if (endpoints.get(id)?.length) served.add(id)
      else if (deadlineMs !== undefined && !isStopped) deadlinesMs.set(id, Math.min(deadlineMs, wallMs + GAP_LIMIT_MS))
    }
    this.#served = served
    this.#deadlinesMs = deadlinesMs
    const affected = services.filter(
      ({ id, needs, isStopped }) => needs !== undefined && (served.has(id) || !isStopped),
    )
    this.#neededDeadlinesMs = new Map(affected.map((service) => [service.id, this.#followNeeds(service, wallMs)]))
  }

  #followNeeds({ id, needs }: HttpService, wallMs: number): ReadonlyMap<string, number> {
    const deadlinesMs = new Map<string, number>()
    for (const { serviceId, isServing, isPausing } of needs?.services ?? []) {
      const knownMs = this.#neededDeadlinesMs.get(id)?.get(serviceId)
      if (!isServing && (isPausing || knownMs !== undefined))
        deadlinesMs.set(serviceId, Math.min(knownMs ?? Infinity, wallMs + GAP_LIMIT_MS))
    }
    return deadlinesMs
  }

  /** Returns until when the route's requests are held, or 0 if it is in no gap. */
  deadlineMs({ targets }: { readonly targets: readonly Pick<Route['source'], 'id'>[] }): number {
    const hasTask = targets.some(({ id }) => this.#served.has(id))
    const own = hasTask ? [] : targets.map(({ id }) => this.#deadlinesMs.get(id) ?? 0)
    const needed = targets.flatMap(({ id }) => [...(this.#neededDeadlinesMs.get(id)?.values() ?? [])])
    return Math.max(0, ...own, ...needed)
  }
}
