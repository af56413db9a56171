import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { findSecretValues, toSafeLog, toSafeText } from '../../../../src/shared/base/safe-text.ts'

test('a message keeps its reason, and loses passwords and control characters', () => {
  const cases = {
    'data: username=u,password=a,,b,vers=3: permission denied':
      'data: username=u,password=***,vers=3: permission denied',
    'data: pass=hunter2: no such device': 'data: pass=***: no such device',
    'GET https://ann:p@ss@logs.example/?api_key=k&a=1 failed':
      'GET https://ann:***@logs.example/?api_key=***&a=1 failed',
    'PGPASSWORD=x psql failed': 'PGPASSWORD=*** psql failed',
    'bad reply {"user":"u","password": "a\\"b c"}': 'bad reply {"user":"u","password": "***"}',
    'curl -H "Authorization: Bearer ab.c-d" failed': 'curl -H "Authorization: Bearer ***" failed',
    'authorization: access denied': 'authorization: access denied',
    'DB_PASSWORD=x is too long': 'DB_PASSWORD=*** is too long',
    'exec: "\x1b]0;x\x07\u009b2J\u202e": not found': 'exec: " ]0;x 2J ": not found',
    'cannot pull registry:5000/app@sha256:12, bypass=1': 'cannot pull registry:5000/app@sha256:12, bypass=1',
  }
  for (const [text, expected] of Object.entries(cases)) assert.equal(toSafeText(text), expected)
})

test('a password in the options of a mount is hidden wherever a message quotes it', async () => {
  const password = fc.string({ minLength: 4, unit: 'grapheme' }).map((text) => `Q${text.replaceAll(',', ',,')}Z7`)
  await fc.assert(
    fc.property(password, (secret) => {
      const secrets = findSecretValues([['o', `username=u,password=${secret},vers=3`]])
      assert.equal(toSafeText(`wrong login ${secret}!`, secrets), 'wrong login ***!')
    }),
  )
})

test('a log keeps its lines, and loses secrets also inside JSON strings', () => {
  const secret = String.raw`a"b\c-d1234`
  const line = JSON.stringify({ error: `${secret} SWMKEY-1-a+b/c= ${JSON.stringify({ token: 't"u' })}` })
  assert.equal(
    toSafeLog(`${line}\n\u001b${secret}\n`, [secret]),
    '{"error":"*** SWMKEY-1-*** {\\"token\\":\\"***\\"}"}\n ***\n',
  )
})

test('a known value does not uncover another secret that it overlaps', () => {
  const known = ['password', 'SWMTKN', 'Bearer', 'postgres://', 'abcdef', 'defghi']
  const log = 'password=hunter2 SWMTKN-1-ab-cd Authorization: Bearer ey.J postgres://u:hunter2@db abcdefghi'
  assert.equal(toSafeLog(log, known), '***=*** ***-1-*** Authorization: *** *** ***u:***@db ***')
})
