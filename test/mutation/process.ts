/** Runs a `TestJob`. As in test/runner/shared-process.ts, the files share the process, and each is a suite. */
import { readFileSync, writeSync } from 'node:fs'
import { registerHooks } from 'node:module'
import { afterEach, beforeEach, describe, test, type TestContext } from 'node:test'
import { fileURLToPath, pathToFileURL } from 'node:url'
import * as fc from 'fast-check'
import { EVENT_DESCRIPTOR, type TestEvent, type TestJob } from './contract.ts'
import { selection } from './selection.ts'

/** Node's types lack these fields. */
type EndedTest = TestContext & { readonly passed: boolean; readonly error: { readonly failureType?: string } | null }

const job = JSON.parse(readFileSync(0, 'utf8')) as TestJob
const report = (event: TestEvent): void => void writeSync(EVENT_DESCRIPTOR, `${JSON.stringify(event)}\n`)

/** Stryker's switches read and write this global object. */
const stryker = {
  activeMutant: job.mutant?.id,
  hitLimit: job.mutant?.hitLimit,
  hitCount: 0,
  currentTestId: '',
  mutantCoverage: { static: {} as Record<string, number>, perTest: {} as Record<string, Record<string, number>> },
}

/** The switch of guards.ts. It counts a hit only if the removal of the guard changes the condition. */
function guard(id: string, without: boolean, value: unknown): unknown {
  if (Boolean(value) === without) return value
  const { currentTestId, mutantCoverage } = stryker
  const hits = currentTestId === '' ? mutantCoverage.static : (mutantCoverage.perTest[currentTestId] ??= {})
  hits[id] = (hits[id] ?? 0) + 1
  if (id !== job.mutant?.id) return value
  stryker.hitCount += 1
  if (stryker.hitCount > job.mutant.hitLimit) throw new Error('the mutant has reached its limit of hits')
  return without
}

Object.assign(globalThis, { __stryker__: stryker, __guard__: guard })

// Each run must get the same inputs, and nobody reads a shrunk one.
fc.configureGlobal({ seed: 1, endOnFailure: true })

registerHooks({
  resolve(specifier, context, next) {
    const isReplaced = specifier === 'node:test' && context.parentURL?.endsWith('.test.ts')
    return next(isReplaced ? new URL('selection.ts', import.meta.url).href : specifier, context)
  },
  load(url, context, next) {
    const source = url.startsWith('file:') ? job.sources[fileURLToPath(url)] : undefined
    return source === undefined ? next(url, context) : { ...next(url, context), source }
  },
})

function readCpuMs(): number {
  const { user, system } = process.cpuUsage()
  return (user + system) / 1_000
}

/** Subtests count as parts of their test. */
function observeTests(file: string): void {
  let depth = 0
  let startMs = 0
  beforeEach(({ name }) => {
    depth += 1
    if (depth > 1) return
    startMs = readCpuMs()
    stryker.currentTestId = `${file} ${name}`
    report({ kind: 'started', test: { file, name } })
  })
  afterEach((context) => {
    const { name, passed, error } = context as EndedTest
    if (error?.failureType === 'testTimeoutFailure') report({ kind: 'timed-out' })
    if (!passed) process.exit(1)
    depth -= 1
    if (depth > 0) return
    const hits = stryker.mutantCoverage.perTest[stryker.currentTestId] ?? {}
    stryker.currentTestId = ''
    report({ kind: 'passed', test: { file, name }, cpuMs: readCpuMs() - startMs, hits })
  })
}

for (const file of job.files) {
  selection.includes = (name) => job.only?.some((each) => each.file === file && each.name === name) ?? true
  await test(file, () =>
    describe(file, async () => {
      observeTests(file)
      await import(pathToFileURL(file).href)
    }),
  )
}
// A file that cannot be loaded fails only its suite, which decides the exit status.
report({ kind: 'finished', hits: stryker.mutantCoverage.static })
