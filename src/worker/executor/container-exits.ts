/** Explains why the container of a task has ended. */
import { TaskState, type Task } from '../../../proto/gen/objects.ts'
import type { Exit } from '../tasks/transitions.ts'
import type { TaskContainer } from './task-container.ts'

const STOPPED: Exit = { exitCode: 0, error: 'was stopped by a user' }
const UNHEALTHY = 'dockerexec: unhealthy container'

export async function readExit(container: TaskContainer): Promise<Exit> {
  const { Id: id, State: state } = await container.existing()
  return explainExit(container, id, { exitCode: state.ExitCode })
}

export async function explainExit(
  container: TaskContainer,
  id: string,
  end: { readonly exitCode: number; readonly error?: string },
): Promise<Exit> {
  const { State: state, memoryKill, wasStopped } = await container.components.engine.inspectBriefly(id)
  const refused = end.exitCode === 0 ? undefined : await container.findRestriction(id)
  const exit = { exitCode: end.exitCode, error: end.error ?? state.Error, ...(refused && { refused }) }
  if (memoryKill) return { ...exit, cause: { code: 'evicted', ...memoryKill } }
  // A server also exits with 0 on its stop signal. If it completed, it could count as finished.
  if (wasStopped === true && exit.exitCode === 0 && mayFinish(container.task)) return STOPPED
  const limitBytes = container.task.spec?.resources?.limits?.memoryBytes ?? 0
  const isKnown = state.OOMKilled && exit.exitCode !== 0 && (limitBytes > 0 || exit.error !== '')
  return isKnown ? { ...exit, outOfMemory: { limitBytes } } : exit
}

/** See `ContainerRuns.stopUnhealthy`. */
export async function stopUnhealthy(container: TaskContainer, id: string, signal: AbortSignal): Promise<Exit> {
  const refused = await container.findRestriction(id)
  await container.stop(id)
  signal.throwIfAborted()
  const { State: state } = await container.components.engine.inspectBriefly(id)
  return {
    exitCode: state.ExitCode,
    error: state.OOMKilled ? `${UNHEALTHY}; a process was killed: out of memory` : UNHEALTHY,
    cause: { code: 'unhealthy', exitCode: state.ExitCode, lackedMemory: state.OOMKilled, ...refused },
    ...(refused && { refused }),
  }
}

/** The managers decide that, by further rules. */
function mayFinish({ startsAsInCompose, spec, desiredState }: Task): boolean {
  return startsAsInCompose === true && spec?.restart === undefined && desiredState === TaskState.RUNNING
}
