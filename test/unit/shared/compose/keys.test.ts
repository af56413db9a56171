/**
 * No key of a Compose file is dropped silently. The test sets each key of the schema to several values, and compares
 * the releases. An error does not count as an effect, because it may only mean that the test's value makes no sense.
 */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { EssaimError } from '../../../../src/shared/base/errors.ts'
import { formatPlace, type Path } from '../../../../src/shared/compose/interpolate.ts'
import { loadComposeFiles } from '../../../../src/shared/compose/load.ts'
import { toRelease } from '../../../../src/shared/compose/release.ts'
import { NOTHING_RUNS } from '../../../../src/shared/compose/running.ts'
import { CONTAINER_KEYS, FILE_KEYS } from '../../../../src/shared/compose/schema.ts'
import { isRecord, type ComposeShape } from '../../../../src/shared/compose/shapes.ts'
import { withPatch } from '../../../../src/shared/compose/spec-patch.ts'

/** Keys that the cluster refuses, with all keys below them. Some accept the value that a cluster has anyway. */
const REFUSED = [
  ...under('services', 'blkio_config cgroup cgroup_parent cgroupns_mode cpu_quota cpuset device_cgroup_rules'),
  ...under('services', 'external_links mac_address models post_start pre_stop provider runtime storage_opt'),
  ...under('services', 'use_api_socket uts volume_driver volumes_from volumes.volume.labels pre_start.per_replica'),
  ...under('services.build', 'entitlements no_cache_filter privileged ssh'),
  ...under('services.networks', 'ipv4_address ipv6_address link_local_ips mac_address'),
  ...under('services.deploy.resources', 'limits.devices limits.generic_resources reservations.pids'),
  ...under('jobs.triggers.schedule', 'concurrency missed_fires'),
  'networks.enable_ipv4',
]

function under(section: string, keys: string): readonly string[] {
  return keys.split(' ').map((key) => `${section}.${key}`)
}

/** The values to try for each type. The project has objects, files and variables with the names `a` and `b`. */
const VALUES_BY_TYPE: Readonly<Partial<Record<ComposeShape['is'], readonly unknown[]>>> = {
  text: ['a', 'b', '7s'],
  scalar: ['7'],
  number: [7, 6],
  bool: [true, false],
  any: [{ a: 'a' }],
}

/** The values to try for keys that accept none of those. */
const VALUES_BY_KEY: Readonly<Record<string, readonly unknown[]>> = {
  include: ['a.yaml'],
  'include.path': ['a.yaml', 'empty.yaml'],
  'jobs.triggers.schedule.concurrency': ['queue'],
  'jobs.triggers.schedule.missed_fires': ['skip'],
  'services.build.additional_contexts': ['docker-image://b'],
  'services.build.network': ['none'],
  'services.depends_on.condition': ['service_healthy'],
  'services.deploy.mode': ['global'],
  'services.env_file.format': ['raw'],
  'services.extends.file': ['b.yaml'],
  'services.gpus': ['all'],
  'services.network_mode': ['host'],
  'services.platform': ['linux/arm64'],
  'services.pull_policy': ['always'],
  'services.restart': ['always'],
  'services.userns_mode': ['host'],
  'services.volumes': ['/a'],
  'services.volumes.bind.recursive': ['disabled'],
  'services.volumes.target': ['/a', '/b'],
  'services.volumes.type': ['image'],
}

const web = (keys: object): object => ({ services: { web: { image: 'web', ...keys } } })

/** What else the project needs, so that a key or a section can have an effect. The last matching entry applies. */
const CONTEXTS: Readonly<Record<string, object>> = {
  name: { services: { base: { build: '.' }, web: { image: 'a-base' } } },
  include: { include: [{ path: 'a.yaml' }] },
  jobs: { jobs: { web: { image: 'web', triggers: { schedule: [{ cron: '@daily' }] } } }, services: { web: null } },
  networks: web({ networks: ['a'] }),
  volumes: web({ volumes: ['a:/a'] }),
  secrets: web({ secrets: ['a'] }),
  configs: web({ configs: ['a'] }),
  'services.build': web({ build: {} }),
  'services.build.secrets': web({ build: { secrets: [{ source: 'a' }] } }),
  'services.configs': web({ configs: [{ source: 'a' }] }),
  'services.env_file': web({ env_file: [{ path: 'a' }] }),
  'services.env_file.required': web({ env_file: [{ path: 'missing' }] }),
  'services.expose': web({ labels: { 'traefik.http.routers.web.rule': 'Host(`a`)' } }),
  'services.extends': web({ extends: { service: 'a' } }),
  'services.ports': web({ ports: [{ target: 80 }] }),
  'services.secrets': web({ secrets: [{ source: 'a' }] }),
  'services.volumes': web({ volumes: [{ source: 'a', target: '/a' }] }),
  'services.volumes.bind': web({ volumes: [{ type: 'bind', source: '/a', target: '/a' }] }),
  'services.volumes.image': web({ volumes: [{ type: 'image', source: 'a', target: '/a' }] }),
  'services.volumes.tmpfs': web({ volumes: [{ type: 'tmpfs', target: '/a' }] }),
}

const PROJECT = {
  services: { web: { image: 'web' }, a: { image: 'a', user: 'a' }, b: { image: 'b' } },
  networks: { a: {} },
  volumes: { a: {} },
  secrets: { a: { file: 'a' }, b: { file: 'b' } },
  configs: { a: { file: 'a' }, b: { file: 'b' } },
}

const FILES: Readonly<Record<string, string>> = {
  '/shop/a': 'NAME="a"',
  '/shop/b': 'NAME="b"',
  '/shop/a/.env': 'NAME=inner',
  '/shop/Dockerfile': 'FROM a',
  '/shop/a.yaml': 'services: { included: { image: "a${NAME}" } }',
  '/shop/b.yaml': 'services: { a: { image: a, user: other } }',
  '/shop/empty.yaml': 'services: {}',
}

/** One place at which a key can be written. A key with a short and a long form has several. */
interface Setting {
  /** Without names and positions, such as `services.ports.target`. */
  readonly key: string
  readonly path: Path
  readonly values: readonly unknown[]
}

function listSettings(shape: ComposeShape, key: string, path: Path): readonly Setting[] {
  switch (shape.is) {
    case 'either':
      return shape.of.flatMap((form) => listSettings(form, key, path))
    case 'object':
      return Object.entries(shape.keys).flatMap(([name, inner]) =>
        listSettings(inner, key === '' ? name : `${key}.${name}`, [...path, name]),
      )
    case 'list':
      return listSettings(shape.of, key, [...path, 0])
    case 'map':
      return listSettings(shape.of, key, [...path, key === 'services' || key === 'jobs' ? 'web' : 'a'])
    case 'nothing':
      return []
    default:
      return [{ key, path, values: VALUES_BY_KEY[key] ?? VALUES_BY_TYPE[shape.is]! }]
  }
}

const isWithin = (key: string, section: string): boolean => `${key}.`.startsWith(`${section}.`)

function withValue(parent: unknown, [step, ...rest]: Path, value: unknown): unknown {
  if (step === undefined) return value
  if (step === 0) return [withValue(Array.isArray(parent) ? parent[0] : undefined, rest, value)]
  const fields = isRecord(parent) ? parent : {}
  return { ...fields, [step]: withValue(fields[step], rest, value) }
}

/** Either the request with its warnings as JSON, or the error. */
interface Outcome {
  readonly release?: string
  readonly error?: string
}

/** Neighbouring keys are compared with the same project. */
const outcomes = new Map<string, Outcome>()

function convertWith({ key, path }: Setting, value: unknown): Outcome {
  const context = Object.entries(CONTEXTS).findLast(([section]) => isWithin(key, section))?.[1] ?? {}
  const text = JSON.stringify(withValue(withPatch(PROJECT, context), path, value))
  if (!outcomes.has(text)) outcomes.set(text, convert(text))
  return outcomes.get(text)!
}

function convert(text: string): Outcome {
  const files = new Map(Object.entries({ ...FILES, '/shop/compose.yaml': text }))
  const directory = {
    workingDir: '/shop',
    home: '/home/me',
    read: (path: string) => (files.has(path) ? Buffer.from(files.get(path)!) : undefined),
    inspect: (path: string) => (path === '/shop' ? ({ kind: 'directory', names: [] } as const) : undefined),
  }
  try {
    const file = loadComposeFiles([], { directory, environment: { a: 'from the shell' } })
    const { request, warnings, checks } = toRelease(file, { stack: 'shop', running: NOTHING_RUNS })
    // These two fields repeat the file's text.
    return { release: JSON.stringify([{ ...request, Sources: [], Variables: undefined }, warnings, checks]) }
  } catch (error) {
    if (error instanceof EssaimError) return { error: error.message }
    throw error
  }
}

/** Returns whether the key's value changes the release or its warnings. The section around the key stays the same. */
function hasEffect(setting: Setting): boolean {
  const pathOfKey = setting.path.slice(0, setting.path.findLastIndex((step) => step !== 0 && step !== 'a') + 1)
  const without = convertWith({ ...setting, path: pathOfKey }, undefined)
  // A warning about a section, such as `build.ulimits`, covers the keys in it.
  const ignoredSection = /(\S+): has no effect in a cluster/.exec(without.release ?? '')?.[1]
  if (ignoredSection !== undefined && isWithin(formatPlace(setting.path), ignoredSection)) return true
  const releases = new Set(without.release === undefined ? [] : [without.release])
  return setting.values.some((value) => {
    const { release } = convertWith(setting, value)
    if (release === undefined) return false
    // `required: false` has an effect if it makes a refused project valid.
    return (typeof value === 'boolean' && without.error !== undefined) || releases.add(release).size > 1
  })
}

/** Returns the keys in the first column of the reference's table, whose second column gives the reason. */
function readNeedlessKeys(): readonly string[] {
  const reference = readFileSync(new URL('../../../../docs/reference/compose.md', import.meta.url), 'utf8')
  const section = reference.split('\n## ').find((each) => each.startsWith('Keys that a cluster does not need')) ?? ''
  const cells = [...section.matchAll(/^\| (`.*?`) \| \S.* \|$/gm)].map((row) => row[1]!)
  return cells.flatMap((cell) => cell.replaceAll(/`|\.\*/g, '').split(', '))
}

/** Jobs and steps become services, so the keys that they share with services are tried only there. */
function isShared({ key }: Setting): boolean {
  const inner = /^(?:jobs|services\.pre_start)\.(.*)/.exec(key)?.[1]
  return inner !== undefined && ALL_SETTINGS.some((other) => other.key === `services.${inner}`)
}

const ALL_SETTINGS = listSettings({ is: 'object', keys: FILE_KEYS }, '', [])
const SETTINGS = ALL_SETTINGS.filter((setting) => !isShared(setting))

test('each accepted key changes the release, gets a warning, or has a reason in docs/reference/compose.md', () => {
  const accepted = SETTINGS.filter(({ key }) => !REFUSED.some((section) => isWithin(key, section)))
  const formsByKey = Map.groupBy(accepted, ({ key }) => key)
  const silent = [...formsByKey].filter(([, forms]) => !forms.some(hasEffect)).map(([key]) => key)
  assert.deepEqual(silent.toSorted(), readNeedlessKeys().toSorted())
})

test('a step of pre_start uses or refuses each container key that a service uses', () => {
  const toStepSetting = (setting: Setting): Setting => ({
    ...setting,
    path: setting.path.toSpliced(2, 0, 'pre_start', 0),
  })
  const used = Object.keys(CONTAINER_KEYS).filter((name) => !REFUSED.includes(`services.${name}`))
  const silent = used.filter((name) => {
    const forms = SETTINGS.filter(({ key }) => isWithin(key, `services.${name}`))
    // The step gets no context, from which it would inherit the same value.
    return !forms.some((form) => hasEffect(toStepSetting({ ...form, key: 'services.pre_start' })))
  })
  // jobs.test.ts shows that this one is refused.
  assert.deepEqual(silent, ['network_mode'])
})

test('each refused key is named in its error, with the file and line', () => {
  for (const refused of REFUSED) {
    const setting = SETTINGS.find(({ key }) => isWithin(key, refused))
    assert.ok(setting, `the schema has no key ${refused}`)
    const expected = new RegExp(`compose\\.yaml:1: \\S+\\.${refused.split('.').at(-1)!}: `)
    const isRefused = setting.values.some((value) => expected.test(convertWith(setting, value).error ?? ''))
    assert.ok(isRefused, `${refused} is not refused`)
  }
})
