import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Ticker } from '../../../../src/manager/raft/driver/ticker.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'

function createTicker() {
  const clock = new ManualClock()
  const counts: number[] = []
  return { clock, counts, ticker: new Ticker(clock, 50, (count) => void counts.push(count)) }
}

test('the ticks of a sleep are counted together at its end', async () => {
  const { clock, counts, ticker } = createTicker()
  ticker.sleepFor(4)
  await clock.advance(199)
  assert.deepEqual(counts, [])
  await clock.advance(1)
  assert.deepEqual(counts, [4])
})

test('an input counts the ticks so far, and the next sleep keeps their phase', async () => {
  const { clock, counts, ticker } = createTicker()
  ticker.sleepFor(6)
  await clock.advance(120)
  ticker.catchUp()
  assert.deepEqual(counts, [2])
  ticker.sleepFor(1)
  await clock.advance(29)
  assert.deepEqual(counts, [2])
  await clock.advance(1)
  assert.deepEqual(counts, [2, 1])
})

for (const first of ['its timer', 'an input'])
  test(`a pause counts as no more than the current sleep, if ${first} comes first afterwards`, async () => {
    const { clock, counts, ticker } = createTicker()
    ticker.sleepFor(4)
    clock.stall(10_000)
    if (first === 'an input') ticker.catchUp()
    await clock.advance(0)
    ticker.sleepFor(1)
    await clock.advance(49)
    assert.deepEqual(counts, [4])
  })

test('a stopped ticker counts nothing', async () => {
  const { clock, counts, ticker } = createTicker()
  ticker.sleepFor(4)
  ticker.stop()
  ticker.sleepFor(1)
  await clock.advance(1_000)
  ticker.catchUp()
  assert.deepEqual([counts, clock.pending], [[], 0])
})
