import assert from 'node:assert/strict'
import { test } from 'node:test'
import { checkName } from '../../../../src/runtime/volume/directories.ts'

test('the error about the name of a volume says what is wrong with it', () => {
  checkName('a'.repeat(255))
  assert.throws(() => checkName('a'.repeat(256)), /too long, names may have at most 255 characters/)
  assert.throws(() => checkName('a'), /too short/)
  assert.throws(() => checkName('a/b'), /invalid characters/)
})
