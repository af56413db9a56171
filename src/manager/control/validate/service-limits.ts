/** Applies the limits of a service and of the cluster to what a change brings. */
import type { Service } from '../../../../proto/gen/objects.ts'
import { LIMITS, requireWithinLimit } from '../../../shared/base/limits.ts'
import { checkSpecLimits } from '../../../shared/validation/service-limits.ts'
import { effectiveMode } from '../../facts/service-state.ts'
import type { ReadView } from '../../store/contract.ts'

/** @throws invalid-argument `limit-exceeded`, `bad-spec` */
export function checkServiceLimits(view: ReadView, service: Service, before: Service | undefined): void {
  if (service.spec === undefined) return
  checkSpecLimits(service.spec, before?.spec)
  checkTasksOfCluster(view, service, before)
}

function checkTasksOfCluster(view: ReadView, service: Service, before: Service | undefined): void {
  const added = countTasks(service) - (before ? countTasks(before) : 0)
  if (added <= 0) return
  let total = added
  for (const each of view.list('service')) total += countTasks(each)
  requireWithinLimit({ field: 'Mode', what: 'replicas of all services', limit: LIMITS.tasksOfCluster }, total)
}

/** Global services do not count, because no request can multiply their tasks. */
function countTasks(service: Service): number {
  const mode = effectiveMode(service)
  if (mode?.$case === 'replicated') return Math.min(mode.value.replicas, LIMITS.tasksOfService)
  return mode?.$case === 'replicatedJob' ? Math.min(mode.value.totalCompletions, LIMITS.tasksOfService) : 0
}
