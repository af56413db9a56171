/** Attacks on backups: by a worker that speaks to its gateway, by files in a volume, and by a forged repository. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import {
  globSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  symlinkSync,
  unlinkSync,
  writeFileSync,
} from 'node:fs'
import { connect, constants, type ClientHttp2Session } from 'node:http2'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import { duplexPair } from 'node:stream'
import { after, before, test } from 'node:test'
import type { ControlClient } from '../../src/api/control-client.ts'
import { Gateway, type GatewayAccess } from '../../src/data/backup/gateway.ts'
import { derivePassword } from '../../src/data/backup/keys.ts'
import { Permits } from '../../src/data/backup/permits.ts'
import { RestoreServer } from '../../src/data/backup/restores.ts'
import type { TargetSession } from '../../src/data/backup/session.ts'
import { Workspace } from '../../src/data/backup/workspace.ts'
import { systemClock } from '../../src/shared/base/clock.ts'
import { openSession, RECOVERY_KEY, saveDirectory } from '../kit/backup-targets.ts'

const root = mkdtempSync(join(tmpdir(), 'backup-escape-'))
const newDirectory = (): string => mkdtempSync(join(root, 'f'))
const url = newDirectory()
const host = newDirectory()
const volume = newDirectory()
const NEW = 'f'.repeat(64)
let session: TargetSession
let snapshot: string

before(async () => {
  writeFileSync(join(host, 'secret'), 'of the host', { mode: 0o600 })
  writeFileSync(join(volume, 'file'), 'of the volume')
  symlinkSync(host, join(volume, 'link'))
  execFileSync('mknod', [join(volume, 'zero'), 'c', '1', '5'])
  mkdirSync(join(url, 'volume-other'))
  writeFileSync(join(url, 'volume-other/config'), 'of another volume')
  session = await openSession({ url }, root)
  await session.prepare('volume-own')
  snapshot = await saveDirectory(session, 'volume-own', volume)
})
after(async () => {
  await session[Symbol.asyncDispose]()
  rmSync(root, { recursive: true, force: true })
})

/** Returns the content of all files at the target. */
function stored(): ReadonlyMap<string, string> {
  const files = globSync(`${url}/**`).filter((file) => statSync(file).isFile())
  return new Map(files.map((file) => [file, readFileSync(file, 'base64')]))
}

function attack(access: GatewayAccess) {
  const gateway = new Gateway(session.target, 'volume-own', access)
  const [near, far] = duplexPair()
  void gateway.serve(far)
  const client: ClientHttp2Session = connect('http://gateway', { createConnection: () => near }).on(
    'error',
    () => undefined,
  )
  const open = (method: string, path: string, size?: number) =>
    client.request({ ':method': method, ':path': path, ...(size && { 'content-length': size }) }, { endStream: !size })
  const send = (method: string, path: string, body = ''): Promise<number | undefined> =>
    new Promise((resolve, reject) => {
      const stream = open(method, path, body.length).on('error', reject).resume()
      stream.on('response', (headers) => resolve(headers[':status']))
      if (body !== '') stream.end(body)
    })
  return { gateway, open, send, [Symbol.asyncDispose]: () => gateway[Symbol.asyncDispose]() }
}

/** Returns one existing file of each kind, as the protocol names it. */
const existingFiles = (): readonly string[] => [
  '/config',
  ...['data/*', 'index', 'keys', 'snapshots'].map(
    (kind) => `/${kind.replace('/*', '')}/${basename(globSync(`${url}/volume-own/${kind}/*`)[0]!)}`,
  ),
]

test('a worker can neither delete nor overwrite a file of its repository, nor add a key', async () => {
  const before = stored()
  await using worker = attack('append')
  for (const file of existingFiles()) {
    assert.equal(await worker.send('GET', file), 200, file)
    assert.equal(await worker.send('POST', file, 'junk'), 403, file)
    assert.equal(await worker.send('DELETE', file), 403, file)
  }
  assert.equal(await worker.send('POST', `/keys/${NEW}`, 'junk'), 403)
  for (const path of ['/', '/data/', '/?create=true'])
    for (const method of ['DELETE', 'POST']) assert.equal(await worker.send(method, path), 404)
  assert.deepEqual(stored(), before)
})

test('an outage of the target does not let a worker delete or overwrite a file afterwards', async () => {
  const before = stored()
  const files = existingFiles().slice(1)
  await using worker = attack('append')
  renameSync(`${url}/volume-own`, `${url}/away`)
  // A link to itself makes every access fail.
  symlinkSync('volume-own', `${url}/volume-own`)
  try {
    for (const file of files) assert.notEqual(await worker.send('POST', file, 'junk'), 200, file)
  } finally {
    unlinkSync(`${url}/volume-own`)
    renameSync(`${url}/away`, `${url}/volume-own`)
  }
  for (const file of files) {
    assert.equal(await worker.send('DELETE', file), 403, file)
    assert.equal(await worker.send('POST', file, 'junk'), 403, file)
  }
  assert.deepEqual(stored(), before)
})

test('a worker cannot reach the repository of another volume', async () => {
  await using worker = attack('append')
  assert.equal(await session.target.size('volume-other/config'), 17)
  for (const path of [
    '/../volume-other/config',
    '/%2e%2e/volume-other/config',
    '/data/../../volume-other/config',
    '/../',
    '/config?/..',
    '//volume-other/config',
  ])
    assert.equal(await worker.send('GET', path), 404, path)
})

test("a worker cannot remove another job's lock, and leaves no lock, snapshot or half index behind", async () => {
  await session.target.write(`volume-own/locks/${'a'.repeat(64)}`, Buffer.from('of another job'))
  const before = stored()
  {
    await using worker = attack('append')
    assert.equal(await worker.send('DELETE', `/locks/${'a'.repeat(64)}`), 403)
    const half = worker.open('POST', `/index/${NEW}`, 1_000).on('error', () => undefined)
    half.write('half', () => half.close(constants.NGHTTP2_NO_ERROR))
    assert.equal(await worker.send('POST', `/locks/${NEW}`, 'lock'), 200)
    assert.equal(await worker.send('POST', `/snapshots/${NEW}`, 'forged'), 200)
  }
  assert.deepEqual(stored(), before)
  await session.target.remove(`volume-own/locks/${'a'.repeat(64)}`)
})

test('a prune gets no list of snapshots that lacks one of the kept backups', async () => {
  await using restic = attack('manage')
  restic.gateway.requiredSnapshots = [...(await session.snapshotIds('volume-own'))]
  assert.equal(await restic.send('GET', '/snapshots/'), 200)
  restic.gateway.requiredSnapshots = [NEW]
  assert.equal(await restic.send('GET', '/snapshots/'), 500)
})

test('a node that restores a volume cannot write to its repository', async () => {
  await using worker = attack('read')
  assert.equal(await worker.send('GET', '/config'), 200)
  for (const kind of ['data', 'index', 'locks', 'snapshots'])
    assert.equal(await worker.send('POST', `/${kind}/${NEW}`, 'junk'), 403)
})

test('a permit for a backup works for one node, and only during its job', async () => {
  const permits = new Permits()
  const accept = (): never => assert.fail('accepted')
  const granted = permits.grant(session, 'volume-own', 'owner')
  await assert.rejects(permits.serve(granted.permit.token, 'other', accept), { code: 'no-permit' })
  await granted[Symbol.asyncDispose]()
  await assert.rejects(permits.serve(granted.permit.token, 'owner', accept), { code: 'no-permit' })
  await assert.rejects(
    permits.serve(permits.grant(session, 'volume-own', 'owner').permit.token, 'owner', accept),
    /accepted/,
  )
})

test("only the working node of a restore gets a repository's password or data", async () => {
  const operation = { nodeId: 'working', kind: { $case: 'restore', value: { repository: 'volume-own' } } }
  const control = {
    getRestore: async () => ({ volume: { nodeId: 'owner', operation } }),
    getBackups: async () => ({ settings: { recoveryKey: RECOVERY_KEY } }),
  } as unknown as ControlClient
  const server = new RestoreServer({ control, clock: systemClock(), workspace: new Workspace(root), nodeId: () => 'm' })
  const from = (nodeId: string) =>
    ({ caller: { nodeId, role: 'worker' }, signal: new AbortController().signal, accept: () => assert.fail() }) as const
  await assert.rejects(server.describe({ volumeId: 'own' }, from('other')), { code: 'no-permit' })
  await assert.rejects(server.serve({ volumeId: 'own' }, from('other')), { code: 'no-permit' })
  const password = derivePassword(RECOVERY_KEY, 'volume-own')
  assert.deepEqual(await server.describe({ volumeId: 'own' }, from('working')), {
    password,
    nodeId: 'm',
    reader: undefined,
  })
})

/** Runs restic as a worker that has changed its essaimd could. */
function resticByHand(...args: readonly string[]): string {
  const env = { PATH: process.env['PATH'], RESTIC_PASSWORD: derivePassword(RECOVERY_KEY, 'volume-own') }
  return execFileSync('restic', ['--no-cache', '--repo', join(url, 'volume-own'), ...args], { env, encoding: 'utf8' })
}

test('a backup saves links and devices of a volume, but not what they lead to', () => {
  const files = resticByHand('ls', snapshot)
    .split('\n')
    .filter((line) => line.startsWith('/'))
  assert.deepEqual(files, ['/volume', '/volume/file', '/volume/link', '/volume/zero'])
})

test('a restore does not write through a link to the host', async () => {
  const forged = newDirectory()
  mkdirSync(join(forged, 'link'))
  writeFileSync(join(forged, 'link/secret'), 'overwritten', { mode: 0o777 })
  const id = await saveDirectory(session, 'volume-own', forged)
  const confined = newDirectory()
  const control = newDirectory()
  const victim = newDirectory()
  mkdirSync(join(control, 'volume'))
  symlinkSync(victim, join(control, 'volume/link'))
  resticByHand('restore', id, '--target', control)
  assert.deepEqual(readdirSync(victim), ['secret'], 'restic alone follows the link')
  symlinkSync(host, join(confined, 'link'))
  await assert.rejects(session.withRestic('volume-own', 'read', (restic) => restic.restoreDirectory(id, confined)))
  assert.equal(readFileSync(join(host, 'secret'), 'utf8'), 'of the host')
  assert.equal(statSync(join(host, 'secret')).mode & 0o777, 0o600)
})

test('no data is deleted from a repository to which a worker has added a false copy of it', async () => {
  // The worker copies a pack, corrupts the copy, and lets an index name it.
  const pack = globSync(`${url}/volume-own/data/*/*`)[0]!
  mkdirSync(`${url}/volume-own/data/ff`, { recursive: true })
  writeFileSync(`${url}/volume-own/data/ff/${NEW}`, readFileSync(pack).fill(0, 20, 30))
  resticByHand('rebuild-index')
  const before = stored()
  await assert.rejects(
    session.withRestic('volume-own', 'manage', (restic) => restic.prune()),
    /stored twice/,
  )
  assert.deepEqual(stored(), before)
})
