import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { readlink } from 'node:fs/promises'
import { test } from 'node:test'
import { Bulkhead } from '../../../../src/shared/base/bulkhead.ts'
import { internalError, invalidArgument, unavailable } from '../../../../src/shared/base/errors.ts'
import { Faults, findBug, isBug, type FaultObject } from '../../../../src/shared/base/faults.ts'
import { silentLogger } from '../../../../src/shared/base/logger.ts'
import { expectFaults } from '../../../kit/expected-faults.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'

const WEB: FaultObject = { type: 'service', id: 'web' }

function createScene() {
  const clock = new ManualClock(0)
  const logged: object[] = []
  const faults = new Faults({ clock, logger: { ...silentLogger, error: (facts) => void logged.push(facts) } })
  const scene = { clock, logged, faults, isBroken: true, attemptsAtMs: [] as number[] }
  const work = (): void => {
    scene.attemptsAtMs.push(clock.monotonicMs())
    if (scene.isBroken) throw new TypeError('broken')
  }
  const bulkhead: Bulkhead = new Bulkhead(scene, {
    part: 'scheduler',
    retry: (object) => bulkhead.attempt(object, work),
  })
  return Object.assign(scene, { bulkhead, work })
}

function catchError(act: () => unknown): unknown {
  try {
    act()
  } catch (error) {
    return error
  }
  return assert.fail('nothing was thrown')
}

test('failed work is retried with a backoff of up to 30 s, counted each time, and logged once', async () => {
  using _ = expectFaults()
  const { clock, faults, bulkhead, work, attemptsAtMs, logged } = createScene()
  assert.equal(bulkhead.attempt(WEB, work), false)
  await clock.advance(100_000)
  assert.deepEqual(attemptsAtMs, [0, 1_000, 3_000, 7_000, 15_000, 31_000, 61_000, 91_000])
  assert.deepEqual(faults.list(), [{ part: 'scheduler', object: WEB, error: 'TypeError: broken', forMs: 100_000 }])
  assert.deepEqual([...faults.counts()], [['scheduler', 8]])
  assert.equal(logged.length, 1)
  assert.match(JSON.stringify(logged), /faults\.test\.ts/)
})

test('a successful retry ends the fault and the retries', async () => {
  using _ = expectFaults()
  const scene = createScene()
  scene.bulkhead.attempt(WEB, scene.work)
  scene.isBroken = false
  await scene.clock.advance(1_000)
  assert.deepEqual(scene.faults.list(), [])
  assert.equal(scene.clock.pending, 0)
})

test('a part that stops has no faults and no timers', () => {
  using _ = expectFaults()
  const { clock, faults, bulkhead, work } = createScene()
  bulkhead.attempt(WEB, work)
  bulkhead.clear()
  assert.deepEqual(faults.list(), [])
  assert.equal(clock.pending, 0)
})

test('a fault that nobody retries is listed for ten minutes', async () => {
  using _ = expectFaults()
  const { clock, faults } = createScene()
  faults.note({ part: 'timer' }, new TypeError('broken'))
  await clock.advance(599_000)
  assert.equal(faults.list().length, 1)
  await clock.advance(1_000)
  assert.deepEqual(faults.list(), [])
})

test('the values of a failed assertion reach neither the list nor the log', () => {
  using _ = expectFaults()
  const { faults, logged } = createScene()
  faults.record(
    { part: 'scheduler' },
    catchError(() => assert.deepEqual({ password: 'hunter2' }, {})),
  )
  assert.equal(logged.length, 1)
  assert.doesNotMatch(JSON.stringify([faults.list(), logged]), /hunter2/)
})

test('assertions and errors of the language are bugs, and errors of the environment are not', () => {
  const bugs = [catchError(() => assert.fail()), new TypeError(), new RangeError(), new ReferenceError()]
  const missingFile = catchError(() => readFileSync('/no/such/file'))
  const others = [
    unavailable('no-quorum', 'no quorum'),
    missingFile,
    new TypeError('fetch failed', { cause: missingFile }),
    AbortSignal.abort().reason as unknown,
  ]
  assert.deepEqual(bugs.map(isBug), [true, true, true, true])
  assert.deepEqual(others.map(isBug), [false, false, false, false])
})

test('a bug is found among the causes of an error, unless a refusal or fetch has wrapped it', async () => {
  using _ = expectFaults()
  const cause = new TypeError('broken')
  const wrapped = internalError('start-failed', 'cannot start', { cause: new Error('cannot read', { cause }) })
  assert.equal(findBug(wrapped), cause)
  const others = [invalidArgument('bad-url', 'bad URL', { cause }), new TypeError('Failed to parse URL', { cause })]
  assert.deepEqual(others.map(isBug), [false, false])

  const faults = new Faults({ clock: new ManualClock(), logger: silentLogger })
  await faults.attempt({ part: 'engine' }, () => Promise.reject(wrapped))
  assert.partialDeepStrictEqual(faults.list(), [{ part: 'engine', error: 'EssaimError: cannot start' }])
})

test('a fault that no test expects fails its process', () => {
  const root = join(import.meta.dirname, '../../../..')
  const script = `
    import { systemClock } from './src/shared/base/clock.ts'
    import { Faults } from './src/shared/base/faults.ts'
    import { silentLogger } from './src/shared/base/logger.ts'
    new Faults({ clock: systemClock(), logger: silentLogger }).record({ part: 'reaper' }, new TypeError('broken'))`
  const args = ['--import=./test/kit/expected-faults.ts', '--input-type=module', '--eval', script]
  const { status, stderr } = spawnSync(process.execPath, args, { cwd: root, encoding: 'utf8' })
  assert.equal(status, 1)
  assert.match(stderr, /a fault was recorded in the reaper/)
})

test("a null byte in a client's path is no bug", async () => {
  const cause: unknown = await readlink('a\0b').catch((error: unknown) => error)
  assert.ok(cause instanceof TypeError)
  assert.equal(isBug(new Error('cannot start', { cause })), false)
})
