import assert from 'node:assert/strict'
import { test } from 'node:test'
import { newClusterObjectId, systemRandom } from '../../../../src/shared/base/ids.ts'

test('ids of cluster objects have 25 digits of base 36, and none comes twice', () => {
  const ids = Array.from({ length: 2_000 }, () => newClusterObjectId())
  assert.equal(new Set(ids).size, ids.length)
  for (const id of ids) assert.match(id, /^[0-9a-z]{25}$/)
})

test('random bytes have the requested length and are not overwritten later', () => {
  const first = systemRandom.bytes(16)
  const kept = Buffer.from(first).toString('hex')
  for (let count = 0; count < 2_000; count += 1) assert.equal(systemRandom.bytes(count).length, count)
  assert.equal(Buffer.from(first).toString('hex'), kept)
  assert.notEqual(kept, '0'.repeat(32))
})
