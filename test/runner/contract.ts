/** What the runner runs, and what it learns. All paths are relative to the checkout. */
import { join } from 'node:path'

export const ROOT = join(import.meta.dirname, '../..')

/** Runs one of the project's programs, such as the type checker. It counts as one test. */
export interface CommandJob {
  readonly kind: 'command'
  readonly name: string
  /** A line for `sh`. */
  readonly command: string
  /** See needs.ts. */
  readonly needs?: readonly string[]
  /** It runs beside the other jobs with a low priority, and so uses the time in which they wait. */
  readonly isBackground?: boolean
}

/** Runs test files that need no root, one after the other in the same process. */
export interface SharedJob {
  readonly kind: 'shared'
  readonly files: readonly string[]
}

/** Runs a test file in namespaces of its own. */
export interface IsolatedJob {
  readonly kind: 'isolated'
  readonly file: string
  readonly env?: Readonly<Record<string, string>>
  /** No other job runs meanwhile. A file asks for this with the comment `// Runs alone: REASON`. */
  readonly runsAlone?: boolean
}

export type Job = CommandJob | SharedJob | IsolatedJob

export interface Failure {
  /** The name of the test, or of the process that has failed. */
  readonly name: string
  readonly details: string
  /** A wait has reached its limit, which a busy machine can cause. */
  readonly isTimeout: boolean
}

export interface Skip {
  readonly name: string
  readonly reason: string
}

/** The result of one file or command. */
export interface Result {
  readonly name: string
  readonly durationMs: number
  /** The number of tests that have passed. */
  readonly passed: number
  readonly failures: readonly Failure[]
  readonly skips: readonly Skip[]
  /** The end of its standard output and error. */
  readonly output: string
  /** The command that repeats it. */
  readonly again: string
}

/** Returns the names of the results that the job must produce. */
export function listResultNames(job: Job): readonly string[] {
  switch (job.kind) {
    case 'command':
      return [job.name]
    case 'shared':
      return job.files
    case 'isolated':
      return [job.file]
  }
}
