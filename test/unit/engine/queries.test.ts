import assert from 'node:assert/strict'
import { test } from 'node:test'
import { matchesLabel } from '../../../src/shared/base/label-filter.ts'
import { humanDuration } from '../../../src/shared/base/units.ts'

for (const [hours, text] of [
  [47.4, '47 hours'],
  [47.6, '2 days'],
  [14 * 24 - 0.4, '2 weeks'],
  [60 * 24 - 0.4, '2 months'],
] as const)
  test(`${hours} hours are shown as "${text}"`, () => {
    assert.equal(humanDuration(hours * 3_600), text)
  })

test('a label filter does not match the properties that every object has', () => {
  assert.equal(matchesLabel({}, 'constructor'), false)
  assert.equal(matchesLabel({ constructor: '' }, 'constructor'), true)
})
