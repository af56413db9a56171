/** When the queue repeats a file, and when a run passes. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { listResultNames, type Job, type Result } from '../../runner/contract.ts'
import { runQueue } from '../../runner/queue.ts'
import { Summary, type SummaryOptions } from '../../runner/summary.ts'

const OK = { durationMs: 0, passed: 1, failures: [], skips: [], output: 'noise', again: '' }
const TIMEOUT = { name: 'slow test', details: 'details', isTimeout: true }
const LATE = { failures: [TIMEOUT] }
const WRONG = { failures: [TIMEOUT, { ...TIMEOUT, isTimeout: false }] }

/** @param attempts what each attempt of a file reports */
async function run(attempts: Record<string, Partial<Result>[]>, options: Partial<SummaryOptions> = {}) {
  const lines: string[] = []
  const expected = Object.keys(attempts)
  const print = (line: string): number => lines.push(line)
  const summary = new Summary({ expected, leftOut: [], mustBeComplete: false, isVerbose: false, print, ...options })
  const jobs = expected.map((file): Job => ({ kind: 'isolated', file }))
  let running = 0
  let mostRunning = 0
  await runQueue(jobs, {
    signal: new AbortController().signal,
    parallelism: { least: 2, most: 2 },
    mayRepeat: true,
    async runJob(job, { onResult }) {
      running += 1
      mostRunning = Math.max(mostRunning, running)
      await nextTurn()
      running -= 1
      const name = listResultNames(job)[0]!
      const attempt = attempts[name]?.shift()
      if (attempt !== undefined) onResult({ ...OK, ...attempt, name })
    },
    onResult: (result) => summary.add(result),
    onRepeated: (first, second) => summary.replace(first, second),
  })
  return { verdict: summary.finish(), text: lines.join('\n'), mostRunning }
}

test('a run prints a line for each file and one total, and keeps to its number of jobs', async () => {
  const { verdict, text, mostRunning } = await run({ a: [OK], b: [OK], c: [OK] })
  assert.deepEqual({ verdict, mostRunning }, { verdict: 'passed', mostRunning: 2 })
  assert.match(text, /^(ok +0\.0 s +\w \(1\/1\)\n){3}\n.*\n3 passed, 0 failed$/)
})

test('a run fails if a file has no result, or if no test has run', async () => {
  const { verdict, text } = await run({ a: [OK], b: [] })
  assert.equal(verdict, 'failed')
  assert.match(text, /there is no result of b/)
  assert.equal((await run({})).verdict, 'failed')
})

test('a file that has only run out of time is repeated once, and is named as unstable', async () => {
  const { verdict, text } = await run({ a: [LATE, OK] })
  assert.equal(verdict, 'passed')
  assert.match(text, /✖ slow test\n +details\n[^]*noise[^]*UNSTABLE: a /)
  assert.equal((await run({ a: [LATE, LATE, OK] })).verdict, 'failed')
})

test('wrong results, attacks, chaos and many timeouts are not repeated', async () => {
  const many = Object.fromEntries(['a', 'b', 'c', 'd', 'e'].map((file) => [file, [LATE, OK]]))
  for (const attempts of [{ a: [WRONG, OK] }, { 'test/escape/a': [LATE, OK] }, { 'test/chaos/a': [LATE, OK] }, many])
    assert.equal((await run(attempts)).verdict, 'failed', Object.keys(attempts).join())
})

test('what is left out is named with its reason, and fails only a run that must be complete', async () => {
  const leftOut = [{ name: 'b', reason: 'it rains' }]
  const { verdict, text } = await run({ a: [OK] }, { leftOut })
  assert.equal(verdict, 'passed')
  assert.match(text, /left out: b\n +because it rains/)
  assert.equal((await run({ a: [OK] }, { leftOut, mustBeComplete: true })).verdict, 'failed')
})

test('a complete run may skip a test only for a reason in test/skips.json', async () => {
  const skipFor = (reason: string) => run({ a: [{ skips: [{ name: 'b', reason }] }] }, { mustBeComplete: true })
  assert.equal((await skipFor('there are no loop devices')).verdict, 'passed')
  assert.equal((await skipFor('it rains')).verdict, 'failed')
})
