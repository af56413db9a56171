/** Which volumes and host directories a release may leave without a question. */
import assert from 'node:assert/strict'
import { mkdirSync, mkdtempDisposableSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { hasFilesInRoot } from '../../../src/runtime/file-jobs/has-files.ts'

/** What is added below the empty directory `a/b`, and whether that is data. */
const CASES: Readonly<Record<string, readonly [(directory: string) => void, boolean]>> = {
  'only mount points': [(directory) => mkdirSync(join(directory, 'data')), false],
  'a file': [(directory) => writeFileSync(join(directory, 'file'), ''), true],
  'a link': [(directory) => symlinkSync('/nowhere', join(directory, 'link')), true],
  'a name that is not UTF-8': [(directory) => mkdirSync(Buffer.from(`${directory}/\xff`, 'latin1')), true],
  'very many directories': [(directory) => mkdirSync(join(directory, 'x/'.repeat(50)), { recursive: true }), true],
}

for (const [name, [fill, hasData]] of Object.entries(CASES))
  test(`a tree with ${name} has ${hasData ? 'data' : 'no data'}`, () => {
    using temporary = mkdtempDisposableSync(join(tmpdir(), 'has-files-'))
    const root = temporary.path
    mkdirSync(join(root, 'a/b'), { recursive: true })
    fill(join(root, 'a/b'))
    assert.deepEqual(
      ['', 'a', 'missing'].map((path) => hasFilesInRoot({ root, path })),
      [hasData, hasData, false],
    )
  })
