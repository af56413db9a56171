/**
 * The directory with the plans, results and logs of a sweep. A later run with the same directory continues the sweep.
 */
import { appendFileSync, copyFileSync, existsSync, mkdirSync, mkdtempSync, readFileSync, writeFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import type { TestHost } from '../kit/cluster.ts'
import { formatFault, parseFault, type Fault } from './plan.ts'
import type { Outcome } from './session.ts'

const readLines = (file: string): readonly string[] =>
  existsSync(file) ? readFileSync(file, 'utf8').split('\n').filter(Boolean) : []

export class Journal {
  readonly #directory: string
  readonly #resultsFile: string
  readonly #outcomes: Map<string, Outcome>

  constructor(directory: string) {
    mkdirSync(directory, { recursive: true })
    this.#directory = directory
    this.#resultsFile = join(directory, 'results.jsonl')
    this.#outcomes = new Map(readLines(this.#resultsFile).map((line) => JSON.parse(line) as [string, Outcome]))
  }

  /** Returns the stored plan of an operation, or stores a new one. */
  async loadPlan(operation: string, create: () => Promise<readonly Fault[]>): Promise<readonly Fault[]> {
    const file = join(this.#directory, `${operation}.txt`)
    if (!existsSync(file)) writeFileSync(file, `${(await create()).map(formatFault).join('\n')}\n`)
    return readLines(file).flatMap((line) => parseFault(line) ?? [])
  }

  outcomeOf(fault: Fault): Outcome | undefined {
    return this.#outcomes.get(formatFault(fault))
  }

  record(fault: Fault, outcome: Outcome): void {
    this.#outcomes.set(formatFault(fault), outcome)
    appendFileSync(this.#resultsFile, `${JSON.stringify([formatFault(fault), outcome])}\n`)
  }

  /** Returns the directory of the copies. */
  keepLogs(hosts: readonly TestHost[]): string {
    const target = mkdtempSync(join(this.#directory, 'logs-'))
    for (const { name, logFile, dataRoot } of hosts)
      for (const file of [logFile, join(dataRoot, 'manager.log')].filter((each) => existsSync(each)))
        copyFileSync(file, join(target, `${name}-${basename(file)}`))
    return target
  }
}
