import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { Query, type RouteContext } from '../../../src/api/route.ts'
import { eventMatches } from '../../../src/api/routes/event-filters.ts'
import { systemRoutes, type SystemDeps } from '../../../src/api/routes/system.ts'
import type { EngineEvent } from '../../../src/shared/api-types/events.ts'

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
