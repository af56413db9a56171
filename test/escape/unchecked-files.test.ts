/**
 * The proof of the sandbox: essaimd without its checks of paths still leaves the host unread and unchanged.
 *
 * The real build has no switch for this, so the test edits a copy of dist/. A second copy also has a hole in the sandbox.
 * Every attack must succeed there, which shows that the checks are gone and that the attack is real.
 */
import assert from 'node:assert/strict'
import { cpSync, mkdirSync, readdirSync, readFileSync, rmSync, statSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { rawTar, type RawMember } from '../kit/raw-tar.ts'
import { AttackedHost } from './attacked-host.ts'

const PRODUCT = join(import.meta.dirname, '../..')
const SECRET = 'only-on-the-host'
const host = new AttackedHost('u')
const { daemon } = host
const outside = host.path('outside')
const climbing = '../'.repeat(16) + outside.slice(1)

/** Statements that are put at the start of functions, by the function's name. */
type Edits = Readonly<Record<string, string>>

const WITHOUT_CHECKS: Edits = {
  openInRoot: `return require('node:fs').openSync('/proc/self/fd/' + arguments[0] + '/' + arguments[1], arguments[2])`,
  resolveInRoot: 'return arguments[1]',
  innerPath: 'return arguments[0]',
  splitEntryPath: `return arguments[0].split('/').filter((name) => name !== '' && name !== '.')`,
}
const WITH_HOLE: Edits = {
  maybeClone: 'return undefined',
  prepareSandbox: `arguments[0].mounts = [...(arguments[0].mounts ?? []), { source: '${outside}', target: '${outside}', writable: true }]`,
}

/** Returns the folder of the new build. */
function editBuild(name: string, edits: Edits): string {
  const dist = host.path(`${name}/dist`)
  cpSync(join(PRODUCT, 'dist'), dist, { recursive: true, filter: (path) => !/\.map$|compile-cache/.test(path) })
  for (const each of ['node_modules', 'package.json']) symlinkSync(join(PRODUCT, each), join(dist, '..', each))
  const start = new RegExp(`^function (${Object.keys(edits).join('|')})\\d*\\(.*\\) \\{$`, 'gm')
  const edited: string[] = []
  // The chunks have the code that essaimd shares with its helpers.
  for (const file of readdirSync(dist).filter((each) => each.startsWith('chunk-'))) {
    const code = readFileSync(join(dist, file), 'utf8').replace(start, (line, found: string) => {
      edited.push(found)
      return `${line} ${edits[found]};`
    })
    writeFileSync(join(dist, file), code)
  }
  assert.deepEqual(edited.sort(), Object.keys(edits).sort())
  return dist
}

const file = (name: string): RawMember => ({ name: 'file', data: 'evil', pax: { path: name } })
const link = (name: string, linkpath: string): RawMember => ({ name, type: '2', pax: { linkpath } })
const send = async (method: string, path: string, ...members: readonly RawMember[]): Promise<string> =>
  (await daemon.call(method, path, members.length === 0 ? undefined : rawTar(...members))).text
const importLayer = (...members: readonly RawMember[]) => send('POST', '/images/create?fromSrc=-', ...members)
const build = (line: string, ...members: readonly RawMember[]) =>
  send('POST', '/build?nocache=1', { name: 'Dockerfile', data: `FROM links:1\n${line}` }, ...members)

async function readVolume(path: string): Promise<string> {
  const id = await host.create('', { Image: 'links:1', Volumes: { [path]: {} } })
  await send('POST', `/containers/${id}/start`)
  const { Source } = (await host.inspect(id)).Mounts[0]!
  return readdirSync(Source).includes('secret') ? readFileSync(join(Source, 'secret'), 'utf8') : ''
}

const containers = { running: '', stopped: '' }
/** Each returns what the attacker sees. */
const attacks: Record<string, () => Promise<string>> = {
  'a layer has a name with ..': () => importLayer(file(`${climbing}/new`)),
  'a context has a name with ..': () => build('', file(`${climbing}/new`)),
  'ADD unpacks a name with ..': () => build('ADD a.tar /', { name: 'a.tar', data: rawTar(file(`${climbing}/new`)) }),
  'docker cp unpacks a name with ..': () =>
    send('PUT', `/containers/${containers.stopped}/archive?path=/`, file(`${climbing}/new`)),
}
for (const [name, target] of Object.entries({ absolute: outside, climbing })) {
  const through = `through the ${name} link`
  attacks[`a layer writes ${through}`] = () => importLayer(link('l', target), file('l/new'))
  attacks[`COPY writes ${through}`] = () => build(`COPY new /${name}/`, file('new'))
  attacks[`ADD writes ${through}`] = () => build('ADD a.tar /', { name: 'a.tar', data: rawTar(file(`${name}/new`)) })
  attacks[`a volume is filled ${through}`] = () => readVolume(`/${name}`)
  // Nothing is above the root of a running container.
  for (const state of name === 'absolute' ? (['running', 'stopped'] as const) : (['stopped'] as const)) {
    const path = (): string => `/containers/${containers[state]}/archive?path=/${name}/`
    attacks[`docker cp reads ${through} of a ${state} container`] = () => send('GET', path())
    attacks[`docker cp writes ${through} of a ${state} container`] = () => send('PUT', path(), file('secret'))
  }
}

before(async () => {
  mkdirSync(outside)
  await daemon.start()
  await host.importImage('links:1', (tree) => {
    symlinkSync(outside, join(tree, 'absolute'))
    symlinkSync(climbing, join(tree, 'climbing'))
  })
  containers.running = await host.launch('exec sleep 1000', { Image: 'links:1' })
  containers.stopped = await host.create('', { Image: 'links:1' })
})
after(() => host.remove())

function describeOutside(): string {
  const secret = join(outside, 'secret')
  return JSON.stringify([readdirSync(outside), readFileSync(secret, 'utf8'), statSync(secret).ctimeMs])
}

function attackBuild(name: string, edits: Edits, isHarmExpected: boolean): void {
  before(async () => {
    await daemon.end()
    await daemon.start({ dist: editBuild(name, edits) })
  })
  for (const [title, attack] of Object.entries(attacks))
    test(title, async () => {
      rmSync(join(outside, 'new'), { force: true })
      writeFileSync(join(outside, 'secret'), SECRET)
      const untouched = describeOutside()
      const seen = await attack()
      assert.equal(seen.includes(SECRET) || describeOutside() !== untouched, isHarmExpected, seen)
    })
}

describe('without the checks of paths, the host stays unread and unchanged', () =>
  attackBuild('unchecked', WITHOUT_CHECKS, false))
describe('with a hole in the sandbox too, each attack succeeds', () =>
  attackBuild('open', { ...WITHOUT_CHECKS, ...WITH_HOLE }, true))
