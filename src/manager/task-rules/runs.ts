/** Ends the one-off task of a run. See docs/design/runs.md. Pure. */
import { TaskState } from '../../../proto/gen/objects.ts'
import { hasRunEnded } from '../../shared/service-spec/runs.ts'
import type { OneOffTask } from '../facts/service-state.ts'
import type { WriteView } from '../store/index.ts'
import { findOwnGraceMs } from './stop-timeout.ts'

/** Returns true if the run has ended, or the cluster is stopping it. */
export const isEnding = (task: OneOffTask): boolean => task.oneOff.endReason !== '' || hasRunEnded(task)

/**
 * Stops a run, which then counts as failed. Its client and the lists show the first reason. If the run is stopping
 * already, this can only shorten its time, so a user's long timeout delays no revocation, restore or drain.
 *
 * @param timeoutSeconds the time until its node kills it. By default its grace period, which is at most ten seconds
 */
export function endRun(view: WriteView, task: OneOffTask, endReason: string, timeoutSeconds?: number): void {
  if (hasRunEnded(task)) return
  if (isEnding(task)) {
    const hurried = withShorterTimeout(task, timeoutSeconds)
    if (hurried !== task) view.update('task', hurried)
    return
  }
  const oneOff = { ...task.oneOff, endReason }
  view.update('task', { ...task, desiredState: TaskState.SHUTDOWN, stopTimeoutSeconds: timeoutSeconds, oneOff })
}

/** Returns the task with this stop timeout, or the same object if it has no longer one. */
export function withShorterTimeout(task: OneOffTask, seconds = findGraceSeconds(task)): OneOffTask {
  const currentSeconds = task.stopTimeoutSeconds ?? findGraceSeconds(task)
  return seconds < currentSeconds ? { ...task, stopTimeoutSeconds: seconds } : task
}

const findGraceSeconds = (task: OneOffTask): number => Math.ceil(findOwnGraceMs(task) / 1_000)
