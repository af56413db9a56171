/**
 * Shows that the build of `npm test -- escape-unchecked` has really lost its checks. Each attack here passes one of
 * them. It must be harmless on that build, and succeed on one that also has a hole in the sandbox and seals no trees.
 */
import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { mkdirSync, readdirSync, readFileSync, rmSync, statSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { MODE } from '../../src/engine/build/buildkit/file-sync.ts'
import { eventually } from '../kit/cluster.ts'
import { rawTar, type RawMember } from '../kit/raw-tar.ts'
import { editBuild, WITHOUT_CHECKS, type Edit } from '../kit/unchecked-build.ts'
import { AttackedHost } from './attacked-host.ts'
import { releaseTree, sendContext } from './hostile-clients.ts'

const SECRET = 'only-on-the-host'
const host = new AttackedHost('u')
const { daemon } = host
const outside = host.path('outside')
const climbing = '../'.repeat(16) + outside.slice(1)

const HOLE = JSON.stringify({ source: outside, target: outside, writable: true })
const WITH_HOLE: readonly Edit[] = [
  ['runtime/userns/kernel.ts', 'maybeCloneMount', 'return undefined'],
  // With its own ids, COPY would have no privileges in the hole.
  ['engine/user-namespaces.ts', 'probeSandbox', 'return undefined'],
  ['runtime/confined/launcher.ts', 'prepareSandbox', `arguments[0].mounts = [...(arguments[0].mounts ?? []), ${HOLE}]`],
]

const file = (name: string): RawMember => ({ name: 'file', data: 'evil', pax: { path: name } })
const link = (name: string, linkpath: string): RawMember => ({ name, type: '2', pax: { linkpath } })
const send = async (method: string, path: string, ...members: readonly RawMember[]): Promise<string> =>
  (await daemon.call(method, path, members.length === 0 ? undefined : rawTar(...members))).text
const importLayer = (...members: readonly RawMember[]) => send('POST', '/images/create?fromSrc=-', ...members)
const build = (line: string, ...members: readonly RawMember[]) =>
  send('POST', '/build?nocache=1&networkmode=host', { name: 'Dockerfile', data: `FROM links:1\n${line}` }, ...members)

async function readVolume(path: string): Promise<string> {
  const id = await host.create('', { Image: 'links:1', Volumes: { [path]: {} } })
  await send('POST', `/containers/${id}/start`)
  const { Source } = (await host.inspect(id)).Mounts[0]!
  return readdirSync(Source).includes('secret') ? readFileSync(join(Source, 'secret'), 'utf8') : ''
}

const SERVER = `require('http').createServer((_request, response) => response.end('evil')).listen(8078)`
const containers = { running: '', stopped: '' }
const archive = (id: string, path: string): string => `/containers/${id}/archive?path=${path}`
/** A directory with so many files is packed by essaimd, and not copied by the helper. */
const MANY_FILES = Array.from({ length: 200 }, (_, at) => file(`many/${at}`))

/** Each returns what the attacker sees. */
const attacks: Readonly<Record<string, () => Promise<string>>> = {
  'a layer has a name with ..': () => importLayer(file(`${climbing}/new`)),
  'a layer writes through a link': () => importLayer(link('l', outside), file('l/new')),
  'a whiteout has a name with ..': () => importLayer(file(`${climbing}/.wh.new`)),
  'a whiteout is behind a link': () => importLayer(link('l', outside), file('l/.wh.new')),
  'a here-document has a name with ..': () => build(`COPY <<${climbing}/new /\nevil\n${climbing}/new\n`),
  'ADD unpacks a name with ..': () => build('ADD a.tar /', { name: 'a.tar', data: rawTar(file(`${climbing}/new`)) }),
  'COPY writes through a link': () => build('COPY new /climbing/', file('new')),
  'COPY reads through a link': () => build('COPY many /\nRUN cat /l/secret', ...MANY_FILES, link('many/l', outside)),
  'ADD downloads to a name with ..': () =>
    build(`ADD http://127.0.0.1:8078/${encodeURIComponent(`${climbing}/new`)} /`),
  'buildx sends a name with ..': () => sendContext(daemon.socket, [{ path: `${climbing}/new` }]),
  'buildx writes through a link': () =>
    sendContext(daemon.socket, [{ path: 'l', mode: MODE.link, linkName: outside }, { path: 'l/new' }]),
  "a release's files have a name with ..": () => releaseTree(daemon.socket, [], `${climbing}/new`),
  "a release's files are written through a link": () =>
    releaseTree(daemon.socket, [{ Name: 'l', Type: 'link', Target: outside }], 'l/new'),
  'a volume is filled through a link': () => readVolume('/climbing'),
  'docker cp reads through a link': () => send('GET', archive(containers.stopped, '/climbing/')),
  'docker cp writes through a link': () => send('PUT', archive(containers.running, '/absolute/'), file('secret')),
  'docker export reads through a link': () => send('GET', `/containers/${containers.stopped}/export`),
  async 'docker commit reads through a link'() {
    await send('POST', `/commit?container=${containers.running}&repo=committed`)
    return (await host.run('cat /written/secret', { Image: 'committed' })).output
  },
  async 'mount points are created through a link'() {
    // They are created only once for the same layers.
    await send('POST', '/images/create?fromSrc=-&repo=etc', link('etc', outside), file(randomUUID()))
    return send('POST', `/containers/${await host.create('', { Image: 'etc' })}/start`)
  },
}

before(async () => {
  mkdirSync(outside)
  host.machine.spawn(process.execPath, '--eval', SERVER)
  await daemon.start()
  await host.call('POST', '/swarm/init', { ListenAddr: '127.0.0.1:2377', AdvertiseAddr: '127.0.0.1:2377' })
  await host.importImage('links:1', (tree) => {
    symlinkSync(outside, join(tree, 'absolute'))
    symlinkSync(climbing, join(tree, 'climbing'))
    // A volume is filled only if the image itself has something there.
    mkdirSync(join(tree, outside, 'decoy'), { recursive: true })
  })
  containers.running = await host.launch('exec sleep 1000', { Image: 'links:1' })
  await host.exec(containers.running, ['ln', '-s', outside, '/written'])
  containers.stopped = await host.create('', { Image: 'links:1' })
})
after(() => host.remove())

function describeOutside(): string {
  const secret = join(outside, 'secret')
  return JSON.stringify([readdirSync(outside), readFileSync(secret, 'utf8'), statSync(secret).ctimeMs])
}

function attackBuild(name: string, edits: readonly Edit[], isHarmExpected: boolean): void {
  before(async () => {
    await daemon.end()
    await daemon.start({ dist: editBuild(host.path(name), edits) })
    await eventually('the manager', async () => (await daemon.call('GET', '/nodes')).text.includes('"ready"'))
  })
  for (const [title, attack] of Object.entries(attacks))
    test(title, async () => {
      rmSync(join(outside, 'new'), { force: true })
      writeFileSync(join(outside, 'secret'), SECRET)
      const untouched = describeOutside()
      const seen = await attack()
      assert.equal(seen.includes(SECRET) || describeOutside() !== untouched, isHarmExpected, seen.slice(-1_000))
    })
}

describe('without the checks of paths, the host stays unread and unchanged', () =>
  attackBuild('unchecked', WITHOUT_CHECKS, false))
describe('with a hole in the sandbox too, each attack succeeds', () =>
  attackBuild('open', [...WITHOUT_CHECKS, ...WITH_HOLE], true))
