/** The test runner behind `npm test`. It chooses jobs, leaves out what this machine cannot run, and runs the rest. */
import { parseArgs } from 'node:util'
import { messageOf } from '../../src/shared/base/errors.ts'
import { listResultNames, type Job, type Result } from './contract.ts'
import { FEATURES } from './features.ts'
import { extendPath, maybeInstall } from './install.ts'
import { runJob } from './jobs.ts'
import { createSystemProbe, keepPossible, probeProgram } from './needs.ts'
import { BUILD, DEFAULT_PARTS, PART_NAMES, selectJobs } from './parts.ts'
import { DEFAULT_PARALLELISM, runQueue, type Parallelism } from './queue.ts'
import { hasFailed, Summary } from './summary.ts'

const USAGE = `usage: npm test -- [OPTION...] [PART | FEATURE | DIRECTORY | FILE]...

  --jobs N      run N files at a time (default: ${DEFAULT_PARALLELISM.least} to ${DEFAULT_PARALLELISM.most}, by the load)
  --complete    fail if a test is left out, or is skipped without an entry in test/skips.json
  --no-repeat   give no second attempt to a file that has run out of time
  --verbose     also print the output of files that pass
  --list        only print what would run

default: ${DEFAULT_PARTS.join(' ')}
parts: ${PART_NAMES.join(' ')}
features: ${FEATURES.join(' ')}`

function parseCommandLine() {
  const flag = { type: 'boolean', default: false } as const
  return parseArgs({
    allowPositionals: true,
    options: { jobs: { type: 'string' }, complete: flag, 'no-repeat': flag, verbose: flag, list: flag, help: flag },
  })
}

function parseParallelism(jobs: string | undefined): Parallelism {
  if (jobs === undefined) return DEFAULT_PARALLELISM
  if (!/^[1-9]\d*$/.test(jobs)) throw new Error(`--jobs must be a positive number, not "${jobs}"`)
  return { least: Number(jobs), most: Number(jobs) }
}

function abortOnSignals(): AbortController {
  const controller = new AbortController()
  for (const name of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(name, () => controller.abort())
  // The reader has gone, as in `npm test | head`.
  process.stdout.on('error', () => controller.abort())
  return controller
}

async function run(chosen: readonly Job[], flags: ReturnType<typeof parseCommandLine>['values']): Promise<void> {
  const parallelism = parseParallelism(flags.jobs)
  extendPath()
  const supported = keepPossible(chosen, createSystemProbe())
  maybeInstall(supported.jobs)
  const { jobs, leftOut } = keepPossible(supported.jobs, probeProgram)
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
  await runQueue(tests, {
    signal,
    parallelism,
    mayRepeat: !flags['no-repeat'],
    runJob,
    onResult: (result) => summary.add(result),
    onRepeated: (first, second) => summary.replace(first, second),
  })
  process.exitCode = summary.finish() === 'passed' ? 0 : 1
}

try {
  const { values: flags, positionals } = parseCommandLine()
  const jobs = selectJobs(positionals.length > 0 ? positionals : DEFAULT_PARTS)
  if (flags.help) console.log(USAGE)
  else if (flags.list) console.log(jobs.flatMap(listResultNames).join('\n'))
  else await run(jobs, flags)
} catch (error) {
  console.error(messageOf(error))
  process.exitCode = 2
}
