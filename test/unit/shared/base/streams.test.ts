import assert from 'node:assert/strict'
import { Writable } from 'node:stream'
import { test } from 'node:test'
import { drained } from '../../../../src/shared/base/streams.ts'

test('a writer that waits repeatedly leaves no listener behind', async () => {
  const slow = new Writable({ highWaterMark: 1, write: (_chunk, _encoding, done) => void setImmediate(done) })
  const before = slow.eventNames().length
  for (let round = 0; round < 20; round += 1) if (!slow.write('x')) await drained(slow)
  assert.equal(slow.eventNames().length, before)
})

test('a broken stream does not block its writer', async () => {
  const stuck = new Writable({ highWaterMark: 1, write: () => undefined })
  stuck.on('error', () => undefined)
  stuck.write('x')
  const waiting = drained(stuck)
  stuck.destroy(new Error('broken'))
  await waiting
  // A stream that has already failed does not block either.
  await drained(stuck)
})
