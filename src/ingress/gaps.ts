/** Finds the planned gaps of services: the time from the orderly stop of the last task until the next one is ready. */
import type { Route } from '../shared/http-routes/index.ts'
import type { HttpAssignment } from './contract.ts'

/** A longer gap is an outage. Its requests get 503 at once. */
const GAP_LIMIT_MS = 60_000

export class PlannedGaps {
  /** The services that had a task in the last assignment. */
  #served: ReadonlySet<string> = new Set()
  /** By service id. These are times of day, so that HAProxy keeps the limit also without essaimd. */
  #deadlinesMs: ReadonlyMap<string, number> = new Map()

  /** Call this with every assignment. A crash, a first start and scaling to zero begin no gap. */
  follow(
    { services, endpoints, replacing }: Pick<HttpAssignment, 'services' | 'endpoints' | 'replacing'>,
    wallMs: number,
  ): void {
    const served = new Set<string>()
    const deadlinesMs = new Map<string, number>()
    for (const { id, suspended = false } of services.filter(({ hasGaps }) => hasGaps)) {
      const isPlanned = suspended || replacing?.has(id) === true
      const deadlineMs = isPlanned && this.#served.has(id) ? wallMs + GAP_LIMIT_MS : this.#deadlinesMs.get(id)
      if (endpoints.get(id)?.length) served.add(id)
      else if (deadlineMs !== undefined) deadlinesMs.set(id, Math.min(deadlineMs, wallMs + GAP_LIMIT_MS))
    }
    this.#served = served
    this.#deadlinesMs = deadlinesMs
  }

  /** Returns until when the route's requests may wait for a task, or 0 if it is in no gap. */
  deadlineMs({ targets }: { readonly targets: readonly Pick<Route['source'], 'id'>[] }): number {
    return Math.max(0, ...targets.map(({ id }) => this.#deadlinesMs.get(id) ?? 0))
  }
}
