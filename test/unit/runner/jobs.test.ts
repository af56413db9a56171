/** Runs real test files that end in every way. None of them may pass without having run its tests. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import type { Job, Result } from '../../runner/contract.ts'
import { runJob } from '../../runner/jobs.ts'
import { runProcess } from '../../runner/processes.ts'

const PASSES = "test('passes', () => {})"
const { signal } = new AbortController()
const directory = mkdtempSync(join(tmpdir(), 'runner-'))
after(() => rmSync(directory, { recursive: true }))

async function run(job: Job): Promise<readonly Result[]> {
  const results: Result[] = []
  await runJob(job, { signal, onResult: (result) => results.push(result) })
  return results
}

function runSources(...sources: readonly string[]): Promise<readonly Result[]> {
  const files = sources.map((source, index) => {
    const file = join(directory, `${index}.test.mjs`)
    writeFileSync(file, `import { after, before, beforeEach, describe, test } from 'node:test'\n${source}`)
    return file
  })
  return run({ kind: 'shared', files })
}

const toVerdicts = (results: readonly Result[]): readonly string[] =>
  results.map(({ failures }) => (failures.length > 0 ? 'failed' : 'passed'))

test('passes, failures and skips are counted for the file that has them', async () => {
  const [first, second] = await runSources(
    `${PASSES}; describe('suite', () => { ${PASSES}; test('fails', () => { throw new Error('the cause') }) })`,
    `${PASSES}; test('skipped', { skip: 'the reason' }, () => {})`,
  )
  assert.deepEqual([first?.passed, first?.failures.map(({ name }) => name)], [2, ['fails']])
  assert.match(first!.failures[0]!.details, /0\.test\.mjs:2\nError: the cause/)
  assert.deepEqual([second?.passed, second?.failures], [1, []])
  assert.deepEqual(second?.skips, [{ name: 'skipped', reason: 'the reason' }])
})

for (const [what, source] of Object.entries({
  'is killed': `${PASSES}; test('dies', () => process.kill(process.pid, 'SIGKILL'))`,
  'exits with status 0 too early': `${PASSES}; test('exits', () => process.exit(0))`,
  'cannot be loaded': `${PASSES}; throw new Error('broken')`,
  'has no test': '',
  'fails in its last hook': `${PASSES}; after(() => { throw new Error('broken') })`,
  'waits for something that cannot happen': `${PASSES}; test('waits', { timeout: 10 }, () => new Promise(() => {}))`,
}))
  test(`a file that ${what} fails, and the files around it pass`, async () => {
    assert.deepEqual(toVerdicts(await runSources(PASSES, source, PASSES)), ['passed', 'failed', 'passed'])
  })

test('an error after the end of its test fails the run', async () => {
  const results = await runSources("test('leaks', () => { setTimeout(() => { throw new Error('too late') }, 200) })")
  assert.equal(toVerdicts(results).at(-1), 'failed')
  assert.match(JSON.stringify(results), /too late/)
})

test('the hooks and environment variables of a file do not reach the next one', async () => {
  const results = await runSources(
    `beforeEach(() => { process.env.LEAK = 'yes' }); ${PASSES}`,
    "test('is clean', (t) => t.assert.equal(process.env.LEAK, undefined))",
  )
  assert.deepEqual(toVerdicts(results), ['passed', 'passed'])
})

test('a wait that has reached its limit is told from a wrong result', async () => {
  const [result] =
    await runSources(`test('late', () => { throw Object.assign(new Error(), { code: 'test-timed-out' }) })
    test('wrong', () => { throw new Error() })`)
  assert.deepEqual(
    result?.failures.map(({ isTimeout }) => isTimeout),
    [true, false],
  )
})

test('a command passes only with status 0', async () => {
  const commands = ['true', 'false', 'kill -9 $$']
  const results = await Promise.all(commands.map((command) => run({ kind: 'command', name: command, command })))
  assert.deepEqual(toVerdicts(results.flat()), ['passed', 'failed', 'failed'])
})

test('a process that hangs is stopped together with its children', async () => {
  const refuse = (line: string): void => assert.fail(line)
  const options = { env: {}, limitMs: 100, signal, onLine: refuse, onErrorLine: refuse }
  const ending = await runProcess(['sh', '-c', 'sleep 1000 & wait'], options)
  assert.deepEqual(ending, { kind: 'failed', why: 'it did not end within 0.1 s' })
})
