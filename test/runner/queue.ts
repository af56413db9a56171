/** Decides when each job runs, and which files get a second attempt. */
import { availableParallelism, cpus } from 'node:os'
import { setTimeout as delay } from 'node:timers/promises'
import type { Job, Result } from './contract.ts'
import type { JobContext } from './jobs.ts'

/** If more files than this run out of time, the cause is not the load, and none is repeated. */
const MAX_REPEATS = 4
/** An escape or a lost write that happens every second time is a bug. */
const NEVER_REPEATED = /^test\/(escape|chaos)\//
/** Another job starts if the CPUs were idle for this share of the last period. */
const IDLE_SHARE = 0.25
const IDLE_PERIOD_MS = 2_000

/** How many jobs run at a time. More than `least` start only while the CPUs are idle. */
export interface Parallelism {
  readonly least: number
  readonly most: number
}

/** Tests of clusters wait about half of their time. */
export const DEFAULT_PARALLELISM: Parallelism = { least: availableParallelism() + 1, most: 2 * availableParallelism() }

export interface QueueOptions extends JobContext {
  readonly parallelism: Parallelism
  readonly mayRepeat: boolean
  /** Once this has aborted, no further job starts. Running jobs finish. */
  readonly timeUp?: AbortSignal | undefined
  runJob(job: Job, context: JobContext): Promise<void>
  /** Called instead of `onResult` for a second attempt. */
  onRepeated(first: Result, second: Result): void
}

/**
 * Starts the jobs in their order. Clusters that run in parallel can slow each other down until a wait ends. So a file
 * whose only failures were timeouts is repeated alone. A state that never comes is no timeout (kit/timeout.ts).
 *
 * @returns the jobs that did not start because the time was up
 */
export async function runQueue(jobs: readonly Job[], options: QueueOptions): Promise<readonly Job[]> {
  const { signal, runJob } = options
  const timedOut = new Map<Job, Result>()
  const postponed: Job[] = []
  const run = async (job: Job): Promise<void> => {
    if (signal.aborted) return
    if (options.timeUp?.aborted === true) {
      postponed.push(job)
      return
    }
    const onResult = (result: Result): void => {
      if (isRepeatable(job, result)) timedOut.set(job, result)
      options.onResult(result)
    }
    await runJob(job, { signal, onResult })
  }

  for (const batch of splitIntoBatches(jobs)) {
    const background = batch.filter(isBackground)
    const parallel = batch.filter((job) => !isBackground(job))
    await Promise.all([runInTurn(background, run), runInParallel(parallel, run, options.parallelism)])
  }

  const repeated = options.mayRepeat && timedOut.size <= MAX_REPEATS ? timedOut : []
  for (const [job, first] of repeated)
    if (!signal.aborted) await runJob(job, { signal, onResult: (second) => options.onRepeated(first, second) })
  return postponed
}

const isBackground = (job: Job): boolean => job.kind === 'command' && job.isBackground === true
const runsAlone = (job: Job): boolean => job.kind === 'isolated' && job.runsAlone === true

/** Keeps the order of the jobs. A job that runs alone is a batch of its own. */
function splitIntoBatches(jobs: readonly Job[]): readonly (readonly Job[])[] {
  const batches: Job[][] = [[]]
  for (const job of jobs) {
    if (runsAlone(job)) batches.push([job], [])
    else batches.at(-1)?.push(job)
  }
  return batches
}

function isRepeatable(job: Job, { failures }: Result): boolean {
  if (job.kind !== 'isolated' || runsAlone(job) || NEVER_REPEATED.test(job.file)) return false
  return failures.length > 0 && failures.every(({ isTimeout }) => isTimeout)
}

type Run = (job: Job) => Promise<void>

async function runInTurn(jobs: readonly Job[], run: Run): Promise<void> {
  for (const job of jobs) await run(job)
}

async function runInParallel(jobs: readonly Job[], run: Run, { least, most }: Parallelism): Promise<void> {
  const running = new Set<Promise<unknown>>()
  for (const job of jobs) {
    while (running.size >= least) {
      const event = await Promise.race([...running, measureLoad()])
      if (event === 'idle' && running.size < most) break
    }
    const ended: Promise<unknown> = run(job).then(() => running.delete(ended))
    running.add(ended)
  }
  await Promise.all(running)
}

async function measureLoad(): Promise<'idle' | 'busy'> {
  const readIdleMs = (): number => cpus().reduce((sum, { times }) => sum + times.idle, 0)
  const beforeMs = readIdleMs()
  await delay(IDLE_PERIOD_MS, undefined, { ref: false })
  return readIdleMs() - beforeMs > IDLE_SHARE * IDLE_PERIOD_MS * cpus().length ? 'idle' : 'busy'
}
