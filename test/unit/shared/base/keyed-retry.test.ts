import assert from 'node:assert/strict'
import { test } from 'node:test'
import { computeBackoffMs, DEFAULT_BACKOFF } from '../../../../src/shared/base/backoff.ts'
import { sleep } from '../../../../src/shared/base/clock.ts'
import { KeyedRetry } from '../../../../src/shared/base/keyed-retry.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'

test('a backoff grows by its factor, and stays at its maximum after any number of attempts', () => {
  const attempts = [1, 2, 3, 6, 10_000]
  assert.deepEqual(
    attempts.map((count) => computeBackoffMs(DEFAULT_BACKOFF, count)),
    [1_000, 2_000, 4_000, 30_000, 30_000],
  )
  assert.equal(computeBackoffMs({ ...DEFAULT_BACKOFF, factor: 4 }, 3), 16_000)
})

/** Each retry takes `workMs`. `calls` lists the item and the second of each. */
function createRetries(workMs: number) {
  const clock = new ManualClock()
  const startMs = clock.monotonicMs()
  const calls: string[] = []
  const retries = new KeyedRetry<string>(clock, DEFAULT_BACKOFF, async (item) => {
    calls.push(`${item} ${(clock.monotonicMs() - startMs) / 1_000}`)
    await sleep(clock, workMs)
  })
  return { clock, calls, retries }
}

test('each key has its own backoff, whose next pause begins after the retry', async () => {
  const { clock, calls, retries } = createRetries(5_000)
  retries.set('a', 'first')
  await clock.advance(2_000)
  retries.set('b', 'second')
  await clock.advance(15_000)
  assert.deepEqual(calls, ['first 1', 'second 3', 'first 8', 'second 10', 'first 17'])
})

test('an item is not retried again if it is replaced, deleted or stopped during its retry', async () => {
  const { clock, calls, retries } = createRetries(5_000)
  for (const key of ['replaced', 'deleted']) retries.set(key, key)
  await clock.advance(2_000)
  retries.set('replaced', 'new')
  assert.equal(retries.delete('deleted'), 'deleted')
  await clock.advance(9_000)
  retries.stop()
  await clock.advance(60_000)
  assert.deepEqual(calls, ['replaced 1', 'deleted 1', 'new 3', 'new 10'])
  assert.equal(clock.pending, 0)
})
