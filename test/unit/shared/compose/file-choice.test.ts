/** Which Compose files a deployment reads if it names none. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ReleaseSource } from '../../../../src/shared/api-types/releases.ts'
import { chooseComposeFiles, chooseWithoutStack } from '../../../../src/shared/compose/file-choice.ts'
import { findComposeFiles } from '../../../../src/shared/compose/find.ts'
import { loadComposeFiles, type ComposeLoadOptions } from '../../../../src/shared/compose/load.ts'
import { toRelease } from '../../../../src/shared/compose/release.ts'
import { NOTHING_RUNS } from '../../../../src/shared/compose/running.ts'
import { listNamedSources } from '../../../../src/shared/compose/sources.ts'

type Files = Readonly<Record<string, string>>

const WEB = 'services: { web: { image: web } }'
const REPOSITORY = { top: '/repo', excludes: '', listSubmodules: () => [] }

function toOptions(files: Files, workingDir = '/repo'): ComposeLoadOptions {
  const all = new Map(Object.entries(files).map(([name, text]) => [`/repo/${name}`, Buffer.from(text)]))
  return { directory: { workingDir, home: '/home/ann', read: (path) => all.get(path) }, environment: {}, stdin: WEB }
}

const withNames = (...names: readonly string[]): Files => Object.fromEntries(names.map((name) => [name, WEB]))

/** Returns what the cluster records of a deployment with these files. */
function deploy(named: readonly string[], files = withNames(...named)): readonly ReleaseSource[] {
  const file = loadComposeFiles(named, toOptions(files))
  return toRelease(file, { stack: 'shop', running: NOTHING_RUNS, findRepository: () => REPOSITORY }).request.Sources
}

function choose(sources: readonly ReleaseSource[] | undefined, options: ComposeLoadOptions) {
  const choice = chooseComposeFiles(options, {
    sources,
    findTop: () => '/repo',
    formatCommand: (flags) => flags.join(' '),
  })
  return { ...findComposeFiles({ ...options, ...choice.options }), unusual: choice.unusual }
}

const BOTH = ['compose.yaml', 'compose.override.yaml']

test('a new stack is offered the files of Docker Compose, or only the first', () => {
  const commands = /\n {2}-c compose\.yaml -c (compose\.override|live)\.yaml\n {2}-c compose\.yaml$/
  const listing = { ...withNames('compose.yaml'), '.env': 'COMPOSE_FILE=compose.yaml:live.yaml' }
  const stackVariables = { COMPOSE_FILE: 'compose.yaml:live.yaml' }
  assert.throws(() => choose(undefined, toOptions(withNames(...BOTH))), commands)
  assert.throws(() => choose([], toOptions(listing)), commands)
  assert.throws(() => choose([], { ...toOptions(withNames('compose.yaml')), stackVariables }), commands)
})

test('a new stack is not stopped if Docker Compose would read only one file too', () => {
  const files = { ...withNames(...BOTH), '.env': 'COMPOSE_FILE=./compose.yaml' }
  assert.deepEqual(choose(undefined, toOptions(files)), { files: ['compose.yaml'], notes: [], unusual: [] })
})

test('without a stack, the COMPOSE_FILE of .env applies, and an override file is only mentioned', () => {
  const listing = { '.env': 'COMPOSE_FILE=base.yaml:live.yaml' }
  for (const others of [{}, withNames(...BOTH)])
    assert.deepEqual(chooseWithoutStack(toOptions({ ...listing, ...others })), {
      files: ['base.yaml', 'live.yaml'],
      notes: ['using base.yaml and live.yaml, as COMPOSE_FILE says'],
    })
  assert.equal(chooseWithoutStack({ ...toOptions(listing), environment: { COMPOSE_FILE: 'other.yaml' } }), undefined)
  assert.deepEqual(chooseWithoutStack(toOptions(withNames(...BOTH))), {
    files: ['compose.yaml'],
    notes: ['compose.override.yaml is left out; name the files with -f'],
  })
})

test("the shell's COMPOSE_FILE names files as the flag does", () => {
  const options = { ...toOptions(withNames(...BOTH)), environment: { COMPOSE_FILE: 'compose.yaml' } }
  assert.deepEqual(choose(deploy(BOTH), options).files, ['compose.yaml'])
})

test('an override file that the running release lacks is left out, and named', () => {
  assert.deepEqual(choose(deploy(['compose.yaml']), toOptions(withNames(...BOTH))).notes, [
    'using compose.yaml, as the running release does, and not compose.override.yaml',
  ])
})

test("the running release's files are found from a subdirectory, and only unusual names need git", () => {
  const named = [...BOTH, 'deploy/live.yaml']
  const { files, unusual } = choose(deploy(named), toOptions(withNames(...named), '/repo/src'))
  assert.deepEqual(files, ['../compose.yaml', '../compose.override.yaml', '../deploy/live.yaml'])
  assert.deepEqual(unusual, ['/repo/deploy/live.yaml'])
})

test('the default file may get another default name', () => {
  assert.deepEqual(choose(deploy(['docker-compose.yml']), toOptions(withNames('compose.yaml'))).files, ['compose.yaml'])
})

for (const [what, sources, refusal] of [
  ['a missing override file', deploy(BOTH), /compose\.override\.yaml, which is missing here/],
  ['a missing subdirectory', deploy(['deploy/compose.yaml']), /deploy\/compose\.yaml, which is missing here/],
  ['standard input', deploy(['-'], {}), /standard input/],
  ['a file outside the repository', [{ Name: '../home/ann/compose.yaml', Text: '' }], /git does not track/],
] as const)
  test(`a deployment stops if the running release has used ${what}`, () => {
    assert.throws(() => choose(sources, toOptions(withNames('compose.yaml'))), refusal)
  })

test('a recorded path does not lead to another project of the repository', () => {
  const options = toOptions(withNames('shop/compose.yaml', 'bank/compose.yaml'), '/repo/shop')
  assert.deepEqual(choose(deploy(['bank/compose.yaml']), options).files, ['compose.yaml'])
})

test('included and extended files do not count as named, also in a record without paths', () => {
  const files = {
    'compose.yaml': 'include: [./db/live.yaml]\nservices: { web: { extends: { file: base.yaml, service: web } } }',
    'live.yaml': 'services: { web: { ports: !override [80] } }',
    'db/live.yaml': 'services: { db: { image: db } }',
    'base.yaml': WEB,
  }
  const sources = deploy(['compose.yaml', 'live.yaml'], files)
  assert.equal(sources.length, 4)
  for (const record of [sources, sources.map(({ Name, Text }) => ({ Name, Text }))])
    assert.deepEqual(
      listNamedSources(record).map(({ Name }) => Name),
      ['compose.yaml', 'live.yaml'],
    )
})

test('a missing --env-file is an error, although the cluster keeps its lines', () => {
  const read = (path: string) =>
    path === '/app/compose.yaml' ? Buffer.from('services: { web: { image: "app:${TAG}" } }') : undefined
  const kept = { Name: 'prod.env', State: 'local', Lines: [{ Name: 'TAG', Template: '3' }] } as const
  const options: ComposeLoadOptions = {
    directory: { workingDir: '/app', home: '/root', read },
    environment: {},
    envFiles: ['prod.env'],
    keptEnvFiles: { Defaults: [kept], EnvFiles: [] },
  }
  assert.throws(() => loadComposeFiles(['compose.yaml'], options), /prod\.env/)
  const { project } = loadComposeFiles(['compose.yaml'], { ...options, mayLackEnvFiles: true })
  assert.equal(project.services.get('web')?.image, 'app:3')
})
