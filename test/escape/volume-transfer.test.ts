/** The other node of a move is hostile, and so are the files of a volume. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { connect, createServer, type AddressInfo, type Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { text } from 'node:stream/consumers'
import { after, test } from 'node:test'
import { Volume } from '../../proto/gen/objects.ts'
import { systemClock } from '../../src/shared/base/clock.ts'
import { hasCode } from '../../src/shared/base/errors.ts'
import type { CallHandler } from '../../src/shared/peer/index.ts'
import { runConfined, WRITE_FILES } from '../../src/runtime/confined/index.ts'
import { markOutdated, receiveDirectory, sendDirectory, type LiveVolume } from '../../src/runtime/volume/index.ts'
import { serveMoves } from '../../src/worker/volumes/move.ts'
import { eventually } from '../kit/cluster.ts'

const root = mkdtempSync(join(tmpdir(), 'volume-attack-'))
after(() => rmSync(root, { recursive: true }))
const { signal } = new AbortController()
const directory = (): string => mkdtempSync(join(root, 'directory-'))

/** A directory of the host, with a file that no volume may reach. */
function hostDirectory(): string {
  const host = directory()
  writeFileSync(join(host, 'secret'), 'of the host')
  return host
}

async function connection(): Promise<[Socket, Socket]> {
  const server = createServer({ allowHalfOpen: true }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const near = connect({ port: (server.address() as AddressInfo).port, host: '127.0.0.1', allowHalfOpen: true })
  const [far] = (await once(server, 'connection')) as [Socket]
  server.close()
  return [near, far]
}

/** Runs a script with all that a receiving rsync has, as an attacker who has taken it over. */
async function asReceiver(volume: string, script: string): Promise<string> {
  const mounts = [{ source: volume, target: '/volume', writable: true }]
  const program = runConfined({
    command: ['bash', '-c', `{ ${script}; } 2>&1; true`],
    mounts,
    privileges: WRITE_FILES,
    signal,
  })
  return (await Promise.all([text(program.stdout), program.ended]))[0]
}

test('a program that receives a volume reaches no file of the host through links or ".."', async () => {
  const volume = directory()
  const host = hostDirectory()
  symlinkSync(host, join(volume, 'link'))
  const output = await asReceiver(
    volume,
    `cd /volume; echo ran > mark; cat link/secret ../..${host}/secret; echo x > link/new; touch /usr/new /new`,
  )
  assert.equal(readFileSync(join(volume, 'mark'), 'utf8'), 'ran\n')
  assert.doesNotMatch(output, /of the host/)
  assert.equal(output.match(/Read-only file system/g)?.length, 2)
  assert.deepEqual(readdirSync(host), ['secret'])
})

test('a program that receives a volume can create a device file, but cannot open it or remount the volume', async () => {
  const volume = directory()
  const output = await asReceiver(volume, 'cd /volume; mknod zero c 1 5; mount -o remount,dev /volume; head -c 1 zero')
  assert.ok(statSync(join(volume, 'zero')).isCharacterDevice())
  assert.match(output, /cannot open 'zero' for reading: Permission denied/)
})

test("a program that receives a volume reaches neither the host's network nor its processes", async () => {
  await using server = createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  const { port } = server.address() as AddressInfo
  const output = await asReceiver(directory(), `echo > /dev/tcp/127.0.0.1/${port}; kill -0 ${process.pid}`)
  assert.match(output, /Connection refused/)
  assert.match(output, /No such process/)
})

test('a confined program exits when the process that started it is killed', async () => {
  const volume = directory()
  const script = `import { runConfined, WRITE_FILES } from ${JSON.stringify(join(import.meta.dirname, '../../src/runtime/confined/index.ts'))}
    const mounts = [{ source: ${JSON.stringify(volume)}, target: '/volume', writable: true }]
    const command = ['flock', '/volume/lock', 'sh', '-c', 'echo locked; sleep 600']
    runConfined({ command, mounts, privileges: WRITE_FILES, signal: new AbortController().signal })
      .stdout.on('data', () => process.kill(process.pid, 'SIGKILL'))`
  assert.throws(() => execFileSync(process.execPath, ['--input-type=module', '--eval', script]), { signal: 'SIGKILL' })
  await eventually('the lock to be free', async () =>
    execFileSync('flock', ['--nonblock', join(volume, 'lock'), 'true']),
  )
})

test('a hostile receiver cannot make the sender follow links to the host, or read another directory', async () => {
  const volume = directory()
  const host = hostDirectory()
  const loot = directory()
  symlinkSync(host, join(volume, 'link'))
  writeFileSync(join(volume, 'own'), 'data')
  const [[near, middle], [onward, far]] = await Promise.all([connection(), connection()])
  // -L and -k make rsync send what links point to.
  middle.once('data', (line: Buffer) => {
    onward.write(
      line.toString('latin1').replace('--sender -l', '--sender -Lkl').replace('. /volume/', `. ${host}/`),
      'latin1',
    )
    middle.pipe(onward).pipe(middle)
  })
  await Promise.allSettled([
    sendDirectory(far, volume, { signal }).finally(() => far.end()),
    receiveDirectory(near, loot, { live: true, signal, progress: () => undefined }),
  ])
  for (const socket of [middle, onward, far]) socket.destroy()
  assert.ok(existsSync(join(loot, 'own')))
  assert.equal(execFileSync('find', [loot, '-name', 'secret'], { encoding: 'utf8' }), '')
})

test('a hostile receiver cannot start the sender as a receiver', async () => {
  const [near, far] = await connection()
  near.end('rsync --server -logDtpre.iLsfxC --delete . /volume/\n')
  await assert.rejects(sendDirectory(far, directory(), { signal }), (error) => hasCode(error, 'bad-request'))
  far.destroy()
})

test('a hostile list of changed files touches nothing outside the staged volume', async () => {
  const volume = directory()
  const host = hostDirectory()
  symlinkSync(host, join(volume, 'link'))
  symlinkSync(join(host, 'secret'), join(volume, 'file'))
  mkdirSync(join(volume, 'sub'))
  writeFileSync(join(volume, 'sub/own'), '')
  const before = statSync(join(host, 'secret')).mtimeMs
  await markOutdated(
    volume,
    Readable.from(['link/secret', 'file', `${host}/secret`, `../../../..${host}/secret`, 'sub/own']),
  )
  assert.equal(statSync(join(host, 'secret')).mtimeMs, before)
  assert.equal(statSync(join(volume, 'sub/own')).mtime.getUTCFullYear(), 1970)
})

test('the owner of a volume responds only to the target of its move, and offers the last pass only under the lock', async () => {
  const handlers = new Map<string, CallHandler<'volume.measure'>>()
  const operation = { id: 'move', nodeId: 'target', kind: { $case: 'move', value: {} } } as const
  const volumes = [
    Volume.fromPartial({ id: 'moving', dataId: 'data', operation }),
    Volume.fromPartial({ id: 'resting', dataId: 'data' }),
  ]
  serveMoves({
    peers: {
      onCall: (name: string, handler: CallHandler<'volume.measure'>) => handlers.set(name, handler),
      onStream: () => undefined,
    } as never,
    disk: { find: () => ({ dataId: 'data', path: directory() }) as LiveVolume },
    makeRoom: () => Promise.resolve(),
    clock: systemClock(),
    assigned: (id) => volumes.find((volume) => volume.id === id),
  })
  const ask = async (nodeId: string, change: object = {}): Promise<unknown> =>
    await handlers.get('volume.measure')?.(
      { volumeId: 'moving', operationId: 'move', last: false, ...change },
      { caller: { nodeId, role: 'worker' }, signal },
    )
  assert.equal(await ask('target'), 0)
  for (const refused of [
    ask('other'),
    ask('target', { volumeId: 'resting' }),
    ask('target', { operationId: 'old' }),
    ask('target', { last: true }),
  ])
    await assert.rejects(refused, (error) => hasCode(error, 'volume-not-offered'))
})
