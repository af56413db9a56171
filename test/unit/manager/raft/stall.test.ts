import assert from 'node:assert/strict'
import { test } from 'node:test'
import { StallWatch, type NodeProgress } from '../../../../src/manager/raft/stall.ts'

/** Checks twice a second for three seconds, as the heartbeats of one agent do. Returns the last result. */
function observe(progressAt: (check: number) => NodeProgress): number | undefined {
  const watch = new StallWatch()
  return Array.from({ length: 7 }, (_, check) => watch.check(progressAt(check), check * 500)).at(-1)
}

test('a thread is stalled for as long as it has no pulse', () => {
  assert.equal(
    observe(() => ({ pulses: 1, commitIndex: 7, appliedIndex: 7 })),
    3_000,
  )
})

test('a thread that runs and has applied everything is not stalled', () => {
  assert.equal(
    observe((pulses) => ({ pulses, commitIndex: 7, appliedIndex: 7 })),
    0,
  )
})

test('a thread is stalled while committed entries are not applied', () => {
  assert.equal(
    observe((pulses) => ({ pulses, commitIndex: 8, appliedIndex: 7 })),
    3_000,
  )
})

test('a thread that lags but makes progress is not stalled', () => {
  assert.equal(
    observe((pulses) => ({ pulses, commitIndex: 100, appliedIndex: pulses })),
    0,
  )
})

test('a pause of the whole process counts as at most a second', () => {
  const watch = new StallWatch()
  const progress = { pulses: 1, commitIndex: 7, appliedIndex: 7 }
  watch.check(progress, 0)
  assert.equal(watch.check(progress, 60_000), 1_000)
})
