/** Runs a command for several objects. An error for one object does not stop the others. */
import { messageOf } from '../shared/base/errors.ts'
import type { ExitStatus, Cli } from './command.ts'

/**
 * Runs `action` for each reference, one after another, and prints errors. Returns status 1 if any failed. An interrupt
 * stops the loop.
 */
export async function forEach(
  cli: Cli,
  references: readonly string[],
  action: (reference: string) => Promise<void>,
): Promise<ExitStatus> {
  let status = 0
  for (const reference of references) {
    try {
      await action(reference)
    } catch (error) {
      if (cli.signal.aborted) throw error
      cli.stderr.write(`${messageOf(error)}\n`)
      status = 1
    }
  }
  return status
}
