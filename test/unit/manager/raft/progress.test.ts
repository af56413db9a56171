/** What a leader does with a follower's refusals. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Progress } from '../../../../src/manager/raft/core/progress.ts'

test('a probe moves back with each refusal, and is not sent again for one that is old', () => {
  const progress = new Progress(11)
  progress.sent(0, 10)
  assert.equal(progress.refuse(10, 6), true)
  assert.equal(progress.next, 7)
  progress.sent(0, 6)
  assert.equal(progress.refuse(10, 6), false)
  assert.equal(progress.isPaused(4), true)
})

test('a follower that rejects acknowledged entries is not probed again immediately, which would loop', () => {
  const progress = new Progress(1)
  progress.acknowledge(5)
  progress.becomeProbe()
  progress.sent(0, 5)
  assert.equal(progress.refuse(5, 2), false)
  assert.equal(progress.next, 6)
  assert.equal(progress.isPaused(4), true)
})

test('an acknowledgement frees only the appends that it covers', () => {
  const progress = new Progress(1)
  progress.becomeReplicate()
  for (const last of [1, 2, 3]) progress.sent(1, last)
  progress.acknowledge(1)
  assert.deepEqual([progress.isPaused(2), progress.isPaused(3)], [true, false])
})

test('after a snapshot, the probe starts right behind it', () => {
  const progress = new Progress(1)
  progress.becomeSnapshot(9)
  progress.becomeProbe()
  assert.equal(progress.next, 10)
})
