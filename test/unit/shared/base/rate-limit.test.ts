import assert from 'node:assert/strict'
import { test } from 'node:test'
import { RateLimit } from '../../../../src/shared/base/rate-limit.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'

test('each address gets a burst and then a fixed rate', async () => {
  const clock = new ManualClock()
  const limit = new RateLimit({ clock }, { perSecond: 2, burst: 3, maxKeys: 10 })
  assert.deepEqual(
    [1, 2, 3, 4].map(() => limit.take('a')),
    [true, true, true, false],
  )
  assert.equal(limit.take('b'), true)
  await clock.advance(500)
  assert.deepEqual([limit.take('a'), limit.take('a')], [true, false])
  await clock.advance(60_000)
  assert.deepEqual(
    [1, 2, 3, 4].map(() => limit.take('a')),
    [true, true, true, false],
    'it fills up to the burst and not beyond',
  )
})

test('the least recently seen addresses are dropped at the limit', () => {
  const limit = new RateLimit({ clock: new ManualClock() }, { perSecond: 1, burst: 1, maxKeys: 2 })
  limit.take('a')
  limit.take('b')
  assert.equal(limit.take('a'), false)
  limit.take('c')
  assert.equal(limit.take('a'), false, 'a was heard after b')
  assert.equal(limit.take('b'), true, 'b was forgotten')
})
