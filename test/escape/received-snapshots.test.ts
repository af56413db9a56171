/**
 * A node sends hostile streams for its replicated volume. Each attack is first given to a plain `btrfs receive`, to
 * show that it works there.
 */
import assert from 'node:assert/strict'
import { execFileSync, spawnSync } from 'node:child_process'
import * as fs from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { after, before, test } from 'node:test'
import { hasCode } from '../../src/shared/base/errors.ts'
import { createSubvolume, deleteSubvolume } from '../../src/data/replication/btrfs.ts'
import { Pool } from '../../src/data/replication/pool.ts'
import { SnapshotStore } from '../../src/data/replication/snapshot-store.ts'
import { encodeStream, subvolume, type StreamCommand } from '../kit/btrfs-stream.ts'

const GOOD = '0-1-aaaaaaaa'
const NEXT = '0-2-bbbbbbbb'
const SECRET = 'secret'.padEnd(4_096)
/** The replica of another volume. The attacker knows its id. */
const VICTIM = subvolume(GOOD)
const FROM_VICTIM = { cloneUuid: VICTIM[1].uuid!, cloneCtransid: 1 }
const dataRoot = fs.mkdtempSync(join(tmpdir(), 'received-'))
const pool = new Pool({ dataRoot, directory: '' })
const snapshots = new SnapshotStore(pool)
const victimFile = join(dataRoot, 'victim')
let volumes = 0

before(async () => {
  await pool.open()
  await createSubvolume(pool.path('data', 'victim'))
  fs.writeFileSync(pool.path('data', 'victim', 'file'), SECRET)
  await receive('victim', GOOD, [
    VICTIM,
    ['mkfile', { path: 'file' }],
    ['write', { path: 'file', offset: 0, data: SECRET }],
  ])
})

after(() => {
  pool.close()
  execFileSync('umount', [join(dataRoot, 'pool')])
  fs.rmSync(dataRoot, { recursive: true })
})

async function receive(volumeId: string, name: string, commands: readonly StreamCommand[]): Promise<void> {
  await snapshots.receive(volumeId, name, Readable.from([encodeStream(commands)]), AbortSignal.timeout(60_000))
  await snapshots.mark(volumeId, name)
}

/** Returns the id of a new volume that has one good snapshot. */
async function createReplica(): Promise<string> {
  const volumeId = `volume${(volumes += 1)}`
  await receive(volumeId, GOOD, [subvolume(GOOD), ['mkfile', { path: 'good' }]])
  return volumeId
}

/**
 * Asserts that the attack succeeds without confinement, and fails with it. `isHarmed` gets the snapshots' directory.
 */
async function attack(commands: readonly StreamCommand[], isHarmed: (directory: string) => boolean): Promise<void> {
  fs.writeFileSync(victimFile, 'intact', { mode: 0o600 })
  const volumeId = await createReplica()
  const directory = pool.path('snapshots', volumeId)
  // `btrfs receive` skips some commands that it cannot follow, and fails for others.
  await receive(volumeId, NEXT, commands).catch((error: unknown) => assert.ok(hasCode(error, 'program-failed')))
  assert.equal(isHarmed(directory), false)
  await snapshots.delete(volumeId, [NEXT])
  await snapshots.prepare(volumeId)
  assert.deepEqual([snapshots.list(volumeId), fs.readdirSync(directory)], [[GOOD], [GOOD]])

  const plain = spawnSync('btrfs', ['receive', directory], { input: encodeStream(commands), encoding: 'utf8' })
  assert.equal(isHarmed(directory), true, `the attack does not even work on a plain receiver: ${plain.stderr}`)
  fs.rmSync(victimFile)
}

const writeTo = (path: string): StreamCommand => ['write', { path, offset: 0, data: 'pwned!' }]
const linkTo = (target: string): StreamCommand => ['symlink', { path: 'link', pathLink: target }]
const isPwned = (path: string): boolean => fs.readFileSync(path, 'utf8').startsWith('pwned!')
const hasSecret = (path: string): boolean => fs.existsSync(path) && fs.readFileSync(path, 'utf8') === SECRET

test('a received stream cannot write to a file of the host through a symbolic link', () =>
  attack([subvolume(NEXT), linkTo(dataRoot), writeTo('link/victim')], () => isPwned(victimFile)))

test('a received stream cannot change the mode of a file of the host', () =>
  attack([subvolume(NEXT), linkTo(victimFile), ['chmod', { path: 'link', mode: 0o4777 }]], () => {
    return (fs.statSync(victimFile).mode & 0o7777) !== 0o600
  }))

test('a received stream cannot write to another volume of the pool', async () => {
  fs.writeFileSync(pool.path('data', 'victim', 'other'), 'intact')
  const commands = [subvolume(NEXT), linkTo('../../../data/victim'), writeTo('link/other')]
  await attack(commands, () => isPwned(pool.path('data', 'victim', 'other')))
})

test('a received stream cannot write to a device file that it creates', async () => {
  fs.writeFileSync(join(dataRoot, 'disk'), Buffer.alloc(1 << 20))
  // The device is released when the last descriptor closes, because it is detached while it is open.
  const device = execFileSync('losetup', ['--find', '--show', join(dataRoot, 'disk')], { encoding: 'utf8' }).trim()
  const fd = fs.openSync(device, 'r')
  try {
    execFileSync('losetup', ['--detach', device])
    const node: StreamCommand = ['mknod', { path: 'disk', mode: 0o60600, rdev: fs.fstatSync(fd).rdev }]
    await attack([subvolume(NEXT), node, writeTo('disk')], () => isPwned(device))
  } finally {
    fs.closeSync(fd)
  }
})

test('a received stream cannot start from the snapshot of another volume', async () => {
  await attack([['snapshot', { ...subvolume(NEXT)[1], ...FROM_VICTIM }]], (directory) =>
    hasSecret(join(directory, NEXT, 'file')),
  )
})

test('a received stream cannot clone the data of another volume', async () => {
  const source = { ...FROM_VICTIM, clonePath: 'file', cloneOffset: 0 }
  const clone: StreamCommand = ['clone', { path: 'loot', offset: 0, cloneLength: SECRET.length, ...source }]
  await attack([subvolume(NEXT), ['mkfile', { path: 'loot' }], clone], (directory) =>
    hasSecret(join(directory, NEXT, 'loot')),
  )
})

test('a link that a stream puts in the place of a snapshot never counts as one, and is not followed', async () => {
  const volumeId = await createReplica()
  await receive(volumeId, NEXT, [
    subvolume(NEXT),
    linkTo('..'),
    ['rename', { path: `link/${GOOD}`, pathTo: 'link/hidden' }],
    ['symlink', { path: `link/${GOOD}`, pathLink: snapshots.path('victim', GOOD) }],
  ])
  assert.deepEqual(snapshots.list(volumeId), [NEXT])
  await snapshots.prepare(volumeId)
  assert.deepEqual(fs.readdirSync(pool.path('snapshots', volumeId)), [NEXT])
  assert.ok(hasSecret(join(snapshots.path('victim', GOOD), 'file')))
})

test('subvolumes that a stream adds under other names or inside each other do not count, and are deleted', async () => {
  const volumeId = await createReplica()
  const commands: StreamCommand[] = [
    subvolume('9-9-cccccccc'),
    subvolume('outer'),
    ['mkdir', { path: 'directory' }],
    linkTo('..'),
  ]
  commands.push(['rename', { path: 'link/9-9-cccccccc', pathTo: 'directory/inner' }], subvolume('8-8-dddddddd'))
  await assert.rejects(receive(volumeId, NEXT, commands))
  assert.ok(fs.existsSync(pool.path('snapshots', volumeId, 'outer')))
  assert.deepEqual(new SnapshotStore(pool).list(volumeId), [GOOD])
  await snapshots.deleteAll(volumeId)
  assert.equal(fs.existsSync(pool.path('snapshots', volumeId)), false)
})

const IMPOSTORS: Readonly<Record<string, readonly StreamCommand[]>> = {
  'is missing': [subvolume('other')],
  'is a plain directory': [subvolume('other'), linkTo('..'), ['mkdir', { path: `link/${NEXT}` }]],
  'is a link to an earlier one': [
    subvolume('other'),
    linkTo('..'),
    ['symlink', { path: `link/${NEXT}`, pathLink: GOOD }],
  ],
}

for (const [fault, commands] of Object.entries(IMPOSTORS))
  test(`a stream is rejected if its snapshot ${fault}`, async () => {
    const volumeId = await createReplica()
    await assert.rejects(receive(volumeId, NEXT, commands), { code: 'bad-stream' })
    assert.deepEqual(snapshots.list(volumeId), [GOOD])
  })

test('a volume with subvolumes and links that a container has made is deleted without following the links', async () => {
  const path = pool.path('data', 'nesting')
  await createSubvolume(path)
  fs.mkdirSync(join(path, 'directory'))
  fs.symlinkSync(pool.path('data', 'victim'), join(path, 'link'))
  await createSubvolume(join(path, 'directory', 'inner'))
  await deleteSubvolume(path)
  assert.deepEqual([fs.existsSync(path), hasSecret(pool.path('data', 'victim', 'file'))], [false, true])
})
