import assert from 'node:assert/strict'
import { test } from 'node:test'
import { parseInstantNs } from '../../../src/api/routes/instant.ts'

const NOW_MS = 1_700_000_000_000

for (const [text, meaning, expected] of [
  ['', 'no limit', undefined],
  ['0', 'no limit', undefined],
  ['-62135596800.000000000', 'no limit', undefined],
  ['-62135596800', 'no limit', undefined],
  ['0001-01-01T00:00:00Z', 'no limit', undefined],
  ['-1.5', 'the epoch', 0n],
  ['1969-01-01', 'the epoch', 0n],
  ['1700000000.000000001', 'exact', 1_700_000_000_000_000_001n],
  ['1700000000.1234567899', 'cut to nanoseconds', 1_700_000_000_123_456_789n],
  ['2023-11-15T00:13:20.000000001+02:00', 'exact', 1_700_000_000_000_000_001n],
  ['10m', 'an age', 1_699_999_400_000_000_000n],
  ['9'.repeat(30), 'the latest time', 253_000_000_000_000_000_000n],
] as const)
  test(`until="${text}" is ${meaning}`, () => {
    assert.equal(parseInstantNs('until', text, NOW_MS), expected)
  })

test('a malformed time is refused', () => {
  for (const text of ['step 1', '-', '1.', '2026-13-45', `${'9'.repeat(400)}h`])
    assert.throws(() => parseInstantNs('since', text, NOW_MS), { code: 'bad-parameter' }, text)
})
