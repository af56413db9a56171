/** In a delegated stack, a variable that somebody else has stored takes nothing from the user who deploys. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { loadComposeFiles } from '../../../../src/shared/compose/load.ts'
import { toRelease } from '../../../../src/shared/compose/release.ts'
import { NOTHING_RUNS } from '../../../../src/shared/compose/running.ts'

type Texts = Readonly<Record<string, string>>

const FILES: Texts = {
  '/home/ann/.ssh/id': 'KEY=private',
  '/project/Dockerfile': 'ARG BASE=node\nARG TAG=22\nFROM $BASE:$TAG\nARG FILE=app.js\nCOPY $FILE /',
}

function convert(project: object, stackVariables: Texts, { environment = {}, isDelegated = true } = {}): void {
  const files: Texts = { ...FILES, '/project/compose.yaml': JSON.stringify(project) }
  const read = (path: string) => (path in files ? Buffer.from(files[path]!) : undefined)
  const inspect = (path: string) =>
    path in files ? ({ kind: 'file', start: Buffer.alloc(0) } as const) : ({ kind: 'directory', names: [] } as const)
  const file = loadComposeFiles(['compose.yaml'], {
    directory: { workingDir: '/project', home: '/home/ann', read, inspect },
    environment: { TOKEN: 'private', ...environment },
    stackVariables,
    delegation: isDelegated ? { repositories: [] } : undefined,
  })
  toRelease(file, { stack: 'shop', running: { ...NOTHING_RUNS, wholeContexts: [] }, isLocal: () => false })
}

const web = (keys: object, more = {}) => ({ services: { web: { image: 'app', ...keys } }, ...more })
const built = (name: string) => web({ build: { context: '.', args: { [name]: '${X:-}' } } })
const KEY = '../home/ann/.ssh/id'

const ATTACKS: Readonly<Record<string, readonly [project: object, value: string]>> = {
  env_file: [web({ env_file: '${X:-.env}' }), KEY],
  'the env_file of a step': [web({ pre_start: [{ env_file: '$X' }] }), KEY],
  'the env_file of a job': [{ jobs: { a: { image: 'app', env_file: '$X', triggers: { manual: true } } } }, KEY],
  label_file: [web({ label_file: '$X' }), KEY],
  include: [web({}, { include: ['$X'] }), KEY],
  extends: [web({ extends: { file: '$X', service: 'a' } }), KEY],
  'the file of a secret': [web({ secrets: ['key'] }, { secrets: { key: { file: '$X' } } }), '~/.ssh/id'],
  'the variable of a config': [web({ configs: ['key'] }, { configs: { key: { environment: '$X' } } }), 'TOKEN'],
  'a short mount': [web({ volumes: ['${X:-data}:/data'] }), '~/.ssh'],
  'a long mount': [web({ volumes: [{ type: 'bind', source: '$X', target: '/data' }] }), KEY],
  'an entry of environment': [web({ environment: ['$X'] }), 'TOKEN'],
  'a build context': [web({ build: '$X' }), '../home/ann'],
  'an image': [web({ image: '${X:-app}:1' }), 'ann/private'],
  'the ending of an image': [web({ image: 'app${X:-}' }), '-private'],
  'a profile': [web({ profiles: ['${X-debug}'] }), ''],
  'how long backups are kept': [web({ deploy: { labels: ['${X:-a=b}'] } }), 'essaim.backup.keep=last=1'],
  'a base image': [built('BASE'), 'ann/private'],
  'a tag of a base image that copies all files': [built('TAG'), 'onbuild'],
  'an unused secret': [web({ secrets: ['${X:-a}'] }, { secrets: { a: { content: 'a' }, b: { file: KEY } } }), 'b'],
  'an unused config': [web({ configs: ['${X:-a}'] }, { configs: { a: { content: 'a' }, b: { file: KEY } } }), 'b'],
  'a copied file': [built('FILE'), '.env'],
}

for (const [what, [project, X]] of Object.entries(ATTACKS))
  test(`a stored value cannot choose ${what}`, () => {
    assert.throws(() => convert(project, { X }), /a variable of the stack would choose/)
  })

test("a stored COMPOSE_PROFILES enables only the services that the user's own does", () => {
  const project = { services: { web: { image: 'app' }, debug: { image: 'app', profiles: ['debug'] } } }
  assert.throws(() => convert(project, { COMPOSE_PROFILES: '*' }), /would choose one of your services/)
  convert(project, { COMPOSE_PROFILES: '*' }, { environment: { COMPOSE_PROFILES: 'debug' } })
})

test('a stored argument without a default in the Dockerfile cannot choose a copied file', () => {
  const build = { dockerfile_inline: 'FROM node\nARG SRC\nCOPY $$SRC /app/', args: { SRC: '${SRC:-app}' } }
  assert.throws(() => convert(web({ build }), { SRC: 'private' }), /would choose which of your files are sent/)
})

test('a stored tag does not lead to the build of a disabled service', () => {
  const withDisabled = (keys: object, image: string) => ({
    services: { web: keys, dev: { profiles: ['dev'], image, build: '.' } },
  })
  const fromBase = { build: { dockerfile_inline: 'ARG TAG=1\nFROM base:$$TAG', args: { TAG: '${TAG:-1}' } } }
  for (const project of [
    withDisabled({ image: 'base:${TAG:-1}' }, 'base:dev'),
    withDisabled({ image: 'base:dev' }, 'base:${TAG:-1}'),
    withDisabled(fromBase, 'base:dev'),
  ]) {
    assert.throws(() => convert(project, { TAG: 'dev' }), /services.dev.build: .* would choose one of your services/)
    convert(project, { TAG: '2' })
    convert(project, { TAG: 'dev' }, { environment: { TAG: 'dev' } })
  }
})

test('a stored value may choose tags, ports, named volumes, host directories and values', () => {
  const keys = { image: 'app:${TAG:?}', ports: ['$PORT:80'], volumes: ['$NAME:/a', '$HOST:/b'], environment: ['A=$A'] }
  convert(web(keys, { volumes: { data: {} } }), { TAG: '2', PORT: '80', NAME: 'data', HOST: '/srv', A: KEY })
  convert(built('TAG'), { X: '24' })
})

test("any value is allowed if the user's shell has it too, or if the stack is admin-only", () => {
  const project = web({ env_file: '$X' })
  convert(project, { X: KEY }, { environment: { X: KEY } })
  convert(project, { X: KEY }, { isDelegated: false })
})
