/** Rules for the source as a whole: no import cycles, one name for each exported type, and a true map. */
import assert from 'node:assert/strict'
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { test } from 'node:test'
import { CORE, FEATURE_IMPORTS, FEATURES, findPart } from '../../../scripts/import-rules.js'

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

const PAGE = readFileSync(join(SRC, '../ARCHITECTURE.md'), 'utf8')

/** Returns the paths that a text names in backticks, relative to src. */
const listPaths = (text: string): readonly string[] =>
  [...text.matchAll(/`(?:src\/)?([a-z][\w/-]*(?:\.ts)?)`/g)].map(([, path = '']) => path)

/** Returns the paths in the cells of a feature's row in ARCHITECTURE.md. */
function readRow(feature: string): { directories: readonly string[]; entries: readonly string[] } {
  const row = PAGE.split('\n').find((line) => line.startsWith(`| ${feature} |`))
  assert.ok(row, `ARCHITECTURE.md has no row for ${feature}`)
  const [, , , directories = '', entries = ''] = row.split('|')
  return { directories: listPaths(directories), entries: listPaths(entries) }
}

const isDirectory = (path: string): boolean => !path.endsWith('.ts')

test('ARCHITECTURE.md names each directory of the core, and those of each feature in its row', () => {
  const named = listPaths(PAGE)
  const unnamed = CORE.filter((directory) => !named.includes(directory))
  assert.deepEqual(unnamed, [])
  for (const [feature, paths] of Object.entries(FEATURES))
    assert.deepEqual(readRow(feature).directories.toSorted(), paths.filter(isDirectory).toSorted(), feature)
})

test('ARCHITECTURE.md names each place where the core imports a feature, and no other', () => {
  for (const feature of Object.keys(FEATURES)) {
    const importers = Object.entries(FEATURE_IMPORTS)
      .filter(([, modules]) => modules.some((module) => findPart(module) === feature))
      .map(([file]) => file)
    // The row of a feature without imports may name an interface that it implements.
    const entries = importers.length === 0 ? [] : readRow(feature).entries
    const unnamed = importers.filter((file) => !entries.some((entry) => file.startsWith(entry)))
    const outdated = entries.filter((entry) => !importers.some((file) => file.startsWith(entry)))
    assert.deepEqual({ unnamed, outdated }, { unnamed: [], outdated: [] }, feature)
  }
})

test("the list of the core's imports of features only shrinks", () => {
  assert.equal(Object.values(FEATURE_IMPORTS).flat().length, 34, 'lower this number with the list, and never raise it')
})

test('ARCHITECTURE.md names no path that is gone', () => {
  const paths = listPaths(PAGE).filter((path) => TOP_DIRECTORIES.some((top) => path.startsWith(`${top}/`)))
  assert.ok(paths.length > 100)
  const gone = paths.filter((path) => !existsSync(join(SRC, path)))
  assert.deepEqual(gone, [])
})

test('each directory of the core and of a feature describes itself in its index.ts', () => {
  const described = sources.filter(({ text }) => text.startsWith('/**')).map(({ name }) => name)
  const directories = [...CORE, ...Object.values(FEATURES).flat()].filter(isDirectory)
  const undescribed = directories.filter((directory) => !described.includes(join(directory, 'index.ts')))
  assert.deepEqual(undescribed, [])
})
