import assert from 'node:assert/strict'
import { test } from 'node:test'
import { untilAborted } from '../../../../src/shared/base/lifecycle.ts'

const NEVER = new Promise<never>(() => undefined)

test('untilAborted rejects on abort even if the work ignores the signal', async () => {
  const controller = new AbortController()
  const waiting = untilAborted(NEVER, controller.signal)
  controller.abort(new Error('enough'))
  await assert.rejects(waiting, /enough/)
  await assert.rejects(untilAborted(NEVER, controller.signal), /enough/)
})

test('untilAborted passes on the result, with and without a signal', async () => {
  assert.equal(await untilAborted(Promise.resolve('done'), new AbortController().signal), 'done')
  assert.equal(await untilAborted(Promise.resolve('done'), undefined), 'done')
  await assert.rejects(untilAborted(Promise.reject(new Error('failed')), new AbortController().signal), /failed/)
})
