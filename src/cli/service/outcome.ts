/** Tells from a service's tasks which of its slots have ended permanently. */
import type { TaskStatus } from '../../shared/api-types/swarm.ts'
import type { ServiceObject, TaskObject } from '../swarm-types.ts'

const slotKey = (task: TaskObject): string => ((task.Slot ?? 0) > 0 ? String(task.Slot) : (task.NodeID ?? ''))

export const createdAtMs = (task: TaskObject): number => Date.parse(task.CreatedAt)

export const hasFailed = ({ Status }: TaskObject): boolean => Status.State === 'failed' || Status.State === 'rejected'

/**
 * Returns the tasks that have ended by themselves, and that the restart policy does not replace. The orchestrator
 * creates a replacement together with setting the old task's desired state.
 *
 * @param keyOf returns a task's slot
 */
export function finalTasks(tasks: readonly TaskObject[], keyOf: (task: TaskObject) => string): readonly TaskObject[] {
  return [...Map.groupBy(tasks, keyOf).values()].flatMap((slot) => {
    if (slot.some(({ DesiredState }) => ['ready', 'running', 'complete'].includes(DesiredState))) return []
    const [last] = slot.toSorted((left, right) => createdAtMs(right) - createdAtMs(left))
    return last?.DesiredState === 'shutdown' && (hasFailed(last) || last.Status.State === 'complete') ? [last] : []
  })
}

/** Returns the function that names a task's slot. The slots of a replicated job start at 0. */
export function slotKeyOf({ Spec }: ServiceObject): (task: TaskObject) => string {
  return Spec.Mode?.ReplicatedJob === undefined ? slotKey : (task) => String(task.Slot ?? 0)
}

/** With Docker's backoff, so many restarts take half a minute. Many programs exit until their database is ready. */
const MAX_RESTARTS = 9

/** Returns true if the node of a new task has restarted its container so often that waiting makes no sense. */
export const keepsRestarting = ({ Status }: { readonly Status: Pick<TaskStatus, 'Process'> }): boolean =>
  (Status.Process?.Restarts ?? 0) >= MAX_RESTARTS
