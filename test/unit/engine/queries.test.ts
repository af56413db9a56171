import assert from 'node:assert/strict'
import { test } from 'node:test'
import { humanDuration as durationOfClient } from '../../../src/cli/output/units.ts'
import { humanDuration } from '../../../src/engine/queries/inspect.ts'
import { matchesLabel } from '../../../src/engine/queries/list-filters.ts'

for (const [hours, text] of [
  [47.4, '47 hours'],
  [47.6, '2 days'],
  [14 * 24 - 0.4, '2 weeks'],
  [60 * 24 - 0.4, '2 months'],
] as const)
  test(`engine and client show ${hours} hours as "${text}"`, () => {
    assert.deepEqual([humanDuration(hours * 3_600), durationOfClient(hours * 3_600)], [text, text])
  })

test('a label filter does not match the properties that every object has', () => {
  assert.equal(matchesLabel({}, 'constructor'), false)
  assert.equal(matchesLabel({ constructor: '' }, 'constructor'), true)
})
