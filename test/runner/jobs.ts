/** Runs one job. A file passes only if it has reported its tests and its end: the absence of failures is not enough. */
import { randomBytes } from 'node:crypto'
import { basename, join } from 'node:path'
import { COMPILE_CACHE } from '../kit/compile-cache.ts'
import { ROOT, type CommandJob, type Failure, type IsolatedJob, type Job, type Result, type Skip } from './contract.ts'
import { runProcess, type Ending } from './processes.ts'
import type { TestReport } from './reporter.ts'

const TEST_LIMIT_MS = 10 * 60_000
/** One test in these directories repeats a fault or a comparison many times. */
const LONG_DIRECTORIES = /^test\/(long|apps|traefik)\//
const LONG_TEST_LIMIT_MS = 60 * 60_000
/** A process that needs the limit of a test this many times probably hangs outside of its tests. */
const LIMITS_PER_PROCESS = 3
/** Earlier output is dropped. */
const MAX_OUTPUT_CHARACTERS = 20_000
/** Their tests start programs from the source, which need seconds without the cache. The others use the build. */
const SOURCE_DIRECTORIES = /^test\/(integration|escape)\//

export interface JobContext {
  readonly signal: AbortSignal
  /** Called as soon as a file or command has ended. */
  onResult(result: Result): void
}

export function runJob(job: Job, context: JobContext): Promise<void> {
  switch (job.kind) {
    case 'command':
      return runCommand(job, context)
    case 'shared':
      return runShared(job.files, context)
    case 'isolated':
      return runIsolated(job, context)
  }
}

/** Collects the reports of one file. */
class Tally {
  readonly #startedMs = performance.now()
  readonly #failures: Failure[] = []
  readonly #skips: Skip[] = []
  #passed = 0
  #output = ''
  #hasEnded = false
  #hasCancelled = false

  add(report: TestReport): void {
    if (report.kind === 'passed') this.#passed += 1
    else if (report.kind === 'failed') this.#failures.push(report.failure)
    else if (report.kind === 'skipped') this.#skips.push(report.skip)
    else if (report.kind === 'output') this.#output = (this.#output + report.text).slice(-MAX_OUTPUT_CHARACTERS)
    else if (report.kind === 'cancelled') this.#hasCancelled = true
    else this.#hasEnded = true
  }

  toResult(name: string, again: string, ending: Ending): Result {
    const fault = this.#findFault(ending)
    const failures = [...this.#failures]
    if (fault !== undefined) failures.push({ name: 'its process', details: fault, isTimeout: false })
    const durationMs = performance.now() - this.#startedMs
    return { name, durationMs, passed: this.#passed, failures, skips: this.#skips, output: this.#output, again }
  }

  /** Returns what is wrong besides the failed tests. */
  #findFault(ending: Ending): string | undefined {
    if (this.#hasEnded && this.#failures.length > 0) return undefined
    if (ending.kind === 'failed') return ending.why
    if (!this.#hasEnded || this.#hasCancelled) return 'it ended before it had run its tests'
    return this.#passed + this.#skips.length === 0 ? 'it has no test' : undefined
  }
}

async function runCommand({ name, command, isBackground }: CommandJob, context: JobContext): Promise<void> {
  const tally = new Tally()
  const onLine = (line: string): void => tally.add(toOutput(line))
  const priority = isBackground === true ? ['nice', '-n', '5'] : []
  const ending = await runProcess([...priority, 'sh', '-c', command], {
    env: { NODE_COMPILE_CACHE: COMPILE_CACHE },
    limitMs: LONG_TEST_LIMIT_MS,
    signal: context.signal,
    onLine,
    onErrorLine: onLine,
  })
  if (ending.kind === 'succeeded') tally.add({ kind: 'passed' })
  tally.add({ kind: 'file-ended' })
  context.onResult(tally.toResult(name, command, ending))
}

async function runIsolated({ file, env = {} }: IsolatedJob, { signal, onResult }: JobContext): Promise<void> {
  // The name is that of a cgroup, which all checkouts on this machine share.
  const machine = `${basename(file, '.test.ts')}-${randomBytes(4).toString('hex')}`
  const cache = SOURCE_DIRECTORIES.test(file) ? { NODE_COMPILE_CACHE: COMPILE_CACHE } : {}
  const tally = new Tally()
  const ending = await runNodeTest(file, (report) => tally.add(report), {
    prefix: ['test/kit/own-machine.sh', machine],
    env: { ESSAIM_TEST_OVERTIME: '1', ...cache, ...env },
    signal,
  })
  onResult(tally.toResult(file, formatAgain(file, env), ending))
}

/** If a file terminates the process, the remaining files get a new one. */
async function runShared(files: readonly string[], context: JobContext): Promise<void> {
  const remaining = [...files]
  let tally = new Tally()
  let hasFailed = false
  const finishFile = (ending: Ending): void => {
    const file = remaining.shift() ?? ''
    const result = tally.toResult(file, formatAgain(file), ending)
    hasFailed ||= result.failures.length > 0
    tally = new Tally()
    context.onResult(result)
  }
  const onReport = (report: TestReport): void => {
    tally.add(report)
    if (report.kind === 'file-ended' && remaining.length > 0) finishFile({ kind: 'succeeded' })
  }
  const env = { NODE_COMPILE_CACHE: COMPILE_CACHE, ESSAIM_TEST_FILES: JSON.stringify(files) }
  const ending = await runNodeTest('test/runner/shared-process.ts', onReport, { env, signal: context.signal })

  if (remaining.length > 0) {
    finishFile(ending)
    if (remaining.length > 0 && !context.signal.aborted) await runShared(remaining, context)
  } else if (ending.kind === 'failed' && !hasFailed) {
    // For example, a timer of a test that has passed throws an error.
    context.onResult(tally.toResult(`the process of ${files[0] ?? ''}`, formatAgain(files.join(' ')), ending))
  }
}

interface NodeTestOptions {
  /** A command that runs Node. */
  readonly prefix?: readonly string[]
  readonly env: NodeJS.ProcessEnv
  readonly signal: AbortSignal
}

function runNodeTest(file: string, onReport: (report: TestReport) => void, options: NodeTestOptions): Promise<Ending> {
  const { prefix = [], env, signal } = options
  const testLimitMs = LONG_DIRECTORIES.test(file) ? LONG_TEST_LIMIT_MS : TEST_LIMIT_MS
  const flags = [
    `--import=${join(ROOT, 'test/kit/compile-cache.ts')}`,
    `--import=${join(ROOT, 'test/kit/expected-faults.ts')}`,
    '--test',
    `--test-timeout=${testLimitMs}`,
    '--test-reporter=./test/runner/reporter.ts',
  ]
  return runProcess([...prefix, process.execPath, ...flags, file], {
    env,
    signal,
    limitMs: LIMITS_PER_PROCESS * testLimitMs,
    onLine: (line) => onReport(parseReport(line)),
    onErrorLine: (line) => onReport(toOutput(line)),
  })
}

function parseReport(line: string): TestReport {
  try {
    return JSON.parse(line) as TestReport
  } catch {
    // The process was killed in the middle of the line.
    return toOutput(line)
  }
}

function toOutput(line: string): TestReport {
  return { kind: 'output', text: `${line}\n` }
}

/** Returns the command that repeats the files with the same settings. */
export function formatAgain(files: string, env: NodeJS.ProcessEnv = {}): string {
  const variables = Object.entries({ ...process.env, ...env })
    .filter(([name]) => /^(ESSAIM_TEST_)?(SEED|ROUNDS|RUNTIME|UNCHECKED)$/.test(name))
    .map(([name, value = '']) => `${name}=${value} `)
  return `${variables.sort().join('')}npm test -- ${files}`
}
