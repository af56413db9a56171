/** An owner counts a replica as current only if that has its newest data. With real snapshots and transfers. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import * as fs from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { duplexPair } from 'node:stream'
import { after, before, test } from 'node:test'
import { Replication } from '../../../../proto/gen/objects.ts'
import { createSubvolume } from '../../../../src/data/replication/btrfs.ts'
import { createLimits, GroupSender } from '../../../../src/data/replication/group-sender.ts'
import { Pool } from '../../../../src/data/replication/pool.ts'
import { SnapshotStore } from '../../../../src/data/replication/snapshot-store.ts'
import { VolumeMember } from '../../../../src/shared/replication/index.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'

const RECORD = Replication.create({ version: 1, epoch: 1, ownerId: 'a', copies: [{ nodeId: 'b' }] })
const NEXT_EPOCH = { ...RECORD, version: 2, epoch: 2 }
const dataRoot = fs.mkdtempSync(join(tmpdir(), 'group-sender-'))
const pool = new Pool({ dataRoot, directory: '' })
const snapshots = new SnapshotStore(pool)
let volumes = 0

before(() => pool.open())
after(() => {
  pool.close()
  execFileSync('umount', [join(dataRoot, 'pool')])
  fs.rmSync(dataRoot, { recursive: true })
})

async function createData(content: string): Promise<string> {
  const path = pool.path('data', `data${(volumes += 1)}`)
  await createSubvolume(path)
  fs.writeFileSync(join(path, 'file'), content)
  return path
}

/** Returns node a as the owner of a new volume. Its replica b reads each stream, and answers with `facts.receipt`. */
async function createOwner() {
  const facts = { path: await createData('first'), receipt: { error: '' }, duringTransfer: (): unknown => undefined }
  const id = `volume${volumes}`
  const member = new VolumeMember({ nodeId: 'a', run: 'run' }, VolumeMember.initial(RECORD, false), 0)
  const stream = async () => {
    const [socket, replica] = duplexPair()
    replica.resume().on('end', () => {
      facts.duringTransfer()
      replica.end(JSON.stringify(facts.receipt))
    })
    return Object.assign(socket, { setTimeout: () => undefined })
  }
  const parts = {
    snapshots,
    holdings: { findData: () => ({ name: id, path: facts.path }) },
    leases: { askReplica: async () => [{ snapshots: [member.snapshotOn('b')] }] },
    limits: createLimits(),
    caughtUp: () => undefined,
  }
  const components = { clock: new ManualClock(), peers: { stream } }
  const createSender = () => new GroupSender(components as never, parts as never, [{ id, member }] as never)
  const sender = createSender()
  /** Returns the name of the snapshot. */
  const capture = async (by = sender): Promise<string> => {
    await pool.sync()
    return (await by.capture(0)).names[0]!
  }
  const read = (name: string): string => fs.readFileSync(join(snapshots.path(id, name), 'file'), 'utf8')
  return { facts, member, sender, createSender, capture, read }
}

test('a snapshot is reused only until the next write, and the replica then gets the new one', async () => {
  const { facts, member, sender, capture, read } = await createOwner()
  const first = await capture()
  await sender.send('b')
  assert.equal(await capture(), first)
  fs.writeFileSync(join(facts.path, 'file'), 'second')
  await capture()
  await sender.send('b')
  assert.equal(read(member.snapshotOn('b')!), 'second')
})

test('other data gets its own snapshot and a full transfer, even if it has changed at the same time', async (t) => {
  const { facts, sender, capture, read } = await createOwner()
  const other = await createData('other')
  await pool.sync()
  for (const path of [facts.path, other]) fs.appendFileSync(join(path, 'file'), '!')
  await capture()
  await sender.send('b')
  facts.path = other
  const snapshot = await capture()
  assert.equal(read(snapshot), 'other!')
  const send = t.mock.method(snapshots, 'send')
  await sender.send('b')
  assert.deepEqual(send.mock.calls[0]?.arguments[1], { snapshot, parent: undefined })
})

test('a new epoch gets its own snapshot, although the data is the same', async () => {
  const { member, createSender, capture } = await createOwner()
  await capture()
  member.renewed(NEXT_EPOCH, 0, 0)
  assert.match(await capture(createSender()), /^2-/)
})

test('a sender that was stopped takes no snapshot', async () => {
  const { sender, capture } = await createOwner()
  await sender.stop()
  await assert.rejects(capture(), { code: 'group-changed' })
})

test('a snapshot that the replica could not store does not count as sent', async () => {
  const { facts, member, sender, capture } = await createOwner()
  await capture()
  facts.receipt = { error: 'the disk is full' }
  await assert.rejects(sender.send('b'), { code: 'copy-failed' })
  assert.equal(member.snapshotOn('b'), undefined)
})

test('a snapshot does not count as sent if the epoch has changed during its transfer', async () => {
  const { facts, member, sender, capture } = await createOwner()
  await capture()
  facts.duringTransfer = () => member.renewed(NEXT_EPOCH, 0, 0)
  await assert.rejects(sender.send('b'), { code: 'volume-not-here' })
  assert.equal(member.snapshotOn('b'), undefined)
})
