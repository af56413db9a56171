import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { Glob } from '../../../../src/shared/base/glob.ts'

/** Short texts of few characters, so that many match. */
const textOf = (...units: readonly string[]): fc.Arbitrary<string> =>
  fc.array(fc.constantFrom(...units), { maxLength: 7 }).map((parts) => parts.join(''))
const expressionOf = (pattern: string, any: string): string => pattern.replaceAll('*', `${any}*`).replaceAll('?', any)

test('patterns match what a regular expression does', async () => {
  await fc.assert(
    fc.property(textOf('a', 'b', '/', '*', '?', '[ab]'), textOf('a', 'b', '/'), (pattern, text) => {
      assert.equal(new Glob(pattern).matches(text), new RegExp(`^${expressionOf(pattern, '[^/]')}$`).test(text))
      if (!pattern.includes('a') && !pattern.includes('b')) return
      const expression = new RegExp(expressionOf(pattern, '.'), 'g')
      assert.equal(
        new Glob(pattern, { slashes: true }).replace(text, 'x', true),
        text.replace(expression, (found) => found && 'x'),
      )
    }),
    { seed: 1, numRuns: Number(process.env['ESSAIM_FUZZ_RUNS'] ?? 2_000) },
  )
})

test('two stars match any number of directories', () => {
  const glob = new Glob('**/**/a', { directories: true })
  assert.deepEqual(
    ['a', 'b/a', 'b/c/a', 'ba', 'b/ba'].map((path) => glob.matches(path)),
    [true, true, true, false, false],
  )
})

test('the quick rejection of a path changes no result', async () => {
  const units = ['a', 'b', '/', '*', '**/', '?', '[ab]', '\\a']
  await fc.assert(
    fc.property(textOf(...units), textOf('a', 'b', '/'), (rest, path) => {
      const ends = (pattern: string, text: string) => new Glob(pattern, { directories: true }).ends(text)
      // Only patterns that start with two stars are rejected quickly.
      assert.deepEqual(
        ends(`**${rest}`, path).map((end) => end + 1),
        ends(`x**${rest}`, `x${path}`),
      )
    }),
    { seed: 1, numRuns: 2_000 },
  )
})

test('a pattern with many stars matches in linear time', () => {
  const pattern = `${'*a'.repeat(100)}b`
  const text = 'a'.repeat(4_000)
  assert.equal(new Glob(pattern).matches(text), false)
  assert.equal(new Glob(`**/${pattern}`, { directories: true }).matches(text), false)
  assert.equal(new Glob(pattern, { slashes: true }).replace(text, 'x', true), text)
})
