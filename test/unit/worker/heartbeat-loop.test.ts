/** When an agent sends its heartbeats. */
import assert from 'node:assert/strict'
import { EventEmitter } from 'node:events'
import { test } from 'node:test'
import type { HeartbeatReply, HeartbeatRequest } from '../../../proto/gen/dispatcher.ts'
import type { ConnectDispatcher } from '../../../src/worker/agent/connection.ts'
import { HeartbeatLoop, type HeartbeatReport } from '../../../src/worker/agent/heartbeat-loop.ts'
import { ManualClock } from '../../kit/manual-clock.ts'

class Wire extends EventEmitter {
  beats = 0

  write(_request: HeartbeatRequest): boolean {
    this.beats += 1
    return true
  }

  respond(reply: HeartbeatReply): void {
    this.emit('data', reply)
  }
}

function beating(periodMs: number): {
  readonly wire: Wire
  readonly clock: ManualClock
  readonly loop: HeartbeatLoop
  readonly reports: HeartbeatReport[]
} {
  const wire = new Wire()
  const clock = new ManualClock(0)
  const reports: HeartbeatReport[] = []
  const connect = (() => ({ heartbeat: () => wire, close: () => undefined })) as unknown as ConnectDispatcher
  const loop = new HeartbeatLoop(
    clock,
    () => 0,
    (report) => reports.push(report),
    connect,
  )
  loop.follow({ address: 'm', sessionId: 's', periodMs, timeoutMs: 3_000, credentials: undefined })
  return { wire, clock, loop, reports }
}

test('a reply with a new period takes effect immediately', async () => {
  const { wire, clock, loop, reports } = beating(10_000)
  assert.equal(wire.beats, 1)
  wire.respond({ periodMs: 500, healthy: true, reason: '' })
  assert.equal(wire.beats, 2)
  await clock.advance(900)
  assert.equal(wire.beats, 3)
  assert.deepEqual(
    reports.map(({ kind }) => kind),
    ['healthy'],
  )
  loop.stop()
})

test('every unhealthy response is reported, and a healthy one only if it is news for the session', () => {
  const { wire, loop, reports } = beating(500)
  for (const healthy of [true, true, false, false, true, true]) wire.respond({ periodMs: 500, healthy, reason: '' })
  loop.follow({ address: 'm', sessionId: 'next', periodMs: 500, timeoutMs: 3_000, credentials: undefined })
  wire.respond({ periodMs: 500, healthy: true, reason: '' })
  assert.deepEqual(
    reports.map(({ sessionId, kind }) => `${sessionId} ${kind}`),
    ['s healthy', 's unhealthy', 's unhealthy', 's healthy', 'next healthy'],
  )
  loop.stop()
})

test('a new round trip is reported while the manager stays healthy', async () => {
  const { wire, clock, loop, reports } = beating(500)
  for (let beat = 0; beat < 20; beat += 1) {
    await clock.advance(100)
    wire.respond({ periodMs: 500, healthy: true, reason: '' })
    await clock.advance(400)
  }
  assert.deepEqual(
    reports.map(({ roundTripMs }) => roundTripMs),
    [0, 100],
  )
  loop.stop()
})

test('a long period does not cause a timeout between heartbeats', async () => {
  const { wire, clock, loop, reports } = beating(4_000)
  wire.respond({ periodMs: 4_000, healthy: true, reason: '' })
  await clock.advance(3_900)
  assert.deepEqual(
    reports.map(({ kind }) => kind),
    ['healthy'],
  )
  await clock.advance(4_400)
  assert.equal(reports.at(-1)?.kind, 'lost')
  loop.stop()
})

test("the agent waits longer for a response while the leader's allowance lasts", async () => {
  const { wire, clock, loop, reports } = beating(500)
  wire.respond({ periodMs: 500, healthy: true, reason: '', allowanceMs: 6_000 })
  await clock.advance(3_900)
  assert.equal(reports.at(-1)?.kind, 'healthy')
  await clock.advance(600)
  assert.equal(reports.at(-1)?.kind, 'lost')
  loop.stop()
})

test("the leader's allowance is reported in steps, so that few responses wake the agent", () => {
  const { wire, loop, reports } = beating(500)
  for (const allowanceMs of [0, 3_000, 9_000, 8_500, 7_900, 100])
    wire.respond({ periodMs: 500, healthy: true, reason: '', allowanceMs })
  assert.deepEqual(
    reports.map(({ allowanceMs }) => allowanceMs),
    [0, 8_000, 4_000, 0],
  )
  loop.stop()
})

test('a changed condition is sent immediately, and an unchanged one waits for the next heartbeat', () => {
  const { wire, loop } = beating(5_000)
  const full = [{ kind: 'disk-full', detail: '' }]
  const beats = [[], [], full, full, []].map((conditions) => {
    loop.setConditions(conditions)
    return wire.beats
  })
  assert.deepEqual(beats, [2, 2, 3, 3, 4])
  loop.stop()
})
