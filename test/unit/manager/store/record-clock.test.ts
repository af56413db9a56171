import assert from 'node:assert/strict'
import { test } from 'node:test'
import { RecordClock } from '../../../../src/manager/store/store.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'

const HOUR_MS = 3_600_000

test("the store's clock follows the machine's clock when it is set forward", async () => {
  const machine = new ManualClock()
  const clock = new RecordClock(machine, () => 0)
  assert.equal(clock.wallMs(), machine.wallMs())
  await machine.advance(1_234)
  assert.equal(clock.wallMs(), machine.wallMs())
  machine.aheadMs = HOUR_MS
  assert.equal(clock.wallMs(), machine.wallMs())
})

test("the store's clock runs 10% slower after the machine's clock is set back, until that catches up", async () => {
  const machine = new ManualClock()
  const clock = new RecordClock(machine, () => 0)
  const before = clock.wallMs()
  machine.aheadMs = -HOUR_MS
  for (let second = 0; second < 10; second += 1) {
    await machine.advance(1_000)
    clock.wallMs()
  }
  assert.equal(clock.wallMs(), before + 9_000)
  await machine.advance(10 * HOUR_MS)
  assert.equal(clock.wallMs(), machine.wallMs())
})

test("the store's clock is never earlier than the times in the store", async () => {
  const machine = new ManualClock()
  const latest = machine.wallMs() + HOUR_MS
  const clock = new RecordClock(machine, () => latest)
  assert.equal(clock.wallMs(), latest)
  await machine.advance(1_000)
  assert.equal(clock.wallMs(), latest + 900)
})

test("the store's clock lengthens no delay after the machine's clock was a year ahead", async () => {
  const machine = new ManualClock()
  const latest = machine.wallMs() + 365 * 24 * HOUR_MS
  const clock = new RecordClock(machine, () => latest)
  assert.equal(clock.wallMs(), latest)
  await machine.advance(1_000)
  assert.equal(clock.wallMs(), latest + 1_000)
  assert.equal(clock.dateRange().latestMs, machine.wallMs())
})
