/** Reads the one-off task of a run. See docs/design/runs.md. Pure. */
import { TaskState, type Task } from '../../../proto/gen/objects.ts'

/** The status of a run that the cluster has ended, or whose command has never started. Docker's client uses it too. */
const UNFINISHED_STATUS = 125

/** Returns true if the run has no process, and will never get one. */
export function hasRunEnded({ status, desiredState }: Task): boolean {
  const state = status?.state ?? TaskState.NEW
  return state > TaskState.RUNNING || (state < TaskState.ASSIGNED && desiredState > TaskState.COMPLETE)
}

/** Returns undefined until the run has ended. A run that was cut short never gets 0, whatever its command says. */
export function findRunExitCode(task: Task): number | undefined {
  if (!hasRunEnded(task)) return undefined
  const { state, cause, container } = task.status ?? {}
  const exitCode = container?.exitCode ?? 0
  const hasFinished = task.oneOff?.endReason === '' && (state === TaskState.COMPLETE || cause?.code === 'client-lost')
  return hasFinished || exitCode !== 0 ? exitCode : UNFINISHED_STATUS
}
