/** Timeouts follow the round trip, and stay the same in a LAN. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Liveness } from '../../../src/manager/dispatcher/leader/liveness.ts'
import { distanceAllowanceMs, heartbeatTimings } from '../../../src/manager/dispatcher/timings.ts'
import { electionTicks } from '../../../src/manager/raft/driver/options.ts'
import { RoundTrip } from '../../../src/worker/agent/round-trip.ts'

const repeat = (count: number, ms: number): number[] => Array<number>(count).fill(ms)

function estimate(...samples: readonly number[]): number {
  const roundTrip = new RoundTrip()
  for (const sample of samples) roundTrip.add(sample)
  return roundTrip.ms
}

test('the round trip of a busy machine in a LAN counts as 0', () =>
  assert.equal(estimate(...repeat(15, 300), 1, ...repeat(15, 700)), 0))

test('the estimate of a round trip ignores jitter, and follows a lasting change', () => {
  assert.equal(estimate(450, ...repeat(9, 110), 125, 100), 110)
  assert.equal(estimate(1, 1, 1, ...repeat(20, 110)), 110)
  assert.equal(estimate(...repeat(20, 110), 1), 0)
})

test('a silent node is down after 3 s in a LAN, later if it is distant, and at most 12 s later', () => {
  const roundTrips: Record<string, number> = { near: 0, far: 110, liar: 1e9 }
  const timings = { ...heartbeatTimings({ periodNs: 0, nodes: 1 }, {}), tickMs: 100 }
  const downAfterMs = Object.keys(roundTrips).map((nodeId) => {
    const liveness = new Liveness(timings, (id) => distanceAllowanceMs(roundTrips[id]!))
    liveness.advance(0)
    liveness.heard(nodeId)
    while (liveness.verdicts().down.length === 0) liveness.advance(liveness.nowMs + 100)
    return liveness.nowMs
  })
  assert.deepEqual(downAfterMs, [3_000, 7_400, 15_000])
})

test('the election timeout is the configured one, or ten round trips if that is longer', () => {
  const ms = (electionMs: number, roundTripMs: number): number =>
    50 * electionTicks({ tickMs: 50, heartbeatMs: 100, electionMs }, roundTripMs)
  assert.deepEqual([ms(600, 0.3), ms(600, 110), ms(2_000, 110), ms(600, 9_000)], [600, 1_100, 2_000, 5_000])
})
