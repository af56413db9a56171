/** Reads the log of a task, across the runs of its container. */
import type { LogOptions } from '../../../proto/gen/dispatcher.ts'
import { TaskState } from '../../../proto/gen/objects.ts'
import { joinedLines } from '../../runtime/log/index.ts'
import { sleep } from '../../shared/base/clock.ts'
import { untilAborted, whenSettled } from '../../shared/base/lifecycle.ts'
import { formatRestriction } from '../../shared/causes/restrictions.ts'
import { hasStarted } from './container-runs.ts'
import type { TaskLogEntry } from './contract.ts'
import type { TaskContainer } from './task-container.ts'

/** How often a follower of the log looks for the container's next run. */
const NEXT_RUN_POLL_MS = 250

const toNs = (ms: number): bigint => BigInt(Math.floor(ms)) * 1_000_000n

/** @param startSettled resolves when the container was started, could not be started, or is no longer needed */
export async function* readLogs(
  container: TaskContainer,
  startSettled: Promise<unknown>,
  options: LogOptions,
  signal: AbortSignal,
): AsyncIterable<TaskLogEntry> {
  const id = await findIdForLogs(container, startSettled, options, signal)
  if (id === undefined) return
  const { engine, clock } = container.components
  const { stdout, stderr, follow, tail, sinceMs, untilMs } = options
  const filter = { stdout, stderr, follow, ...(untilMs !== 0 && { untilNs: toNs(Math.ceil(untilMs)) }) }
  let from = { ...(tail >= 0 && { tail }), ...(sinceMs !== 0 && { sinceNs: toNs(sinceMs) }) }
  let nextNs = toNs(Math.max(sinceMs, clock.wallMs()))
  for (;;) {
    const { StartedAt: runId } = (await container.existing()).State
    const { batches, attributes } = await engine.logs(id, { ...filter, ...from }, signal)
    // Join the pieces of long lines. Clients print the task's name before each entry, and lines of other tasks could
    // come between two pieces.
    for await (const { stream, timestampNs, line } of joinedLines(batches)) {
      nextNs = timestampNs + 1n
      yield { stream, timestampNs, data: line, attributes }
    }
    const isComplete = !follow || (untilMs !== 0 && clock.wallMs() >= untilMs)
    if (isComplete || !(await untilNextRun(container, runId, signal))) break
    from = { sinceNs: nextNs }
  }
  if (options.namesRestriction) yield* describeRestriction(container, id)
}

/** The engine ends a followed log with each run. Returns false if no further run will come. */
async function untilNextRun(container: TaskContainer, runId: string, signal: AbortSignal): Promise<boolean> {
  while (container.task.supervision !== undefined && !signal.aborted) {
    const found = await container.find()
    if (found === undefined) return false
    if (found.State.StartedAt !== runId) return true
    if (container.task.desiredState > TaskState.RUNNING) return false
    await whenSettled(sleep(container.components.clock, NEXT_RUN_POLL_MS, signal))
  }
  return false
}

/** A task that still runs has no error that could name what containment has refused. */
async function* describeRestriction(container: TaskContainer, id: string): AsyncIterable<TaskLogEntry> {
  const refused = (await container.existing()).State.Running ? await container.findRestriction(id) : undefined
  if (refused === undefined) return
  const data = Buffer.from(`essaim: ${formatRestriction(refused.restriction, refused.stack)}\n`)
  const timestampNs = BigInt(Math.ceil(container.components.clock.wallMs())) * 1_000_000n
  yield { stream: 'stderr', timestampNs, data, attributes: {} }
}

/**
 * Returns undefined if the task never had a container, for example because it was rejected: then it has no logs.
 * @throws if the container was removed
 */
async function findIdForLogs(
  container: TaskContainer,
  startSettled: Promise<unknown>,
  { follow }: LogOptions,
  signal: AbortSignal,
): Promise<string | undefined> {
  const found = await container.find()
  // If a prune has removed the container, its lines are in the node's archive.
  if (found === undefined) return undefined
  // The engine treats the log of a stopped container as complete. So `logs --follow` waits until the container has
  // started, or will not start.
  if (follow && !hasStarted(found) && found.State.Error === '' && container.task.desiredState <= TaskState.COMPLETE) {
    await whenSettled(untilAborted(startSettled, signal))
  }
  return found.Id
}
