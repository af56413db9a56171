/** Prints a line for each result and the total, and decides whether the run has passed. */
import ALLOWED_SKIPS from '../skips.json' with { type: 'json' }
import type { Result, Skip } from './contract.ts'

/** Of a longer list, only the beginning and the number are printed. */
const MAX_NAMES = 3

export interface SummaryOptions {
  /** The names of the results that must arrive. */
  readonly expected: readonly string[]
  /** What this machine cannot run. */
  readonly leftOut: readonly Skip[]
  /** If true, the run fails for anything that is left out, and for skips that test/skips.json does not list. */
  readonly mustBeComplete: boolean
  /** If true, the output of files that pass is printed too, and every name that is left out. */
  readonly isVerbose: boolean
  print(text: string): void
}

export class Summary {
  readonly #options: SummaryOptions
  readonly #startedMs = performance.now()
  readonly #results = new Set<Result>()
  readonly #unstable: string[] = []

  constructor(options: SummaryOptions) {
    this.#options = options
  }

  add(result: Result): void {
    this.#results.add(result)
    const { print, isVerbose } = this.#options
    print(formatLine(result))
    for (const { name, details } of result.failures) print(indent(`✖ ${name}\n${indent(details)}`))
    if (result.output !== '' && (isVerbose || hasFailed(result))) print(indent(`output:\n${indent(result.output)}`))
  }

  /** Lets a second attempt count instead of the first. */
  replace(first: Result, second: Result): void {
    this.#results.delete(first)
    this.add(second)
    if (!hasFailed(second)) this.#unstable.push(second.name)
  }

  /**
   * Prints the total. A run without any test that has passed fails.
   *
   * @param postponed the names of the results for which there was no time
   */
  finish(postponed: readonly string[] = []): 'passed' | 'failed' {
    const { print, mustBeComplete, isVerbose } = this.#options
    const results = [...this.#results]
    const missing = this.#findMissing().filter((name) => !postponed.includes(name))
    const leftOut = [...this.#options.leftOut, ...results.flatMap(({ skips }) => skips.filter(isUnlisted))]

    print('')
    for (const name of this.#unstable) print(`UNSTABLE: ${name} ran out of time beside other files, and passed alone`)
    for (const [reason, skips] of Map.groupBy(leftOut, (skip) => skip.reason))
      print(
        `left out: ${formatNames(
          skips.map(({ name }) => name),
          isVerbose ? Infinity : MAX_NAMES,
        )}\n${indent(`because ${reason}`)}`,
      )
    if (mustBeComplete && leftOut.length > 0) print('FAILED: this run may leave out only what test/skips.json lists')
    if (postponed.length > 0) print(`the time is up, and these are still due: ${formatNames(postponed)}`)
    if (missing.length > 0) print(`FAILED: there is no result of ${formatNames(missing)}`)
    for (const { name, again } of results.filter(hasFailed)) print(`FAILED: ${name}\nrun again: ${again}`)

    const passed = results.reduce((sum, result) => sum + result.passed, 0)
    const failures = results.flatMap((result) => result.failures)
    const failed = failures.length + missing.length + (mustBeComplete ? leftOut.length : 0)
    print(`${results.length} files and commands ran in ${Math.round((performance.now() - this.#startedMs) / 1_000)} s`)
    print(`${passed} passed, ${failed} failed`)
    return passed > 0 && failed === 0 ? 'passed' : 'failed'
  }

  /** A file can be expected twice, for example with crun and with runc. */
  #findMissing(): readonly string[] {
    const missing = [...this.#options.expected]
    for (const { name } of this.#results) if (missing.includes(name)) missing.splice(missing.indexOf(name), 1)
    return missing
  }
}

export function hasFailed({ failures }: Result): boolean {
  return failures.length > 0
}

/** Returns true if every test has passed, except for the skips that test/skips.json lists. */
export function hasPassedFully(result: Result): boolean {
  return !hasFailed(result) && !result.skips.some(isUnlisted)
}

function isUnlisted({ name, reason }: Skip): boolean {
  return !(name in ALLOWED_SKIPS) && !(reason in ALLOWED_SKIPS)
}

function formatLine(result: Result): string {
  const { name, durationMs, passed, failures, skips } = result
  const seconds = (durationMs / 1_000).toFixed(1).padStart(6)
  const ran = passed + failures.length
  const reasons = [...new Set(skips.map(({ reason }) => reason))].join('; ')
  const skipped = skips.length === 0 ? '' : `, ${skips.length} skipped: ${reasons}`
  return `${hasFailed(result) ? 'FAIL' : 'ok  '} ${seconds} s  ${name} (${passed}/${ran}${skipped})`
}

function formatNames(names: readonly string[], limit = MAX_NAMES): string {
  const first = names.slice(0, limit).join(', ')
  return names.length > limit ? `${first} and ${names.length - limit} more` : first
}

function indent(text: string): string {
  return text.trimEnd().replace(/^/gm, '    ')
}
