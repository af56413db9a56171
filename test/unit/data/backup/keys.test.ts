import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  createRecoveryKey,
  derivePassword,
  deriveSnapshotKey,
  parseRecoveryKey,
} from '../../../../src/data/backup/keys.ts'
import { systemRandom } from '../../../../src/shared/base/ids.ts'
import { backupKeyBytes } from '../../../../src/manager/backup/state/index.ts'

test('a recovery key is accepted in lower case and with line breaks', () => {
  const key = createRecoveryKey(systemRandom)
  assert.equal(parseRecoveryKey(` ${key.slice(0, 20).toLowerCase()}\n${key.slice(20)}\n`), key)
})

test('a recovery key with one wrong character is reported as a typing error', () => {
  const key = createRecoveryKey({ ...systemRandom, bytes: (length) => new Uint8Array(length) })
  for (const { index } of key.matchAll(/0/g))
    assert.throws(() => parseRecoveryKey(`${key.slice(0, index)}1${key.slice(index + 1)}`), /typing error/)
  assert.throws(() => parseRecoveryKey('a password'), { code: 'invalid-recovery-key' })
})

test('the password of a repository is the HMAC of its name, as in test case 2 of RFC 4231', () => {
  const expected = '5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843'
  assert.equal(derivePassword('Jefe', 'what do ya want for nothing?'), expected)
})

test("the key for the cluster's state is one that a swarm snapshot accepts", () => {
  assert.equal(backupKeyBytes(deriveSnapshotKey(createRecoveryKey(systemRandom))).length, 32)
})
