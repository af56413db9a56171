import assert from 'node:assert/strict'
import { test } from 'node:test'
import { heartbeatTimings } from '../../../../src/manager/dispatcher/timings.ts'

const SECOND_NS = 1e9

test("the heartbeat period grows with the number of agents, up to Swarm's", () => {
  const periods = [1, 250, 251, 1_000, 2_000, 10_000, 100_000].map(
    (nodes) => heartbeatTimings({ periodNs: SECOND_NS / 2, nodes }, {}).heartbeatMs,
  )
  assert.deepEqual(periods, [500, 500, 1_000, 2_000, 4_000, 5_000, 5_000])
})

test('a longer configured period is kept', () => {
  assert.equal(heartbeatTimings({ periodNs: 10 * SECOND_NS, nodes: 10_000 }, {}).heartbeatMs, 10_000)
})

test('a node is down after three periods, after three seconds at the least', () => {
  assert.equal(heartbeatTimings({ periodNs: 0, nodes: 10 }, {}).downAfterMs, 3_000)
  assert.equal(heartbeatTimings({ periodNs: 0, nodes: 1_000 }, {}).downAfterMs, 6_000)
})
