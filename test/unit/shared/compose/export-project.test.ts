import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { test } from 'node:test'
import { parse } from 'yaml'
import type { ExportedService, StackExport } from '../../../../src/shared/api-types/stack-export.ts'
import { formatProject, listArchives } from '../../../../src/shared/compose/export-project.ts'
import { COMPOSE, composeIsMissing } from '../../../kit/docker-compose.ts'

function createService(name: string, task: object, more: Partial<ExportedService> = {}, spec = {}): ExportedService {
  const TaskTemplate = { ContainerSpec: { Image: 'app:1' }, Networks: [{ Target: 'proxy' }], ...task }
  const Spec = { Name: `shop_${name}`, TaskTemplate, ...spec }
  return { Name: Spec.Name, Spec, IsServer: true, DependsOn: [], Volumes: {}, LeftOut: [], ...more }
}

function convert(parts: Partial<StackExport>) {
  const exported = { Services: [], Secrets: {}, Configs: {}, Templates: [], Volumes: [], ...parts }
  const { files, notes } = formatProject('shop', exported, [], listArchives(exported))
  const read = (name: string): string => files.find(({ path }) => path === name)!.content
  const project = parse(read('compose.yaml')) as Record<string, Record<string, Record<string, unknown>>>
  return { files, notes, project, services: project['services']!, script: read('load.sh') }
}

test('volumes of one name on two nodes stay apart, and the service mounts that of its first replica', () => {
  const Mounts = [
    { Type: 'volume', Source: 'data', Target: '/d', VolumeOptions: { DriverConfig: { Name: 'replicated' } } },
  ]
  const { project, services, script, notes } = convert({
    Services: [createService('db', { ContainerSpec: { Image: 'db:1', Mounts } }, { Volumes: { '/d': 'b' } })],
    Volumes: ['a', 'b'].map((ID) => ({ ID, Name: 'data', NodeID: ID })),
  })
  assert.deepEqual(services['db']!['volumes'], ['data-2:/d'])
  assert.deepEqual(project['volumes'], { 'data-2': { external: true } })
  assert.match(script, /^fill_volumes volumes\/2.tar.gz --volume=data-2:\/volume-data$/m)
  assert.deepEqual(notes, ['data: the volumes of further replicas are loaded, but not mounted.'])
})

test("a service gets Docker's keys for restarts, routes and networks, and a note for each loss", () => {
  const Labels = { 'traefik.http.routers.web.rule': 'Host(`a`)' }
  const { project, services, notes } = convert({
    Services: [
      createService('web', {}, { LeftOut: ['the host directory /srv\n'] }, { Labels, Mode: { Global: {} } }),
      createService('agent', { Networks: [{ Target: 'host' }], RestartPolicy: { Condition: 'none' } }),
      createService('setup', {}, { IsServer: false }),
    ],
  })
  assert.deepEqual(services['web'], {
    image: 'app:1',
    pull_policy: 'never',
    networks: { proxy: { aliases: ['shop_web'] } },
    labels: Labels,
    restart: 'unless-stopped',
  })
  assert.deepEqual(services['agent'], { image: 'app:1', pull_policy: 'never', network_mode: 'host', restart: 'no' })
  assert.deepEqual(services['setup']!['profiles'], ['jobs'])
  assert.deepEqual(project['networks'], { proxy: {} })
  assert.match(notes.join('\n'), /^web: the host directory \/srv +is NOT.*\nweb: .*ingress.*\nweb: .*one container/)
})

test("a network that a deployer has named host does not become the host's network", () => {
  const { services } = convert({ Services: [createService('web', { Networks: [{ Target: 'shop_host' }] })] })
  assert.deepEqual(services['web']!['networks'], { host: { aliases: ['shop_web'] } })
})

test('Docker does not start a service on an empty directory in the place of a host directory', () => {
  const Mounts = [{ Type: 'bind', Source: '/srv/db', Target: '/data' }]
  const { services } = convert({ Services: [createService('db', { ContainerSpec: { Image: 'db:1', Mounts } })] })
  assert.deepEqual(services['db']!['volumes'], [
    { type: 'bind', source: '/srv/db', target: '/data', bind: { create_host_path: false } },
  ])
})

test("a variable without a value does not get that of the admin's shell", () => {
  const ContainerSpec = { Image: 'app:1', Env: ['AWS_SECRET_ACCESS_KEY', 'EMPTY=', 'A=b'] }
  const { services } = convert({ Services: [createService('web', { ContainerSpec })] })
  assert.deepEqual(services['web']!['environment'], { EMPTY: '', A: 'b' })
})

test("a deployer's text stays one string for Docker's parser of YAML", { skip: composeIsMissing }, () => {
  const lines = ['A:', '        a', '    privileged:', '      true', '    x-rest']
  const texts = ['\u2028', '\u2029', '\x85', '\r', '\n', '\x7f', '\uffff'].map((each) => lines.join(each))
  const Labels = Object.fromEntries(texts.map((text) => [text, text]))
  const { files } = convert({ Services: [createService('web', { ContainerSpec: { Image: 'app:1', Labels } })] })
  const input = files.find(({ path }) => path === 'compose.yaml')!.content
  const read = execFileSync(COMPOSE, ['--file', '-', 'config', '--format', 'json'], { input }).toString()
  const { services } = JSON.parse(read) as { services: { web: { labels: object } } }
  assert.deepEqual(services.web.labels, Labels)
})

test('a mounted config is executable only if its service asks for that', () => {
  const Configs = [0o555, 0o400].map((Mode) => ({ ConfigName: `shop_c${Mode}`, File: { Name: `/${Mode}`, Mode } }))
  const { files } = convert({ Services: [createService('web', { ContainerSpec: { Image: 'app:1', Configs } })] })
  assert.deepEqual(
    files.map(({ mode }) => mode),
    [0o755, 0o644, 0o600, 0o600],
  )
})

test('a name that a worker has chosen is one word in the script', () => {
  const Name = `a'; echo "$(id)\n`
  const { script } = convert({ Volumes: [{ ID: 'a', Name, NodeID: 'n' }] })
  const call = script.slice(script.indexOf("require_new_volume '"), script.indexOf("create_volume '"))
  assert.equal(execFileSync('sh', ['-c', `require_new_volume() { printf %s "$1"; }\n${call}`]).toString(), Name)
})

test('a script that is killed while it fills the volumes has loaded no image that could start on them', () => {
  const { script } = convert({ Services: [createService('db', {})], Volumes: [{ ID: 'a', Name: 'v', NodeID: 'n' }] })
  assert.match(script, /^fill_volumes .*\nload_image .*\nunfinished=$/m)
})

/** Exports a service that has one volume for each directory of its project. */
function convertDirectories(directories: readonly string[], options = {}) {
  const Mounts = directories.map((Directory, index) => ({
    Type: 'volume',
    Source: `v${index}`,
    Target: `/${index}`,
    VolumeOptions: { Seed: { Directory }, ...options },
  }))
  const Volumes = Object.fromEntries(Mounts.map(({ Target, Source }) => [Target, Source]))
  return convert({
    Services: [createService('web', { ContainerSpec: { Image: 'app:1', Mounts } }, { Volumes })],
    Volumes: Mounts.map(({ Source }) => ({ ID: Source, Name: Source, NodeID: 'n' })),
  })
}

test("a volume becomes the project's directory again, even if the export has one of that name", () => {
  const { services, script } = convertDirectories(['./volumes/db'])
  assert.deepEqual(services['web']!['volumes'], [
    { type: 'bind', source: './volumes/db', target: '/0', bind: { create_host_path: false } },
  ])
  assert.match(script, /^fill_volumes essaim-export\/volumes\/1.tar.gz /m)
})

test("a directory stays a volume if a deployer could reach the admin's files through its name", () => {
  const names = ['.', '../a', './b/../..', '/etc', '~/c', './.GIT', './load.sh', './-d', './e,source=/', './f', './F/g']
  const { project, notes } = convertDirectories(names)
  assert.equal(Object.keys(project['volumes']!).length, names.length)
  assert.match(notes.join('\n'), /^~\/c: its data is in the volume v4/m)
})

test('a part of a directory is mounted as a subpath, which no link can redirect', { skip: composeIsMissing }, () => {
  const { files } = convertDirectories(['./data'], { Subpath: 'mail' })
  const input = files.find(({ path }) => path === 'compose.yaml')!.content
  const read = execFileSync(COMPOSE, ['--project-directory', '/out', '--file', '-', 'config'], { input }).toString()
  assert.match(read, /subpath: mail[^]*device: \/out\/data\n/)
})

test('a service keeps its container_name, which scripts use', () => {
  const { services } = convert({ Services: [createService('db', {}, { ContainerName: 'postgres' })] })
  assert.equal(services['db']!['container_name'], 'postgres')
})
