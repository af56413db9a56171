/** The messages between the mutation run and the process that runs tests. */

export interface TestName {
  readonly file: string
  readonly name: string
}

/** The process reads this from its standard input. */
export interface TestJob {
  /** The text with Stryker's switches, by the path of each source file. */
  readonly sources: Readonly<Record<string, string>>
  readonly files: readonly string[]
  /** Default: all tests of the files. */
  readonly only?: readonly TestName[]
  /** The mutant throws an error when it has run `hitLimit` times, which ends most endless loops. */
  readonly mutant?: { readonly id: string; readonly hitLimit: number }
}

/** How often each mutant's code has run, by its id. */
export type Hits = Readonly<Record<string, number>>

/** The process writes one line of JSON for each to this descriptor. It exits after the first failure. */
export const EVENT_DESCRIPTOR = 3

export type TestEvent =
  | { readonly kind: 'started'; readonly test: TestName }
  | { readonly kind: 'passed'; readonly test: TestName; readonly cpuMs: number; readonly hits: Hits }
  | { readonly kind: 'timed-out' }
  /** `hits` are those outside of tests. */
  | { readonly kind: 'finished'; readonly hits: Hits }
