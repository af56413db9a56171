import assert from 'node:assert/strict'
import { test } from 'node:test'
import { IgnoreRules } from '../../../../src/shared/api-types/dockerignore.ts'

for (const [text, excluded, kept] of [
  ['node_modules', ['node_modules', 'node_modules/a/b'], ['a/node_modules', 'node_modules2']],
  ['/a/../b/', ['b', 'b/c'], ['a', 'a/b']],
  ['**/*.log', ['x.log', 'a/b/x.log'], ['x.logs']],
  ['*/temp*', ['a/temp', 'a/temporary/x'], ['temp', 'a/b/temp']],
  ['docs/**', ['docs/a', 'docs/a/b'], ['docs']],
  ['*.md\n!README.md', ['a.md'], ['README.md', 'a/b.md']],
  ['*\n!src\nsrc/*.tmp', ['a', 'src/a.tmp'], ['src', 'src/a/b.tmp', 'src/a.ts']],
  ['!a\na', ['a'], []],
  ['# a\n\n  b  \n.', ['b'], ['a', '# a']],
  ['a?c\n[x-z]1\n\\*', ['abc', 'y1', '*'], ['a/c', 'a1', 'b']],
] as const) {
  test(JSON.stringify(text), () => {
    const rules = new IgnoreRules(text)
    assert.deepEqual(
      [...excluded, ...kept].filter((path) => rules.excludes(path)),
      excluded,
    )
  })
}

test('an excluded directory is searched if it may contain included files', () => {
  const rules = new IgnoreRules('*\n!a/b/c\n!d/*.ts')
  assert.deepEqual(
    ['a', 'a/b', 'a/x', 'd', 'e'].map((directory) => rules.mayKeepBelow(directory)),
    [true, true, false, true, false],
  )
})
