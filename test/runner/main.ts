/** The test runner behind `npm test`. It chooses jobs, leaves out what this machine cannot run, and runs the rest. */
import { parseArgs } from 'node:util'
import { messageOf } from '../../src/shared/base/errors.ts'
import { listResultNames, ROOT, type Job, type Result } from './contract.ts'
import { FEATURES } from './features.ts'
import { extendPath, maybeBuildPrevious, maybeInstall } from './install.ts'
import { runJob, type JobContext } from './jobs.ts'
import { Journal, JOURNAL_PATH } from './journal.ts'
import { createSystemProbe, keepPossible, probeProgram } from './needs.ts'
import { BUILD, DEFAULT_PARTS, PART_NAMES, selectJobs } from './parts.ts'
import { DEFAULT_PARALLELISM, runQueue, type Parallelism } from './queue.ts'
import { hasFailed, hasPassedFully, Summary } from './summary.ts'

const USAGE = `usage: npm test -- [OPTION...] [PART | FEATURE | DIRECTORY | FILE]...

  --jobs N      run N files at a time (default: ${DEFAULT_PARALLELISM.least} to ${DEFAULT_PARALLELISM.most}, by the load)
  --resume      skip the files that have passed since their features last changed, and start with the latest changes
  --minutes N   start no further file after N minutes
  --complete    fail if a test is left out, or is skipped without an entry in test/skips.json
  --no-repeat   give no second attempt to a file that has run out of time
  --verbose     also print the output of files that pass, and name every file that is left out
  --list        only print what would run

default: ${DEFAULT_PARTS.join(' ')}
parts: ${PART_NAMES.join(' ')}
features: ${FEATURES.join(' ')}`

function parseCommandLine() {
  const flag = { type: 'boolean', default: false } as const
  return parseArgs({
    allowPositionals: true,
    options: {
      jobs: { type: 'string' },
      minutes: { type: 'string' },
      resume: flag,
      complete: flag,
      'no-repeat': flag,
      verbose: flag,
      list: flag,
      help: flag,
    },
  })
}

function parseParallelism(jobs: string | undefined): Parallelism {
  if (jobs === undefined) return DEFAULT_PARALLELISM
  if (!/^[1-9]\d*$/.test(jobs)) throw new Error(`--jobs must be a positive number, not "${jobs}"`)
  return { least: Number(jobs), most: Number(jobs) }
}

function parseMinutes(minutes: string): number {
  if (!/^[1-9]\d{0,3}$/.test(minutes)) throw new Error(`--minutes must be a number from 1 to 9999, not "${minutes}"`)
  return Number(minutes)
}

/** Runs a job, and writes its result to the journal. An interrupted job has neither passed nor failed. */
function runAndRecord(job: Job, { signal, onResult }: JobContext, journal: Journal | undefined): Promise<void> {
  return runJob(job, {
    signal,
    onResult(result) {
      if (!signal.aborted) journal?.record(job, hasPassedFully(result))
      onResult(result)
    },
  })
}

function abortOnSignals(): AbortController {
  const controller = new AbortController()
  for (const name of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(name, () => controller.abort())
  // The reader has gone, as in `npm test | head`.
  process.stdout.on('error', () => controller.abort())
  return controller
}

type Flags = ReturnType<typeof parseCommandLine>['values']

async function run(chosen: readonly Job[], flags: Flags, journal: Journal | undefined): Promise<void> {
  const parallelism = parseParallelism(flags.jobs)
  const limitMs = flags.minutes === undefined ? undefined : parseMinutes(flags.minutes) * 60_000
  extendPath()
  const supported = keepPossible(chosen, createSystemProbe())
  maybeInstall(supported.jobs)
  const { jobs, leftOut } = keepPossible(supported.jobs, probeProgram)
  maybeBuildPrevious(jobs)
  const summary = new Summary({
    expected: jobs.flatMap(listResultNames),
    leftOut: [...supported.leftOut, ...leftOut],
    mustBeComplete: flags.complete,
    isVerbose: flags.verbose,
    print: console.log,
  })

  const stop = abortOnSignals()
  const { signal } = stop
  if (jobs.some((job) => job === BUILD || job.kind === 'isolated')) {
    const onResult = (result: Result): void => {
      summary.add(result)
      // The tests would run the previous build.
      if (hasFailed(result)) stop.abort()
    }
    await runJob(BUILD, { signal, onResult })
  }
  const tests = jobs.filter((job) => job !== BUILD)
  const postponed = await runQueue(tests, {
    signal,
    parallelism,
    mayRepeat: !flags['no-repeat'],
    timeUp: limitMs === undefined ? undefined : AbortSignal.timeout(limitMs),
    runJob: (job, context) => runAndRecord(job, context, journal),
    onResult: (result) => summary.add(result),
    onRepeated: (first, second) => summary.replace(first, second),
  })
  process.exitCode = summary.finish(postponed.flatMap(listResultNames)) === 'passed' ? 0 : 1
}

try {
  const { values: flags, positionals } = parseCommandLine()
  const chosen = selectJobs(positionals.length > 0 ? positionals : DEFAULT_PARTS)
  const journal = flags.resume ? new Journal(ROOT, chosen) : undefined
  const jobs = journal?.listDue(chosen) ?? chosen
  if (flags.help) console.log(USAGE)
  else if (flags.list) console.log(jobs.flatMap(listResultNames).join('\n'))
  else if (jobs.length === 0) console.log(`all files have passed; to run them again, delete ${JOURNAL_PATH}`)
  else await run(jobs, flags, journal)
} catch (error) {
  console.error(messageOf(error))
  process.exitCode = 2
}
