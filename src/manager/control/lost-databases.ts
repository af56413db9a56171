/** Finds the databases that an update would lose, because no volume has their files. Pure. */
import type { Service, Task } from '../../../proto/gen/objects.ts'
import { SCRATCH_LABEL } from '../../shared/api-types/slot-volumes.ts'
import { failedPrecondition } from '../../shared/base/errors.ts'
import { nameOf } from '../../shared/service-spec/lookups.ts'
import { mayHaveRun } from '../../shared/service-spec/process.ts'
import { isScratch } from '../../shared/service-spec/slot-volumes.ts'
import type { ReadView } from '../store/index.ts'
import { isSameEndpoint, isSameTask } from '../task-rules/same-spec.ts'
import { isDead, shouldRun } from '../task-rules/task-life.ts'
import { listUnkeptDirectories } from '../volumes/unnamed-databases.ts'

/** Returns the live tasks that have a container, which may have written files. */
export function listStartedTasks(view: ReadView, { id }: Service): readonly Task[] {
  return [...view.tasks({ serviceId: id })].filter(
    (task) =>
      shouldRun(task) && !isDead(task) && mayHaveRun(task.status) && Boolean(task.status?.container?.containerId),
  )
}

/**
 * Returns the directory of a database that an update loses, because its files end with a task that is replaced. Call
 * this after the update.
 *
 * @param old the service before the update
 */
export function findLostDatabase(view: ReadView, old: Service): string | undefined {
  const next = view.get('service', old.id)?.spec
  if (next === undefined || old.jobStatus !== undefined) return undefined
  if (isSameTask(old.spec?.task, next.task) && isSameEndpoint(old.spec?.endpoint, next.endpoint)) return undefined
  return listStartedTasks(view, old)
    .flatMap((task) => listUnkeptDirectories(view, old, task))
    .find((path) => !isScratch(next, path))
}

/**
 * Refuses a direct update that would lose a database, because such an update cannot ask. Call this after the update.
 * @throws failed-precondition `anonymous-data`
 */
export function requireKeptDatabase(view: ReadView, old: Service): void {
  const path = findLostDatabase(view, old)
  if (path === undefined) return
  throw failedPrecondition(
    'anonymous-data',
    `${nameOf(old)} would lose its database in ${path}, which ends with its task; copy the files out if you need them, ` +
      `and set this service label for one update: ${SCRATCH_LABEL}=${path}`,
  )
}
