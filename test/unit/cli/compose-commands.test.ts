import assert from 'node:assert/strict'
import { test } from 'node:test'
import loadCompose from '../../../src/cli/commands/compose.ts'
import { toReplicas } from '../../../src/cli/compose/replicas.ts'
import { locate, readCommandLine, type Reading } from '../../../src/cli/flags/locate.ts'
import { formatRepetition } from '../../../src/cli/stack/consent.ts'
import type { ServiceObject, TaskObject } from '../../../src/cli/swarm-types.ts'
import type { SearchOptions } from '../../../src/shared/compose/find.ts'
import { loadComposeFiles } from '../../../src/shared/compose/load.ts'
import { findProjectName } from '../../../src/shared/compose/project-name.ts'

const specs = await loadCompose([])
const read = (line: string): Reading => readCommandLine('essaim', locate('essaim', specs, line.split(' '))!)

test('-f names a file before the command, and follows the log after it', () => {
  assert.partialDeepStrictEqual(read('compose -f a.yaml --file=b.yaml -p logs logs -f web'), {
    options: { file: ['a.yaml', 'b.yaml'], projectName: 'logs', follow: true },
    args: ['web'],
  })
})

test('a command line loads only its own command, also if a flag has the name of another', async () => {
  const listLoaded = async (line: string) => (await loadCompose(line.split(' ')))[0]!.commands.map(({ name }) => name)
  const all = specs[0]!.commands.map(({ name }) => name)
  for (const name of all) assert.deepEqual(await listLoaded(`compose -p ps ${name} up`), [name])
  for (const line of ['compose -p ps', 'compose --help up', 'compose ls ps'])
    assert.deepEqual(await listLoaded(line), all)
})

const REFUSALS = {
  'compose -p shop ls -a': /compose ls is not supported: use "essaim stack ls"/,
  'compose --dry-run stop': /--dry-run is not supported/,
  'compose stop --dry-run': /--dry-run is not supported/,
  'compose stop -p shop': /put -p before "stop"/,
  'compose -p shop constructor': /unknown command: essaim compose constructor/,
}
for (const [line, expected] of Object.entries(REFUSALS))
  test(`essaim ${line} is refused with a clear error`, () => {
    const reading = read(line)
    assert.match(reading.is === 'error' ? reading.text : '', expected)
  })

test("a suggested command has its new flags before the container's command, which stays as it is", () => {
  const argv = 'compose run --confirm old app reset --confirm -- all'.split(' ')
  const suggested = formatRepetition({ argv, passedWords: 5 }, ['--confirm', 'new'])
  assert.equal(suggested, 'essaim compose run --confirm new app reset --confirm -- all')
})

const FILES: Readonly<Record<string, string>> = {
  '/_My Shop.2/compose.yaml': 'services: {web: {image: "web:${TAG:?}"}}',
  '/named/compose.yaml': 'name: blog-${STAGE:-dev}',
  '/named/last.yaml': 'name: last',
  '/named/unset.yaml': 'name: ${UNSET}',
  '/named/staging/.env': 'COMPOSE_PROJECT_NAME=staging',
  '/named/live.env': 'STAGE=live\nTAG=2',
  '/dotenv/compose.yaml': 'name: ignored',
  '/dotenv/.env': 'COMPOSE_PROJECT_NAME=wiki\nTAG=1',
}

function inDirectory(workingDir: string, more: Partial<SearchOptions> = {}): SearchOptions {
  const readFile = (path: string) => (FILES[path] === undefined ? undefined : Buffer.from(FILES[path]))
  return { directory: { workingDir, home: '/', read: readFile }, environment: {}, ...more }
}

test("a project's name comes from the shell, its env files, its last file or its directory", () => {
  assert.equal(findProjectName([], inDirectory('/_My Shop.2/src')), 'myshop2')
  assert.equal(findProjectName([], inDirectory('/named')), 'blog-dev')
  assert.equal(findProjectName([], inDirectory('/named', { envFiles: ['live.env'] })), 'blog-live')
  assert.equal(findProjectName(['compose.yaml', 'last.yaml'], inDirectory('/named')), 'last')
  assert.equal(findProjectName([], inDirectory('/', { projectDirectory: 'dotenv' })), 'wiki')
  const withName = (name: string) => inDirectory('/dotenv', { environment: { COMPOSE_PROJECT_NAME: name } })
  assert.equal(findProjectName([], withName('mine')), 'mine')
  assert.throws(() => findProjectName([], withName('Mine')), { code: 'project-name' })
})

test('a name that is empty, or comes from the .env of a subdirectory, never leads to the default stack', () => {
  assert.throws(() => findProjectName(['unset.yaml'], inDirectory('/named')), { code: 'project-name' })
  assert.throws(() => findProjectName([], inDirectory('/named/staging')), { code: 'project-name' })
  assert.equal(findProjectName([], inDirectory('/named/staging', { envFiles: ['.env'] })), 'staging')
})

test('--project-directory chooses the .env, and --env-file replaces it', () => {
  const readImage = (more: Partial<SearchOptions>) =>
    loadComposeFiles(['compose.yaml'], inDirectory('/_My Shop.2', more)).project.services.get('web')?.image
  assert.equal(readImage({ projectDirectory: '../dotenv' }), 'web:1')
  assert.equal(readImage({ projectDirectory: '../dotenv', envFiles: ['../named/live.env'] }), 'web:2')
  assert.throws(() => readImage({ envFiles: ['missing.env'] }), { code: 'compose-file' })
})

/** @param history the tasks of one slot as `desired state/state`, oldest first */
function chooseTask(...history: readonly string[]): readonly string[] {
  const tasks = history.map((ID, age) => {
    const [DesiredState, State] = ID.split('/')
    return { ID, Slot: 1, DesiredState, Status: { State }, CreatedAt: new Date(age).toISOString() } as TaskObject
  })
  return toReplicas({ Spec: {} } as ServiceObject, tasks).map(({ task }) => task.ID)
}

test('the task that serves stands for its replica, also during and after a failed update', () => {
  assert.deepEqual(chooseTask('running/running', 'running/starting'), ['running/running'])
  assert.deepEqual(chooseTask('ready/ready', 'shutdown/failed'), ['ready/ready'])
  assert.deepEqual(chooseTask('shutdown/running', 'running/pending'), ['running/pending'])
  assert.deepEqual(chooseTask('shutdown/failed', 'shutdown/complete'), ['shutdown/complete'])
  assert.deepEqual(chooseTask('shutdown/shutdown', 'remove/running'), [])
})
