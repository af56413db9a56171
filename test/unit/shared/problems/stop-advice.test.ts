/** The status advises only a start that would be accepted. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { describeStopped } from '../../../../src/shared/api-types/stops.ts'

for (const [what, obstacle, command] of [
  ['may start', {}, 'start'],
  ['lacks a grant', { LacksGrant: true }, 'grant'],
  ['has missed a release', { HasMissedRelease: true }, 'rollback'],
] as const)
  test(`the advice for a stopped service that ${what} names only "stack ${command}"`, () => {
    const [line = ''] = describeStopped([
      { Name: 'shop_db', Stack: 'shop' },
      { Name: 'shop_web', Stack: 'shop', ...obstacle },
    ])
    assert.deepEqual(line.match(/essaim stack \w+/g), [`essaim stack ${command}`])
  })
