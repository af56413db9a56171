/** The filters of log blocks. The search's own matcher is the oracle. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { createMatcher } from '../../../../src/monitoring/history/logs/scan.ts'
import { createFilter, createFilterTest, listRequiredTexts } from '../../../../src/monitoring/history/logs/trigrams.ts'

const REQUIRED: Record<string, readonly (readonly string[])[]> = {
  timeout: [['timeout']],
  'error|fatal': [['error'], ['fatal']],
  'upstream (timeout|reset) after [0-9]+': [['upstream ', ' after ']],
  'colou?r of 10\\.0\\.0\\.\\d{1,3}': [['colo', 'r of 10.0.0.']],
  '^GET /a[(|]bcd$': [['GET /a', 'bcd']],
  'Größe fehlt': [['e fehlt']],
  'error|.': [['error'], []],
  '\\x41bcd': [[]],
  '': [[]],
}
for (const [pattern, texts] of Object.entries(REQUIRED))
  test(`each match of /${pattern}/ contains ${JSON.stringify(texts)}`, () =>
    assert.deepEqual(listRequiredTexts(pattern), texts))

test('a filter excludes a word that its block does not have, and knows words across colour codes', () => {
  const filter = createFilter(Buffer.from('GET /index.html 200\n\u001b[31mERR\u001b[0mOR disk\n'))
  const mayMatch = (pattern: string): boolean => createFilterTest(pattern)(filter)
  assert.deepEqual(['timeout', 'index.*disk', 'error disk', 'timeout|html'].map(mayMatch), [false, true, true, true])
})

test('a filter never excludes a block that matches', async () => {
  const TEXT = ['a', 'b', 'ab', 'abb', 'bab', 'A', 'ä', '.', '{', '}', '1', ']', '|', '\\', '\u001b[1m', '\u212a', 'k']
  const SYNTAX = String.raw`( ) (?: (?! (?<= (?<n> (?i: | * + ? {0} {1,2} {,1} [a|] [^] [] [(] [\]a] ^ $ \b \d \. \\ \| \( \x61 \141 \cI \k<n> \1 \p{L}`
  const piece = fc.oneof({ arbitrary: fc.constantFrom(...TEXT), weight: 2 }, fc.constantFrom(...SYNTAX.split(' ')))
  const [patterns, lines] = [piece, fc.constantFrom(...TEXT)].map((unit) => fc.string({ unit, maxLength: 7 }))
  let matched = 0
  await fc.assert(
    fc.property(patterns!, fc.array(lines!, { minLength: 10 }), fc.boolean(), (grep, texts, ignoreCase) => {
      let matches: (text: string) => boolean
      try {
        matches = createMatcher({ grep, ignoreCase })
      } catch {
        return
      }
      // The pattern without its syntax is often a match, or nearly one.
      for (const text of [...texts, grep.replaceAll(/.[*?]|[^\w.ä]/g, '')].filter(matches)) {
        matched += Number(listRequiredTexts(grep).every(({ length }) => length > 0))
        assert.ok(createFilterTest(grep)(createFilter(Buffer.from(text))), `/${grep}/ matches ${text}`)
      }
    }),
    { numRuns: 3_000 },
  )
  assert.ok(matched > 50, `only ${matched} matches could have been excluded`)
})
