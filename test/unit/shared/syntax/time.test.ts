import assert from 'node:assert/strict'
import { test } from 'node:test'
import { dateNs, instantMs, toMs } from '../../../../src/shared/syntax/time.ts'

const inBerlin = (text: string) => new Date(toMs(dateNs(text, 'Europe/Berlin')!)).toISOString()

test('a date without an offset is in the given zone', () => {
  assert.equal(inBerlin('2027-01-31 14:30:05'), '2027-01-31T13:30:05.000Z')
  assert.equal(inBerlin('2027-07-31T14:30'), '2027-07-31T12:30:00.000Z')
  assert.equal(inBerlin('2027-01-31'), '2027-01-30T23:00:00.000Z')
  assert.equal(inBerlin('2027-01-31T14:30:05.25Z'), '2027-01-31T14:30:05.250Z')
  assert.equal(inBerlin('2027-01-31T14:30-05:00'), '2027-01-31T19:30:00.000Z')
})

test('a date that no calendar has is refused', () => {
  for (const text of [
    '2027-02-31',
    '2027-02-29T03:00:00Z',
    '2027-13-01',
    '2027-01-31T25:00',
    '2027-01-31x',
    '2027-01-31\n',
  ])
    assert.equal(instantMs(text, 0), undefined, text)
})
