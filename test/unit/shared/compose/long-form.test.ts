/** The output of `stack config` omits empty values, but must mean the same as the file that it came from. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { isDeepStrictEqual } from 'node:util'
import { EssaimError } from '../../../../src/shared/base/errors.ts'
import { loadComposeFiles, type ComposeFile } from '../../../../src/shared/compose/load.ts'
import { formatLongForm } from '../../../../src/shared/compose/long-form.ts'
import { toRelease } from '../../../../src/shared/compose/release.ts'
import { NOTHING_RUNS } from '../../../../src/shared/compose/running.ts'
import { FILE_KEYS } from '../../../../src/shared/compose/schema.ts'
import { isRecord, type ComposeShape } from '../../../../src/shared/compose/shapes.ts'

/** The other keys that an entry of these lists needs. */
const ENTRIES: Readonly<Record<string, object>> = {
  ports: { target: 80, published: 8080 },
  volumes: { type: 'volume', source: 'web', target: '/data' },
  secrets: { source: 'web' },
  configs: { source: 'web' },
}

/** Returns values of the shape that have one empty value, at any depth. The key of each map is `web`. */
function listWithEmptyValue(shape: ComposeShape, key = ''): readonly unknown[] {
  switch (shape.is) {
    case 'number':
    case 'scalar':
      return [0]
    case 'bool':
      return [false]
    case 'either':
      return shape.of.flatMap((each) => listWithEmptyValue(each, key))
    case 'list': {
      const entries = listWithEmptyValue(shape.of).map((entry) =>
        isRecord(entry) ? { ...ENTRIES[key], ...entry } : entry,
      )
      return [[], ...entries.map((entry) => [entry])]
    }
    case 'map':
      return [{}, ...listWithEmptyValue(shape.of).map((value) => ({ web: value }))]
    case 'object':
      return Object.entries(shape.keys).flatMap(([name, each]) =>
        listWithEmptyValue(each, name).map((value) => ({ [name]: value })),
      )
    case 'text':
    case 'nothing':
    case 'any':
      return []
  }
}

function load(text: string): ComposeFile {
  const directory = { workingDir: '/shop', home: '/home/me', read: () => undefined }
  return loadComposeFiles(['-'], { directory, environment: {}, stdin: text })
}

/** As in Docker's API, an empty value in a request means the same as none. */
function withoutEmptyValues(value: unknown): unknown {
  if (value === 0 || value === false) return undefined
  if (typeof value !== 'object' || value === null) return value
  const entries = Object.entries(value)
    .map(([key, each]) => [key, withoutEmptyValues(each)] as const)
    .filter(([, each]) => each !== undefined)
  return entries.length === 0 ? undefined : Object.fromEntries(entries)
}

/** Returns undefined if the file is refused. */
function convert(text: string): unknown {
  try {
    const { request } = toRelease(load(text), { stack: 'shop', running: NOTHING_RUNS })
    return withoutEmptyValues({ ...request, Sources: [], Variables: undefined })
  } catch (error) {
    if (error instanceof EssaimError) return undefined
    throw error
  }
}

test('the long form keeps each empty value of a service that changes the release', () => {
  const resources = { volumes: { web: {} }, secrets: { web: { external: true } }, configs: { web: { external: true } } }
  const generated = listWithEmptyValue(FILE_KEYS.services).map((services) => (services as { web?: object }).web)
  const changed: unknown[] = []
  let compared = 0
  for (const keys of [...generated, { entrypoint: '' }]) {
    const text = JSON.stringify({ ...resources, services: { web: { image: 'app', command: 'serve', ...keys } } })
    const expected = convert(text)
    if (expected === undefined) continue
    compared += 1
    if (!isDeepStrictEqual(convert(formatLongForm(load(text))), expected)) changed.push(keys)
  }
  assert.deepEqual(changed, [])
  assert.ok(compared > generated.length / 3, `only ${compared} of ${generated.length} files were accepted`)
})
