import assert from 'node:assert/strict'
import { test } from 'node:test'
import { HttpService } from '../../../proto/gen/dispatcher.ts'
import { TaskMeter } from '../../../src/ingress/task-meter.ts'

const QUICK = { latencyMs: 1, durationMs: 2, weight: 1 }
const tasks = (byAddress: Record<string, string>) => ({
  services: [HttpService.create({ id: 'web' })],
  endpoints: new Map([
    ['web', Object.entries(byAddress).map(([address, taskId]) => ({ name: taskId, taskId, address }))],
  ]),
})
const errorsOf = (meter: TaskMeter, nowMs: number) =>
  meter.responses(nowMs).map(({ waits: _waits, ...counts }) => counts)

test('responses count for the task that had the address at the time', () => {
  const meter = new TaskMeter()
  meter.follow(tasks({ '10.0.0.5': 'old' }), 0)
  meter.record({ ...QUICK, server: '10.0.0.5:80', status: 200 }, 1_000)
  meter.record({ ...QUICK, server: '10.0.0.5:80', status: 404 }, 15_000)
  meter.follow(tasks({ '10.0.0.5': 'new' }), 20_000)
  meter.record({ ...QUICK, server: '10.0.0.5:80', status: 502 }, 21_000)
  meter.record({ ...QUICK, server: '', status: 503 }, 21_000)
  assert.deepEqual(errorsOf(meter, 22_000), [
    { serviceId: 'web', taskId: 'old', requests: 2, errors: 0 },
    { serviceId: 'web', taskId: 'new', requests: 1, errors: 1 },
  ])
})

test('a service without new tasks is not reported, but its recent responses are known when it gets one', () => {
  const meter = new TaskMeter()
  meter.follow(tasks({ '10.0.0.5': 'old' }), 0)
  meter.record({ ...QUICK, server: '10.0.0.5:80', status: 500 }, 1_000)
  meter.record({ ...QUICK, server: '10.0.0.5:80', status: 200 }, 600_000)
  meter.follow(tasks({ '10.0.0.5': 'old' }), 601_000)
  assert.deepEqual(errorsOf(meter, 602_000), [])
  meter.follow(tasks({ '10.0.0.5': 'old', '10.0.0.6': 'new' }), 603_000)
  assert.deepEqual(errorsOf(meter, 604_000), [{ serviceId: 'web', taskId: 'old', requests: 1, errors: 0 }])
})

test('a refused connection is an error of the task, but one that times out is not', () => {
  const meter = new TaskMeter()
  meter.follow(tasks({ '10.0.0.5': 'new' }), 0)
  for (const durationMs of [1_002, 3_001, 6_002])
    meter.record({ server: '10.0.0.5:80', status: 503, latencyMs: -1, durationMs, weight: 1 }, 7_000)
  assert.deepEqual(errorsOf(meter, 8_000), [{ serviceId: 'web', taskId: 'new', requests: 1, errors: 1 }])
})
