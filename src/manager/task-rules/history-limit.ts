/** Says how many ended tasks each slot keeps. Pure. */
import type { Cluster, Service } from '../../../proto/gen/objects.ts'
import { DEFAULT_HISTORY_LIMIT } from '../../shared/base/cluster-defaults.ts'
import { LIMITS } from '../../shared/base/limits.ts'
import { isBeingReleased } from '../facts/service-state.ts'
import type { ReadView } from '../store/index.ts'

/**
 * Returns the number of tasks to keep per slot. The restart policy counts restarts in the history, so it needs one task
 * more than `maxAttempts`. A negative setting asks for all tasks.
 */
export function historyLimit(cluster: Cluster | undefined, service: Service | undefined): number {
  const limit = cluster?.spec?.taskHistoryLimit ?? DEFAULT_HISTORY_LIMIT
  const attempts = service?.spec?.task?.restart?.maxAttempts ?? 0
  const wanted = limit < 0 ? Infinity : Math.max(limit, attempts > 0 ? attempts + 1 : 0)
  return Math.min(wanted, LIMITS.tasksOfSlot)
}

/** As `historyLimit`. But a release needs a service's ended tasks to verify it, so they stay for as long as it runs. */
export function countKeptTasks(view: ReadView, service: Service): number {
  const limit = historyLimit(view.cluster(), service)
  return limit < DEFAULT_HISTORY_LIMIT && isBeingReleased(view, service) ? DEFAULT_HISTORY_LIMIT : limit
}
