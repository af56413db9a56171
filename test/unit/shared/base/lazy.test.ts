import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Lazy } from '../../../../src/shared/base/lazy.ts'

test('a lazy part is loaded again after a failure, and only once after a success', async () => {
  let attempts = 0
  const part = new Lazy(async () => {
    attempts += 1
    if (attempts === 1) throw new Error('EMFILE')
    return attempts
  })
  await assert.rejects(part.load(), /EMFILE/)
  assert.equal(await part.ifLoaded(), undefined)
  assert.deepEqual(await Promise.all([part.load(), part.load(), part.ifLoaded()]), [2, 2, 2])
})
