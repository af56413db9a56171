import assert from 'node:assert/strict'
import { test } from 'node:test'
import { sleep, systemClock } from '../../../../src/shared/base/clock.ts'

const DAY_MS = 86_400_000

test('a timer of 30 days does not fire immediately', async () => {
  const clock = systemClock()
  let calls = 0
  const timers = [clock.after(30 * DAY_MS, () => calls++), clock.every(30 * DAY_MS, () => calls++)]
  await sleep(clock, 20)
  for (const timer of timers) timer.clear()
  assert.equal(calls, 0)
})

test('a timer of 60 days fires on its day', (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] })
  let day = 0
  const days: number[] = []
  systemClock().after(60 * DAY_MS, () => days.push(day))
  for (; day < 70; day += 0.25) t.mock.timers.tick(DAY_MS / 4)
  assert.deepEqual(days.map(Math.round), [60])
})
