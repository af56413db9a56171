/**
 * Asks the nodes to confirm that new tasks are still alive at the end of the watch. The absence of a crash report
 * proves nothing: a busy node can report a crash many seconds late, while its heartbeats arrive on time.
 */
import { Task, TaskState } from '../../../../../proto/gen/objects.ts'
import { isLost, nsToMs, stateOf } from '../../../task-rules/task-life.ts'
import type { ReadView, WriteView } from '../../../store/index.ts'
import type { TaskCensus } from '../model/observe.ts'

/** A Compose file turns the watch off by setting a shorter `monitor` than this. */
const MIN_WATCH_MS = 1_000
/** Limits for one transaction. The next round handles the remaining tasks. */
const MAX_TASKS = 100
const MAX_BYTES = 256 << 10

/** Returns the running tasks that their nodes have not confirmed yet. Skips nodes that are lost. */
export function listUnconfirmed(view: ReadView, { service, slots }: TaskCensus): readonly Task[] {
  const isWatched = nsToMs(service.spec?.update?.monitorNs ?? Infinity) >= MIN_WATCH_MS
  if (!isWatched) return []
  return slots.flat().filter((task) => {
    const node = view.get('node', task.nodeId)
    return !isLost(node) && stateOf(task) === TaskState.RUNNING && task.status?.isConfirmed !== true
  })
}

export function askForConfirmation(view: WriteView, tasks: readonly Task[]): void {
  const unasked = tasks.filter(({ needsConfirmation }) => needsConfirmation !== true)
  let bytes = 0
  for (const [index, task] of unasked.slice(0, MAX_TASKS).entries()) {
    bytes += Task.encode(task).pos
    if (index > 0 && bytes > MAX_BYTES) return
    view.update('task', { ...task, needsConfirmation: true })
  }
}
