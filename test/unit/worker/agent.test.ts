/** What an agent does until its heartbeats get a response. */
import assert from 'node:assert/strict'
import { EventEmitter } from 'node:events'
import { test } from 'node:test'
import { Welcome, type AgentFrame } from '../../../proto/gen/dispatcher.ts'
import { NodeDescription } from '../../../proto/gen/objects.ts'
import { silentLogger } from '../../../src/shared/base/logger.ts'
import { seededRandom } from '../../../src/shared/base/random.ts'
import { Agent, type AgentWorker } from '../../../src/worker/agent/agent.ts'
import type { ConnectDispatcher } from '../../../src/worker/agent/connection.ts'
import type { HeartbeatReport, HeartbeatTarget } from '../../../src/worker/agent/heartbeat-loop.ts'
import { StatusReporter } from '../../../src/worker/agent/reporter.ts'
import { ManualClock, settle } from '../../kit/manual-clock.ts'

const PERIOD_MS = 5_000

/** A manager that accepts every session. The test responds to the heartbeats. */
class World {
  readonly clock = new ManualClock()
  readonly targets: HeartbeatTarget[] = []
  /** Frames of the present session. */
  said: string[] = []
  readonly agent: Agent
  #report: (report: HeartbeatReport) => void = () => undefined

  constructor(describe = () => Promise.resolve(NodeDescription.fromPartial({}))) {
    const connect = (() => ({
      session: () => this.#session(),
      isConnected: () => true,
      close: () => undefined,
    })) as unknown as ConnectDispatcher
    const heartbeats = {
      prepare: () => undefined,
      follow: (target: HeartbeatTarget) => void this.targets.push(target),
      setProgrammed: () => undefined,
      setConditions: () => undefined,
      pause: () => undefined,
      onReport: (listener: (report: HeartbeatReport) => void) => void (this.#report = listener),
      stop: () => Promise.resolve(),
    }
    const nothing = (): void => undefined
    const worker: AgentWorker = {
      describe,
      seenStoreIndex: () => 0,
      assigned: () => Promise.resolve(true),
      sessionStarted: nothing,
      nodeChanged: nothing,
      managersChanged: nothing,
      received: nothing,
      leaderChanged: nothing,
      sessionEnded: nothing,
      sessionFailed: nothing,
    }
    const parts = {
      clock: this.clock,
      random: seededRandom(1),
      logger: silentLogger,
      reporter: new StatusReporter(this.clock, 20),
    }
    const credentials = { current: () => undefined, renew: nothing }
    this.agent = new Agent({ ...parts, connect, credentials, heartbeats }, worker, [{ nodeId: 'm', address: 'm' }])
  }

  #session(): EventEmitter {
    this.said = []
    const write = ({ frame }: AgentFrame): boolean => {
      this.said.push(frame?.$case ?? '')
      const welcome = Welcome.fromPartial({ sessionId: `s${this.targets.length + 1}`, heartbeatPeriodMs: PERIOD_MS })
      if (frame?.$case === 'hello')
        void settle().then(() => stream.emit('data', { frame: { $case: 'welcome', value: welcome } }))
      return true
    }
    const stream = Object.assign(new EventEmitter(), { write, end: () => undefined, cancel: () => undefined })
    return stream
  }

  hear(kind: HeartbeatReport['kind'], reason = '', allowanceMs = 0): void {
    this.#report({ sessionId: this.targets.at(-1)?.sessionId ?? '', kind, reason, allowanceMs })
  }
}

test('the agent sends keep-alives in its session until a heartbeat gets a response', async () => {
  const world = new World()
  world.agent.start()
  await world.clock.advance(100)
  await world.clock.advance(2 * PERIOD_MS)
  assert.deepEqual(world.said, ['hello', 'programmed', 'programmed'])
  world.hear('healthy')
  await world.clock.advance(2 * PERIOD_MS)
  assert.equal(world.said.length, 3)
  await world.agent.stop()
})

test('the wait for the first heartbeat grows after each failure', async () => {
  const world = new World()
  world.agent.start()
  for (let session = 1; session <= 5; session += 1) {
    await world.clock.advance(20_000)
    assert.equal(world.targets.length, session)
    world.hear('lost')
  }
  await world.clock.advance(20_000)
  world.hear('healthy')
  world.hear('lost')
  await world.clock.advance(20_000)
  assert.deepEqual(
    world.targets.map(({ timeoutMs }) => timeoutMs / 1_000),
    [3, 6, 12, 24, 24, 24, 3],
  )
  await world.agent.stop()
})

test('a new connection gets more time under overload, and its normal time once that is long over', async () => {
  const world = new World()
  world.agent.start()
  await world.clock.advance(100)
  for (const [allowanceMs, calmMs] of [
    [40_000, 0],
    [40_000, 600_000],
  ] as const) {
    world.hear('healthy', '', allowanceMs)
    await world.clock.advance(calmMs)
    world.hear('lost')
    await world.clock.advance(1_000)
  }
  assert.deepEqual(
    world.targets.map(({ timeoutMs }) => Math.round(timeoutMs / 1_000)),
    [3, 13, 3],
  )
  await world.agent.stop()
})

test('a node that changes while it is being described is described again before its session opens', async () => {
  let descriptions = 0
  const world: World = new World(() => {
    descriptions += 1
    if (descriptions === 1) world.agent.reconnect('the certificate has changed')
    return Promise.resolve(NodeDescription.fromPartial({}))
  })
  world.agent.start()
  await world.clock.advance(1_000)
  assert.deepEqual([descriptions, world.targets.length], [2, 1])
  await world.agent.stop()
})

test('the agent says why the leader does not hear it, once that has lasted some seconds', async () => {
  const world = new World()
  world.agent.start()
  await world.clock.advance(100)
  world.hear('lost')
  assert.equal(world.agent.trouble, '')
  await world.clock.advance(20_000)
  assert.match(world.agent.trouble, /^this node has no session with a manager; the last attempt was with m: heartbeat/)
  world.hear('unhealthy', 'no-leader')
  assert.match(world.agent.trouble, /^the manager m has no leader/)
  world.hear('healthy')
  assert.equal(world.agent.trouble, '')
  await world.agent.stop()
})
