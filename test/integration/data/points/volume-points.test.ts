/** Restore points on a small file system that really fills up. The test takes the leader's part. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdtempSync, readFileSync, renameSync, rmSync, statfsSync, statSync, utimesSync, writeFileSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { afterEach, beforeEach, test } from 'node:test'
import {
  PointFailure,
  PointGoal,
  PointOrder,
  PointState,
  Task,
  Volume,
  VolumeOperation,
} from '../../../../proto/gen/objects.ts'
import { DiskCollection } from '../../../../src/daemon/disk/collection.ts'
import { diskSpaceSync } from '../../../../src/shared/base/disk-reserve.ts'
import type { CaptureComponents } from '../../../../src/data/backup/capture.ts'
import { VolumeCopier, type CopierComponents } from '../../../../src/data/backup/copier.ts'
import { RestorePoints, type PointComponents } from '../../../../src/data/points/index.ts'
import { PointSnapshots } from '../../../../src/data/replication/point-snapshots.ts'
import { Pool } from '../../../../src/data/replication/pool.ts'
import { copyDirectory, equalsKeptData, hasSameFiles, Volumes } from '../../../../src/runtime/volume/index.ts'
import { systemClock } from '../../../../src/shared/base/clock.ts'
import { deadlineExceeded } from '../../../../src/shared/base/errors.ts'
import { silentLogger as logger } from '../../../../src/shared/base/logger.ts'
import { createFaults } from '../../../kit/basics.ts'
import { eventually } from '../../../kit/cluster.ts'

const MB = 1e6
const LOCAL = { name: 'local', options: {} }
const MINUTE = 60_000
const WEEK = 7 * 24 * 60 * MINUTE
const realClock = systemClock({ keepAlive: false })
const clock = {
  ...realClock,
  monotonicMs: () => realClock.monotonicMs() + skippedMs,
  wallMs: () => realClock.wallMs() + skippedDateMs,
}
let skippedMs = 0
let skippedDateMs = 0
/** The limit of each pause. */
let pauses: number[]
let isTooBusy: () => boolean
const { signal } = new AbortController()
const assigned = new Map<string, Volume>()
let dataRoot: string
let volumes: Volumes
let points: RestorePoints
let collection: DiskCollection
let losses: string[]

async function open(): Promise<void> {
  volumes = new Volumes({ dataRoot, clock, logger, faults: createFaults() })
  await volumes.start()
  const measure = () => diskSpaceSync(dataRoot)
  const alert = async (what: string) => void losses.push(what)
  collection = new DiskCollection({ alert, logger, measure, isOneDisk: () => true, settle: async () => undefined }, 85)
  collection.register('caches', {
    deleteOne: () => rm(join(dataRoot, 'cache'), { force: true }).then(() => false),
    measure: () => statSync(join(dataRoot, 'cache'), { throwIfNoEntry: false })?.size ?? 0,
  })
  points = new RestorePoints({
    clock,
    logger,
    faults: createFaults(),
    volumes,
    disk: volumes.cluster,
    kept: volumes.kept,
    // No container runs here.
    engine: {
      whileFrozen(_ids, limitMs, work) {
        pauses.push(limitMs)
        return isTooBusy() ? Promise.reject(deadlineExceeded('freeze-too-long', 'resumed')) : work()
      },
    } as PointComponents['engine'],
    snapshots: new PointSnapshots(new Pool({ dataRoot, directory: '' })),
    nodeId: () => 'node',
    assigned: () => [...assigned.values()],
    async report(reports) {
      for (const { volumeId, result } of reports)
        assign(volumeId, { pointOrder: { ...assigned.get(volumeId)!.pointOrder!, result } })
    },
    cleanup: collection,
    makeRoom: () => Promise.resolve(),
  })
  points.follow()
}

async function restart(): Promise<void> {
  await points.stop()
  await open()
}

function assign(id: string, change: Partial<Volume>): void {
  assigned.set(id, { ...assigned.get(id)!, ...change })
  // The changes of one transaction arrive together.
  queueMicrotask(() => points.follow())
}

const fileOf = (name: string, file = 'page'): string => join(dataRoot, 'volumes', name, '_data', file)
const listIds = (): readonly string[] => points.store.list().map(({ id }) => id.replace(/^removed-.*/, 'removed'))
const freeBytes = (path = dataRoot): number => statfsSync(path).bavail * statfsSync(path).bsize
const fill = (file: string, leftBytes: number): void => writeFileSync(file, Buffer.alloc(freeBytes() - leftBytes, 1))

const equalsNewestPoint = () => equalsKeptData(points.store.list().at(-1)!.data, fileOf('db', '.'), signal)
const rewrite = (byte: number): void => writeFileSync(fileOf('db'), Buffer.alloc(statSync(fileOf('db')).size, byte))

async function create(name: string, content: string | Buffer, stack = ''): Promise<void> {
  await volumes.cluster.create({ name, driver: LOCAL, labels: {} })
  writeFileSync(fileOf(name), content)
  const fields = {
    id: name,
    name,
    driver: LOCAL,
    nodeId: 'node',
    origin: { stack, incremental: true, periodicCopies: true },
    needed: true,
    claims: [{ serviceName: name, slots: [1] }],
  }
  assign(name, Volume.fromPartial({ ...fields, dataId: volumes.cluster.find(name)!.dataId, sizeBytes: content.length }))
  await eventually('the description', async () =>
    readFileSync(fileOf(name, '../volume.json'), 'utf8').includes('origin'),
  )
}

async function remove(name: string): Promise<void> {
  assigned.delete(name)
  await volumes.remove(name, { force: false })
}

/** Orders the point `r<release>` of a volume, and returns the first response. */
function order(release: number, goal: PointGoal, { name = 'db', isBestEffort = false } = {}) {
  const terms = { maxBytes: 1e9, maxPauseMs: 60_000, isBestEffort }
  const dataId = assigned.get(name)!.dataId
  assign(name, {
    origin: { ...assigned.get(name)!.origin!, release: release - 1 },
    pointOrder: PointOrder.create({ id: `r${release}`, release, goal, dataId, image: 'db:2', ...terms }),
  })
  return eventually('the response', async () => {
    const { result } = assigned.get(name)!.pointOrder!
    return result?.state === PointState.WORKING ? undefined : result
  })
}

function passWeek(): void {
  skippedMs += WEEK
  skippedDateMs += WEEK
}

async function passMinutes(minutes: number): Promise<void> {
  for (let minute = 0; minute < minutes; minute += 1) {
    skippedMs += MINUTE
    await points.periodic.takeCopies(signal)
    await points.periodic.untilIdle()
  }
}

/** Fills a staged volume from the newest point. Returns its data id. */
async function stageRestore(): Promise<string> {
  const point = points.store.list().at(-1)!
  const operation = VolumeOperation.fromPartial({ kind: { $case: 'point', value: point } })
  const volume = { ...point.volume, operation }
  const staged = await volumes.cluster.stage({ name: volume.name, driver: LOCAL, labels: {} }, 'restore')
  await points.extension.operator!(volume)!.prepare({ volume, operation, staged, signal, progress: () => undefined })
  return staged.dataId
}

async function enforce(): Promise<void> {
  await points.space.enforce()
  await collection.endShortage(['disk'])
}

beforeEach(async () => {
  dataRoot = mkdtempSync('/tmp/essaim-points-')
  execFileSync('mount', ['-t', 'tmpfs', '-o', `size=${100 * MB},nr_inodes=10000`, 'points', dataRoot])
  assigned.clear()
  pauses = []
  losses = []
  skippedDateMs = 0
  isTooBusy = () => false
  await open()
})
afterEach(async () => {
  await points.stop()
  await volumes.stop()
  execFileSync('umount', ['--lazy', dataRoot])
  rmSync(dataRoot, { recursive: true })
})

test('a point has the changes since its preparation, and a restart does not take it again', async () => {
  await create('db', 'one')
  assert.equal((await order(1, PointGoal.PREPARE)).state, PointState.READY)
  assert.deepEqual(listIds(), [])
  writeFileSync(fileOf('db'), 'two')
  const taken = await order(1, PointGoal.TAKE)
  writeFileSync(fileOf('db'), 'bad')
  await restart()
  assert.deepEqual(await order(1, PointGoal.TAKE), taken)
  const dataId = await stageRestore()
  await volumes.cluster.retire('db', 'db.before-restore-1')
  await volumes.cluster.install(dataId)
  assert.equal(readFileSync(fileOf('db'), 'utf8'), 'two')
  assert.deepEqual(listIds(), ['r1', 'before-restore-1'])
})

test('unfinished points are deleted after a crash, and when neither an order nor a periodic copy needs them', async () => {
  await create('db', 'one')
  await volumes.kept.createDraft(volumes.cluster.find('db')!)
  await restart()
  await order(1, PointGoal.PREPARE)
  assert.equal(volumes.kept.list().length, 2)
  points.start()
  assign('db', { pointOrder: undefined, origin: { ...assigned.get('db')!.origin!, periodicCopies: false } })
  await eventually('the drafts to be gone', async () => volumes.kept.list().length === 0)
})

test('the point at the start of a new image shows whether a file has changed, whatever its size and time', async () => {
  const start = (image: string) => {
    const task = Task.fromPartial({ volumeIds: ['db'], spec: { runtime: { $case: 'container', value: { image } } } })
    return points.extension.beforeStart!(task, [assigned.get('db')!], signal)
  }
  const write = (text: string): void => {
    writeFileSync(fileOf('db'), text)
    utimesSync(fileOf('db'), 1, 1)
  }
  await create('db', 'running')
  await order(1, PointGoal.TAKE_AT_START)
  await start('db:1')
  write('stopped')
  await start('db:2')
  utimesSync(fileOf('db'), 2, 2)
  assert.equal((await order(1, PointGoal.COMPARE)).state, PointState.UNCHANGED)
  write('changed')
  await restart()
  assert.equal((await order(1, PointGoal.COMPARE)).state, PointState.CHANGED)
  write('stopped')
  rmSync(fileOf('db'))
  assert.equal(await equalsNewestPoint(), false)
})

test('a volume that fills the disk gets no point, but can be removed and restored, also after a failed attempt', async () => {
  await create('db', Buffer.alloc(60 * MB, 1))
  assert.equal((await order(1, PointGoal.TAKE)).cause, PointFailure.NO_SPACE)
  fill(join(dataRoot, 'other'), 0)
  await remove('db')
  rmSync(join(dataRoot, 'other'))
  await volumes.cluster.forgetRemoved(volumes.cluster.removed()[0]!)
  await restart()
  await volumes.cluster.discard(await stageRestore())
  assert.deepEqual(listIds(), ['removed'])
  await volumes.cluster.install(await stageRestore())
  await restart()
  assert.deepEqual(listIds(), [])
  assign('other', Volume.create())
  await eventually('the old link to be gone', async () => statSync(fileOf('db')).nlink === 1)
  assert.equal(statSync(fileOf('db')).size, 60 * MB)
})

test('the point of one large file that changes needs its space only once, and fails early if the file has grown', async () => {
  await create('db', Buffer.alloc(40 * MB, 1))
  await order(1, PointGoal.PREPARE)
  writeFileSync(fileOf('db'), Buffer.alloc(52 * MB, 2))
  assert.match((await order(1, PointGoal.TAKE)).reason, /the disk of its node is too full/)
  await eventually('the space of the draft', async () => freeBytes() > 40 * MB)
  writeFileSync(fileOf('db'), Buffer.alloc(40 * MB, 1))
  await order(2, PointGoal.PREPARE)
  writeFileSync(fileOf('db'), 'changed', { flag: 'r+' })
  assert.equal((await order(2, PointGoal.TAKE)).state, PointState.TAKEN)
  assert.ok(await equalsNewestPoint())
})

test('caches are deleted first, then history; kept data only on a critical disk, and replaced data never', async () => {
  for (const name of ['db', 'gone', 'old']) await create(name, Buffer.alloc(6 * MB, 1))
  await order(1, PointGoal.TAKE)
  rewrite(2)
  await order(2, PointGoal.TAKE)
  assign('db', { pointOrder: undefined })
  await remove('gone')
  await volumes.cluster.retire('old', 'old.replaced')
  passWeek()
  const stages = [
    ['cache', 3 * MB, ['r1', 'r2', 'removed', 'replaced']],
    ['upload', 8 * MB, ['r2', 'removed', 'replaced']],
    ['log', 5.5 * MB, ['r2', 'removed', 'replaced']],
    ['rows', 1.5 * MB, ['removed', 'replaced']],
    ['more-rows', 1.5 * MB, ['replaced']],
    ['last-rows', 0, ['replaced']],
  ] as const
  for (const [file, leftBytes, left] of stages) {
    fill(join(dataRoot, file), leftBytes)
    await enforce()
    assert.deepEqual(listIds(), left, file)
  }
  assert.deepEqual(losses, ['the restore point of db from before release 2', 'the removed volume gone'])
})

test('a full disk never costs a manual point, and the point of the last migration only after a week', async () => {
  await create('db', Buffer.alloc(6 * MB, 1))
  await points.manual.create({ id: 'mine', volumeIds: ['db'] }, signal)
  rewrite(2)
  await order(1, PointGoal.TAKE)
  assign('db', { pointOrder: undefined })
  fill(join(dataRoot, 'temporary'), 0)
  await enforce()
  assert.deepEqual(listIds(), ['mine', 'r1'])
  passWeek()
  await enforce()
  fill(join(dataRoot, 'more'), 0)
  await enforce()
  assert.deepEqual(listIds(), ['mine'])
})

test('a best-effort point is deleted for any write, even while its release runs, but not for a build', async () => {
  await create('db', Buffer.alloc(24 * MB, 1))
  await order(1, PointGoal.TAKE, { isBestEffort: true })
  await collection.makeRoom(90 * MB)
  assert.deepEqual(listIds(), ['r1'])
  fill(join(dataRoot, 'bind-mount'), 12 * MB)
  await enforce()
  assert.deepEqual([listIds(), losses], [[], []])
})

test('when inodes run out, only the points with many files are deleted', async () => {
  await create('db', Buffer.alloc(0.6 * MB, 1))
  await create('mails', '')
  for (let mail = 0; mail < 1_000; mail += 1) writeFileSync(fileOf('mails', String(mail)), 'text')
  await order(1, PointGoal.TAKE, { isBestEffort: true })
  await order(2, PointGoal.TAKE, { name: 'mails', isBestEffort: true })
  for (let file = 0; statfsSync(dataRoot).ffree > 500; file += 1) writeFileSync(join(dataRoot, `file-${file}`), '')
  await enforce()
  assert.deepEqual(listIds(), ['r1'])
})

test('a restore deletes an older point if it then fits, and otherwise its lack of space is known beforehand', async () => {
  await create('db', Buffer.alloc(20 * MB, 1))
  await order(1, PointGoal.TAKE)
  rewrite(2)
  await order(2, PointGoal.TAKE)
  const measureLack = async () => Math.round((await points.space.measureLack(points.store.list().at(-1)!)) / MB)
  fill(join(dataRoot, 'other'), 7 * MB)
  assert.equal(await measureLack(), 3)
  await assert.rejects(stageRestore(), { code: 'no-space' })
  assert.deepEqual(listIds(), ['r1', 'r2'])
  rmSync(join(dataRoot, 'other'))
  fill(join(dataRoot, 'other'), 12 * MB)
  assert.equal(await measureLack(), 0)
  await stageRestore()
  assert.deepEqual(listIds(), ['r2'])
})

for (const isBestEffort of [false, true])
  test(`a ${isBestEffort ? 'best-effort' : 'declared'} point stays on a full disk if it is too small to help`, async () => {
    await create('db', Buffer.alloc(4_000, 1))
    await order(1, PointGoal.TAKE, { isBestEffort })
    assign('db', { pointOrder: undefined })
    passWeek()
    fill(join(dataRoot, 'other'), 0)
    await enforce()
    assert.deepEqual(listIds(), ['r1'])
  })

test('points cost one copy and the changed blocks, also after the first one is deleted', async () => {
  await create('db', Buffer.alloc(40 * MB, 1))
  for (const release of [1, 2, 3]) {
    writeFileSync(fileOf('db'), `row ${release}`, { flag: 'r+' })
    assert.equal((await order(release, PointGoal.TAKE)).state, PointState.TAKEN)
  }
  assert.deepEqual(listIds(), ['r1', 'r2', 'r3'])
  await points.store.delete(points.store.list()[0]!)
  assert.equal(Math.round(points.space.listUsage()[0]!.Size / MB), 40)
  assert.ok(await equalsNewestPoint())
})

test('a point from before feature level 9 is a plain directory, and can be restored afterwards', async () => {
  await create('db', Buffer.alloc(2 * MB, 1))
  assign('db', { origin: { ...assigned.get('db')!.origin!, incremental: undefined } })
  await order(1, PointGoal.TAKE)
  assert.ok(await hasSameFiles(fileOf('db', '.'), points.store.list()[0]!.data.path, signal))
  await stageRestore()
  assert.ok(await hasSameFiles(fileOf('db', '.'), volumes.cluster.staged()[0]!.path, signal))
})

test('on a tight disk, best-effort points replace old ones and make room for a declared one, but never delete it', async () => {
  await create('db', Buffer.alloc(26 * MB, 1))
  const steps = [
    [true, ['r1']],
    [true, ['r1', 'r2']],
    [true, ['r2', 'r3']],
    [false, ['r3', 'r4']],
    [false, ['r4', 'r5']],
    [true, ['r4', 'r5']],
  ] as const
  for (const [index, [isBestEffort, kept]] of steps.entries()) {
    rewrite(index + 1)
    skippedMs += 20 * MINUTE
    skippedDateMs += 20 * MINUTE
    await order(index + 1, PointGoal.TAKE, { isBestEffort })
    assert.deepEqual(listIds(), kept)
  }
})

test('a declared point takes the place of the best-effort point from which it would start', async () => {
  await create('db', Buffer.alloc(40 * MB, 1))
  await order(1, PointGoal.TAKE, { isBestEffort: true })
  rewrite(2)
  await order(2, PointGoal.TAKE)
  assert.deepEqual(listIds(), ['r2'])
})

test('a best-effort point shares the pause of a declared one, and is left out if that takes too long', async () => {
  for (const name of ['db', 'uploads']) await create(name, name)
  const takeBoth = (release: number) =>
    Promise.all([
      order(release, PointGoal.TAKE),
      order(release, PointGoal.TAKE, { name: 'uploads', isBestEffort: true }),
    ])
  const [db, uploads] = await takeBoth(1)
  assert.equal(db.timeMs, uploads.timeMs)
  assert.deepEqual(
    points.store.list().map(({ isBestEffort }) => isBestEffort),
    [false, true],
  )
  isTooBusy = () => pauses.length === 2
  assert.deepEqual(
    (await takeBoth(2)).map(({ state }) => state),
    [PointState.TAKEN, PointState.FAILED],
  )
})

test('the volumes of a point get one moment, although a crash has sealed only one of them', async () => {
  for (const name of ['db', 'log']) await create(name, name)
  await order(1, PointGoal.TAKE)
  await restart()
  const [db, log] = await Promise.all([order(1, PointGoal.TAKE), order(1, PointGoal.TAKE, { name: 'log' })])
  assert.equal(db.timeMs, log.timeMs)
  assert.deepEqual(listIds(), ['r1', 'r1'])
})

test('the volumes of a point get one moment, although the first attempt has sealed only one of them', async (t) => {
  for (const name of ['db', 'log', 'uploads']) await create(name, name)
  t.mock.method(volumes.kept, 'seal').mock.mockImplementationOnce(() => Promise.reject(new Error('I/O error')), 1)
  const [db, log] = await Promise.all([
    order(1, PointGoal.TAKE),
    order(1, PointGoal.TAKE, { name: 'log' }),
    order(1, PointGoal.TAKE, { name: 'uploads', isBestEffort: true }),
  ])
  assert.equal(db.timeMs, log.timeMs)
  assert.deepEqual(listIds(), ['r1', 'r1'])
})

test('a point with blocks is read in the form that version 0.6.0 has written', async () => {
  await create('db', Buffer.alloc(2 * MB, 1))
  await order(1, PointGoal.TAKE)
  const path = join(points.store.list()[0]!.data.path, '../volume.json')
  const record = JSON.parse(readFileSync(path, 'utf8')) as object
  assert.ok('name' in record)
  writeFileSync(path, JSON.stringify({ incremental: record }))
  await restart()
  assert.ok(await equalsNewestPoint())
})

/** Gives the stack `shop` the points r1 and r2, and then the stack `blog` r3 and r4. Each takes 6 MB. */
async function createTwoStacks(): Promise<void> {
  for (const [name, releases] of Object.entries({ shop: [1, 2], blog: [3, 4] })) {
    await create(name, Buffer.alloc(6 * MB, 9), name)
    for (const release of releases) {
      writeFileSync(fileOf(name), Buffer.alloc(6 * MB, release))
      await order(release, PointGoal.TAKE, { name })
    }
    assign(name, { pointOrder: undefined })
  }
  await enforce()
}

test('a periodic point deletes caches, but no point of the last quarter hour', async () => {
  await createTwoStacks()
  writeFileSync(join(dataRoot, 'cache'), Buffer.alloc(6 * MB, 1))
  fill(join(dataRoot, 'image'), 15 * MB)
  const require = (bytes: number) => points.space.require({ purpose: 'periodic point', place: 'disk', bytes })
  await require(2 * MB)
  await assert.rejects(require(8 * MB), { code: 'no-space' })
  assert.deepEqual(listIds(), ['r1', 'r2', 'r3', 'r4'])
})

test('the copy for a preview deletes caches, but fails before it costs any point', async () => {
  await createTwoStacks()
  const components: Omit<CaptureComponents, 'workspace'> = {
    clock,
    volumes,
    disk: volumes.cluster,
    engine: { whileFrozen: (_ids, _limitMs, work) => work() },
    makeRoom: (directory, bytes, purpose) => points.space.makeRoomIn(directory, bytes, purpose),
  }
  const copier = new VolumeCopier(components as CopierComponents)
  const copyTo = async (name: string): Promise<void> => {
    const value = { name: 'shop', dataId: assigned.get('shop')!.dataId, volumes: 1, maxPauseMs: 60_000 }
    const operation = VolumeOperation.fromPartial({ kind: { $case: 'copy', value } })
    const staged = await volumes.cluster.stage({ name, driver: LOCAL, labels: {} }, name)
    await copier.prepare({ volume: Volume.create({ name }), operation, staged, signal, progress: () => undefined })
  }
  writeFileSync(join(dataRoot, 'cache'), Buffer.alloc(6 * MB, 1))
  fill(join(dataRoot, 'image'), 16 * MB)
  await copyTo('first')
  await assert.rejects(copyTo('second'), { code: 'no-space' })
  await enforce()
  assert.deepEqual(listIds(), ['r1', 'r2', 'r3', 'r4'])
})

test('a temporary copy that fits deletes no point, although it makes space short, until the copy stays', async () => {
  await create('db', Buffer.alloc(6 * MB, 1))
  await order(1, PointGoal.TAKE)
  rewrite(2)
  await order(2, PointGoal.TAKE)
  const staging = mkdtempSync(join(dataRoot, 'backup'))
  await points.space.makeRoomIn(staging, freeBytes() - 11 * MB)
  fill(join(staging, 'copy'), 11 * MB)
  await enforce()
  assert.deepEqual(listIds(), ['r1', 'r2'])
  renameSync(staging, join(dataRoot, 'restored'))
  await enforce()
  assert.deepEqual(listIds(), ['r2'])
})

test('a volume gets a point every five minutes while it changes, and no pause while it is idle', async () => {
  await create('db', 'one')
  // A change just before a point also counts as one after it.
  await delay(2_100)
  await passMinutes(30)
  assert.deepEqual(pauses, [500])
  rmSync(fileOf('db'))
  await passMinutes(5)
  assert.equal(listIds().length, 2)
  assert.ok(await equalsNewestPoint())
})

test('a volume that is too busy is paused less and less often, and is reported until it gets a point', async () => {
  await create('db', 'one')
  isTooBusy = () => true
  await passMinutes(23 * 60)
  assert.ok(pauses.length <= 2 * 9, `${pauses.length} pauses`)
  assert.equal(pauses.at(-1), 5_000)
  assert.deepEqual(points.periodic.listCoverage(), [
    { volumeId: 'db', ageMs: undefined, isReplaced: false, obstacle: 'too-busy' },
  ])
  assert.deepEqual(points.periodic.listMissing(), [])
  await passMinutes(2 * 60)
  assert.match(points.periodic.listMissing()[0]!.reason, /would pause its service too long/)
  isTooBusy = () => false
  for (let minute = 0; minute < 6 * 60 && listIds().length === 0; minute += 1) await passMinutes(1)
  assert.equal(points.periodic.listCoverage()[0]!.obstacle, undefined)
  assert.deepEqual(points.periodic.listMissing(), [])
})

/** Leaves a draft of `db`, whose pause has failed, and returns its data id. */
async function failPeriodicCopy(): Promise<string> {
  isTooBusy = () => true
  await passMinutes(6)
  isTooBusy = () => false
  assert.deepEqual(listIds(), [])
  return volumes.kept.list()[0]!.dataId
}

test('the next point continues the copy whose pause has failed', async () => {
  await create('db', Buffer.alloc(4 * MB, 1))
  const draftId = await failPeriodicCopy()
  writeFileSync(fileOf('db'), 'row', { flag: 'r+' })
  await order(1, PointGoal.TAKE)
  assert.deepEqual(
    volumes.kept.list().map(({ state, dataId }) => [state, dataId]),
    [['point', draftId]],
  )
  assert.ok(await equalsNewestPoint())
})

test('an unfinished copy is deleted when space is short, and when its volume is purged', async () => {
  await create('db', Buffer.alloc(20 * MB, 1))
  await failPeriodicCopy()
  await points.purge(['db'])
  assert.deepEqual(volumes.kept.list(), [])
  await restart()
  await failPeriodicCopy()
  fill(join(dataRoot, 'other'), 2 * MB)
  await enforce()
  assert.deepEqual(volumes.kept.list(), [])
})

test('a volume whose file cannot be copied blocks no other, and the reason names the file', async () => {
  await create('deep', '')
  await create('db', 'one')
  const nest = 'for level in $(seq 30); do mkdir "$0"; cd "$0"; done'
  execFileSync('bash', ['-c', nest, 'nested'.repeat(30)], { cwd: fileOf('deep', '.') })
  await passMinutes(6)
  assert.deepEqual(
    points.store.list().map(({ volume }) => volume.name),
    ['db'],
  )
  assert.match((await order(1, PointGoal.TAKE, { name: 'deep' })).reason, /the file nestednested.*… has a path of more/)
})

test('a manual point outlasts the points that follow it', async () => {
  await create('db', 'one')
  await points.manual.create({ id: 'mine', volumeIds: ['db'] }, signal)
  for (const release of [1, 2, 3, 4]) await order(release, PointGoal.TAKE)
  assert.equal(assigned.get('db')!.pointOrder!.result!.newestPointMs, points.store.list().at(-1)!.timeMs)
  await points.deleteUnneeded()
  assert.deepEqual(listIds(), ['mine', 'r2', 'r3', 'r4'])
})

test('a node reports the volumes that are too busy or too large for periodic points', async () => {
  for (const name of ['db', 'videos']) await create(name, name, 'shop')
  const listObstacles = () => points.periodic.listCoverage().flatMap(({ obstacle }) => obstacle ?? [])
  assert.deepEqual(listObstacles(), [])
  assign('db', { sizeBytes: 20e9 })
  assign('videos', { sizeBytes: 51e9 })
  isTooBusy = () => true
  await passMinutes(6)
  assert.deepEqual(listObstacles().sort(), ['too-busy', 'too-large'])
})

test('a copy on btrfs shares its blocks with the original', async () => {
  const script =
    'truncate -s 200M image; mkfs.btrfs -q --mixed image; mkdir disk; mount -o loop image disk; mkdir disk/a disk/b'
  execFileSync('sh', ['-ec', `${script}; head -c 20M /dev/urandom > disk/a/page; sync -f disk`], { cwd: dataRoot })
  const disk = join(dataRoot, 'disk')
  const before = freeBytes(disk)
  await copyDirectory(join(disk, 'a'), join(disk, 'b'), { signal })
  execFileSync('sync', ['-f', disk])
  assert.ok(await hasSameFiles(join(disk, 'a'), join(disk, 'b'), signal))
  assert.ok(before - freeBytes(disk) < 5 * MB)
})

test('replaced data is recognised by its record, not by its name', async () => {
  for (const name of ['db', 'mine.before-launch']) await create(name, 'data')
  await volumes.cluster.retire('db', 'db.old')
  const replaced = points.periodic.listCoverage().filter(({ isReplaced }) => isReplaced)
  assert.deepEqual(
    replaced.map(({ volumeId }) => volumeId),
    ['db'],
  )
})

test('a draft that cannot be deleted does not keep the others', async () => {
  await create('db', 'data')
  const stuck = await volumes.kept.createDraft(volumes.cluster.find('db')!)
  await volumes.kept.createDraft(volumes.cluster.find('db')!)
  execFileSync('mount', ['--bind', '-o', 'ro', dirname(stuck.path), dirname(stuck.path)])
  await assert.rejects(points.deleteUnneeded())
  assert.deepEqual(
    volumes.kept.list().map(({ dataId }) => dataId),
    [stuck.dataId],
  )
})
