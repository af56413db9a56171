/** No key of a Compose file is dropped without a word. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { EssaimError } from '../../../../src/shared/base/errors.ts'
import { loadComposeFiles } from '../../../../src/shared/compose/load.ts'
import { toRelease } from '../../../../src/shared/compose/release.ts'
import { NOTHING_RUNS } from '../../../../src/shared/compose/running.ts'
import { FILE_KEYS } from '../../../../src/shared/compose/schema.ts'
import type { ComposeShape } from '../../../../src/shared/compose/shapes.ts'

/** Uses one object of each kind, under the name `x`. */
const PROJECT = {
  services: {
    x: {
      build: { context: '.', dockerfile_inline: 'FROM base' },
      networks: { x: {} },
      ports: [{ target: 80 }],
      volumes: [{ type: 'volume', source: 'x', target: '/x' }],
      secrets: [{ source: 'x' }],
      configs: [{ source: 'x' }],
      pre_start: [{ command: 'x' }],
    },
  },
  networks: { x: {} },
  volumes: { x: {} },
  secrets: { x: { content: 'x' } },
  configs: { x: { content: 'x' } },
}

const NEEDLESS = [
  ...['version', 'name', 'services.expose', 'services.attach', 'services.develop', 'services.ports.app_protocol'],
  // The project builds its image, has the content of its files, and uses no model and no cluster volume.
  ...['services.image', 'services.pull_policy', 'models', 'services.volumes.cluster'],
  ...['secrets.file', 'secrets.environment', 'configs.file', 'configs.environment'],
]

const SAMPLES: Readonly<Partial<Record<ComposeShape['is'], readonly unknown[]>>> = {
  text: ['y'],
  scalar: ['7'],
  number: [7],
  bool: [true, false],
  any: [{ y: 'y' }],
}

type Path = readonly (string | number)[]

function listSettings(shape: ComposeShape, path: Path): readonly (readonly [Path, unknown])[] {
  if (shape.is === 'either') return shape.of.flatMap((each) => listSettings(each, path))
  if (shape.is === 'object')
    return Object.entries(shape.keys).flatMap(([key, each]) => listSettings(each, [...path, key]))
  if (shape.is === 'list' || shape.is === 'map') return listSettings(shape.of, [...path, shape.is === 'list' ? 0 : 'x'])
  return (SAMPLES[shape.is] ?? []).map((value) => [path, value])
}

function withValue(tree: unknown, [key, ...rest]: Path, value: unknown): unknown {
  if (key === undefined) return value
  if (key === 0) return [withValue(Array.isArray(tree) ? tree[0] : undefined, rest, value)]
  const map = (Array.isArray(tree) || typeof tree !== 'object' ? {} : { ...tree }) as Record<string, unknown>
  return { ...map, [key]: withValue(map[key], rest, value) }
}

/** Returns the request with its warnings, or the refusal. */
function convert(project: unknown): string {
  const directory = {
    workingDir: '/shop',
    home: '/home/me',
    read: (path: string) => (path === '/shop/compose.yaml' ? Buffer.from(JSON.stringify(project)) : undefined),
    inspect: (path: string) => (path === '/shop' ? ({ kind: 'directory', names: [] } as const) : undefined),
  }
  try {
    const file = loadComposeFiles([], { directory, environment: {} })
    const { request, warnings, checks } = toRelease(file, { stack: 'shop', running: NOTHING_RUNS })
    return JSON.stringify([{ ...request, Sources: [], Variables: undefined }, warnings, checks])
  } catch (error) {
    if (error instanceof EssaimError) return error.message
    throw error
  }
}

test('each key changes the release, is refused, or gets a warning, unless a cluster does not need it', () => {
  const plain = convert(PROJECT)
  assert.match(plain, /^\[/)
  const settings = listSettings({ is: 'object', keys: FILE_KEYS }, [])
  const byKey = Map.groupBy(settings, ([path]) => path.filter((part) => part !== 0 && part !== 'x').join('.'))
  const silent = [...byKey].filter(([, all]) =>
    all.every(([path, value]) => convert(withValue(PROJECT, path, value)) === plain),
  )
  assert.deepEqual(silent.map(([key]) => key).sort(), NEEDLESS.toSorted())
})
