import assert from 'node:assert/strict'
import { getEventListeners } from 'node:events'
import { test } from 'node:test'
import { endsWithin } from '../../../../src/shared/base/clock.ts'
import { Waiters } from '../../../../src/shared/base/waiters.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'

test('a waiter gets the first value that matches, and leaves no listener on its signal', async () => {
  const waiters = new Waiters<number>()
  const { signal } = new AbortController()
  const next = waiters.next((value) => value > 1, signal)
  for (const value of [1, 2, 3]) waiters.notify(value)
  assert.equal(await next, 2)
  assert.deepEqual(getEventListeners(signal, 'abort'), [])
})

test('an aborted waiter is not checked again', async () => {
  const waiters = new Waiters()
  const stop = new AbortController()
  let checks = 0
  const waiting = waiters.until(() => (checks += 1) > 1, stop.signal)
  stop.abort(new Error('stopped'))
  waiters.notify()
  await assert.rejects(waiting, /stopped/)
  assert.equal(checks, 1)
  await assert.rejects(waiters.next(Boolean, stop.signal), /stopped/)
  await waiters.until(() => true, stop.signal)
})

test('a wait with a timeout tells whether the work has ended, and passes its error on', async () => {
  const clock = new ManualClock()
  assert.equal(await endsWithin(clock, 10, Promise.resolve(false)), true)
  await assert.rejects(endsWithin(clock, 10, Promise.reject(new Error('failed'))), /failed/)
  const late = endsWithin(clock, 10, new Promise(() => undefined))
  await clock.advance(10)
  assert.equal(await late, false)
})
