/** Pools and snapshots on the real kernel. The second pool is a folder inside the first, as `--volume-pool` would name. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import * as fs from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { PassThrough } from 'node:stream'
import { after, before, test } from 'node:test'
import { createSubvolume, readSubvolume, takeSnapshot } from '../../../src/replication/btrfs.ts'
import { Pool } from '../../../src/replication/pool.ts'
import { SnapshotStore } from '../../../src/replication/snapshot-store.ts'

const GIB = 1024 ** 3
const dataRoot = fs.mkdtempSync(join(tmpdir(), 'pool-'))
const image = join(dataRoot, 'pool.img')
const own = new Pool({ dataRoot, folder: '' })
const named = new Pool({ dataRoot, folder: join(dataRoot, 'pool') })

before(() => own.open())
after(() => {
  for (const pool of [own, named]) pool.close()
  execFileSync('umount', [join(dataRoot, 'pool')])
  fs.rmSync(dataRoot, { recursive: true })
})

test('a pool file grows for a reservation with all its blocks allocated, and refuses one that the disk cannot keep', async () => {
  await own.provide(GIB)
  const { size, blocks } = fs.statSync(image)
  assert.ok(size >= 2 * GIB && blocks * 512 >= size, `${size} bytes in ${blocks} blocks`)
  const { blocks: poolBlocks, bsize } = fs.statfsSync(own.path('data'))
  assert.equal(poolBlocks * bsize, size)
  await assert.rejects(own.provide(1e6 * GIB), { code: 'pool-full' })
  assert.equal(fs.statSync(image).size, size)
})

test('a pool in a folder that is not on btrfs is refused', async () => {
  const pool = new Pool({ dataRoot, folder: '/run' })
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
  const [sender, receiver, name] = [new SnapshotStore(own), new SnapshotStore(named), '0-1-aaaaaaaa']
  const path = own.path('data', 'files')
  await createSubvolume(path)
  const script =
    'echo paid >page; chown 999:999 page; chmod 4750 page; setfacl -m u:7:r page; setfattr -n user.a -v b page; ' +
    'ln page hard; ln -s /etc link; mkfifo pipe; mknod null c 1 3; truncate -s 1G sparse'
  execFileSync('sh', ['-ec', script], { cwd: path })
  await sender.prepare('v')
  await sender.take('v', name, path)
  const signal = AbortSignal.timeout(60_000)
  const { data, ended } = sender.send('v', { snapshot: name, parent: undefined }, signal)
  await Promise.all([receiver.receive('v', name, data.pipe(new PassThrough()), signal), ended])
  const list = "stat -c '%N %f %u %g %h %s %b %t %T %Y' *; getfattr -d -m - page; cat page"
  const describe = (cwd: string): string => execFileSync('sh', ['-ec', list], { cwd, encoding: 'utf8' })
  assert.equal(describe(receiver.path('v', name)), describe(sender.path('v', name)))
})
