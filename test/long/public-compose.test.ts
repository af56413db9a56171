/**
 * Checks the Compose loader against the work of others, which is not in this repository: directories of public
 * projects, and the schema of the specification. docs/design/testing.md has the command.
 */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { basename } from 'node:path'
import { test } from 'node:test'
import { FILE_KEYS } from '../../src/shared/compose/schema.ts'
import type { ComposeShape } from '../../src/shared/compose/shapes.ts'
import { assertSameAsCompose, composeIsMissing } from '../kit/docker-compose.ts'
import { convertProject, listProjects } from '../kit/public-projects.ts'

const DIRECTORIES = process.env['ESSAIM_TEST_PROJECTS']?.split(':') ?? []
const SCHEMA = process.env['ESSAIM_TEST_COMPOSE_SCHEMA']
const noProjects = DIRECTORIES.length === 0 && 'no public Compose projects are named'

test(
  'nine of ten public projects are accepted, as they are or with the edits that the refusal names',
  { skip: noProjects },
  (t) => {
    for (const directory of DIRECTORIES) {
      const verdicts = listProjects(directory).map((project) => ({
        name: basename(project.directory),
        ...convertProject(project),
      }))
      const accepted = verdicts.filter(({ release }) => release !== undefined)
      const unchanged = accepted.filter(({ refusals }) => refusals.length === 0)
      t.diagnostic(
        `${directory}: ${accepted.length} of ${verdicts.length} accepted, ${unchanged.length} of them unchanged`,
      )
      for (const { name, release, refusals } of verdicts) {
        if (release === undefined) t.diagnostic(`${name}: ${refusals.join('; ')}`)
        for (const refusal of refusals) assert.match(refusal, /\.ya?ml:\d+/, name)
      }
      assert.ok(verdicts.length > 0 && accepted.length >= 0.9 * verdicts.length, directory)
    }
  },
)

test('public projects mean the same as to Docker Compose', { skip: noProjects || composeIsMissing }, (t) => {
  const projects = DIRECTORIES.flatMap(listProjects).filter((project) => {
    const { release, refusals } = convertProject(project)
    // Compose prints the paths of a project as absolute ones, which mean directories of the node.
    const hasPaths =
      release?.uploads.some(({ kind }) => kind !== 'context') || release?.warnings.join().includes('become volumes')
    return refusals.length === 0 && !hasPaths
  })
  const different: string[] = []
  let compared = 0
  for (const { directory, file, variables } of projects) {
    try {
      if (assertSameAsCompose({ directory, files: [file], variables })) compared += 1
    } catch (error) {
      different.push(`${directory}: ${String(error)}`)
    }
  }
  t.diagnostic(`${compared} of ${projects.length} are the same`)
  assert.ok(different.length === 0, different.join('\n'))
  assert.ok(compared > projects.length / 2)
})

interface Schema {
  readonly $ref?: string
  readonly $defs?: Readonly<Record<string, Schema>>
  readonly definitions?: Readonly<Record<string, Schema>>
  readonly type?: string | readonly string[]
  readonly allOf?: readonly Schema[]
  readonly oneOf?: readonly Schema[]
  readonly items?: Schema
  readonly properties?: Readonly<Record<string, Schema>>
  readonly patternProperties?: Readonly<Record<string, Schema>>
}

/** The shapes that accept each type of JSON. Numbers and booleans accept the strings that variables give. */
const SHAPES: Readonly<Record<string, readonly ComposeShape['is'][]>> = {
  string: ['text', 'scalar', 'number', 'bool'],
  number: ['number', 'scalar'],
  integer: ['number', 'scalar'],
  boolean: ['bool', 'scalar'],
  array: ['list'],
  object: ['object', 'map'],
}

const choicesOf = (shape: ComposeShape): readonly ComposeShape[] =>
  shape.is === 'either' ? shape.of.flatMap(choicesOf) : [shape]

/** Returns the keys and types that the schema allows and the shape does not. */
function listGaps(root: Schema, schema: Schema, shape: ComposeShape | undefined, place: string): readonly string[] {
  if (shape === undefined) return [place]
  if (shape.is === 'any') return []
  const { allOf, ...own } = schema
  if (allOf !== undefined)
    return [...allOf, { type: 'object', ...own }].flatMap((each) => listGaps(root, each, shape, place))
  const others = schema.$ref ? [(root.$defs ?? root.definitions)![basename(schema.$ref)]!] : schema.oneOf
  if (others !== undefined) return others.flatMap((each) => listGaps(root, each, shape, place))
  return [schema.type ?? []].flat().flatMap((type) => {
    const found = choicesOf(shape).find(({ is }) => SHAPES[type]?.includes(is))
    if (found === undefined) return type === 'null' ? [] : [`${place}: ${type}`]
    if (found.is === 'list') return listGaps(root, schema.items ?? {}, found.of, `${place}[]`)
    if (type !== 'object') return []
    const named = Object.entries(schema.patternProperties ?? {}).filter(([pattern]) => pattern !== '^x-')
    return [...Object.entries(schema.properties ?? {}), ...named].flatMap(([key, each]) => {
      const inner = found.is === 'map' ? found.of : found.is === 'object' ? found.keys[key] : undefined
      return listGaps(root, each, inner, `${place}.${key}`)
    })
  })
}

test(
  'the loader knows every key and type of the specification',
  { skip: !SCHEMA && 'no schema of the Compose specification is named' },
  () => {
    const root = JSON.parse(readFileSync(SCHEMA!, 'utf8')) as Schema
    assert.deepEqual(listGaps(root, root, { is: 'object', keys: FILE_KEYS }, ''), [])
    assert.ok(listGaps(root, root, { is: 'object', keys: {} }, '').includes('.services'))
  },
)
