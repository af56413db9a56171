/**
 * Replaces the tasks of a stack whose containment has changed.
 *
 * The updates of all its services may not fit into one transaction. So the change only lists the services, and each
 * leaves that list together with its update. After a crash in between, `orchestrator/containment.ts` does the rest.
 */
import { isDeepStrictEqual } from 'node:util'
import type { Service, Task } from '../../../proto/gen/objects.ts'
import { findTaskContainment } from '../../shared/access/index.ts'
import { listOwned } from '../facts/stack-index.ts'
import { nextSpecVersion } from '../facts/service-state.ts'
import { updateEach, type ReadView, type Store, type WriteView } from '../store/index.ts'
import { withChosenOrder } from '../task-rules/start-first.ts'
import { shouldRun } from '../task-rules/task-life.ts'

/** A job must not run again, so its tasks may end as they have begun. */
export function hasOutdatedTasks(view: ReadView, { id, spec, jobStatus }: Service): boolean {
  if (jobStatus !== undefined) return false
  const desired = findTaskContainment(view, spec)
  const tasks = [...view.tasks({ serviceId: id })].filter(shouldRun)
  return tasks.some(({ containment }) => !isDeepStrictEqual(containment, desired))
}

const PROTECTIONS = ['ownIds', 'blocksMetadata', 'blocksNodePorts'] as const

/** Returns whether a task has more access than its stack now allows. A rollback or a paused update keeps such tasks. */
export function lacksProtection(view: ReadView, task: Task): boolean {
  const lacking = PROTECTIONS.filter((key) => task.containment?.[key] !== true)
  if (lacking.length === 0 || !shouldRun(task)) return false
  const desired = findTaskContainment(view, { annotations: task.serviceAnnotations, task: task.spec })
  return lacking.some((key) => desired?.[key])
}

/** Lists the services that need new tasks. Call it in the transaction that changes the containment. */
export function markOutdatedServices(view: WriteView, stack: string): void {
  const settings = view.get('stackSettings', stack)
  if (settings === undefined) return
  const outdated = listOwned(view, 'service', stack).filter((service) => hasOutdatedTasks(view, service))
  view.update('stackSettings', { ...settings, outdatedServiceIds: outdated.map(({ id }) => id) })
}

/** Starts the update of each listed service. Calls may overlap: no service is updated twice. */
export async function updateOutdatedServices(store: Store, stack: string, signal?: AbortSignal): Promise<void> {
  const ids = store.view((view) => view.get('stackSettings', stack)?.outdatedServiceIds ?? [])
  await updateEach(store, ids, (view, id) => updateIfListed(view, stack, id), signal)
}

function updateIfListed(view: WriteView, stack: string, serviceId: string): void {
  const settings = view.get('stackSettings', stack)
  if (!settings?.outdatedServiceIds.includes(serviceId)) return
  const outdatedServiceIds = settings.outdatedServiceIds.filter((id) => id !== serviceId)
  view.update('stackSettings', { ...settings, outdatedServiceIds })
  const service = view.get('service', serviceId)
  if (service !== undefined && hasOutdatedTasks(view, service)) forceUpdate(view, service)
}

/** As after `service update --force`, a failed update returns to the running version, and not to an older one. */
function forceUpdate(view: WriteView, service: Service): void {
  const { spec } = service
  if (spec?.task === undefined) return
  const specVersion = nextSpecVersion(service, view.index)
  const forced = {
    ...service,
    spec: { ...spec, task: { ...spec.task, forceUpdate: spec.task.forceUpdate + 1 } },
    specVersion,
    previousSpec: spec,
    previousSpecVersion: service.specVersion,
    startFirstVersion: service.startFirstVersion === service.specVersion ? specVersion : undefined,
    updateStatus: undefined,
    changedBy: undefined,
  }
  view.update('service', withChosenOrder(view, forced))
}
