import assert from 'node:assert/strict'
import { test } from 'node:test'
import { parseLine } from '../../../dashboard/src/pages/logs/fields.ts'

const AT = '2027-01-10T12:00:00.250Z'
const listFields = (text: string): string | undefined =>
  parseLine(text, Date.parse(AT))
    ?.fields.map((field) => field.join('='))
    .join(' ')

test('the fields of a JSON line keep their digits, their order and their repetitions', () => {
  const line = String.raw`{"b": 1e3, "2":[1.0, {"a":"}"}], "b":"x\",\\", "id":9007199254740993 }`
  assert.equal(listFields(line), String.raw`b=1e3 2=[1.0, {"a":"}"}] b=x",\ id=9007199254740993`)
  assert.equal(listFields('{"a":1} and more'), undefined)
})

test("only a timestamp that repeats the line's own time is hidden", () => {
  const ms = Date.parse(AT)
  for (const time of [`"${AT}"`, ms, ms / 1_000, `${ms}000000`]) assert.equal(listFields(`{"ts":${time}}`), '')
  for (const time of ['15', '0.25', '2026-03-01T00:00:00Z'])
    assert.equal(listFields(`{"time":"${time}"}`), `time=${time}`)
})

test('a field is taken for the level only if it names one', () => {
  assert.deepEqual(parseLine('{"level":50,"msg":"no"}', 0), { level: 'error', message: 'no', fields: [] })
  assert.equal(listFields('{"level":"Dungeon"}'), 'level=Dungeon')
})
