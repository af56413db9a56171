import assert from 'node:assert/strict'
import { test } from 'node:test'
import { parseInstant, resolveLocalTime } from '../../../src/cli/values.ts'

const at = (day: number, hours: number, minutes = 0): number => new Date(2026, 5, day, hours, minutes).getTime()
const inSeconds = (ms: number): string => String(ms / 1_000)

test('a time of day is the last such time on the local clock', () => {
  assert.equal(parseInstant('9:30', at(10, 15)), inSeconds(at(10, 9, 30)))
  assert.equal(parseInstant('23:00:00', at(10, 15)), inSeconds(at(9, 23)))
  assert.throws(() => parseInstant('24:00', at(10, 15)), { code: 'time' })
})

test('a date and a time may have a space between them', () => {
  assert.equal(Number(parseInstant('2026-06-10 14:30', 0)), at(10, 14, 30) / 1_000)
})

test('a time of day that ends a period is the first such time after its beginning', () => {
  assert.equal(parseInstant('16:00', at(10, 15), inSeconds(at(10, 14))), inSeconds(at(10, 16)))
  assert.equal(parseInstant('1:00', at(10, 15), inSeconds(at(7, 23))), inSeconds(at(8, 1)))
})

test('a restore gets a time of day with its date and zone, and other forms as they are', () => {
  assert.equal(Date.parse(resolveLocalTime('10:52', at(10, 15))!), at(10, 10, 52))
  assert.equal(resolveLocalTime('10m', at(10, 15)), '10m')
})

test('a restore gets a time that the history has printed in the zone of the client', (context) => {
  const zone = process.env['TZ']
  context.after(() => (zone === undefined ? delete process.env['TZ'] : (process.env['TZ'] = zone)))
  process.env['TZ'] = 'Europe/Berlin'
  assert.equal(resolveLocalTime('2027-01-31 14:30:05', 0), '2027-01-31T13:30:05Z')
})
