/**
 * Pools and snapshots on the real kernel. The second pool is a directory inside the first, as `--volume-pool` would
 * name.
 */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import * as fs from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { PassThrough } from 'node:stream'
import { after, before, test, type TestContext } from 'node:test'
import { createSubvolume, readSubvolume, takeSnapshot } from '../../../../src/data/replication/btrfs.ts'
import { Pool } from '../../../../src/data/replication/pool.ts'
import type { Transfer } from '../../../../src/shared/replication/index.ts'
import { SnapshotStore } from '../../../../src/data/replication/snapshot-store.ts'

const GIB = 1024 ** 3
const dataRoot = fs.mkdtempSync(join(tmpdir(), 'pool-'))
const image = join(dataRoot, 'pool.img')
const own = new Pool({ dataRoot, directory: '' })
const named = new Pool({ dataRoot, directory: join(dataRoot, 'pool') })

before(() => own.open())
after(() => {
  for (const pool of [own, named]) pool.close()
  execFileSync('umount', [join(dataRoot, 'pool')])
  fs.rmSync(dataRoot, { recursive: true })
})

/** Returns a pool with a file of its own, as another node has it. `unmount` is what a reboot does. */
async function openOtherPool(context: TestContext): Promise<{ pool: Pool; root: string; unmount(): void }> {
  const root = fs.mkdtempSync(join(tmpdir(), 'pool-'))
  const pool = new Pool({ dataRoot: root, directory: '' })
  const unmount = (): void => {
    if (!pool.isOpen) return
    pool.close()
    execFileSync('umount', [join(root, 'pool')])
  }
  context.after(() => {
    unmount()
    fs.rmSync(root, { recursive: true })
  })
  await pool.open()
  return { pool, root, unmount }
}

async function transfer(sender: SnapshotStore, receiver: SnapshotStore, id: string, what: Transfer): Promise<void> {
  const signal = AbortSignal.timeout(60_000)
  const { data, ended } = sender.send(id, what, signal)
  await Promise.all([receiver.receive(id, what.snapshot, data.pipe(new PassThrough()), signal), ended])
  await receiver.mark(id, what.snapshot)
}

test('a pool file grows for a reservation with all its blocks allocated, and refuses one that the disk cannot keep', async () => {
  await own.provide(GIB)
  const { size, blocks } = fs.statSync(image)
  assert.ok(size >= 2 * GIB && blocks * 512 >= size, `${size} bytes in ${blocks} blocks`)
  const { blocks: poolBlocks, bsize } = fs.statfsSync(own.path('data'))
  assert.equal(poolBlocks * bsize, size)
  await assert.rejects(own.provide(1e6 * GIB), { code: 'pool-full' })
  assert.equal(fs.statSync(image).size, size)
})

test('a pool in a directory that is not on btrfs is refused', async () => {
  const pool = new Pool({ dataRoot, directory: '/run' })
  assert.equal(pool.isAvailable, false)
  await assert.rejects(pool.open(), { code: 'no-btrfs' })
})

test('a write to a volume is noticed after a sync of the pool, and a read is not', async () => {
  const path = own.path('data', 'watched')
  await createSubvolume(path)
  fs.writeFileSync(join(path, 'file'), 'one')
  await takeSnapshot(path, own.path('readers', 'watched'), 'read-only')
  const isUnchanged = async (): Promise<boolean> => {
    await own.sync()
    return readSubvolume(path).changedIn === readSubvolume(own.path('readers', 'watched')).changedIn
  }
  fs.readFileSync(join(path, 'file'))
  assert.equal(await isUnchanged(), true)
  fs.writeFileSync(join(path, 'file'), 'two', { flag: 'r+' })
  assert.equal(await isUnchanged(), false)
})

test('a snapshot reaches a named pool with owners, attributes and special files', async () => {
  const sender = new SnapshotStore(own)
  const receiver = new SnapshotStore(named)
  const name = '0-1-aaaaaaaa'
  const path = own.path('data', 'files')
  await createSubvolume(path)
  const script =
    'echo paid >page; chown 999:999 page; chmod 4750 page; setfacl -m u:7:r page; setfattr -n user.a -v b page; ' +
    'ln page hard; ln -s /etc link; mkfifo pipe; mknod null c 1 3; truncate -s 1G sparse'
  execFileSync('sh', ['-ec', script], { cwd: path })
  await sender.prepare('v')
  await sender.take('v', name, path)
  await transfer(sender, receiver, 'v', { snapshot: name, parent: undefined })
  const list = "stat -c '%N %f %u %g %h %s %b %t %T %Y' *; getfattr -d -m - page; cat page"
  const describe = (cwd: string): string => execFileSync('sh', ['-ec', list], { cwd, encoding: 'utf8' })
  assert.equal(describe(receiver.path('v', name)), describe(sender.path('v', name)))
})

test('a former owner receives a difference that shares blocks with a snapshot that it has taken itself', async (context) => {
  const { pool } = await openOtherPool(context)
  const former = new SnapshotStore(own)
  const successor = new SnapshotStore(pool)
  const parent = '0-1-aaaaaaaa'
  const snapshot = '1-1-bbbbbbbb'
  const content = randomBytes(1 << 20)
  const before = own.path('data', 'shared')
  const after = pool.path('data', 'shared')
  await createSubvolume(before)
  fs.writeFileSync(join(before, 'file'), content)
  await former.prepare('shared')
  await former.take('shared', parent, before)
  await former.mark('shared', parent)
  await transfer(former, successor, 'shared', { snapshot: parent, parent: undefined })

  await takeSnapshot(successor.path('shared', parent), after, 'writable')
  execFileSync('sh', ['-ec', 'cp --reflink=always file clone; rm file'], { cwd: after })
  await successor.take('shared', snapshot, after)
  await transfer(successor, former, 'shared', { snapshot, parent })
  assert.ok(fs.readFileSync(join(former.path('shared', snapshot), 'clone')).equals(content))
  assert.deepEqual(fs.readdirSync(own.path('snapshots', 'shared')).sort(), [parent, snapshot])
})

test('a missing pool file is not replaced by an empty one until the user removes its mount point', async (context) => {
  const { pool, root, unmount } = await openOtherPool(context)
  unmount()
  fs.rmSync(join(root, 'pool.img'))
  await assert.rejects(pool.open(), { code: 'pool-missing' })
  assert.deepEqual(fs.readdirSync(root), ['pool'])
  fs.rmdirSync(join(root, 'pool'))
  await pool.open()
})
