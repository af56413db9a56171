/** Tells a trace why a route has no task. */
import { TaskState, type Task } from '../../../../proto/gen/objects.ts'
import { ignoreFailedRequest } from '../../../shared/base/errors.ts'
import { toSafeText } from '../../../shared/base/safe-text.ts'
import { findTaskError, formatTaskError } from '../../../shared/causes/task-sentences.ts'
import type { ControlClient } from '../../control-client.ts'

/** A trace also works without a leader. It then lacks the reasons. */
const TIMEOUT_MS = 3_000

/** Returns each reason once, with the first task that has it. They may quote the spec, so viewers must not get them. */
export async function listTaskReasons(
  control: ControlClient,
  service: { readonly id: string; readonly name: string },
): Promise<readonly string[]> {
  const filters = { service: { values: [service.id] } }
  const listed = await control.listTasks({ filters }, AbortSignal.timeout(TIMEOUT_MS)).catch(ignoreFailedRequest)
  if (listed === undefined) return []
  const newestFirst = listed.tasks.toSorted(
    (a, b) => a.slot - b.slot || (b.meta?.createdAtMs ?? 0) - (a.meta?.createdAtMs ?? 0),
  )
  const reasons = new Map<string, string>()
  for (const [current, previous] of Map.groupBy(newestFirst, ({ slot, nodeId }) => slot || nodeId).values()) {
    if (current === undefined || current.desiredState > TaskState.RUNNING) continue
    // In a crash loop, the current task only waits for its turn.
    const reason = explain(current) || (current.desiredState === TaskState.READY ? explain(previous) : '')
    const name = `${service.name}.${current.slot || current.nodeId}`
    if (reason !== '') reasons.getOrInsert(reason, toSafeText(`${name}: ${reason}`))
  }
  return [...reasons.values()]
}

function explain(task: Task | undefined): string {
  const error = findTaskError(task?.status)
  return error ? formatTaskError(error) : ''
}
