import assert from 'node:assert/strict'
import { test } from 'node:test'
import { isTimeout, Waiter } from '../../kit/timeout.ts'

/** Returns a waiter on a clock that only its own pauses advance. Each pause ends `lateMs` too late. */
function setUp(lateMs = 0) {
  const time = { nowMs: 0 }
  const sleep = async (ms: number): Promise<void> => void (time.nowMs += ms + lateMs)
  const waiter = new Waiter(true, { nowMs: () => time.nowMs, sleep })
  const readyAt = (readyMs: number): Promise<string> =>
    waiter
      .eventually('it', async () => (assert.ok(time.nowMs >= readyMs, 'not yet'), 'passed'), 10_000)
      .catch((error: unknown) => (isTimeout(error) ? 'slow' : `wrong: ${(error as Error).message}`))
  return { time, readyAt }
}

test('a state that comes in time passes, and one that comes late is a timeout', async () => {
  assert.equal(await setUp().readyAt(9_000), 'passed')
  assert.equal(await setUp().readyAt(40_000), 'slow')
})

test('a state that never comes is a wrong result, and later waits of the file get no extra time', async () => {
  const { time, readyAt } = setUp()
  assert.match(await readyAt(Infinity), /^wrong: waited in vain for it.*not yet/)
  time.nowMs = 0
  await readyAt(Infinity)
  assert.ok(time.nowMs < 11_000)
})

test('on a machine that stands still for seconds, a state that never comes is only a timeout', async () => {
  assert.equal(await setUp(3_000).readyAt(Infinity), 'slow')
})
