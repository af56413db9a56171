import assert from 'node:assert/strict'
import { test } from 'node:test'
import { StallWatch } from '../../../../src/manager/raft/stall.ts'

function ticked(
  count: number,
  indexes: (tick: number) => readonly [commit: number, applied: number],
  heard: boolean,
): number {
  const watch = new StallWatch()
  for (let tick = 0; tick < count; tick += 1) {
    if (heard) watch.heard()
    watch.tick(250, ...indexes(tick))
  }
  if (heard) watch.heard()
  return watch.stalledMs
}

test('a thread is stalled for as long as it sends nothing', () => {
  assert.equal(
    ticked(12, () => [7, 7], false),
    3_000,
  )
})

test('a thread that reports and has applied everything is not stalled', () => {
  assert.equal(
    ticked(12, () => [7, 7], true),
    0,
  )
})

test('a thread is stalled while committed entries are not applied', () => {
  assert.equal(
    ticked(13, () => [8, 7], true),
    3_000,
  )
})

test('a thread that lags but makes progress is not stalled', () => {
  assert.equal(
    ticked(13, (tick) => [100, tick], true),
    0,
  )
})
