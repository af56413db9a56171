import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { EngineEvent } from '../../../src/shared/api-types/events.ts'
import { ContainerEnds } from '../../../src/daemon/status/container-ends.ts'
import { ManualClock } from '../../kit/manual-clock.ts'

function setUp(RestartCount: number, Restarting: boolean, end = { exitCode: '3', execDuration: '1' }) {
  const clock = new ManualClock()
  const State = { Running: true, Restarting, StartedAt: new Date(clock.wallMs()).toISOString() }
  const ends = new ContainerEnds(clock, { inspect: async () => ({ RestartCount, State }) as never })
  const note = (...actions: string[]): void => {
    const Actor = { ID: 'c', Attributes: { name: 'app', ...end } }
    for (const Action of actions) ends.note({ Type: 'container', Action, Actor } as unknown as EngineEvent)
  }
  return { clock, note, list: async () => (await ends.listTroubles()).map((each) => [each.looping, each.outOfMemory]) }
}

test('a container that its policy has restarted is in a loop, until it keeps running', async () => {
  const { clock, note, list } = setUp(3, false)
  note('die', 'die')
  assert.deepEqual(await list(), [])
  note('die')
  assert.deepEqual(await list(), [[true, false]])
  await clock.advance(20_000)
  assert.deepEqual(await list(), [])
})

test('a container that ends immediately with 0 is in a loop, but not one that works for a while', async () => {
  for (const [execDuration, expected] of [
    ['0', [[true, false]]],
    ['60', []],
  ] as const) {
    const { note, list } = setUp(3, true, { exitCode: '0', execDuration })
    note('die', 'die', 'die')
    assert.deepEqual(await list(), expected)
  }
})

test('restarts by hand are no loop', async () => {
  const { note, list } = setUp(0, false)
  note('die', 'die', 'die')
  assert.deepEqual(await list(), [])
})

test('a kill for lack of memory is reported for ten minutes, or until the container is removed', async () => {
  const { clock, note, list } = setUp(1, false)
  note('oom', 'die')
  assert.deepEqual(await list(), [[false, true]])
  await clock.advance(10 * 60_000)
  assert.deepEqual(await list(), [])
  note('oom', 'die', 'destroy')
  assert.deepEqual(await list(), [])
})
