/** Which files of a context are uploaded. The kernel is the oracle for whether they are enough. */
import assert from 'node:assert/strict'
import * as fs from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join, relative } from 'node:path'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { resolveWithin } from '../../../src/runtime/layers/index.ts'
import { Selection } from '../../../src/stacks/file-trees/selection.ts'

/** A path, and the target if it is a link. */
type Entry = readonly [path: string, target?: string | undefined]

function write(entries: readonly Entry[]) {
  const directory = fs.mkdtempDisposableSync(join(fs.realpathSync(tmpdir()), 'selection-'))
  for (const [path, target] of entries) {
    const whole = join(directory.path, path)
    fs.mkdirSync(dirname(whole), { recursive: true })
    if (target === undefined) fs.writeFileSync(whole, '')
    else fs.symlinkSync(target, whole)
  }
  return directory
}

const PROJECT: readonly Entry[] = [['.env'], ['a.json'], ['app/[id].js'], ['app/lib/a.json'], ['current', '/app/lib']]

for (const [source, expected] of [
  ['*.json', ['a.json']],
  ['app', ['app/[id].js', 'app/lib/a.json']],
  ['app/[[]id].js', ['app/[id].js']],
  ['**/a.json', ['a.json', 'app/lib/a.json', 'current']],
  ['current/*', ['app/lib/a.json', 'current']],
  ['missing*', []],
] as const)
  test(`the source ${source} selects ${expected.join(' and ') || 'nothing'}`, () => {
    using root = write(PROJECT)
    const selection = new Selection(root.path, [source], () => false)
    assert.deepEqual(
      PROJECT.map(([path]) => path).filter((path) => selection.has(path)),
      expected,
    )
  })

test('a source leads to the same place after all files that are not selected have been deleted', async () => {
  const pathOf = (...names: string[]) =>
    fc.array(fc.constantFrom(...names), { minLength: 1, maxLength: 3 }).map((parts) => parts.join('/'))
  const target = fc.option(pathOf('a', 'b', 'x', 'y', '..', '/a'), { nil: undefined, freq: 2 })
  const paths = ['x', 'y', 'a/x', 'a/y', 'a/b/x', 'b/x']
  const property = fc.property(fc.tuple(...paths.map(() => target)), pathOf('a', 'b', 'x', 'y'), (targets, source) => {
    using root = write(paths.map((path, index) => [path, targets[index]]))
    const found = resolveWithin(root.path, source)
    fc.pre(found !== undefined)
    const selection = new Selection(root.path, [source], () => false)
    for (const path of [...paths, 'a/b', 'a', 'b'].filter((each) => !selection.has(each))) {
      assert.match(relative(found, join(root.path, path)), /^\.\./, `${path} is in the source`)
      fs.rmSync(join(root.path, path), { recursive: true })
    }
    assert.equal(resolveWithin(root.path, source), found)
  })
  await fc.assert(property)
})
