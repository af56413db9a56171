import assert from 'node:assert/strict'
import { test } from 'node:test'
import { UsageReport, type ServiceTraffic } from '../../../../proto/gen/usage.ts'
import { silentLogger } from '../../../../src/shared/base/logger.ts'
import { isPlausible, UsageTable } from '../../../../src/manager/dispatcher/usage.ts'
import { UsageReporter } from '../../../../src/worker/features/usage-reporter.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'

const WAITING: ServiceTraffic = { serviceId: 'web', requestsPerSecond: 0, active: 0, waiting: 1 }

test('the leader forgets a node that no longer reports', async () => {
  const clock = new ManualClock()
  const table = new UsageTable(clock)
  for (const nodeId of ['alive', 'failed']) table.put(nodeId, UsageReport.fromPartial({}))
  await clock.advance(4_000)
  table.put('alive', UsageReport.fromPartial({}))
  await clock.advance(2_000)
  assert.deepEqual([...table.reports().keys()], ['alive'])
})

test('a sample outlives later reports, and expires after 35 s', async () => {
  const clock = new ManualClock()
  const table = new UsageTable(clock)
  table.put('n1', UsageReport.fromPartial({ sample: { cpus: 2 } }))
  await clock.advance(30_000)
  table.put('n1', UsageReport.fromPartial({}))
  assert.equal(table.samples().get('n1')?.cpus, 2)
  await clock.advance(6_000)
  assert.equal(table.samples().size, 0)
})

test('a worker cannot report impossible numbers or fill the memory of the leader', () => {
  assert.ok(isPlausible(UsageReport.fromPartial({ traffic: [WAITING] })))
  for (const value of [NaN, Infinity, -1]) {
    assert.ok(!isPlausible(UsageReport.fromPartial({ traffic: [{ requestsPerSecond: value }] })))
    assert.ok(!isPlausible(UsageReport.fromPartial({ tasks: [{ cpus: value }] })))
    assert.ok(!isPlausible(UsageReport.fromPartial({ sample: { tasks: [{ peakMemoryBytes: value }] } })))
    assert.ok(!isPlausible(UsageReport.fromPartial({ sample: { otherMemoryBytes: value } })))
  }
  assert.ok(!isPlausible(UsageReport.fromPartial({ traffic: [{ serviceId: 'x'.repeat(1e6) }] })))
})

test('a node is silent while idle, and merges the reports of waiting requests', async () => {
  const clock = new ManualClock()
  const sent: number[] = []
  let traffic: readonly ServiceTraffic[] = []
  let waiting = (): void => undefined
  new UsageReporter({
    clock,
    logger: silentLogger,
    traffic: {
      sample: () => Promise.resolve(traffic),
      responses: async () => [],
      onWaiting: (listener) => (waiting = listener),
    },
    runners: () => [],
    send: (report) => sent.push(report.traffic.length),
  }).start()
  await clock.advance(3_500)
  assert.equal(sent.length, 0)
  traffic = [WAITING]
  for (let request = 0; request < 100; request += 1) waiting()
  await clock.advance(0)
  assert.deepEqual(sent, [1])
  await clock.advance(100)
  traffic = []
  await clock.advance(5_000)
  assert.deepEqual(sent, [1, 1, 0])
})
