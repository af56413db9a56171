/**
 * Writes proto/records.txt, the schemas of the records in catalog.ts. With `--check`, fails if the file is out of date.
 * Also fails if the source reads JSON without a schema, or if a schema no longer fits the data of a released version.
 */
import { globSync, readFileSync, writeFileSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { gunzipSync } from 'node:zlib'
import ts from 'typescript'
import tsconfig from '../../tsconfig.json' with { type: 'json' }
import { ACCEPTED_CHANGES, OTHER_JSON, RECORDS } from './catalog.ts'
import { findBreaks, formatSchema, parseSchema, SchemaBuilder, type RecordSchema } from './schema.ts'
import { findDeclared, listUntypedReads, mayParseJson, toType } from './sources.ts'

const ROOT = join(import.meta.dirname, '../..')
const FILE = join(ROOT, 'proto/records.txt')
const HEADER = '# Written by "npm run generate" from scripts/records/catalog.ts. Do not edit it by hand.\n'

const listSources = (pattern: string): readonly string[] => globSync(join(ROOT, 'src', pattern))
const isReader = (path: string): boolean => path.endsWith('.ts') && mayParseJson(readFileSync(path, 'utf8'))

function checkReleases(current: RecordSchema): readonly string[] {
  // They are compressed, so that a search and replace cannot change them.
  return globSync(join(ROOT, 'test/fixtures/releases/*/records.txt.gz')).flatMap((file) => {
    const breaks = findBreaks(parseSchema(gunzipSync(readFileSync(file)).toString()), current)
    return breaks
      .filter((change) => !ACCEPTED_CHANGES.includes(change))
      .map((change) => `the data of ${basename(dirname(file))} does not fit: ${change}`)
  })
}

const places = Object.entries(RECORDS).map(([name, place]) => {
  const [file = '', declaration = ''] = place.split(' ')
  return { name, path: join(ROOT, 'src', file), declaration }
})
const others = OTHER_JSON.flatMap(listSources)
const readers = listSources('**/*.ts').filter((path) => !others.includes(path) && isReader(path))
const { options } = ts.convertCompilerOptionsFromJson(tsconfig.compilerOptions, ROOT)
const program = ts.createProgram([...places.map(({ path }) => path), ...readers], options)
const checker = program.getTypeChecker()

const builder = new SchemaBuilder(checker)
const records = places.map(({ name, path, declaration }) => ({
  name,
  symbol: findDeclared(program, path, declaration),
}))
for (const { name, symbol } of records) builder.add(name, toType(checker, symbol))
const symbols = records.map(({ symbol }) => symbol)

const problems = [
  ...checkReleases(builder.schema),
  ...readers.flatMap((path) =>
    listUntypedReads(checker, program.getSourceFile(path)!, symbols).map(
      (line) => `${path}:${line}: cast this JSON to a type in RECORDS, or add the file to OTHER_JSON`,
    ),
  ),
  ...OTHER_JSON.filter((pattern) => !listSources(pattern).some(isReader)).map(
    (pattern) => `OTHER_JSON: ${pattern} parses no JSON`,
  ),
]
const text = HEADER + formatSchema(builder.schema)
if (!process.argv.includes('--check')) writeFileSync(FILE, text)
else if (readFileSync(FILE, 'utf8') !== text) problems.push('proto/records.txt is out of date: run "npm run generate"')
if (problems.length > 0) {
  console.error(`${problems.join('\n')}\nSee docs/design/records.md.`)
  process.exitCode = 1
}
