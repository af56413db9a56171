import assert from 'node:assert/strict'
import { test } from 'node:test'
import { CpuShare } from '../../../../src/shared/base/cpu-share.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'

function start() {
  let usedMs = 0
  const clock = Object.assign(new ManualClock(), { cpuTimeMs: () => usedMs })
  const share = new CpuShare(clock)
  const work = (user: string, ms: number): number =>
    share.measure(user, () => share.measure(user, () => (usedMs += ms)))
  return { clock, share, work }
}

test('a user waits when it has had more than its share of the CPU, and no other user does', () => {
  const { share, work } = start()
  work('mallory', 5_000)
  assert.equal(share.delayMs('mallory'), 0)
  work('mallory', 1_000)
  work('ann', 1_000)
  assert.equal(share.delayMs('mallory'), 4_000)
  assert.ok(share.delayMs('ann') < 0)
  work('mallory', 1_000_000)
  assert.equal(share.delayMs('mallory'), 20_000)
})

test('a user that never stops gets a quarter of the time', async () => {
  const { clock, share, work } = start()
  const stop = new AbortController()
  let usedMs = 0
  const busy = (async () => {
    for (;;) {
      await share.wait('mallory', stop.signal)
      usedMs = work('mallory', 100)
    }
  })()
  for (let step = 0; step < 1_000; step += 1) await clock.advance(100)
  stop.abort()
  await assert.rejects(busy)
  assert.ok(Math.abs(usedMs - (5_000 + 100_000 / 4)) <= 200, `${usedMs} ms`)
})
