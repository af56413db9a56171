import assert from 'node:assert/strict'
import { test } from 'node:test'
import { badAuthField, parseRegistryAuth } from '../../../src/shared/api-types/registry-auth.ts'

const header = (value: unknown): string => Buffer.from(JSON.stringify(value)).toString('base64url')

test('invalid credentials and non-string fields in a header are ignored', () => {
  const auth = { username: 'u', password: 'p', serveraddress: 'r:5000' }
  assert.deepEqual(parseRegistryAuth(header(auth)), auth)
  assert.deepEqual(parseRegistryAuth(header({ ...auth, password: 7, other: 'x' })), {
    username: 'u',
    serveraddress: 'r:5000',
  })
  for (const nothing of ['', 'not base64 of JSON', header(null), header('text'), header(7)])
    assert.deepEqual(parseRegistryAuth(nothing), {})
})

test('the error for credentials in a body names the field that is not a string', () => {
  assert.equal(badAuthField({ username: 'u', serveraddress: 7 }), 'serveraddress')
  assert.equal(badAuthField({ username: 'u', email: null, comment: 7 }), undefined)
})
