/** Ends the one-off task of a run. See docs/design/runs.md. Pure. */
import { TaskState } from '../../../proto/gen/objects.ts'
import { hasRunEnded } from '../../shared/service-spec/runs.ts'
import type { OneOffTask } from '../service-state.ts'
import type { WriteView } from '../store/index.ts'

/** Returns true if the run has ended, or the cluster is stopping it. */
export const isEnding = (task: OneOffTask): boolean => task.oneOff.endReason !== '' || hasRunEnded(task)

/** Stops a run, which then counts as failed. Its client and the lists show the reason. */
export function endRun(view: WriteView, task: OneOffTask, endReason: string): void {
  view.update('task', { ...task, desiredState: TaskState.SHUTDOWN, oneOff: { ...task.oneOff, endReason } })
}
