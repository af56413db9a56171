/** Compares the reading of generated `.gitignore` files with git's. */
// Needs: git
import assert from 'node:assert/strict'
import { execFileSync, spawnSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { GitIgnore, listIgnorePatterns } from '../../../../src/shared/api-types/gitignore.ts'

const NAMES = ['a', 'b', 'x.key', '*', '**', '*.key', '?', '[ab]', '[!a]', 'x*y', '\\#c', '#c', '.*']
const PATTERN = fc
  .tuple(
    fc.constantFrom('', '', '!', '/', '!/'),
    fc.array(fc.constantFrom(...NAMES), { minLength: 1, maxLength: 3 }),
    fc.constantFrom('', '', '/', ' ', '\r'),
  )
  .map(([start, names, end]) => start + names.join('/') + end)
const TEXT = fc.array(PATTERN, { maxLength: 4 }).map((lines) => `${lines.join('\n')}\n`)
const PATHS = ['', 'a/', 'b/', 'a/a/', 'a/b/', 'b/a/b/'].flatMap((directory) =>
  ['x.key', 'c', '#c', '.env'].map((name) => directory + name),
)

test('a project ignores the same files as with git', async (t) => {
  const top = mkdtempSync(join(tmpdir(), 'gitignore-'))
  t.after(() => rmSync(top, { recursive: true }))
  execFileSync('git', ['init', '--quiet', top])
  mkdirSync(join(top, 'a'))
  const compare = (texts: Readonly<Record<string, string>>): void => {
    for (const [directory, text] of Object.entries(texts)) writeFileSync(join(top, directory, '.gitignore'), text)
    const { stdout } = spawnSync('git', ['-C', top, '-c', 'core.excludesFile=', 'check-ignore', '--', ...PATHS], {
      encoding: 'utf8',
    })
    const rules = new GitIgnore((directory) => listIgnorePatterns(texts[directory] ?? ''))
    assert.deepEqual(
      PATHS.filter((path) => rules.ignores(path, false)),
      stdout.split('\n').filter(Boolean),
    )
  }
  await fc.assert(fc.property(fc.record({ '': TEXT, 'a/': TEXT }), compare), {
    numRuns: Number(process.env['ESSAIM_FUZZ_RUNS'] ?? 200),
  })
})
