/** Shows that the check of stored records (scripts/records) notices what it should, on small sources. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import ts from 'typescript'
import {
  findBreaks,
  formatSchema,
  parseSchema,
  SchemaBuilder,
  type RecordSchema,
} from '../../../scripts/records/schema.ts'
import { findDeclared, listUntypedReads, toType } from '../../../scripts/records/sources.ts'

const LIBRARY = 'interface Array<T> { length: number }; interface ReadonlyArray<T> { length: number }'
const RELEASED = `
  type Id = string & { readonly brand: 'id' }
  interface Directory { path: string; mode?: 'ro' | 'rw' }
  type Cause = { code: 'exited' | 'killed'; status: number } | { code: 'other'; status: number; inner?: Cause }
  interface Stored { id: Id; folders: readonly Directory[]; byName: { [name: string]: [Directory, boolean] }; cause: Cause }`

function compile(source: string) {
  const readFile = (name: string): string => (name === '/record.ts' ? `${source}\nexport {}` : LIBRARY)
  const host = {
    ...ts.createCompilerHost({}),
    getSourceFile: (name: string) => ts.createSourceFile(name, readFile(name), ts.ScriptTarget.Latest),
  }
  const program = ts.createProgram(['/record.ts', '/library.d.ts'], { strict: true, noLib: true, types: [] }, host)
  return { program, checker: program.getTypeChecker(), record: findDeclared(program, '/record.ts', 'Stored') }
}

function toSchema(source: string): RecordSchema {
  const { checker, record } = compile(source)
  const builder = new SchemaBuilder(checker)
  builder.add('stored', toType(checker, record))
  return parseSchema(formatSchema(builder.schema))
}

const CHANGES: readonly (readonly [what: string, find: string, put: string, breaks: readonly string[]])[] = [
  ['renaming a type', 'Directory', 'Folder', []],
  ['a new optional field', 'id: Id;', 'id: Id; size?: number;', []],
  ['a new value', "'ro' |", "'none' | 'ro' |", []],
  ['a new variant', 'type Cause =', "type Cause = { code: 'lost'; node: string } |", []],
  ['splitting a variant', "'exited' | 'killed'", "'exited'; status: number } | { code: 'killed'", []],
  ['a new required field', 'id: Id;', 'id: Id; size: number;', ['stored.size is now required']],
  ['renaming a field', 'folders', 'directories', ['stored.folders is gone', 'stored.directories is now required']],
  [
    'renaming an optional field',
    'mode?',
    'access?',
    ['stored.byName{}[0].mode is gone', 'stored.folders[].mode is gone'],
  ],
  [
    'renaming a value',
    "'ro'",
    "'read-only'",
    ['stored.byName{}[0].mode can no longer be "ro"', 'stored.folders[].mode can no longer be "ro"'],
  ],
  ['renaming a variant', "'killed'", "'stopped'", ['stored.cause(code=killed) is gone']],
  [
    'renaming a field of one variant',
    'status: number; inner',
    'exit?: number; inner',
    ['stored.cause(code=other).status is gone'],
  ],
  ['requiring an optional field', 'inner?', 'inner', ['stored.cause(code=other).inner is now required']],
  ['another type', 'Id = string', 'Id = number', ['stored.id can no longer be string']],
]

for (const [what, find, put, breaks] of CHANGES)
  test(`${what} ${breaks.length > 0 ? 'breaks' : 'keeps'} the format of a record`, () => {
    assert.ok(RELEASED.includes(find))
    assert.deepEqual(findBreaks(toSchema(RELEASED), toSchema(RELEASED.replaceAll(find, put))), breaks)
  })

test('a record that is no longer listed is gone', () => {
  assert.deepEqual(findBreaks(toSchema(RELEASED), new Map()), ['stored is gone'])
})

test('a type that JSON cannot hold has no schema', () => {
  assert.throws(
    () => toSchema('interface Stored { names: { has(name: string): boolean } }'),
    /stored.names.has is not JSON/,
  )
  assert.throws(() => toSchema('interface Stored { other: Missing }'), /stored.other is not JSON/)
})

test('JSON that is not cast to a record is reported with its line', () => {
  const { program, checker, record } = compile(`interface Stored { id: string }; interface Other { id: string }
    JSON.parse(text) as Stored
    parseCheckedJson(text) as readonly Stored[] | null
    JSON.parse(text) as Other
    const value: unknown = parseCheckedJson(text)
    lines.map(JSON.parse) as Stored[]`)
  assert.deepEqual(listUntypedReads(checker, program.getSourceFile('/record.ts')!, [record]), [4, 5, 6])
})
