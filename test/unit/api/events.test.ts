import assert from 'node:assert/strict'
import { PassThrough } from 'node:stream'
import { test, type TestContext } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { pino } from 'pino'
import { Query, type RouteContext } from '../../../src/api/route.ts'
import { eventMatches } from '../../../src/api/routes/event-filters.ts'
import { systemRoutes, type SystemDeps } from '../../../src/api/routes/system.ts'
import type { EngineEvent } from '../../../src/shared/api-types/events.ts'
import { ClusterEvents } from '../../../src/daemon/events/cluster-events.ts'
import { sleep } from '../../../src/shared/base/clock.ts'
import { ManualClock } from '../../kit/manual-clock.ts'

const startOf = (image: string): EngineEvent => ({
  Type: 'container',
  Action: 'start',
  Actor: { ID: 'c1', Attributes: { image } },
  scope: 'local',
  time: 0,
  timeNano: 0,
})

for (const [image, filter, expected] of [
  ['app:1', 'app', true],
  ['app:1', 'app:2', false],
  ['app:1@sha256:abc', 'app', true],
  ['localhost:5000/app:1', 'localhost:5000/app', true],
  ['localhost:5000/app', 'localhost', false],
] as const)
  test(`the filter image=${filter} ${expected ? 'matches' : 'does not match'} ${image}`, () => {
    assert.equal(eventMatches(startOf(image), new Map([['image', [filter]]])), expected)
  })

test('events are followed until a time that is months away', async (t) => {
  const DAY_MS = 86_400_000
  t.mock.timers.enable({ apis: ['setTimeout', 'Date'] })
  const deps = { now: () => Date.now(), history: () => [], subscribe: () => () => undefined } as unknown as SystemDeps
  let hasEnded = false
  const ctx = {
    query: new Query(new URLSearchParams({ until: String((60 * DAY_MS) / 1_000) })),
    headers: {},
    signal: new AbortController().signal,
    jsonStream: () => ({ end: () => (hasEnded = true) }),
  } as unknown as RouteContext
  const handled = systemRoutes(deps)
    .find(({ path }) => path === '/events')
    ?.handle(ctx)
  for (let day = 1; day < 60; day += 1) t.mock.timers.tick(DAY_MS)
  await setImmediate()
  assert.equal(hasEnded, false)
  t.mock.timers.tick(DAY_MS)
  await handled
  assert.equal(hasEnded, true)
})

for (const query of ['until=0', 'until=0.0', 'since=0&until=0'])
  test(`${query} returns all past events and ends, as with dockerd`, async () => {
    const past = { ...startOf('app:1'), time: 5, timeNano: 5e9 }
    const deps = { now: () => 9_000, history: () => [past], subscribe: () => () => undefined } as unknown as SystemDeps
    const written: EngineEvent[] = []
    const ctx = {
      version: 47,
      query: new Query(new URLSearchParams(query)),
      headers: {},
      signal: new AbortController().signal,
      jsonStream: () => ({ write: (event: EngineEvent) => written.push(event), end: () => undefined }),
    } as unknown as RouteContext
    await systemRoutes(deps)
      .find(({ path }) => path === '/events')
      ?.handle(ctx)
    assert.deepEqual(
      written.map(({ time }) => time),
      [5],
    )
  })

/** Requests the events of tasks. The test decides when the manager runs, and what its watches send. */
function followTasks(t: TestContext, manager: { isRunning: boolean }) {
  const clock = new ManualClock()
  const watches: PassThrough[] = []
  const watch = (_: unknown, signal?: AbortSignal): PassThrough => {
    const stream = new PassThrough({ objectMode: true, signal })
    watches.push(stream)
    return stream
  }
  const clusterEvents = new ClusterEvents({
    clock,
    logger: pino({ enabled: false }),
    bus: { emit: () => undefined },
    control: { watch },
    isManager: () => manager.isRunning,
    async untilManagerRuns(signal) {
      while (!manager.isRunning) await sleep(clock, 100, signal)
    },
  })
  clusterEvents.start()
  t.after(() => clusterEvents.stop())
  const deps = {
    now: () => 0,
    subscribe: () => () => undefined,
    watchTasks: clusterEvents.watchTasks.bind(clusterEvents),
  } as unknown as SystemDeps
  const sent: string[] = []
  const ctx = {
    query: new Query(new URLSearchParams({ filters: '{"type":["task"]}' })),
    headers: {},
    signal: t.signal,
    jsonStream() {
      sent.push('headers')
      return { end: () => sent.push('end') }
    },
  } as unknown as RouteContext
  void systemRoutes(deps)
    .find(({ path }) => path === '/events')
    ?.handle(ctx)
  return { clock, watches, sent }
}

test('the headers of a stream of task events wait until the manager watches the tasks', async (t) => {
  const { watches, sent } = followTasks(t, { isRunning: true })
  await setImmediate()
  assert.deepEqual(sent, [])
  for (const watch of watches) watch.write({ established: true })
  await setImmediate()
  assert.deepEqual(sent, ['headers'])
})

test('a stream of task events ends when the manager starts, also if its first watch fails', async (t) => {
  const manager = { isRunning: false }
  const { clock, watches, sent } = followTasks(t, manager)
  await setImmediate()
  manager.isRunning = true
  await clock.advance(1_000)
  watches[0]!.destroy(new Error('the connection was refused'))
  await setImmediate()
  await clock.advance(1_000)
  assert.deepEqual(sent, ['headers'])
  watches[1]!.write({ established: true })
  await setImmediate()
  assert.deepEqual(sent, ['headers', 'end'])
})
