import assert from 'node:assert/strict'
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import * as fc from 'fast-check'
import { CheckedClock } from '../../../src/daemon/checked-clock.ts'
import { systemClock } from '../../../src/shared/base/clock.ts'
import { correctDates, readDate } from '../../../src/shared/base/dates.ts'
import { silentLogger } from '../../../src/shared/base/logger.ts'

const HOUR_MS = 3_600_000
const DAY_MS = 24 * HOUR_MS
const START_MS = Date.UTC(2030, 0)

function setUp(t: TestContext) {
  const directory = mkdtempSync(join(tmpdir(), 'clock-'))
  t.after(() => rmSync(directory, { recursive: true }))
  const file = join(directory, 'clock.json')
  const time = { trueMs: START_MS, errorMs: 0 }
  const clock = { ...systemClock(), wallMs: () => time.trueMs + time.errorMs, monotonicMs: () => time.trueMs }
  return { time, file, boot: () => new CheckedClock({ clock, logger: silentLogger }, file) }
}

test('no data seems older than it is, whatever the clock shows for less than a day', async (t) => {
  const { time, boot } = setUp(t)
  const step = fc.record({ errorDays: fc.constantFrom(0, 2, -2, 400, -400, -21_900), hours: fc.nat(2) })
  const holds = fc.property(fc.array(step, { maxLength: 11 }), (steps) => {
    time.errorMs = 0
    const { clock } = boot()
    for (const { errorDays, hours } of steps) {
      time.errorMs = errorDays * DAY_MS
      time.trueMs += hours * HOUR_MS
      const { earliestMs, latestMs } = readDate(clock)
      assert(earliestMs <= time.trueMs && time.trueMs <= latestMs)
      if (errorDays === 0) assert.equal(earliestMs, latestMs)
    }
  })
  await fc.assert(holds)
})

test('a jump during a restart is accepted after a day of running time, also with further restarts', async (t) => {
  const { time, boot } = setUp(t)
  await boot().stop()
  time.trueMs += 365 * DAY_MS
  for (const hours of [8, 16, 24]) {
    const checked = boot()
    time.trueMs += 8 * HOUR_MS
    assert.equal(readDate(checked.clock).earliestMs, hours < 24 ? START_MS + hours * HOUR_MS : time.trueMs)
    await checked.stop()
  }
})

test('a clock that shows 1970 is never accepted', async (t) => {
  const { time, boot } = setUp(t)
  await boot().stop()
  time.errorMs = -START_MS
  const { clock } = boot()
  time.trueMs += 30 * DAY_MS
  assert.deepEqual(readDate(clock), { earliestMs: 30 * DAY_MS, latestMs: time.trueMs, isSetBack: true })
})

test('a corrupt or unreadable date stops deletion by age for a day', (t) => {
  for (const spoil of [(file: string) => writeFileSync(file, '{}'), (file: string) => mkdirSync(file)]) {
    const { time, file, boot } = setUp(t)
    spoil(file)
    const { clock } = boot()
    assert.equal(readDate(clock).earliestMs, 0)
    time.trueMs += DAY_MS
    assert.equal(readDate(clock).earliestMs, time.trueMs)
  }
})

test('dates in the future keep their order and distances when they are corrected, unless the clock is set back', () => {
  const datesMs = [1, 400, 402].map((days) => days * DAY_MS)
  const date = { earliestMs: 5 * DAY_MS, latestMs: 5 * DAY_MS, isSetBack: false }
  assert.deepEqual(correctDates(datesMs, date), [DAY_MS, 3 * DAY_MS - 1, 5 * DAY_MS - 1])
  assert.deepEqual(correctDates(datesMs, { ...date, isSetBack: true }), datesMs)
})

test('a node that knows no date but 1970 moves no date there', (t) => {
  const { time, boot } = setUp(t)
  time.errorMs = DAY_MS - START_MS
  assert.deepEqual(correctDates([START_MS], readDate(boot().clock)), [START_MS])
})
