/** Remembers the results of the files that need root, so that `--resume` runs only what is due. */
import { appendFileSync, existsSync, mkdirSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import type { IsolatedJob, Job } from './contract.ts'
import { createInputReader, type Inputs } from './inputs.ts'
import { formatAgain } from './jobs.ts'

export const JOURNAL_PATH = 'out/test-journal.jsonl'

/** One line of the journal. The last line of a job counts. */
interface Entry {
  readonly key: string
  readonly hasPassed: boolean
  /** The digest of the inputs, from before the run. */
  readonly digest: string
  readonly endedAtMs: number
}

export class Journal {
  readonly #path: string
  readonly #entries: ReadonlyMap<string, Entry>
  readonly #inputs = new Map<Job, Inputs>()

  /** Reads the inputs of the jobs now, so that an edit during the run does not count as tested. */
  constructor(root: string, jobs: readonly Job[]) {
    this.#path = join(root, JOURNAL_PATH)
    this.#entries = new Map(readEntries(this.#path).map((entry) => [entry.key, entry]))
    const readInputs = createInputReader(root)
    for (const job of jobs) if (job.kind === 'isolated') this.#inputs.set(job, readInputs(job.file))
  }

  /**
   * Leaves out the files that have passed with their present inputs. Of the others, failed files come first, then those
   * whose features have changed most recently. Within a feature, the file that has waited longest comes first.
   */
  listDue(jobs: readonly Job[]): readonly Job[] {
    const isolated = jobs.filter((job) => job.kind === 'isolated')
    const due = isolated.flatMap((job) => {
      const last = this.#entries.get(toKey(job))
      const { digest, changedAtMs } = this.#inputs.get(job)!
      if (last?.hasPassed === true && last.digest === digest) return []
      return [{ job, hasFailed: last?.hasPassed === false, changedAtMs, ranAtMs: last?.endedAtMs ?? 0 }]
    })
    due.sort(
      (a, b) => Number(b.hasFailed) - Number(a.hasFailed) || b.changedAtMs - a.changedAtMs || a.ranAtMs - b.ranAtMs,
    )
    return [...jobs.filter((job) => job.kind !== 'isolated'), ...due.map(({ job }) => job)]
  }

  record(job: Job, hasPassed: boolean): void {
    if (job.kind !== 'isolated') return
    const entry: Entry = { key: toKey(job), hasPassed, digest: this.#inputs.get(job)!.digest, endedAtMs: Date.now() }
    mkdirSync(dirname(this.#path), { recursive: true })
    // The line break comes first, because a killed run may have left half a line.
    appendFileSync(this.#path, `\n${JSON.stringify(entry)}`)
  }
}

/** A pass with crun says nothing about runc, and a pass with one seed nothing about another. */
function toKey({ file, env }: IsolatedJob): string {
  return formatAgain(file, env)
}

function readEntries(path: string): readonly Entry[] {
  const lines = existsSync(path) ? readFileSync(path, 'utf8').split('\n') : []
  const complete = lines.filter((line) => line.startsWith('{') && line.endsWith('}'))
  return complete.map((line) => JSON.parse(line) as Entry)
}
