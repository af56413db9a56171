/** Rules for the source as a whole: no import cycles, one name for each exported type, and a true map. */
import assert from 'node:assert/strict'
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { test } from 'node:test'

const SRC = join(import.meta.dirname, '../../../src')

const sources = readdirSync(SRC, { recursive: true, encoding: 'utf8' })
  .filter((name) => name.endsWith('.ts'))
  .map((name) => ({ name, text: readFileSync(join(SRC, name), 'utf8') }))

const imports = new Map(
  sources.map(({ name, text }) => {
    const found = [...text.matchAll(/(?:from|import\()\s*'(\.[^']+\.ts)'/g)]
    // A file may name itself in its comments.
    return [name, found.map(([, target = '']) => join(dirname(name), target)).filter((to) => to !== name)] as const
  }),
)

/** Returns a cycle that can be reached from the file; undefined if there is none. */
function cycleFrom(file: string, path: readonly string[], done: Set<string>): readonly string[] | undefined {
  if (path.includes(file)) return [...path.slice(path.indexOf(file)), file]
  if (done.has(file)) return undefined
  for (const next of imports.get(file) ?? []) {
    const cycle = cycleFrom(next, [...path, file], done)
    if (cycle !== undefined) return cycle
  }
  done.add(file)
  return undefined
}

test('src has no import cycles', () => {
  assert.ok(imports.size > 500)
  const done = new Set<string>()
  for (const file of imports.keys()) assert.equal(cycleFrom(file, [], done)?.join(' → '), undefined)
})

test('no two exported types or classes have the same name', () => {
  const declared = sources.flatMap(({ name: file, text }) =>
    [...text.matchAll(/^export (?:abstract )?(?:type|interface|class) (\w+)/gm)].map(([, name]) => ({ name, file })),
  )
  assert.ok(declared.length > 500)
  const repeated = [...Map.groupBy(declared, ({ name }) => name).values()].filter((places) => places.length > 1)
  assert.deepEqual(repeated, [])
})

/** From the lowest to the highest, as in ARCHITECTURE.md. */
const TOP_DIRECTORIES =
  'shared manager runtime overlay engine ingress worker data stacks monitoring machines api cli daemon'.split(' ')

test('the top directories of src import in one direction', () => {
  const heightOf = (file: string): number => TOP_DIRECTORIES.indexOf(file.split('/')[0] ?? '')
  for (const [file, targets] of imports) {
    assert.ok(heightOf(file) >= 0, file)
    for (const target of targets) assert.ok(heightOf(target) <= heightOf(file), `${file} imports ${target}`)
  }
})

test('ARCHITECTURE.md lists every directory of src and of the manager, and names none that is gone', () => {
  const page = readFileSync(join(SRC, '../ARCHITECTURE.md'), 'utf8')
  const listed = [...page.matchAll(/^ {4}src\/(\S+)\/ /gm)].map(([, directory]) => directory)
  const directories = new Set(
    sources.flatMap(({ name }) => /^((shared|manager|data|stacks|monitoring)\/)*[^/]+(?=\/)/.exec(name)?.[0] ?? []),
  )
  const unlisted = [...directories].filter((directory) => !listed.includes(directory))
  const gone = (page.match(/\bsrc\/[\w/-]*\w(\.ts)?/g) ?? []).filter((path) => !existsSync(join(SRC, '..', path)))
  assert.deepEqual({ unlisted, gone }, { unlisted: [], gone: [] })
})
