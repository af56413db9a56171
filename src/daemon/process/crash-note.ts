/**
 * Passes the reason for a crash to essaimd, which reports it. A dying process writes it to a file in the exec root,
 * which is in memory, so that this also works on a full disk.
 */
import { rmSync, writeFileSync } from 'node:fs'
import { bestEffortSync } from '../../shared/base/best-effort.ts'
import { EssaimError, systemErrorCode } from '../../shared/base/errors.ts'
import { formatError, isBug } from '../../shared/base/faults.ts'
import { readTextIfPresent } from '../../shared/base/read-state.ts'

export interface Crash {
  /** Continues "the process", such as `has crashed: TypeError: …`. */
  readonly text: string
  /** False if the environment has ended the process, as a full disk does. */
  readonly isBug: boolean
}

/** A process gets these signals from its own instructions, or from V8 when its heap is full. */
const CRASH_SIGNALS = ['SIGABRT', 'SIGBUS', 'SIGFPE', 'SIGILL', 'SIGSEGV', 'SIGTRAP']

/** The note is one line: `bug` or `failure`, a space, and the error. */
export function writeCrashNote(file: string, error: unknown): void {
  const line = `${hasBugAsCause(error) ? 'bug' : 'failure'} ${formatError(error)}`
  bestEffortSync('note the reason for an exit', () => writeFileSync(file, line, { mode: 0o600 }))
}

/** Reads the note and removes it. Returns undefined if there is none, or if it cannot be read. */
export function takeCrashNote(file: string): Crash | undefined {
  const [kind, error = ''] = takeNote(file)
  if (kind === 'bug') return { text: `has crashed: ${error}`, isBug: true }
  return kind === 'failure' ? { text: `has exited: ${error}`, isBug: false } : undefined
}

/** Returns the first word of a file and the rest, and removes the file. Returns nothing if it cannot be read. */
export function takeNote(file: string): readonly string[] {
  let line: string | undefined
  bestEffortSync('read the reason for an exit', () => {
    line = readTextIfPresent(file)
    rmSync(file, { force: true })
  })
  return line?.trim().split(/ (.*)/s) ?? []
}

/** Returns undefined for a signal that somebody else has sent. */
export function toSignalCrash(signal: string | null): Crash | undefined {
  return signal !== null && CRASH_SIGNALS.includes(signal) ? { text: `has crashed: ${signal}`, isBug: true } : undefined
}

/** An error that nobody has caught is a bug, unless its first cause has a code, as refusals and system calls have. */
function hasBugAsCause(error: unknown): boolean {
  if (isBug(error) || !(error instanceof Error)) return true
  if (error.cause !== undefined) return hasBugAsCause(error.cause)
  return !(error instanceof EssaimError) && systemErrorCode(error) === undefined
}
