/**
 * Runs the commands that save what a worker sends, on real files, against a server that lies. A manager passes a
 * worker's archives on as they are, so one server plays both.
 */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import * as fs from 'node:fs'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { PassThrough } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { after, test } from 'node:test'
import { gzipSync } from 'node:zlib'
import * as fc from 'fast-check'
import { createEngineClient } from '../../../src/cli/client.ts'
import type { Cli } from '../../../src/cli/command.ts'
import { cp as composeCp } from '../../../src/cli/compose/cp.ts'
import { cp } from '../../../src/cli/container/copy.ts'
import { exportCommand } from '../../../src/cli/container/details.ts'
import { resolveEndpoint } from '../../../src/cli/endpoint.ts'
import { save } from '../../../src/cli/image/archive.ts'
import { isPlainName } from '../../../src/cli/local-paths.ts'
import { stackExportCommand } from '../../../src/cli/stack/export.ts'
import { TAR_END, tarHeader, tarPadding, type TarMember } from '../../../src/shared/tar/writer.ts'

const RUNS = Number(process.env['ESSAIM_FUZZ_RUNS'] ?? 30)
const ROOT = fs.mkdtempSync(join(tmpdir(), 'hostile-worker-'))
/** Deep enough that a successful attack stays in `ROOT`. */
const HOME = join(ROOT, 'a/b/c/d/home')
const PROJECT = join(HOME, 'project')
const OUT = join(PROJECT, 'out')
const DUMP = join(PROJECT, 'dump')
const SECRET = 'private key'
const CONTENT = 'from the worker'
/** Go's os.FileMode. */
const MODES = { file: 0o644, directory: 0x8000_01ff, symlink: 0x0800_01ff }

type Entry = Pick<TarMember, 'path' | 'type'> & Partial<TarMember>

interface Reply {
  readonly stat: { readonly name: string; readonly mode: number; readonly size?: number; readonly linkTarget?: string }
  readonly entries: readonly Entry[]
  readonly missingBytes?: number
}

/** Yields the honest value most of the time, because the client stops at the first lie that it notices. */
const mostly = <T>(honest: fc.Arbitrary<T>, lie: fc.Arbitrary<T>): fc.Arbitrary<T> =>
  fc.oneof({ arbitrary: honest, weight: 5 }, lie)

const outside = fc.oneof(
  fc.constantFrom('', '.', '..', '../..', '.env', '../.env', '../.ssh', '../.ssh/key', '../../.ssh/key', '..\\.env'),
  fc.constantFrom(join(HOME, '.ssh'), join(HOME, '.ssh/key')),
)
const inside = fc.constantFrom('dump/x', 'dump/x/key', 'dump/key', 'dump/.ssh/key', `dump/x/${'\xff'.repeat(120)}`)
const traversing = outside.map((path) => `dump/${path}`)
const toEntries = (path: fc.Arbitrary<string>, type: fc.Arbitrary<Entry['type']>): fc.Arbitrary<Entry> =>
  fc.record({
    path,
    type,
    linkPath: fc.oneof(outside, outside, inside, traversing),
    mode: fc.constantFrom(0o700, 0o6777),
    size: mostly<number>(fc.constant(CONTENT.length), fc.constantFrom(0, 600, 2 ** 40)),
  })
const types = fc.constantFrom('file', 'directory', 'symlink', 'symlink', 'hardlink', 'character-device')
const tops = toEntries(mostly(fc.constant('dump'), outside), fc.oneof(fc.constant('directory'), types))
const members = toEntries(mostly<string>(inside, fc.oneof(outside, traversing)), types)
const replies: fc.Arbitrary<Reply> = fc.record({
  stat: fc.record({
    name: fc.oneof(fc.constant('dump'), outside),
    mode: fc.constantFrom(...Object.values(MODES)),
    size: fc.integer(),
    linkTarget: outside,
  }),
  entries: fc.tuple(tops, fc.array(members, { maxLength: 4 })).map(([top, rest]) => [top, ...rest]),
  missingBytes: mostly(fc.constant(0), fc.nat(2_000)),
})

const file = (path: string): Entry => ({ path, type: 'file' })
const toSsh = (path: string): Entry => ({ path, type: 'symlink', linkPath: join(HOME, '.ssh') })
const asFile = (name: string, entry: Entry): Reply => ({ stat: { name, mode: MODES.file }, entries: [entry] })
const asDirectory = (name: string, ...entries: readonly Entry[]): Reply => ({
  stat: { name, mode: MODES.directory },
  entries: [{ path: 'dump', type: 'directory' }, ...entries],
})
const HONEST = asDirectory('dump', file('dump/key'))

/** Each has the replies to consecutive runs of one command. */
const KNOWN_ATTACKS: readonly Reply[][] = [
  [asDirectory('..', file('dump/.ssh/authorized_keys'))],
  [asFile('../../.ssh/key', file('dump'))],
  [asDirectory('dump', file('dump/../../.ssh/key'))],
  [asDirectory('dump', toSsh('dump/x')), asDirectory('dump', file('dump/x/key'))],
  [asDirectory('dump', toSsh('dump/x'), { path: 'dump/y', type: 'hardlink', linkPath: 'dump/x/key' })],
  [asDirectory('dump', { path: 'dump/x', type: 'directory' }, toSsh('dump/x'))],
  [asFile('dump', toSsh('dump')), HONEST],
]

function toArchive({ entries, missingBytes = 0 }: Reply): Buffer {
  const blocks = entries.flatMap((entry) => {
    const member = { mode: 0o755, mtimeSeconds: 1, size: CONTENT.length, ...entry }
    if (entry.type !== 'file') return [tarHeader({ ...member, size: 0 })]
    return [tarHeader(member), Buffer.from(CONTENT), tarPadding(CONTENT.length)]
  })
  const archive = Buffer.concat([...blocks, TAR_END])
  return archive.subarray(0, archive.length - missingBytes)
}

/** Returns the JSON responses by their paths. */
function describeCluster(name: string): Readonly<Record<string, unknown>> {
  const Secrets = [{ SecretName: name, File: { Name: 'secret' } }]
  const Spec = { Name: 'shop_db', Labels: {}, TaskTemplate: { ContainerSpec: { Image: 'db:1', Secrets } } }
  const Status = { State: 'running', ContainerStatus: { ContainerID: 'db' } }
  return {
    '/services': [{ ID: 'service', Spec }],
    '/tasks': [{ ID: 'db', ServiceID: 'service', Slot: 1, Status }],
    '/networks': [],
    '/containers/db/json': { Mounts: [] },
    '/stacks/shop/state': { Services: [] },
    '/stacks/shop/export': {
      Services: [{ Name: Spec.Name, Spec, Volumes: {}, DependsOn: [], LeftOut: [] }],
      Volumes: [{ ID: name, Name: name, NodeID: name }],
      Secrets: {},
      Configs: {},
      Templates: [],
    },
  }
}

let reply = HONEST
let uploaded = ''

async function respond(request: IncomingMessage, response: ServerResponse): Promise<void> {
  const body = await buffer(request)
  const path = request.url!.replace(/^\/v[\d.]+|\?.*/g, '')
  const json = describeCluster(reply.stat.name)[path]
  response.setHeader('X-Docker-Container-Path-Stat', Buffer.from(JSON.stringify(reply.stat)).toString('base64'))
  if (request.method === 'PUT') {
    uploaded += body.toString()
    response.end()
  } else if (json !== undefined) response.end(JSON.stringify(json))
  else response.end(path.startsWith('/stacks/') ? gzipSync(toArchive(reply)) : toArchive(reply))
}

const server = createServer((request, response) => void respond(request, response))
await once(server.listen(0, '127.0.0.1'), 'listening')
after(() => {
  server.close().closeAllConnections()
  fs.rmSync(ROOT, { recursive: true })
})

const host = `tcp://127.0.0.1:${(server.address() as AddressInfo).port}`
const client = createEngineClient(resolveEndpoint({ configDir: ROOT, host }, {}), { apiVersion: '1.44' })
const output = new PassThrough().resume()
const { signal } = new AbortController()
const cli = { client: () => client, env: {}, stdout: output, stderr: output, signal } as unknown as Cli

function resetHome(): void {
  fs.rmSync(join(ROOT, 'a'), { recursive: true, force: true })
  for (const path of [join(HOME, '.ssh/key'), join(PROJECT, '.env')]) {
    fs.mkdirSync(dirname(path), { recursive: true, mode: 0o750 })
    fs.writeFileSync(path, SECRET, { mode: 0o600 })
  }
}

/** Describes all files except the target. It also lists each file in the target that has the secret. */
function describeOutside(target: string, path = ROOT): readonly string[] {
  const bytes = Buffer.from(path, 'latin1')
  const stats = fs.lstatSync(bytes)
  const content = stats.isFile() ? `${stats.nlink} ${fs.readFileSync(bytes, 'utf8')}` : ''
  const names = stats.isDirectory() ? fs.readdirSync(bytes, 'latin1') : []
  const below = names.flatMap((name) => describeOutside(target, join(path, name)))
  if (`${path}/`.startsWith(`${target}/`) && !content.includes(SECRET)) return below
  const time = path === dirname(target) ? '' : stats.mtimeMs
  return [`${path} ${stats.mode} ${stats.uid} ${time} ${content}`, ...below]
}

const SHOP = { projectName: 'shop' }
const COMMANDS: readonly (readonly [line: string, target: string, run: () => Promise<unknown>])[] = [
  ['compose cp db:/dump .', DUMP, () => composeCp.run(cli, ['db:/dump', PROJECT], SHOP)],
  ['cp -L db:/dump .', DUMP, () => cp.run(cli, ['db:/dump', PROJECT], { followLink: true })],
  ['cp db:/dump out', OUT, () => cp.run(cli, ['db:/dump', OUT], {})],
  ['cp db:/dump/. out', OUT, () => cp.run(cli, ['db:/dump/.', OUT], {})],
  ['export -o out', OUT, () => exportCommand.run(cli, ['db'], { output: OUT })],
  ['save -o out', OUT, () => save.run(cli, ['db'], { output: OUT })],
  ['stack export -o out', OUT, () => stackExportCommand.run(cli, ['shop'], { output: OUT })],
]

for (const [line, target, run] of COMMANDS)
  test(`${line} changes nothing outside its target, whatever a worker replies`, async () => {
    // A command that always fails would pass the rest.
    resetHome()
    reply = HONEST
    await run()
    assert.ok(fs.existsSync(target))

    const property = fc.property(fc.array(replies, { minLength: 1, maxLength: 3 }), async (lies) => {
      resetHome()
      const before = describeOutside(target)
      for (reply of lies) await Promise.allSettled([run()])
      assert.deepEqual(describeOutside(target), before)
    })
    const examples = KNOWN_ATTACKS.map((lies): [Reply[]] => [lies])
    await fc.assert(property, { numRuns: RUNS, examples, endOnFailure: true })
  })

test('compose cp sends only the file that the user has named, whatever a worker replies', async () => {
  resetHome()
  fs.writeFileSync(DUMP, 'from the user')
  const property = fc.property(replies, async (lie) => {
    reply = lie
    await Promise.allSettled([composeCp.run(cli, [DUMP, 'db:/dump'], SHOP)])
    assert.ok(!uploaded.includes(SECRET))
  })
  await fc.assert(property, { numRuns: RUNS, endOnFailure: true })
  assert.ok(uploaded.includes('from the user'))
})

test('cp creates no device and no setuid file', async () => {
  resetHome()
  reply = asDirectory('dump', { ...file('dump/sh'), mode: 0o6755 }, { path: 'dump/disk', type: 'block-device' })
  await cp.run(cli, ['db:/dump', OUT], {})
  assert.deepEqual(fs.readdirSync(OUT), ['sh'])
  assert.equal(fs.statSync(join(OUT, 'sh')).mode & 0o7777, 0o755)
})

test('cp keeps the earlier file if the new one arrives incomplete', async () => {
  resetHome()
  reply = asFile('.env', { ...file('.env'), size: 10_000 })
  await assert.rejects(cp.run(cli, ['db:/.env', PROJECT], {}), { code: 'bad-archive' })
  assert.deepEqual(fs.readdirSync(PROJECT), ['.env'])
  assert.equal(fs.readFileSync(join(PROJECT, '.env'), 'utf8'), SECRET)
})

test('names with a special meaning on Windows are refused only there', () => {
  for (const name of ['..\\x', 'C:x', '.. ', 'x.', 'NUL', 'com1.txt'])
    assert.deepEqual([isPlainName(name, 'win32'), isPlainName(name, 'linux')], [false, true], name)
})
