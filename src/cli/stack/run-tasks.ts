/** Lists, stops and removes the one-off commands of a stack. */
import { setTimeout as delay } from 'node:timers/promises'
import type { TaskRun } from '../../shared/api-types/swarm.ts'
import { hasClass } from '../../shared/base/errors.ts'
import { STACK_LABEL } from '../../shared/base/stack-labels.ts'
import { toRunName } from '../../shared/syntax/run-name.ts'
import type { Cli } from '../command.ts'
import { toLines } from '../output/releases.ts'
import type { TaskObject } from '../swarm-types.ts'
import { announceWait } from '../waiting.ts'

const POLL_MS = 200

export type RunTask = TaskObject & { readonly Run: TaskRun }

export const hasEnded = ({ Run }: RunTask): boolean => Run.ExitCode !== undefined

export const nameRun = (stack: string, { Run, ID }: RunTask): string => toRunName(stack, Run.Service, ID)

/** Lists the runs of a stack, also those that have ended. Docker lists none. */
export async function listRuns(cli: Cli, stack: string): Promise<readonly RunTask[]> {
  const query = { runs: true, filters: { label: [`${STACK_LABEL}=${stack}`] } }
  const tasks = await cli.client().call('GET /tasks', { query })
  return tasks.filter((task): task is RunTask => task.Run !== undefined && task.DesiredState !== 'remove')
}

/** Tells the cluster to stop a run, and does not wait for its end. */
export async function stopRun(cli: Cli, id: string, timeoutSeconds?: number): Promise<void> {
  await unlessGone(cli.client().call('POST /runs/{id}/stop', { params: { id }, query: { t: timeoutSeconds } }))
}

/** @throws conflict unless the run has ended or was stopped */
export async function removeRun(cli: Cli, id: string): Promise<void> {
  await unlessGone(cli.client().call('DELETE /runs/{id}', { params: { id } }))
}

async function unlessGone(call: Promise<unknown>): Promise<void> {
  try {
    await call
  } catch (error) {
    if (!hasClass(error, 'not-found')) throw error
  }
}

/** Stops runs, waits for their end, and removes them. Prints a line for each on standard error. */
export async function discardRuns(
  cli: Cli,
  stack: string,
  runs: readonly RunTask[],
  timeoutSeconds?: number,
): Promise<void> {
  const running = runs.filter((run) => !hasEnded(run))
  for (const { ID } of running) await stopRun(cli, ID, timeoutSeconds)
  const unconfirmed = await announceWait(
    cli.stderr,
    'Waiting for the commands to stop',
    untilEnded(cli, stack, running),
  )
  for (const run of runs) {
    await removeRun(cli, run.ID)
    const name = nameRun(stack, run)
    const warning = `WARNING: the node of ${name} is down. If the command still runs, it stops when that node returns`
    cli.stderr.write(toLines([unconfirmed.includes(run.ID) ? warning : `Removed ${name}`]))
  }
}

/** Returns the ids of the runs whose end cannot be confirmed, because their node is down. */
async function untilEnded(cli: Cli, stack: string, runs: readonly RunTask[]): Promise<readonly string[]> {
  if (runs.length === 0) return []
  const ids = runs.map(({ ID }) => ID)
  for (;;) {
    const remaining = (await listRuns(cli, stack)).filter((run) => ids.includes(run.ID) && !hasEnded(run))
    const nodes = remaining.length === 0 ? [] : await cli.client().call('GET /nodes')
    const reachable = nodes.filter(({ Status }) => Status.State !== 'down').map(({ ID }) => ID)
    if (!remaining.some(({ NodeID = '' }) => reachable.includes(NodeID))) return remaining.map(({ ID }) => ID)
    await delay(POLL_MS, undefined, { signal: cli.signal })
  }
}
