/** Reads the status of a task whose node restarts its container, for the command line and the dashboard. */
import type { TaskStatus } from './swarm.ts'

type Status = Pick<TaskStatus, 'State' | 'Process'>

/** Returns the task's state, or `restarting` or `unhealthy`, for which Docker's API has only `starting`. */
export function toDetailedState({ State, Process }: Status): string {
  if (State !== 'starting') return State
  if (Process?.Phase === 'unhealthy') return 'unhealthy'
  return Process?.Phase === 'down' && Process.LastExit ? 'restarting' : State
}

/** Returns true if a command can run in the task, even if the task is not serving. */
export function hasRunningProcess({ State, Process }: Status): boolean {
  return State === 'running' || (State === 'starting' && Process !== undefined && Process.Phase !== 'down')
}

/** Returns " (3 restarts)", or '' if there were none. */
export function formatRestarts({ Process }: Status): string {
  const count = Process?.Restarts ?? 0
  return count === 0 ? '' : ` (${count} ${count === 1 ? 'restart' : 'restarts'})`
}
