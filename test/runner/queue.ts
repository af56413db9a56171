/** Decides when each job runs, and which files get a second attempt. */
import { availableParallelism, cpus } from 'node:os'
import { setTimeout as delay } from 'node:timers/promises'
import type { Job, Result } from './contract.ts'
import type { JobContext } from './jobs.ts'

/**
 * These files need the CPUs for themselves. One sends a fixed number of requests a second. In the other, each
 * node must find another manager within the 3 s after which it counts as down.
 */
const RUN_ALONE = ['test/long/five-managers.test.ts', 'test/long/http-under-load.test.ts']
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
  runJob(job: Job, context: JobContext): Promise<void>
  /** Called instead of `onResult` for a second attempt. */
  onRepeated(first: Result, second: Result): void
}

/**
 * Starts the jobs in their order. Clusters that run in parallel can slow each other down until a wait ends. So a file
 * whose only failures were timeouts is repeated alone. A state that never comes is no timeout (kit/timeout.ts).
 */
export async function runQueue(jobs: readonly Job[], options: QueueOptions): Promise<void> {
  const { signal, runJob } = options
  const timedOut = new Map<Job, Result>()
  const run = async (job: Job): Promise<void> => {
    if (signal.aborted) return
    const onResult = (result: Result): void => {
      if (isRepeatable(job, result)) timedOut.set(job, result)
      options.onResult(result)
    }
    await runJob(job, { signal, onResult })
  }

  const { background = [], parallel = [], alone = [] } = Object.groupBy(jobs, chooseLane)
  await Promise.all([runInTurn(background, run), runInParallel(parallel, run, options.parallelism)])
  await runInTurn(alone, run)

  if (!options.mayRepeat || timedOut.size > MAX_REPEATS) return
  for (const [job, first] of timedOut)
    if (!signal.aborted) await runJob(job, { signal, onResult: (second) => options.onRepeated(first, second) })
}

function chooseLane(job: Job): 'background' | 'parallel' | 'alone' {
  if (job.kind === 'command' && job.isBackground === true) return 'background'
  return job.kind === 'isolated' && RUN_ALONE.includes(job.file) ? 'alone' : 'parallel'
}

function isRepeatable(job: Job, { failures }: Result): boolean {
  if (job.kind !== 'isolated' || NEVER_REPEATED.test(job.file)) return false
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
