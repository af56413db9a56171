/** Runs work whose failure does no harm, such as removing a temporary file or sending a hint to another node. */
import { messageOf } from './errors.ts'
import type { Logger } from './logger.ts'

let logger: Logger | undefined
/** The actions that have failed before. Actions are constant texts, which limits the size. */
const failedActions = new Set<string>()

/** Sets the log of `bestEffort` for this process or thread. Most callers are low-level functions without a logger. */
export function logBestEffortTo(destination: Logger): void {
  logger = destination
}

/**
 * Runs `work`, and logs its error instead of throwing it. Returns no result, so that no decision can rest on a failure.
 *
 * @param action a constant text that continues "cannot", such as `remove a temporary file`
 */
export async function bestEffort(action: string, work: () => Promise<unknown> | undefined): Promise<void> {
  try {
    await work()
  } catch (error) {
    logFailure(action, error)
  }
}

/** Does the same as `bestEffort`, for synchronous work. */
export function bestEffortSync(action: string, work: () => void): void {
  try {
    work()
  } catch (error) {
    logFailure(action, error)
  }
}

function logFailure(action: string, error: unknown): void {
  // A full disk fails the same work many times a second.
  const level = failedActions.has(action) ? 'debug' : 'info'
  failedActions.add(action)
  logger?.[level]({ reason: messageOf(error) }, `cannot ${action}`)
}
