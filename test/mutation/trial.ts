/** Runs the tests that reach a mutant. No verdict depends on how busy the machine is. */
import { spawnSync } from 'node:child_process'
import { join } from 'node:path'
import { ROOT } from '../runner/contract.ts'
import { EVENT_DESCRIPTOR, type Hits, type TestEvent, type TestJob, type TestName } from './contract.ts'
import type { Mutant } from './mutants.ts'

/** `undecided` does not count for the score. No test runs the code of an `unreached` mutant. */
export type Verdict = 'killed' | 'survived' | 'unreached' | 'undecided'

type PassedTest = Extract<TestEvent, { kind: 'passed' }>

/** About the CPU time that a process needs to load its tests. */
const SLOW_MS = 500
/** A mutant is killed if it takes this much CPU time, compared with the original code. */
const CPU_LIMIT = { baseSeconds: 15, factor: 5 }
/** A mutant is killed if its code runs this often, compared with the original code. */
const HIT_LIMIT = { base: 10_000, factor: 100 }
/** Ends a process that waits. The mutant is then undecided, because the machine may be the cause. */
const TIMEOUT_MS = 10 * 60_000
/** The limits of CPU time and of the heap send these. Any other signal comes from the machine. */
const LIMIT_SIGNALS = ['SIGXCPU', 'SIGABRT']

function runTests(job: TestJob, cpuSeconds = 3_600) {
  const limits = ['--core=0', `--cpu=${cpuSeconds}:${cpuSeconds + 10}`]
  const node = [process.execPath, '--max-old-space-size=1500', join(import.meta.dirname, 'process.ts')]
  const { status, signal, output, stdout, stderr } = spawnSync('prlimit', [...limits, ...node], {
    input: JSON.stringify(job),
    stdio: ['pipe', 'pipe', 'pipe', 'pipe'],
    env: { ...process.env, NODE_COMPILE_CACHE: join(ROOT, 'node_modules/.cache/compile') },
    encoding: 'utf8',
    maxBuffer: 1 << 28,
    timeout: TIMEOUT_MS,
    killSignal: 'SIGKILL',
  })
  const lines = output[EVENT_DESCRIPTOR]?.split('\n').slice(0, -1) ?? []
  const events = lines.map((line) => JSON.parse(line) as TestEvent)
  const isCutShort = events.at(-1)?.kind === 'timed-out' || (signal !== null && !LIMIT_SIGNALS.includes(signal))
  return { hasPassed: status === 0, isCutShort, events, text: stdout + stderr }
}

export class MutantTrials {
  readonly #sources: TestJob['sources']
  readonly #mutants: readonly Mutant[]
  /** The cheapest first. */
  readonly #tests: readonly PassedTest[]
  readonly #hitsOutsideTests: Hits
  readonly #passesAlone = new Map<string, boolean>()

  /** Runs all tests once, to learn which mutants each reaches. @throws if one fails */
  constructor(sources: TestJob['sources'], mutants: readonly Mutant[], files: readonly string[]) {
    const { hasPassed, events, text } = runTests({ sources, files })
    const last = events.at(-1)
    if (!hasPassed || last?.kind !== 'finished')
      throw new Error(`a test fails without a mutant: ${JSON.stringify(last)}\n${text.slice(-4_000)}`)
    this.#sources = sources
    this.#mutants = mutants
    this.#tests = events.filter((event) => event.kind === 'passed').sort((a, b) => a.cpuMs - b.cpuMs)
    this.#hitsOutsideTests = last.hits
  }

  run(mutant: Mutant): Verdict {
    const tests = this.#listReaching(mutant)
    if (tests.length === 0) return 'unreached'
    // A file runs its tests in their order, so the slow ones get a second process.
    for (const batch of Map.groupBy(tests, ({ cpuMs }) => cpuMs > SLOW_MS).values()) {
      const verdict = this.#runBatch(mutant, batch)
      if (verdict !== 'survived') return verdict
    }
    return 'survived'
  }

  #runBatch({ id, path }: Mutant, tests: readonly PassedTest[]): Verdict {
    const cpuMs = tests.reduce((sum, test) => sum + test.cpuMs, 0)
    const hitCount = tests.reduce((sum, { hits }) => sum + (hits[id] ?? 0), this.#hitsOutsideTests[id] ?? 0)
    const job = {
      sources: { [path]: this.#sources[path]! },
      files: [...new Set(tests.map(({ test }) => test.file))],
      only: tests.map(({ test }) => test),
      mutant: { id, hitLimit: HIT_LIMIT.base + HIT_LIMIT.factor * hitCount },
    }
    const cpuSeconds = Math.ceil(CPU_LIMIT.baseSeconds + (CPU_LIMIT.factor * cpuMs) / 1_000)
    const { hasPassed, isCutShort, events } = runTests(job, cpuSeconds)
    if (hasPassed) return 'survived'
    const last = events.at(-1)
    return isCutShort || (last?.kind === 'started' && !this.#checkAlone(last.test)) ? 'undecided' : 'killed'
  }

  /** Code that runs outside of tests, such as a constant, may affect each test that uses its file. */
  #listReaching({ id, path }: Mutant): readonly PassedTest[] {
    const neighbours = this.#mutants.filter((mutant) => mutant.path === path).map((mutant) => mutant.id)
    const ids = id in this.#hitsOutsideTests ? neighbours : [id]
    return this.#tests.filter(({ hits }) => ids.some((each) => each in hits))
  }

  /** A test may also fail because it needs one that was left out. */
  #checkAlone(test: TestName): boolean {
    const key = JSON.stringify(test)
    const passes = this.#passesAlone.get(key) ?? runTests({ sources: {}, files: [test.file], only: [test] }).hasPassed
    this.#passesAlone.set(key, passes)
    return passes
  }
}
