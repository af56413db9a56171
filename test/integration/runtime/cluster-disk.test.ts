/** The steps of an operation on a node's real directories. Each is checked by a new process, as after a crash. */
import assert from 'node:assert/strict'
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { join } from 'node:path'
import { afterEach, beforeEach, test } from 'node:test'
import { systemClock } from '../../../src/shared/base/clock.ts'
import { hasCode } from '../../../src/shared/base/errors.ts'
import { silentLogger } from '../../../src/shared/base/logger.ts'
import { Volumes } from '../../../src/runtime/volume/index.ts'
import { createFaults } from '../../kit/basics.ts'

const DB = { name: 'db', driver: { name: 'local', options: {} }, labels: {} }
const LOCK = { operationId: 'move', nodeId: 'node', storeIndex: 7 }
let dataRoot: string
let volumes: Volumes

async function open(): Promise<void> {
  volumes = new Volumes({
    dataRoot,
    clock: systemClock({ keepAlive: false }),
    logger: silentLogger,
    faults: createFaults(),
  })
  await volumes.start()
}

async function restart(): Promise<void> {
  await volumes.stop()
  await open()
}

const path = (...parts: readonly string[]): string => join(dataRoot, 'volumes', ...parts)
const pageOf = (name: string): string => readFileSync(path(name, '_data/page'), 'utf8')
const code = (expected: string) => (error: unknown) => hasCode(error, expected)

beforeEach(async () => {
  dataRoot = mkdtempSync('/tmp/essaim-disk-')
  await open()
  await volumes.cluster.create(DB)
  writeFileSync(path('db/_data/page'), 'old')
})
afterEach(async () => {
  await volumes.stop()
  rmSync(dataRoot, { recursive: true })
})

test('a volume cannot be locked while it is mounted, nor mounted or removed while it is locked', async () => {
  await volumes.mount('db', 'container')
  await assert.rejects(volumes.cluster.lock('db', LOCK), code('volume-in-use'))
  await volumes.unmount('db', 'container')
  await volumes.cluster.lock('db', LOCK)
  await restart()
  await assert.rejects(volumes.mount('db', 'container'), code('volume-locked'))
  await assert.rejects(volumes.remove('db', { force: true }), code('volume-locked'))
  await volumes.cluster.lock('db', undefined)
  await volumes.mount('db', 'container')
})

test('a retired volume cannot be mounted, and stays until it is deleted', async () => {
  await volumes.cluster.retire('db', '')
  await restart()
  await assert.rejects(volumes.mount('db', 'container'), code('no-such-volume'))
  assert.equal(pageOf(join('@retired', readdirSync(path('@retired')).join())), 'old')
  await volumes.cluster.deleteRetired(volumes.cluster.listRetired()[0]!.dataId)
  assert.deepEqual(readdirSync(path('@retired')), [])
})

test('a volume is neither staged nor sealed under the name of one that the cluster does not know', async () => {
  const share = { ...DB, name: 'share' }
  const { dataId } = await volumes.cluster.stage(share, 'move')
  await volumes.create({ Name: 'share', DriverOpts: { type: 'none', o: 'bind', device: dataRoot } })
  await assert.rejects(volumes.cluster.flush(dataId, { seal: true }), code('volume-exists'))
  await assert.rejects(volumes.cluster.stage(share, 'next'), code('volume-exists'))
})

test('a staged volume takes the place of a directory only once its corrupt record is deleted, and its data is kept', async () => {
  writeFileSync(path('db/volume.json'), '{')
  await restart()
  await assert.rejects(volumes.cluster.stage(DB, 'restore'), code('record-quarantined'))
  rmSync(path('db/volume.json'))
  await restart()
  const { dataId, path: data } = await volumes.cluster.stage(DB, 'restore')
  writeFileSync(join(data, 'page'), 'new')
  await volumes.cluster.flush(dataId, { seal: true })
  await volumes.cluster.install(dataId)
  const kept = readdirSync(path()).filter((name) => name.startsWith('db.found-'))
  assert.deepEqual(['db', ...kept].map(pageOf), ['new', 'old'])
})

test('a staged volume replaces the live one only after that was put away, which can keep it under another name', async () => {
  const { dataId, path: data } = await volumes.cluster.stage(DB, 'restore')
  writeFileSync(join(data, 'page'), 'new')
  await volumes.cluster.flush(dataId, { seal: true })
  await restart()
  await assert.rejects(volumes.cluster.install(dataId), code('volume-exists'))
  await volumes.cluster.lock('db', LOCK)
  await volumes.cluster.retire('db', 'db.before')
  await volumes.cluster.install(dataId)
  await restart()
  assert.deepEqual([pageOf('db'), pageOf('db.before')], ['new', 'old'])
  assert.deepEqual(
    volumes.cluster
      .live()
      .map(({ name, lock }) => [name, lock])
      .sort(),
    [
      ['db', undefined],
      ['db.before', undefined],
    ],
  )
  assert.equal(volumes.cluster.find('db')?.dataId, dataId)
})

test('a volume whose renaming was interrupted has its new name', async () => {
  const record = JSON.parse(readFileSync(path('db/volume.json'), 'utf8')) as object
  writeFileSync(path('db/volume.json'), JSON.stringify({ ...record, renamedTo: 'db.before' }))
  renameSync(path('db'), path('db.before'))
  await restart()
  assert.deepEqual(
    volumes.cluster.live().map(({ name }) => name),
    ['db.before'],
  )
})

test('a mounted anonymous volume gets a name, with its files and its users', async () => {
  const { Name: anonymous, Mountpoint } = await volumes.create({}, 'container')
  writeFileSync(join(Mountpoint, 'page'), 'upload')
  await volumes.mount(anonymous, 'container')
  await assert.rejects(volumes.giveName(anonymous, { name: 'db', labels: {} }), code('volume-exists'))
  await volumes.giveName(anonymous, { name: 'web.1', labels: { stack: 'shop' } })
  const { isMounted, referrers } = volumes.cluster.find('web.1') ?? assert.fail()
  assert.deepEqual([isMounted, referrers], [true, ['container']])
  await restart()
  assert.deepEqual([pageOf('web.1'), volumes.cluster.find('web.1')?.labels], ['upload', { stack: 'shop' }])
  assert.equal(volumes.findByFormerName(anonymous)?.Name, 'web.1')
})

test('after a crash, an anonymous volume has its new name and labels together, or neither', async () => {
  const { Name: anonymous } = await volumes.create({})
  const record = JSON.parse(readFileSync(path(anonymous, 'volume.json'), 'utf8')) as object
  const announced = { ...record, renamedTo: 'web.1', renamedLabels: { stack: 'shop' }, formerName: anonymous }
  writeFileSync(path(anonymous, 'volume.json'), JSON.stringify(announced))
  await restart()
  assert.deepEqual([volumes.cluster.live().length, volumes.findByFormerName(anonymous)], [1, undefined])
  renameSync(path(anonymous), path('web.1'))
  await restart()
  assert.deepEqual(volumes.cluster.find('web.1')?.labels, { stack: 'shop' })
  assert.equal(volumes.findByFormerName(anonymous)?.Name, 'web.1')
})

test('a discarded copy is deleted if it is incomplete, and retired if it is complete', async () => {
  const partial = await volumes.cluster.stage(DB, 'first')
  const complete = await volumes.cluster.stage(DB, 'second')
  await volumes.cluster.flush(complete.dataId, { seal: true })
  for (const { dataId } of [partial, complete]) await volumes.cluster.discard(dataId)
  assert.deepEqual([readdirSync(path('@staged')), readdirSync(path('@retired'))], [[], [complete.dataId]])
})

test('a staged directory without a record is deleted only if it is empty', async () => {
  for (const name of ['empty', 'filled']) mkdirSync(path('@staged', name, '_data'), { recursive: true })
  writeFileSync(path('@staged/filled/_data/page'), 'data')
  assert.deepEqual(volumes.cluster.staged(), [])
  await restart()
  assert.deepEqual(readdirSync(path('@staged')), ['filled'])
})

test('in a cluster, the removal of a volume is remembered, but its data is deleted', async () => {
  volumes.cluster.onChange(() => undefined)
  const dataId = volumes.cluster.find('db')?.dataId ?? ''
  await volumes.remove('db', { force: false })
  await restart()
  assert.deepEqual(volumes.cluster.removed(), [dataId])
  assert.ok(!existsSync(path('@removed', dataId, '_data')))
  await volumes.cluster.forgetRemoved(dataId)
  assert.deepEqual(readdirSync(path('@removed')), [])
})

test('a volume of an earlier version gets a secret, which it keeps', async () => {
  writeFileSync(path('db/volume.json'), JSON.stringify({ name: 'db', createdAt: '', labels: {}, options: null }))
  await restart()
  assert.equal(volumes.cluster.find('db'), undefined)
  await volumes.cluster.identify()
  const { secret } = volumes.cluster.find('db') ?? assert.fail('the volume has no secret')
  await restart()
  await volumes.cluster.identify()
  assert.equal(volumes.cluster.find('db')?.secret, secret)
})

test('a removed volume whose data is outside its directory keeps a record that cannot be read', async () => {
  mkdirSync(path('@removed/1234/_data'), { recursive: true })
  // Reading address 0 of a process fails with EIO.
  symlinkSync('/proc/self/mem', path('@removed/1234/volume.json'))
  await restart()
  assert.deepEqual(volumes.cluster.removed(), [])
  assert(volumes.cluster.isQuarantined('1234'))
  await volumes.stop()
  assert.deepEqual(readdirSync(path('@removed/1234')), ['_data', 'volume.json'])
})
