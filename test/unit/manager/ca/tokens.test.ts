import assert from 'node:assert/strict'
import { createHash, X509Certificate } from 'node:crypto'
import { before, describe, test } from 'node:test'
import { systemRandom } from '../../../../src/shared/base/ids.ts'
import { createRoot } from '../../../../src/manager/ca/authority.ts'
import {
  newJoinToken,
  newUnlockKey,
  pinnedDigest,
  roleOfToken,
  rootDigest,
  sameSecret,
  unlockKeyBytes,
} from '../../../../src/manager/ca/tokens.ts'

describe('join tokens', () => {
  let rootPem = ''
  before(async () => {
    rootPem = (await createRoot({ random: systemRandom }, Date.now())).certificatePem
  })

  test('join tokens have the form of swarm: 50 base-36 digits of the root and 25 of a secret', () => {
    assert.match(newJoinToken(rootPem, systemRandom), /^SWMTKN-1-[0-9a-z]{50}-[0-9a-z]{25}$/)
  })

  test('join tokens pin the SHA-256 of the root certificate', () => {
    const digest = createHash('sha256').update(new X509Certificate(rootPem).raw).digest('hex')
    assert.equal(
      pinnedDigest(newJoinToken(rootPem, systemRandom)),
      BigInt(`0x${digest}`).toString(36).padStart(50, '0'),
    )
    assert.equal(pinnedDigest(newJoinToken(rootPem, systemRandom)), rootDigest(rootPem))
  })

  test('join tokens differ at each rotation', () => {
    assert.notEqual(newJoinToken(rootPem, systemRandom), newJoinToken(rootPem, systemRandom))
  })

  test('join tokens are the only way to join in their role', () => {
    const tokens = { worker: newJoinToken(rootPem, systemRandom), manager: newJoinToken(rootPem, systemRandom) }
    assert.equal(roleOfToken(tokens.worker, tokens), 'worker')
    assert.equal(roleOfToken(tokens.manager, tokens), 'manager')
    assert.equal(roleOfToken(newJoinToken(rootPem, systemRandom), tokens), undefined)
    assert.equal(roleOfToken('', tokens), undefined)
    assert.equal(roleOfToken('', { worker: '', manager: '' }), undefined, 'a cluster without tokens admits nobody')
  })

  for (const text of [
    '',
    'SWMTKN-1',
    'SWMTKN-2-x-y',
    'hello',
    `SWMTKN-1-${'a'.repeat(49)}-${'b'.repeat(25)}`,
    `SWMTKN-1-${'A'.repeat(50)}-${'b'.repeat(25)}`,
  ]) {
    test(`"${text}" is not a join token`, () => {
      assert.throws(() => pinnedDigest(text), { code: 'invalid-join-token', message: 'invalid join token' })
    })
  }

  test('secrets are compared whole, whatever their lengths', () => {
    assert.equal(sameSecret('abc', 'abc'), true)
    assert.equal(sameSecret('abc', 'abcd'), false)
    assert.equal(sameSecret('', ''), false, 'an absent secret is equal to nothing')
  })
})

describe('unlock keys', () => {
  test('unlock keys have the form of swarm and hold 32 bytes', () => {
    const key = newUnlockKey(systemRandom)
    assert.match(key, /^SWMKEY-1-[A-Za-z0-9+/]{43}$/)
    assert.equal(unlockKeyBytes(key).length, 32)
    assert.equal(unlockKeyBytes(`${key}\n`).length, 32, 'as read from standard input')
  })

  for (const text of ['', 'SWMKEY-1-', 'SWMKEY-1-abc', 'SWMKEY-2-AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA']) {
    test(`"${text}" is not an unlock key`, () =>
      assert.throws(() => unlockKeyBytes(text), { code: 'invalid-unlock-key' }))
  }
})
