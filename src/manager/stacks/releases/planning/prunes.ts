/** Protects the routes of a stack from the removal of a service that they need. */
import type { Service } from '../../../../../proto/gen/objects.ts'
import { nameOf } from '../../../../shared/service-spec/lookups.ts'
import { hasRoutes } from '../../../http-routes/http-services.ts'
import type { ReadView } from '../../../store/index.ts'
import { findLinks, listNeededServices } from '../../../task-rules/route-needs.ts'
import { mayGetConnections } from '../../../task-rules/task-life.ts'
import { listServices } from '../../../facts/stack-index.ts'
import type { Draft } from './draft.ts'
import { runsOnce } from '../model/specs.ts'

/**
 * Returns the pruned services that a remaining route may need. They are removed before the watch, so that the watch
 * detects a broken route. Known connections are not enough to find them, because a failed release recreates a service
 * with a new id.
 */
export function listPossibleBackends(
  view: ReadView,
  existing: readonly Service[],
  pruned: readonly Service[],
): readonly Service[] {
  const routed = existing.filter((service) => hasRoutes(service, view))
  const leaving = routed.filter((service) => pruned.includes(service))
  if (leaving.length === routed.length) return []
  // Pruned services with routes, and their dependencies, keep serving visitors until the watch ends.
  const serving = leaving.flatMap((service) => [service, ...listNeededServices(view, service)]).map(({ id }) => id)
  return pruned.filter(
    (service) => !serving.includes(service.id) && !runsOnce(service.spec) && findLinks(view, service)?.sockets !== 0,
  )
}

/**
 * Asks if a task that keeps running has connected to a pruned service. A rollback may not repair that task: the service
 * returns with a new address, and nginx resolves a name only once.
 * @param changing the names of the services whose tasks the release stops
 */
export function askAboutUsedServices(draft: Draft, pruned: readonly Service[], changing: readonly string[]): void {
  const { view, stack } = draft.writer
  if (pruned.length === 0) return
  for (const client of listServices(view, stack).filter((each) => !changing.includes(nameOf(each)))) {
    const tasks = [...view.tasks({ serviceId: client.id })].filter(mayGetConnections)
    const usedIds = new Set(tasks.flatMap(({ status }) => status?.links?.serviceIds ?? []))
    for (const name of pruned.filter(({ id }) => usedIds.has(id)).map(nameOf))
      draft.report({ kind: 'used-service', service: name, client: nameOf(client) })
  }
}
