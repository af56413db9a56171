/** Finds the services that sleep and wake together (`essaim.scale.with-stack`), as those of a preview do. Pure. */
import { TaskState, type Service, type Task } from '../../../proto/gen/objects.ts'
import { ownerOf } from '../../base/stack-labels.ts'
import { hasRoutes } from '../http-services.ts'
import { isBeingReleased } from '../service-state.ts'
import type { ReadView } from '../store/index.ts'
import { parsePolicies } from './policy.ts'

export interface SleepGroup {
  /** One of its services has a route, so a request can wake it. */
  readonly isRouted: boolean
  /** It has requests, or a release is in progress. */
  readonly isNeeded: boolean
  /** It is needed, and the services without routes do not run yet. */
  readonly isStarting: boolean
}

/** A worker that never starts must not keep the site down. The proxy holds a request for a minute. */
const START_LIMIT_MS = 40_000

/** One that has failed is not waited for. The tasks from before the sleep are all being removed. */
const hasStarted = ({ desiredState, status }: Task): boolean =>
  desiredState !== TaskState.REMOVE && (status?.state ?? 0) >= TaskState.RUNNING

/** Returns the group of each of these services that has one, by the service's id. */
export function findSleepGroups(
  view: ReadView,
  ids: ReadonlySet<string>,
  { isRequested, nowMs }: { readonly isRequested: (service: Service) => boolean; readonly nowMs: number },
): ReadonlyMap<string, SleepGroup> {
  const members = [...ids]
    .flatMap((id) => view.get('service', id) ?? [])
    .filter(({ spec }) => parsePolicies(spec).scale?.withStack)
  const isUp = ({ id, scaling }: Service): boolean =>
    scaling !== undefined &&
    scaling.replicas > 0 &&
    (nowMs - scaling.decidedAtMs > START_LIMIT_MS || [...view.tasks({ serviceId: id })].some(hasStarted))
  const stacks = Map.groupBy(members, ({ spec }) => ownerOf(spec?.annotations?.labels))
  return new Map(
    [...stacks.values()].flatMap((services) => {
      const others = services.filter((service) => !hasRoutes(service, view))
      const isNeeded = services.some((service) => isRequested(service) || isBeingReleased(view, service))
      const group = { isRouted: others.length < services.length, isNeeded, isStarting: isNeeded && !others.every(isUp) }
      return services.map(({ id }) => [id, group] as const)
    }),
  )
}
