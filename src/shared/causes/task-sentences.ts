/** Says in plain words why a task has failed or waits. */
import { formatMebibytes } from '../base/units.ts'
import { NODE_OUT_OF_MEMORY } from './node-down.ts'
import type { MemoryKill } from './task-codes.ts'
import { type TaskCause, type TaskError, findTaskCause, lackedMemory, type StatusWithError } from './tasks.ts'
import { withRestriction } from './restrictions.ts'

/** A shell reports a signal as 128 plus its number. */
const EXIT_MEANINGS: Readonly<Record<number, string>> = {
  126: 'the command cannot be executed',
  127: 'command not found',
  134: 'aborted',
  137: 'killed',
  139: 'segmentation fault',
  143: 'terminated',
}

/** The errors of these causes quote a spec or another program, and so may contain a password. */
const FIXED_SENTENCES: Readonly<Partial<Record<TaskCause['code'], string>>> = {
  'no-address': 'it waits for an address or a port',
  'no-such-image': 'its image cannot be fetched',
  'cannot-run-command': 'its command cannot be run',
  'not-healthy-yet': 'its health check has not passed yet',
  'check-failing': 'its health check fails',
  'disk-full': 'its node has no space left',
  other: 'its node reports an error',
}

/** Returns the error of a task with its cause, or undefined if it has none. */
export function findTaskError(status: StatusWithError | undefined): TaskError | undefined {
  const cause = findTaskCause(status)
  return status && cause && { error: status.error, cause }
}

/** Returns true if only those who may see the task's spec may read its error. */
export const isQuoting = ({ code }: TaskCause): boolean => code in FIXED_SENTENCES

/** Returns the error for readers who may not see the task's spec. It quotes nothing. */
export function toPublicError({ error, cause }: TaskError): TaskError {
  return { error: FIXED_SENTENCES[cause.code] ?? error, cause }
}

/** Returns a clause about one task, such as "it exited with status 3". */
export function formatTaskError({ error, cause }: TaskError): string {
  switch (cause.code) {
    case 'exited': {
      const meaning = EXIT_MEANINGS[cause.exitCode]
      return withRestriction(
        `it exited with status ${cause.exitCode}${meaning === undefined ? '' : ` (${meaning})`}`,
        cause,
      )
    }
    case 'unhealthy':
      return withRestriction(`its health check failed${formatKill(cause)}`, cause)
    case 'out-of-memory':
      return `it ran out of memory (${formatMemoryLimit(cause)})`
    case 'node-out-of-memory':
      return `it ran out of memory (${NODE_OUT_OF_MEMORY})`
    case 'evicted':
      return `it was ${error}`
    case 'ended-early':
      return 'it ended before it accepted connections'
    case 'node-down':
      return 'its machine lost power or was restarted'
    default:
      return error
  }
}

/** Returns a clause about a service whose tasks keep failing in this way, such as "it exits with code 3". */
export function formatLastingError({ error, cause }: TaskError): string {
  switch (cause.code) {
    case 'exited':
      return withRestriction(`it exits with code ${cause.exitCode}`, cause)
    case 'unhealthy':
      return withRestriction(`its health check fails${formatKill(cause)}`, cause)
    case 'out-of-memory':
      return `it runs out of memory (${formatMemoryLimit(cause)})`
    case 'node-out-of-memory':
      return `it runs out of memory (${NODE_OUT_OF_MEMORY})`
    case 'evicted':
      return `it is ${error}`
    default:
      return formatTaskError({ error, cause })
  }
}

const formatKill = (cause: TaskCause): string => (lackedMemory(cause) ? '; a process was killed: out of memory' : '')

export const formatMemoryLimit = ({ limitBytes }: { readonly limitBytes: number }): string =>
  `limit ${formatMebibytes(limitBytes)}`

/** A program chooses its own name, and a node may report anything. */
const toProcessName = (name: string): string => name.slice(0, 15).replaceAll(/[^\w .:+/-]/g, '?')

function formatShortage({ grownBytes, reason }: MemoryKill): string {
  const shortage = 'because its node ran out of memory'
  const size = formatMebibytes(grownBytes)
  if (reason === 'expendable') return `${shortage}, and builds and previews go first`
  if (reason === 'arrived') return `${shortage} while it was starting`
  return grownBytes > 0 ? `${shortage} after the service had grown by ${size}` : shortage
}

/** Returns the error of a container that has ended with the kill. */
export function formatMemoryKill(kill: MemoryKill): string {
  return `killed, ${formatShortage(kill)}${kill.process && ` (process ${toProcessName(kill.process)})`}`
}

/** Returns a sentence about a kill that the task may have survived. */
export function formatProcessKill(service: string, kill: MemoryKill): string {
  const subject = kill.process === '' ? 'A process' : `The process ${toProcessName(kill.process)}`
  return `${subject} of service ${service} was killed, ${formatShortage(kill)}`
}
