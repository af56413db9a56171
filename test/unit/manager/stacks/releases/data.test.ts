/**
 * Restore points in releases, and rollbacks with data. The nodes run their real loop for volumes on simulated disks.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { ControlService } from '../../../../../proto/gen/control.ts'
import { StartRestoreRequest, type StartedRestore } from '../../../../../proto/gen/backup.ts'
import {
  ApiSettings,
  DataPlace,
  Mount,
  MountType,
  OperationPhase,
  PointGoal,
  PointKind,
  PointResult,
  PointState,
  RestorePoint,
  StoredUser,
  Volume,
} from '../../../../../proto/gen/objects.ts'
import { PointFacts, ReleaseRequest } from '../../../../../proto/gen/releases.ts'
import { CreateRunRequest } from '../../../../../proto/gen/runs.ts'
import { StackActionRequest } from '../../../../../proto/gen/stops.ts'
import { Run, RunMemory, type RunContext } from '../../../../../src/manager/stacks/releases/run.ts'
import { removeRelease } from '../../../../../src/manager/stacks/releases/model/records.ts'
import { awaitUpgrade } from '../../../../../src/manager/stacks/releases/running/upgrades.ts'
import { withContainer } from '../../../../../src/manager/stacks/releases/model/specs.ts'
import { abortOperation } from '../../../../../src/manager/volumes/operations.ts'
import { recordPlaces } from '../../../../../src/manager/volumes/places.ts'
import { writePointResult } from '../../../../../src/manager/volumes/points.ts'
import { STACK_LABEL } from '../../../../../src/shared/base/stack-labels.ts'
import { START_STOPPED } from '../../../../../src/shared/releases/choices.ts'
import { UPGRADE_DATABASE } from '../../../../../src/shared/releases/database-upgrades.ts'
import { listDataMounts } from '../../../../../src/shared/service-spec/data-mounts.ts'
import {
  ReleaseScene,
  toRequest,
  toRollback,
  type ServiceSketch,
  type StackSketch,
} from '../../../../sim/release-scene.ts'
import { at } from '../../../../sim/tag-scene.ts'
import { VolumeWorker, volumeWorkers } from '../../../../sim/volume-worker.ts'
import { keepCrashing, shop, startsOf, toRunRequest } from './shop.ts'

type Changes = Readonly<Record<string, ServiceSketch>>
type Refusal = (volume: string) => PointResult | undefined

const WITH_DATA = ReleaseRequest.create({ stack: 'shop', target: { $case: 'rollback', value: { data: true } } })
const NO_SPACE = PointResult.create({ state: PointState.FAILED, reason: 'its disk is full' })
const labelled = (value: string): Changes => ({ db: { labels: { 'essaim.restore-points': value } } })

function version(number: number, changes: Changes = {}): StackSketch {
  return shop(`app:${number}`, {
    ...changes,
    worker: { replicas: 'global' },
    db: { directory: '', volume: 'shop_db', ...changes['db'] },
    migrate: { volume: 'shop_files', ...changes['migrate'] },
  })
}

const volumeOf = (scene: ReleaseScene, name: string): Volume =>
  scene.view.byName('volume', name)[0] ?? assert.fail(name)

async function runUntil(scene: ReleaseScene, isReached: () => boolean): Promise<void> {
  assert.ok(await scene.cluster.clock.runUntil(isReached, 600_000))
}

/** Deploys version 1. @param refusal the nodes' response to each order of a point */
async function startShop(changes: Changes = {}, refusal?: Refusal, seed = 1): Promise<ReleaseScene> {
  const scene = await ReleaseScene.start(seed, volumeWorkers())
  respondToOrders(scene, refusal)
  assert.equal((await scene.deploy(version(1, changes))).State, 'complete')
  return scene
}

/** The simulated disks keep no points, so this responds for the nodes. */
function respondToOrders(scene: ReleaseScene, refusal: Refusal | undefined): void {
  scene.cluster.clock.after(1_000, () => respondToOrders(scene, refusal))
  const responding = scene.cluster.leader()?.manager?.store.update((view) => {
    for (const { id, name, nodeId, pointOrder: order } of view.list('volume')) {
      if (order === undefined) continue
      const result =
        refusal?.(name) ??
        PointResult.create({ state: order.goal === PointGoal.TAKE ? PointState.TAKEN : PointState.READY })
      writePointResult(view, view.get('node', nodeId)!, { volumeId: id, pointId: order.id, goal: order.goal, result })
    }
  })
  responding?.catch(() => undefined)
}

test('the plan names the volumes that get a restore point, and says why the others get none', async () => {
  const scene = await startShop()
  const describe = async (stack: StackSketch): Promise<string> => {
    const { Changes, Warnings } = await scene.plan(stack)
    const points = Changes.filter(({ Kind }) => Kind === 'restore point').map(
      ({ Name, Effect = '' }) => `${Name} ${Effect}`,
    )
    return [...points, ...Warnings.filter((text) => text.includes('restore point'))].join('\n')
  }
  assert.equal(await describe(version(1)), '')
  assert.equal(await describe(version(2)), 'shop_db before the migration\nshop_files before the migration')
  assert.match(
    await describe(version(1, { db: { image: 'postgres:16.9' } })),
    /^shop_db before shop_db gets another image/,
  )
  assert.match(await describe(version(2, labelled('off'))), /^shop_files .*\nvolume shop_db gets no .* is off$/)
  assert.match(
    await describe(version(2, { migrate: { directory: '/srv/x' } })),
    /host directory \/srv\/x gets no restore point/,
  )
  await scene.write((view) => view.update('volume', { ...volumeOf(scene, 'shop_db'), sizeBytes: 1e12 }))
  assert.equal(await describe(version(2)), 'shop_db before the migration\nshop_files before the migration')
})

for (const [what, next] of [
  ['migration', version(2)],
  ['new database image', version(1, { db: { image: 'postgres:16.9' } })],
] as const)
  test(`a ${what} waits for a point that takes longer than the default timeout`, async () => {
    let isCopying = true
    const scene = await startShop({}, () => (isCopying ? PointResult.create() : undefined))
    const release = await scene.begin(next)
    const earlierStarts = scene.starts.length
    await scene.run(35 * 60_000)
    assert.equal((await scene.get(release)).State, 'running')
    assert.equal(scene.starts.length, earlierStarts)
    isCopying = false

    await runUntil(scene, () => scene.starts.length > earlierStarts)
  })

test('no migration runs without its promised point, until a label turns the points off', async () => {
  const scene = await startShop({}, () => NO_SPACE)
  assert.match((await scene.deploy(version(2))).Error ?? '', /its disk is full; to deploy without .*points=off/)
  assert.deepEqual(startsOf(scene, 'app:2'), [])
  const off = { labels: { 'essaim.restore-points': 'off' } }
  assert.equal((await scene.deploy(version(2, { db: off, migrate: off }))).State, 'complete')
})

test('a failed point does not stop a rollback of code, even if a label requires it', async () => {
  let isFull = false
  const scene = await startShop(labelled('required'), () => (isFull ? NO_SPACE : undefined))
  await scene.deploy(version(1, { db: { ...labelled('required')['db'], image: 'postgres:16.9' } }))
  isFull = true
  const target = { $case: 'rollback', value: { number: 1, olderDatabases: true } } as const
  const request = await scene.accept(ReleaseRequest.create({ stack: 'shop', target }), 'older-database:shop_db')
  const { State, Notes } = await scene.deploy(request)
  assert.equal(State, 'complete')
  assert.match(Notes.join(), /shop_db got no restore point, because its disk is full/)
})

test('a plain rollback names the migrations that stay, and the data can still follow', async () => {
  const scene = await startShop()
  await scene.deploy(version(2))
  await scene.deploy(version(3, { migrate: { exits: 1 } }))
  const { Notes } = await scene.deploy(toRollback(1))
  assert.match(Notes.join('\n'), /release 2 stays in place\n.*release 3 has not completed.*\n.*--data shop 1/)
  const { State, RollbackTo } = await scene.deploy(WITH_DATA)
  assert.deepEqual([State, RollbackTo], ['complete', 1])
  assert.deepEqual(
    volumeOf(scene, 'shop_db').origin?.migrations.map(({ release }) => release),
    [1],
  )
  assert.match((await scene.plan(toRollback(2))).Warnings.join(), /lacks the migration shop_migrate of release 2/)
})

const listRestoredReleases = ({ view }: ReleaseScene, number: number) =>
  view.get('release', `shop/${number}`)?.restored.map(({ beforeRelease }) => beforeRelease)

test('the data does not roll back behind an earlier rollback, after which the stack has kept writing', async () => {
  const scene = await startShop()
  await scene.deploy(version(2))
  await scene.deploy(toRollback(1))
  await scene.deploy(version(4))
  assert.match((await scene.deploy(toRollback(3))).Notes.join(), /--data shop 3"/)
  await scene.deploy(WITH_DATA)
  assert.deepEqual(listRestoredReleases(scene, 6), [4, 4])
})

for (const exits of [0, 1])
  test(`the data does not roll back behind an earlier failed migration, if the last one exits with ${exits}`, async () => {
    const scene = await startShop()
    await scene.deploy(version(2, { migrate: { exits: 1 } }))
    const last = await scene.deploy(version(3, { migrate: { exits } }))
    const advice = exits === 0 ? (await scene.plan(toRollback(1))).Warnings : last.Notes
    assert.match(advice.join(), /--data shop 2"/)
    if (exits === 1) assert.match(advice.join(), /keeps what the failed release 2 .*--data shop 1" goes further back/)
    const { State, RollbackTo, Notes } = await scene.deploy(WITH_DATA)
    assert.deepEqual([State, RollbackTo], ['complete', 1])
    assert.deepEqual(listRestoredReleases(scene, 4), [3, 3])
    assert.match(Notes.join(), /release 2 has not completed.*--data shop 1" goes further back/)
  })

const withData = (value: { readonly number?: number; readonly keep?: readonly string[] }): ReleaseRequest =>
  ReleaseRequest.create({ stack: 'shop', target: { $case: 'rollback', value: { data: true, ...value } } })

test('a repeated rollback with data changes nothing, and names the command that undoes the first', async () => {
  const scene = await startShop()
  await scene.deploy(version(2))
  const undo = /to undo it, run "essaim stack rollback --data shop 2"/
  assert.match((await scene.deploy(WITH_DATA)).Notes.join(), undo)
  for (const number of [0, 1]) await assert.rejects(scene.begin(withData({ number })), undo)
  await scene.deploy(withData({ number: 2 }))
  assert.deepEqual(listRestoredReleases(scene, 4), [3, 3])
})

test("a rollback with data is undone although only the database's newer image has a slot volume", async () => {
  const scene = await startWithoutMigration()
  const db = { image: 'postgres:16.9', volume: 'shop_db', imageVolumes: ['/config'] }
  await scene.deploy({
    services: { ...withoutMigration(1).services, db: { ...db, image: 'postgres:16.1', imageVolumes: [] } },
  })
  await scene.deploy({ services: { ...withoutMigration(1).services, db } })
  assert.equal((await scene.deploy(WITH_DATA)).State, 'complete')
  assert.equal((await scene.deploy(withData({ number: 3 }))).State, 'complete')
  assert.deepEqual([scene.imageOf('shop_db'), listRestoredReleases(scene, 5)], ['postgres:16.9', [4]])
  assert.ok(scene.tasks('shop_db')[0]?.volumeIds.includes(volumeOf(scene, 'shop_db.config.1').id))
})

test('a database without a point stops a rollback with data, until the user keeps it by its right name', async () => {
  const scene = await startShop()
  await scene.deploy(version(2, labelled('off')))
  await assert.rejects(scene.begin(WITH_DATA), /"--keep shop_db" leaves it as it is/)
  await assert.rejects(scene.begin(withData({ keep: ['db'] })), /use one of shop_db, shop_files/)
  await scene.deploy(withData({ keep: ['shop_db'] }))
  assert.deepEqual(
    ['shop_db', 'shop_files'].map((name) => volumeOf(scene, name).epoch),
    [0, 1],
  )
})

const withoutMigration = (number: number): StackSketch => ({
  name: 'shop',
  services: { web: { image: `app:${number}`, volume: 'shop_files' }, db: { image: 'postgres:16', volume: 'shop_db' } },
})

async function startWithoutMigration(refusal?: Refusal): Promise<ReleaseScene> {
  const scene = await ReleaseScene.start(1, volumeWorkers())
  respondToOrders(scene, refusal)
  await scene.deploy(withoutMigration(1))
  return scene
}

test('new code gets a point of all volumes without a declared migration', async () => {
  const scene = await startWithoutMigration()
  assert.deepEqual((await scene.plan(withoutMigration(1))).Changes, [])
  await scene.deploy(withoutMigration(2))
  assert.equal((await scene.deploy(WITH_DATA)).State, 'complete')
  assert.deepEqual(listRestoredReleases(scene, 3), [2, 2])
})

for (const [service, crashesForMs, state] of [
  ['shop_db', Infinity, 'failed'],
  ['shop_web', Infinity, 'failed'],
  ['shop_web', 40_000, 'complete'],
] as const)
  test(`a rollback with data ends as ${state} if ${service} crashes after each start for ${crashesForMs} ms`, async () => {
    const scene = await startWithoutMigration()
    await scene.deploy(withoutMigration(2))
    const earlier = [...scene.starts]
    const release = await scene.begin(WITH_DATA)
    for (let passedMs = 0; passedMs < Math.min(crashesForMs, 120_000); passedMs += 2_000) {
      const restarted = scene.running(service).filter((start) => !earlier.includes(start))
      await scene.run(2_000)
      for (const { worker, taskId } of restarted) worker.containers.exit(taskId, { exitCode: 1, error: '' })
    }
    const { State, Steps, Notes } = await scene.end(release)
    assert.equal(State, state)
    assert.equal(Steps.find((step) => step.State === 'failed')?.Name, state === 'failed' ? service : undefined)
    assert.match(Notes.join(), /to undo it, run "essaim stack rollback --data shop 2"/)
  })

test('all volumes of a task get one point, although the migration mounts only one of them', async () => {
  const changes = { web: { replicas: 1, uploads: ['shop_files', 'shop_photos'] } }
  const scene = await startShop(changes)
  assert.equal((await scene.deploy(version(2, changes))).State, 'complete')
  const { points } = scene.view.get('release', 'shop/2')!
  assert.deepEqual(
    points.map(({ point }) => point?.id),
    Array(3).fill(points[0]!.id),
  )
  assert.deepEqual(
    points.filter(({ bestEffort }) => bestEffort).map(({ volumeName }) => volumeName),
    ['shop_photos'],
  )
})

test('the time for a best-effort point starts when the declared points before it are copied', async () => {
  const changes = { web: { replicas: 1, uploads: ['shop_files', 'shop_photos'] } }
  const copying = new Set<string>()
  const scene = await startShop(changes, (volume) => (copying.has(volume) ? PointResult.create() : undefined))
  copying.add('shop_db').add('shop_photos')
  const release = await scene.begin(version(2, changes))
  await scene.run(60_000)
  copying.delete('shop_db')
  await scene.run(2_000)
  copying.clear()
  const { State, Notes } = await scene.end(release)
  assert.equal(State, 'complete')
  assert.doesNotMatch(Notes.join(), /no restore point/)
})

test('a release is replaced while it waits for the point before its migration', async () => {
  let isCopying = true
  const scene = await startShop({}, () => (isCopying ? PointResult.create() : undefined))
  const begun = await scene.begin(version(2))
  await scene.run(30_000)
  assert.equal((await scene.get(begun)).Uninterruptible, undefined)
  assert.equal((await scene.end(await scene.replace(begun))).Cause?.Code, 'superseded')
  assert.deepEqual(startsOf(scene, 'app:2'), [])
  isCopying = false
  assert.equal((await scene.deploy(version(3))).State, 'complete')
})

test('a deployed volume gets periodic points unless its label is off', async () => {
  const scene = await startShop()
  assert.equal(volumeOf(scene, 'shop_db').origin?.periodicCopies, true)
  await scene.deploy(version(1, labelled('off')))
  assert.equal(volumeOf(scene, 'shop_db').origin?.periodicCopies, false)
})

test('Redis gets periodic points once its node has found its append-only file', async () => {
  const scene = await ReleaseScene.start(1, volumeWorkers())
  await scene.deploy({ services: { db: { image: 'redis:7', args: ['/etc/redis.conf'], volume: 'shop_db' } } })
  const { taskId, worker } = scene.running('shop_db')[0]!
  for (const isAppendOnly of [false, true, false]) {
    const places = [DataPlace.create({ kind: 'redis', source: 'shop_db', isAppendOnly })]
    await scene.write((view) => recordPlaces(view, view.get('node', worker.nodeId)!, { taskId, places }))
    await scene.run(3_000)
    assert.equal(volumeOf(scene, 'shop_db').origin?.periodicCopies, isAppendOnly)
  }
})

test('a node that never responds for the point of new code blocks no release', async () => {
  const scene = await startWithoutMigration(() => PointResult.create())
  const { State, Notes } = await scene.deploy(withoutMigration(2))
  assert.equal(State, 'complete')
  assert.match(Notes.join(), /shop_db got no restore point, because its node did not make it within 5 s(,|$)/)
  await assert.rejects(scene.begin(WITH_DATA), /has no restore point of shop_/)
})

test('an upgrade of a pulled image waits longer for its points, unless that was in vain last time', async () => {
  const slow = { untilMs: 0, newestPointMs: 0 }
  const scene: ReleaseScene = await startWithoutMigration(() =>
    scene.cluster.clock.wallMs() < slow.untilMs ? PointResult.create(slow) : undefined,
  )
  let digest = 0
  const upgrade = async (copyMs: number, ageMs = 3_600_000): Promise<string> => {
    slow.untilMs = scene.cluster.clock.wallMs() + copyMs
    slow.newestPointMs = scene.cluster.clock.wallMs() - ageMs
    const web = { image: at('app:1', ++digest), volume: 'shop_files' }
    const { State, Notes } = await scene.deploy({ services: { ...withoutMigration(1).services, web } })
    assert.equal(State, 'complete')
    return /shop_db got no restore point.*? within (\d+ s)/.exec(Notes.join())?.[1] ?? 'taken'
  }
  assert.equal(await upgrade(20_000), 'taken')
  assert.equal(await upgrade(20_000, 60_000), 'taken', 'a recent periodic point would lose its last minute')
  assert.equal(await upgrade(Infinity), '120 s')
  assert.equal(await upgrade(20_000), '5 s', 'the last wait was in vain')
  assert.equal(await upgrade(0), 'taken')
  assert.equal(await upgrade(20_000), 'taken')
})

test("a release that skips a point names the age of the volume's newest one", async () => {
  let response = PointResult.create({ newestPointMs: 0 })
  const scene = await startWithoutMigration(() => response)
  assert.match((await scene.deploy(withoutMigration(2))).Notes.join(), /within 5 s; it has no earlier one/)
  response = { ...NO_SPACE, newestPointMs: scene.cluster.clock.wallMs() - 39.5 * 60_000 }
  assert.match((await scene.deploy(withoutMigration(3))).Notes.join(), /disk is full; its newest one is 40 min old/)
})

const reportEarlier = (oldestPointMs: number, newestPointMs: number): PointResult =>
  PointResult.create({ oldestPointMs, newestPointMs })

for (const [earlier, ageMs, copyMs, outcome] of [
  ['no point', undefined, 180_000, 'taken'],
  ['no point', undefined, Infinity, '210 s'],
  ['only a point of last week', 7 * 86_400_000, 20_000, 'taken'],
  ['a recent point', 60_000, 20_000, '5 s'],
] as const)
  test(`the wait of new code for a copy of ${copyMs} ms of a volume with ${earlier} ends with: ${outcome}`, async () => {
    const slow = { untilMs: 0, result: PointResult.create() }
    const scene: ReleaseScene = await startWithoutMigration(() =>
      scene.cluster.clock.wallMs() < slow.untilMs ? slow.result : undefined,
    )
    const nowMs = scene.cluster.clock.wallMs()
    const timeMs = ageMs === undefined ? 0 : nowMs - ageMs
    Object.assign(slow, { untilMs: nowMs + copyMs, result: reportEarlier(timeMs, timeMs) })
    const { State, Notes } = await scene.deploy(withoutMigration(2))
    assert.equal(State, 'complete')
    assert.equal(/shop_db got no restore point.*? within (\d+ s)/.exec(Notes.join())?.[1] ?? 'taken', outcome)
  })

test('a release shows how much of its point is copied', async () => {
  const scene = await startShop({}, () => PointResult.create({ copiedBytes: 2e9 }))
  const release = await scene.begin(version(2))
  await scene.run(10_000)
  assert.match(JSON.stringify((await scene.get(release)).Steps), /shop_db \(2GB copied\)/)
})

const withFacts = (request: ReleaseRequest, facts: Partial<PointFacts>): ReleaseRequest => ({
  ...request,
  pointFacts: { ...PointFacts.create(), hasAsked: true, ...facts },
})

test('a rollback with data offers the newest moment at which all volumes of a task have an earlier point', async () => {
  const gallery = (image: string): StackSketch => ({
    name: 'shop',
    services: { web: { image, replicas: 1, uploads: ['shop_files', 'shop_photos'] } },
  })
  const scene = await ReleaseScene.start(1, volumeWorkers())
  await scene.deploy(gallery('app:1'))
  const nowMs = scene.cluster.clock.wallMs()
  respondToOrders(scene, () => reportEarlier(nowMs - 180_000, nowMs - 60_000))
  await scene.deploy(gallery('app:2'))
  const rollBackWith = (agesSeconds: Readonly<Record<string, readonly number[]>>): ReleaseRequest => {
    const earlierPoints = Object.entries(agesSeconds).flatMap(([name, ages]) => {
      const volume = volumeOf(scene, name)
      const common = { kind: PointKind.PERIODIC, nodeId: volume.nodeId, volume }
      return ages.map((age) => RestorePoint.create({ ...common, id: `age-${age}`, timeMs: nowMs - age * 1_000 }))
    })
    return withFacts(WITH_DATA, { earlierPoints })
  }

  await assert.rejects(scene.plan(withFacts(WITH_DATA, { hasAsked: false })), { code: 'point-facts-needed' })
  // These are from before a migration, and from after the release.
  const unusable = rollBackWith({ shop_files: [600, -30], shop_photos: [600, -30] })
  await assert.rejects(scene.plan(unusable), /release 2 has no restore point of shop_/)
  const request = rollBackWith({ shop_files: [180, 150, 60], shop_photos: [180, 150] })
  await assert.rejects(scene.begin(request), /shop_files, so the volume would return to the point age-150, from 3 min/)
  await scene.begin(await scene.accept(request, 'earlier-point:shop_files', 'earlier-point:shop_photos'))
  assert.deepEqual(
    scene.view.get('release', 'shop/3')?.restored.map(({ id }) => id),
    ['age-150', 'age-150'],
  )
})

test('a point that does not fit needs consent, or refuses the plan if a label requires it', async () => {
  const scene = await startShop()
  const shortages = [{ volumeId: volumeOf(scene, 'shop_db').id, lackingBytes: 3e9 }]
  const required = withFacts(toRequest(version(2, labelled('required'))), { shortages })
  await assert.rejects(scene.plan(required), { code: 'no-restore-point', message: /lacks 3GB/ })
  const request = await scene.accept(withFacts(toRequest(version(2)), { shortages }), 'no-space-for-point:shop_db')
  assert.equal((await scene.deploy(request)).State, 'complete')
  await assert.rejects(scene.begin(WITH_DATA), /no restore point of shop_db, because the disk of .* lacks 3GB/)
})

test('after "stack rm" and a new deployment, a rollback with data returns to the code from before the removal', async () => {
  const scene = await startWithoutMigration()
  await scene.remove('shop_web', 'shop_db')
  await scene.run(30_000)
  assert.equal((await scene.deploy(withoutMigration(2))).Number, 3)
  assert.equal((await scene.deploy(WITH_DATA)).State, 'complete')
  assert.equal(scene.view.get('release', 'shop/4')!.rollbackTo, 1)
  assert.deepEqual(listRestoredReleases(scene, 4), [3, 3])
})

test('an undone migration is not named after the removal of its database service', async () => {
  const changes = { migrate: { volume: '' } }
  const scene = await startShop(changes)
  await scene.deploy(version(2, changes))
  await scene.deploy(WITH_DATA)
  const database = DataPlace.create({ kind: 'postgres' })
  await scene.write((view) => view.update('volume', { ...volumeOf(scene, 'shop_db'), database }))
  await scene.remove('shop_db')
  await scene.run(30_000)
  assert.doesNotMatch((await scene.plan(toRollback(3))).Warnings.join(), /stays in place/)
})

test('the question about a renamed volume says how to keep its files', async () => {
  const scene = await startShop()
  await assert.rejects(scene.begin(version(1, { db: { volume: 'shop_pg' } })), /shop_pg the key "name: shop_db"/)
})

test('after a restore behind a migration, the same file runs that migration once more', async () => {
  const scene = await startShop()
  await scene.deploy(version(2))
  const points = [scene.view.get('release', 'shop/2')!.points[0]!.point!]
  const { volumes } = await scene.ask<StartedRestore>(
    ControlService.startRestore,
    StartRestoreRequest.create({ points }),
  )
  assert.match(volumes[0]!.warning, /"essaim stack rollback shop 1".*"essaim stack deploy shop"/)
  await scene.run(30_000)
  const { Changes } = await scene.deploy(version(2))
  assert.ok(Changes.some(({ Action }) => Action === 'run'))
  assert.deepEqual((await scene.plan(version(2))).Changes, [])
})

test('a migration that was the only change runs again after its data has rolled back', async () => {
  const scene = await startShop()
  const changed = version(1, { migrate: { image: 'app:2' } })
  await scene.deploy(changed)
  await scene.deploy(WITH_DATA)
  await scene.deploy(changed)
  assert.equal(startsOf(scene, 'app:2').length, 2)
})

test('data does not roll back if another stack uses it, its database has peers, or the user does not own it', async () => {
  const scene = await startShop()
  await scene.deploy(version(2))
  await scene.deploy({ name: 'blog', services: { reader: { volume: 'shop_files' } } })
  await assert.rejects(scene.begin(WITH_DATA), /shop_files is also used outside the stack, by blog_reader/)
  await scene.remove('blog_reader')
  await scene.update('shop_db', (spec) => ({
    ...spec,
    mode: { mode: { $case: 'replicated', value: { replicas: 2 } } },
  }))
  await assert.rejects(scene.begin(WITH_DATA), /shop_db has peers/)
  await scene.write((view) => {
    const spec = { annotations: { name: 'ci' }, role: 'deployer', grants: { Stacks: { values: ['shop'] } } }
    view.create('user', StoredUser.create({ id: 'u1', spec }))
    view.update('cluster', { ...view.cluster()!, api: ApiSettings.create({ enabled: true }) })
  })
  scene.caller = { kind: 'user', userId: 'u1', images: [] }
  await assert.rejects(scene.begin(WITH_DATA), { code: 'not-granted', message: /restore the volume shop_db/ })
})

for (const [obstacle, change, message] of [
  ['a plain container uses a volume', { hasContainers: true }, /belongs to no service/],
  ['a volume is being removed', { removing: true }, /is being moved, replaced or removed/],
] as const)
  test(`data does not roll back while ${obstacle}`, async () => {
    const scene = await startShop()
    await scene.deploy(version(2))
    // Its node would correct the record, or delete the data.
    for (const worker of scene.cluster.workers) worker.crash(false)
    await scene.write((view) => view.update('volume', { ...volumeOf(scene, 'shop_files'), ...change }))
    await assert.rejects(scene.begin(WITH_DATA), { code: 'no-data-rollback', message })
  })

test('a rollback that has no target yet says that a release is in progress', async () => {
  const scene = await startShop({}, () => PointResult.create())
  await scene.begin(version(2))
  for (const request of [WITH_DATA, withData({ number: 1 }), toRollback(0)])
    await assert.rejects(scene.plan(request), { code: 'release-in-progress', message: /release 2 .*in progress/ })
})

test('a rollback with data is planned during a release that has migrated, so that it can replace that', async () => {
  const scene = await startShop()
  const release = await scene.begin(version(2))
  await runUntil(scene, () => startsOf(scene, 'app:2').length > 1)
  assert.equal((await scene.get(release)).State, 'running')
  assert.ok((await scene.plan(WITH_DATA)).Changes.some(({ Kind, Name }) => Kind === 'volume' && Name === 'shop_db'))
})

const SLOT_VOLUME = 'shop_web.uploads.1'
const WITH_SLOT_VOLUME = { web: { replicas: 1, imageVolumes: ['/uploads'] } }

test('a slot volume without a point stops a rollback with data, although the migration has its points', async () => {
  const scene = await startShop(WITH_SLOT_VOLUME, (name) => (name === SLOT_VOLUME ? NO_SPACE : undefined))
  assert.equal((await scene.deploy(version(2, WITH_SLOT_VOLUME))).State, 'complete')
  await assert.rejects(scene.plan(WITH_DATA), /no restore point of shop_web.uploads.1, .*"--keep shop_web.uploads.1"/)
  await scene.deploy(withData({ keep: [SLOT_VOLUME] }))
  assert.deepEqual(
    ['shop_db', SLOT_VOLUME].map((name) => volumeOf(scene, name).epoch),
    [1, 0],
  )
})

test('a rollback with data says why a slot volume of the newer image stays', async () => {
  const scene = await startShop({ web: { replicas: 1, imageVolumes: [] } })
  await scene.deploy(version(2, WITH_SLOT_VOLUME))
  assert.match(
    (await scene.plan(WITH_DATA)).Warnings.join(),
    /uploads.1 stays as it is now, because release 1 does not/,
  )
})

test('a volume that the user keeps does not roll back, although it has a point', async () => {
  const scene = await startShop()
  await scene.deploy(version(2))
  await scene.deploy(withData({ keep: ['shop_files'] }))
  assert.deepEqual(
    ['shop_db', 'shop_files'].map((name) => volumeOf(scene, name).epoch),
    [1, 0],
  )
})

test('a volume that the earlier code does not mount keeps its files in a rollback with data', async () => {
  const scene = await startShop()
  const withPhotos = { web: { replicas: 1, uploads: ['shop_photos'] } }
  for (const number of [2, 3]) await scene.deploy(version(number, withPhotos))
  assert.ok(scene.view.get('release', 'shop/3')!.points.some(({ volumeName }) => volumeName === 'shop_photos'))
  assert.equal((await scene.deploy(withData({ number: 1 }))).State, 'complete')
  assert.deepEqual(
    ['shop_db', 'shop_photos'].map((name) => volumeOf(scene, name).epoch),
    [1, 0],
  )
})

test('a rollback with data does not use a point from after a migration that had none', async () => {
  const scene = await startShop()
  await scene.deploy(version(2, labelled('off')))
  await scene.deploy(version(3))
  await assert.rejects(
    scene.begin(withData({ number: 1 })),
    /release 2 may have changed shop_db without a restore point/,
  )
})

test('a rollback with data does not use a point from after a release whose record is gone', async () => {
  const scene = await startShop()
  await scene.deploy(version(2))
  await scene.deploy(version(3))
  await scene.write((view) => removeRelease(view, view.get('release', 'shop/2')!))
  await assert.rejects(scene.begin(withData({ number: 1 })), /the releases after 1 are no longer kept/)
})

test('a rollback with data does not use a point from after another server that had none', async () => {
  const scene = await startShop()
  const db = { image: 'postgres:16.9' }
  await scene.update('shop_db', (spec) => withContainer(spec, db))
  await scene.run(30_000)
  await scene.deploy(version(3, { db }))
  await assert.rejects(scene.begin(withData({ number: 1 })), /release 2 may have changed shop_db without/)
})

test('a rollback with data does not leave a database without a point to code that has migrated at its start', async () => {
  const scene = await startWithoutMigration()
  const { services } = withoutMigration(2)
  await scene.deploy({ name: 'shop', services: { ...services, db: { ...services['db'], ...labelled('off')['db'] } } })
  await assert.rejects(scene.begin(WITH_DATA), /release 2 may have changed shop_db without/)
})

test('a rollback with data does not use a point from after a migration of files that had none', async () => {
  const scene = await startShop()
  await scene.deploy(version(2, { migrate: { labels: { 'essaim.restore-points': 'off' } } }))
  await scene.deploy(version(3))
  await assert.rejects(scene.begin(withData({ number: 1 })), /release 2 may have changed shop_files without/)
})

test('a rollback with data does not restore a database whose standby is another service of its stack', async () => {
  const scene = await startShop()
  const standby = { image: 'postgres:16', volume: 'shop_standby_{{.Task.Slot}}', replicas: 2 }
  await scene.deploy(version(2))
  await scene.deploy(version(2, { standby }))
  await assert.rejects(scene.begin(withData({ number: 1 })), /shop_db has peers/)
})

test('a database keeps its newer server if a rollback with data restores only another of its volumes', async () => {
  const db = { uploads: ['shop_dumps'] }
  const scene = await startShop({ db })
  await scene.deploy(version(2, { db: { ...db, image: 'postgres:16.9' } }))
  await scene.deploy(await scene.accept(withData({ keep: ['shop_db'] }), 'split-volumes:shop_db'))
  assert.deepEqual([volumeOf(scene, 'shop_dumps').epoch, scene.imageOf('shop_db')], [1, 'postgres:16.9'])
})

test('a database keeps its volume in a rollback with data to a release in which it had none', async () => {
  const scene = await startShop({ db: { volume: '' } })
  await scene.deploy(await scene.accept(version(2), 'anonymous-data:shop_db'))
  await scene.deploy(WITH_DATA)
  assert.equal(volumeOf(scene, 'shop_files').epoch, 1)
  const mounts = listDataMounts(scene.view.byName('service', 'shop_db')[0]?.spec?.task)
  assert.deepEqual(
    mounts.map(({ source }) => source),
    ['shop_db'],
  )
})

const REDIS = { db: { image: 'redis:7.2' } }
const NEWER_REDIS = { db: { image: 'redis:7.4' } }

test('a rollback with data keeps the files of Redis if their point was taken while it ran', async () => {
  const scene = await startShop(REDIS)
  await scene.deploy(version(2, REDIS))
  await scene.deploy(WITH_DATA)
  assert.deepEqual(
    ['shop_db', 'shop_files'].map((name) => volumeOf(scene, name).epoch),
    [0, 1],
  )
})

test('a rollback with data restores the files that Redis has saved at a stop, and so does its undoing', async () => {
  const scene = await startShop(REDIS)
  await scene.deploy(version(1, NEWER_REDIS))
  await scene.deploy(WITH_DATA)
  assert.equal(volumeOf(scene, 'shop_db').epoch, 1)
  await scene.deploy(withData({ number: 2 }))
  assert.equal(volumeOf(scene, 'shop_db').epoch, 2)
})

test('a rollback with data is refused if it would restore nothing', async () => {
  const scene = await startShop()
  await scene.deploy(version(2))
  await assert.rejects(scene.begin(withData({ keep: ['shop_db', 'shop_files'] })), { code: 'no-data-rollback' })
})

const FAULTS: Readonly<Record<string, (scene: ReleaseScene) => Promise<unknown>>> = {
  cancel: async (scene) => scene.cancel((await scene.history())[0]!).catch(() => undefined),
  async leader({ cluster }) {
    const leader = cluster.leader()!
    leader.crash(true)
    await cluster.restartManager(leader)
  },
  async node(scene) {
    const worker = scene.cluster.workers.find(({ nodeId }) => nodeId === volumeOf(scene, 'shop_db').nodeId)!
    worker.crash(true)
    await scene.run(30_000)
    await scene.cluster.drive(worker.start())
  },
}

test('whatever interrupts a rollback with data, code and all volumes end at the same release, and the stack runs', async () => {
  const steps = fc.constantFrom('stage', 'stop', 'exchange', 'start')
  const faults = fc.constantFrom(...Object.keys(FAULTS))
  const property = fc.property(fc.nat(1_000), steps, fc.nat(500), faults, async (seed, step, delayMs, fault) => {
    const scene = await startShop({}, undefined, seed)
    await scene.deploy(version(2, { added: { image: 'app:2' } }))
    const release = await scene.begin(WITH_DATA)
    const hasBegun = async () =>
      (await scene.get(release)).Steps.some(({ Kind, State }) => Kind === step && State !== 'pending')
    while (!(await hasBegun())) await scene.run(100)
    await scene.run(delayMs)
    const earlierStarts = scene.starts.length
    await FAULTS[fault]!(scene)
    await scene.end(release)
    await scene.run(30_000)

    const { epoch } = volumeOf(scene, 'shop_db')
    assert.equal(volumeOf(scene, 'shop_files').epoch, epoch)
    const image = epoch === 0 ? 'app:2' : 'app:1'
    const expected = [
      ...(epoch === 0 ? ['shop_added app:2'] : []),
      'shop_db postgres:16',
      `shop_web ${image}`,
      `shop_worker ${image}`,
    ]
    assert.deepEqual([...new Set(scene.listRunning())], expected)
    const wrong = scene.starts.slice(earlierStarts).filter((start) => ![image, 'postgres:16'].includes(start.image))
    assert.deepEqual(
      wrong.map(({ service }) => service),
      [],
    )
    assert.ok([...scene.view.list('volume')].every(({ operation }) => operation === undefined))
  })
  await fc.assert(property, { numRuns: 12, seed: 1, endOnFailure: true })
})

const withMedia = (name: string): StackSketch => ({
  name,
  services: {
    web: { host: `${name}.test`, uploads: [`${name}_media`], needs: { migrate: 'COMPLETED' } },
    migrate: { replicas: 'job' },
  },
})

async function startWithMedia(...names: readonly string[]): Promise<ReleaseScene> {
  const scene = await ReleaseScene.start(1, volumeWorkers())
  respondToOrders(scene, undefined)
  await scene.enableHttp()
  for (const name of names) {
    await scene.deploy(withMedia(name))
    const labels = { [STACK_LABEL]: name }
    await scene.write((view) => view.update('volume', { ...volumeOf(scene, `${name}_media`), labels }))
  }
  return scene
}

/** Deploys two stacks, and begins a release that gives `staging` the data of `shop`. */
async function beginCopy() {
  const scene = await startWithMedia('shop', 'staging')
  const request = await scene.accept({ ...withMedia('staging'), dataFrom: 'shop' }, 'replace-data:staging')
  return { scene, release: await scene.begin(request) }
}

test('a stack with a route and a migration gets fresh data from another stack', async () => {
  const { scene, release } = await beginCopy()
  const { State, Error, Steps } = await scene.end(release)
  assert.equal(State, 'complete', Error)
  assert.deepEqual(Steps.map(({ Name }) => Name).slice(-3, -1), ['staging_migrate', 'staging_web'])
})

test('a copy does not overwrite a volume that was created after the plan', async (t) => {
  const scene = await startWithMedia('shop')
  const { nodeId, driver } = volumeOf(scene, 'shop_media')
  const labels = { [STACK_LABEL]: 'staging' }
  const created = Volume.create({ id: 'new', name: 'staging_media', nodeId, driver, labels, dataId: 'its data' })
  // The simulated nodes get their images immediately, so the volume must appear in the release's first step.
  const { store } = scene.cluster.leader()!.manager!
  const attempt = store.attempt.bind(store)
  const withNewVolume: typeof attempt = (write, signal) =>
    attempt((view, ...rest) => {
      if (view.get('release', 'staging/1') && !view.get('volume', created.id)) view.create('volume', created)
      write(view, ...rest)
    }, signal)
  t.mock.method(store, 'attempt', withNewVolume)
  const { Error } = await scene.deploy({ ...withMedia('staging'), dataFrom: 'shop' })
  assert.match(Error ?? '', /staging_media was created since the plan/)
})

test('no migration runs on the earlier data of a stack whose copy has failed', async () => {
  const { scene, release } = await beginCopy()
  const earlierStarts = scene.starts.length
  await runUntil(scene, () => volumeOf(scene, 'staging_media').operation !== undefined)
  await scene.write((view) => abortOperation(view, volumeOf(scene, 'staging_media').operation!.id, 'no space', 0))
  assert.match((await scene.end(release)).Error ?? '', /no space/)
  assert.deepEqual(scene.starts.slice(earlierStarts), [])
})

test('a rollback with data to a release from before an adoption restores the adopted volume', async () => {
  const scene = await ReleaseScene.start(1, volumeWorkers())
  respondToOrders(scene, undefined)
  // Only the nodes know the volumes of these images, so the first release has no slot volume.
  for (const worker of scene.cluster.workers.filter((worker) => worker instanceof VolumeWorker))
    for (const image of ['app:1', 'app:2']) worker.imageVolumes.set(image, ['/uploads'])
  const deploy = (image: string) => scene.deploy({ services: { web: { image } } })
  await deploy('app:1')
  await scene.run(5_000)
  await deploy('app:2')
  const { Changes, Questions } = await scene.plan(WITH_DATA)
  assert.deepEqual(
    [Changes.map(({ Kind, Name }) => `${Kind} ${Name}`), Questions],
    [['volume shop_web.uploads.1', 'service shop_web'], []],
  )
})

test('a plan names the hostname under which a renamed or copied RabbitMQ would find its queues', async () => {
  const scene = await ReleaseScene.start(1, volumeWorkers())
  const mq = { image: 'rabbitmq:4', volume: 'shop_mq' }
  await scene.deploy({ services: { mq } })
  const labels = { [STACK_LABEL]: 'shop' }
  await scene.write((view) => view.update('volume', { ...volumeOf(scene, 'shop_mq'), labels }))
  const advice = new RegExp(`give it hostname: "${scene.tasks('shop_mq')[0]!.hostname!}"`)

  assert.deepEqual((await scene.plan({ services: { mq, web: {} } })).Questions, [])
  for (const prune of [false, true]) {
    const { Questions } = await scene.plan({ services: { broker: mq }, prune })
    assert.match(Questions.map(({ Text }) => Text).join(), advice)
  }
  const copy = { name: 'staging', dataFrom: 'shop', services: { mq: { ...mq, volume: 'staging_mq' } } }
  assert.match((await scene.plan(copy)).Warnings.join(), advice)
})

test('a rollback with data undoes the commands that ran the new code early, and only names other commands', async () => {
  const scene = await startShop()
  const tool = toRunRequest(version(1, { tool: { image: 'tool:1' } }), 'tool', 'db')
  const migration = toRunRequest(version(2), 'web', 'db')
  await scene.deploy(tool)
  const prepared = await scene.deploy(migration)
  assert.equal(scene.imageOf('shop_web'), 'app:1')
  assert.equal((await scene.plan(migration)).NeedsRelease, false)
  await scene.deploy(version(2))
  assert.equal((await scene.plan(tool)).NeedsRelease, false)

  assert.match((await scene.plan(WITH_DATA)).Warnings.join(), /shop_tool-run of release 2/)
  const rollback = await scene.deploy(WITH_DATA)
  const { restored } = scene.view.get('release', `shop/${rollback.Number}`)!
  assert.deepEqual(new Set(restored.map(({ beforeRelease }) => beforeRelease)), new Set([prepared.Number]))
  assert.equal(scene.imageOf('shop_web'), 'app:1')
  assert.equal((await scene.plan(migration)).NeedsRelease, true)
})

test('a rollback with data undoes the command of an upgrade whose first up has failed after down', async () => {
  const scene = await startShop()
  const confirmed = [START_STOPPED]
  await scene.ask(ControlService.stopStack, StackActionRequest.create({ stack: 'shop', isDown: true }))
  await scene.run(5_000)
  await scene.deploy({ ...toRunRequest(version(2), 'web', 'db'), confirmed })
  assert.equal((await scene.deploy({ ...toRequest(version(2, { web: { exits: 1 } })), confirmed })).State, 'failed')
  assert.equal((await scene.deploy(version(2))).State, 'complete')
  assert.equal((await scene.begin(WITH_DATA)).RollbackTo, 1)
})

test('a rollback with data is not replaced', async () => {
  const scene = await startShop()
  await scene.deploy(version(2))
  const begun = await scene.begin(WITH_DATA)
  assert.equal((await scene.replace(begun)).Uninterruptible, 'the rollback with data')
  assert.equal((await scene.end(begun)).State, 'complete')
})

test('a command with new code does not start without its restore point', async () => {
  const scene = await startShop({}, () => NO_SPACE)
  const failed = await scene.deploy(toRunRequest(version(2), 'web'))
  assert.match(failed.Error ?? '', /its disk is full/)
  const request = CreateRunRequest.create({ stack: 'shop', service: 'web', release: failed.Number })
  await assert.rejects(scene.ask(ControlService.createRun, request), { code: 'cannot-run' })
})

test('a rollback with data undoes the upgrade, and not the down and up that the user has tried first', async () => {
  const scene = await startShop()
  await scene.deploy(version(2))
  await scene.ask(ControlService.stopStack, StackActionRequest.create({ stack: 'shop', isDown: true }))
  await scene.run(5_000)
  await scene.deploy({ ...toRequest(version(2)), confirmed: [START_STOPPED] })
  assert.equal((await scene.begin(WITH_DATA)).RollbackTo, 1)
})

test('a rollback with data keeps a command whose code an earlier deployment has already brought', async () => {
  const scene = await startShop()
  await scene.deploy(toRunRequest(version(2), 'web'))
  const { Number: upgrade } = await scene.deploy(version(1, { web: { image: 'app:2' } }))
  await scene.deploy(version(2))
  assert.equal((await scene.begin(WITH_DATA)).RollbackTo, upgrade)
})

test('a rollback with data follows a plain rollback, even after the release of a console', async () => {
  const scene = await startShop()
  for (const request of [version(2), version(3), toRollback(1)]) await scene.deploy(request)
  await scene.deploy(toRunRequest(version(1, { web: { network: 'other' } }), 'web'))
  assert.equal((await scene.begin(WITH_DATA)).RollbackTo, 1)
})

test('a deployment that ends before it has written names the command that has already migrated the data', async () => {
  const scene = await startShop()
  await scene.deploy(toRunRequest(version(2), 'web'))
  const { Notes } = await scene.end(await scene.cancel(await scene.begin(version(2))))
  assert.match(Notes.join(), /shop_web-run of release 2 stays in place.*rollback --data shop 1/)
})

const UPGRADED: Changes = { db: { image: 'postgres:17' } }

/** Deploys a shop whose node has reported the files of PostgreSQL 16. */
async function startReportedShop(): Promise<ReleaseScene> {
  const scene = await startShop()
  const { id: volumeId, nodeId } = volumeOf(scene, 'shop_db')
  const place = {
    kind: 'postgres',
    version: '16',
    source: 'shop_db',
    path: '/var/lib/postgresql/data',
    isDeclared: true,
  }
  const places = [DataPlace.create({ ...place, slot: 1, nodeId, volumeId })]
  await scene.write((view) => view.update('service', { ...view.byName('service', 'shop_db')[0]!, data: { places } }))
  return scene
}

const toUpgrade = (changes: Changes): ReleaseRequest => ({
  ...toRequest(version(1, changes)),
  confirmed: [UPGRADE_DATABASE],
})

test('a database gets its new server together with the upgraded files, and its old files become the point', async () => {
  const scene = await startReportedShop()
  const release = await scene.begin(toUpgrade(UPGRADED))
  const isUpgraded = (): boolean => volumeOf(scene, 'shop_db').epoch > 0
  await runUntil(scene, () => isUpgraded() || scene.imageOf('shop_db') !== 'postgres:16')
  assert.deepEqual([isUpgraded(), scene.imageOf('shop_db')], [true, 'postgres:17'])
  const { State, Error } = await scene.end(release)
  assert.equal(State, 'complete', Error)
  const { epoch, missing } = volumeOf(scene, 'shop_db')
  assert.deepEqual([epoch, missing], [1, false])
  assert.match(scene.view.get('release', 'shop/2')!.points[0]!.point!.keptAs, /^shop_db\.before-upgrade-/)
})

test('a database whose upgrade is interrupted keeps its server and its files', async () => {
  const scene = await startReportedShop()
  const release = await scene.begin(toUpgrade(UPGRADED))
  await runUntil(scene, () => volumeOf(scene, 'shop_db').operation !== undefined)
  await scene.write((view) => abortOperation(view, volumeOf(scene, 'shop_db').operation!.id, 'no space', 0))
  assert.match((await scene.end(release)).Error ?? '', /no space/)
  assert.deepEqual([startsOf(scene, 'postgres:17'), volumeOf(scene, 'shop_db').epoch], [[], 0])
})

test('a database whose files need no upgrade keeps them', async () => {
  const scene = await startReportedShop()
  const release = await scene.begin(toUpgrade(UPGRADED))
  await runUntil(scene, () => volumeOf(scene, 'shop_db').operation !== undefined)
  await scene.write((view) => {
    const { operation, ...volume } = volumeOf(scene, 'shop_db')
    assert.equal(operation?.kind?.$case, 'upgrade')
    const kind = { ...operation.kind, value: { ...operation.kind.value, isNeedless: true } }
    view.update('volume', { ...volume, operation: { ...operation, kind } })
  })
  assert.equal((await scene.end(release)).State, 'complete')
  assert.deepEqual([scene.imageOf('shop_db'), volumeOf(scene, 'shop_db').epoch], ['postgres:17', 0])
})

test('the end of the checks for an upgrade does not count as the end of the upgrade', async () => {
  const scene = await startReportedShop()
  await scene.begin(toUpgrade(UPGRADED))
  await runUntil(scene, () => volumeOf(scene, 'shop_db').operation !== undefined)
  const step = scene.view.get('release', 'shop/2')!.steps.find(({ upgradeId }) => upgradeId !== undefined)!
  const mayWriteAfter = (phase: OperationPhase): boolean =>
    scene.cluster.leader()!.manager!.store.draft((view) => {
      const volume = volumeOf(scene, 'shop_db')
      view.update('volume', { ...volume, operation: { ...volume.operation!, phase, done: true } })
      const context = { view, memoryOf: (_release) => new RunMemory() } as RunContext
      const run = new Run(context, view.get('release', 'shop/2')!)
      return awaitUpgrade(run, step) === undefined
    })
  const { PREPARING, STOPPING, FINISHING } = OperationPhase
  assert.deepEqual([PREPARING, STOPPING, FINISHING].map(mayWriteAfter), [false, false, true])
})

const UPGRADE_OBSTACLES: Readonly<Record<string, readonly [(scene: ReleaseScene) => Promise<unknown>, RegExp]>> = {
  'has several replicas': [
    (scene) =>
      scene.update('shop_db', (spec) => ({ ...spec, mode: { mode: { $case: 'replicated', value: { replicas: 2 } } } })),
    /other servers as peers/,
  ],
  'runs under cluster software': [
    (scene) => scene.update('shop_db', (spec) => withContainer(spec, { args: ['patroni'] })),
    /other servers as peers/,
  ],
  'shares its volume with another stack': [
    (scene) => scene.deploy({ name: 'blog', services: { reader: { volume: 'shop_db' } } }),
    /a service of another stack/,
  ],
}

for (const [obstacle, [arrange, message]] of Object.entries(UPGRADE_OBSTACLES))
  test(`a database that ${obstacle} is not upgraded`, async () => {
    const scene = await startReportedShop()
    await arrange(scene)
    await assert.rejects(scene.begin(toUpgrade(UPGRADED)), { code: 'no-upgrade', message })
  })

test('a database is not upgraded in a release that also sends it to another node', async () => {
  const scene = await startReportedShop()
  const constraint = `node.id!=${volumeOf(scene, 'shop_db').nodeId}`
  const request = toUpgrade({ db: { ...UPGRADED['db'], constraint } })
  await assert.rejects(scene.begin(request), { code: 'no-upgrade', message: /would also leave node/ })
})

test('the consent to leave another mount does not let the database start empty', async () => {
  const scene = await startReportedShop()
  await scene.deploy(version(1, { db: { uploads: ['shop_dumps'] } }))
  scene.withFiles.add('shop_dumps')
  await scene.deploy(await scene.accept(version(1), 'other-data:shop_db'))
  assert.equal(scene.view.byName('service', 'shop_db')[0]?.data?.places[0]?.mayLeave, false)
})

test('a release whose new volume would hide the files of an old one needs consent', async () => {
  const scene = await ReleaseScene.start(1, volumeWorkers())
  await scene.deploy({ services: { web: { uploads: ['shop_files'] } } })
  const request = toRequest({ services: { web: {} } })
  assert.ok(request.target?.$case === 'desired')
  const mounts = [
    Mount.create({ type: MountType.VOLUME, source: 'shop_files', target: '/shop_files' }),
    Mount.create({ type: MountType.VOLUME, source: 'shop_photos', target: '/shop_files/photos' }),
  ]
  const desired = request.target.value
  const services = desired.services.map((entry) => ({ ...entry, spec: withContainer(entry.spec!, { mounts }) }))
  const hiding = ReleaseRequest.create({ ...request, target: { $case: 'desired', value: { ...desired, services } } })
  await assert.rejects(scene.ask(ControlService.createRelease, hiding), {
    code: 'not-confirmed',
    message: /shop_files\/photos/,
  })
})

test('a renamed database that leaves its files needs consent, even if its new mount has another path', async () => {
  const scene = await ReleaseScene.start(1, volumeWorkers())
  await scene.deploy({ services: { db: { image: 'postgres:16', volume: 'shop_db' } } })
  const renamed = { services: { pg: { image: 'postgres:16', uploads: ['shop_pg'] } } }
  assert.match(JSON.stringify(await scene.plan(renamed)), /other-data:shop_pg/)
})

test('a release to an older version of a database needs consent', async () => {
  const scene = await startShop()
  await assert.rejects(scene.begin(version(1, { db: { image: 'postgres:15' } })), { code: 'not-confirmed' })
})

test('a rollback with data stops nothing before its data is staged, and exchanges it only after all tasks have ended', async () => {
  const scene = await startShop()
  await scene.deploy(version(2))
  await scene.begin(WITH_DATA)
  const findRestore = () => volumeOf(scene, 'shop_db').operation
  await runUntil(scene, () => [...scene.view.list('service')].some(({ suspended }) => suspended))
  assert.equal(findRestore()?.done, true)
  await runUntil(scene, () => findRestore()?.phase === OperationPhase.STOPPING)
  assert.deepEqual(scene.listRunning(), [])
})

test('a rollback with data restores no volume if another one vanishes before the exchange', async () => {
  const scene = await startShop()
  await scene.deploy(version(2))
  await scene.begin(WITH_DATA)
  await runUntil(scene, () => volumeOf(scene, 'shop_db').operation?.phase === OperationPhase.STOPPING)
  await scene.write((view) => view.remove('volume', volumeOf(scene, 'shop_files').id))
  await runUntil(scene, () => volumeOf(scene, 'shop_db').operation === undefined)
  assert.equal(volumeOf(scene, 'shop_db').epoch, 0)
})

test('a database gets another image only when its node is ready to take a point before that image starts', async () => {
  let state: PointState = PointState.WORKING
  const scene = await startShop({}, () => PointResult.create({ state }))
  await scene.begin(version(1, { db: { image: 'postgres:16.9' } }))
  await scene.run(10_000)
  assert.equal(scene.imageOf('shop_db'), 'postgres:16')
  state = PointState.READY
  await runUntil(scene, () => scene.imageOf('shop_db') !== 'postgres:16')
  const { goal, image } = volumeOf(scene, 'shop_db').pointOrder!
  assert.deepEqual([scene.imageOf('shop_db'), goal, image], ['postgres:16.9', PointGoal.TAKE_AT_START, 'postgres:16.9'])
})

test('the first task of a database learns of the files that it has created, so that its restarts check them', async () => {
  const scene = await startReportedShop()
  await scene.run(3_000)
  const { taskId } = scene.running('shop_db')[0]!
  assert.equal(scene.view.get('task', taskId)?.earlierDatabase?.version, '16')
})

test('a release that sends a service away from its host directory needs consent, unless that node calls it empty', async () => {
  const scene = await ReleaseScene.start()
  const web = { directory: '/srv/files' }
  await scene.deploy({ services: { web } })
  const { nodeId } = scene.running('shop_web')[0]!.worker
  const places = [DataPlace.create({ source: '/srv/files', slot: 1, nodeId })]
  await scene.write((view) => view.update('service', { ...view.byName('service', 'shop_web')[0]!, data: { places } }))
  const plan = (emptyOn: string) => {
    const request = toRequest({ services: { web: { ...web, constraint: `node.id!=${nodeId}` } } })
    return scene.ask<{ readonly json: string }>(ControlService.planRelease, {
      ...request,
      emptyData: [{ nodeId: emptyOn, sources: ['/srv/files'] }],
    })
  }
  assert.match((await plan('another node')).json, /other-data:shop_web/)
  assert.doesNotMatch((await plan(nodeId)).json, /other-data:shop_web/)
})

test('a service that a rollback with data brings back does not start on the newer data', async () => {
  const scene = await startShop({ report: { image: 'report:1' } })
  await scene.deploy({ ...version(2), prune: true })
  assert.equal(scene.service('shop_report'), undefined)
  const release = await scene.begin(WITH_DATA)
  await runUntil(scene, () => scene.service('shop_report') !== undefined)
  assert.deepEqual([scene.service('shop_report')?.suspended, volumeOf(scene, 'shop_db').epoch], [true, 0])
  assert.equal((await scene.end(release)).State, 'complete')
  assert.equal(scene.running('shop_report').length, 1)
})

/** Deploys these versions while a side service crashes. They are releases 2 and later, and all fail. */
async function startWithCrashingExporter(...numbers: readonly number[]): Promise<ReleaseScene> {
  const scene = await startShop({ exporter: {} })
  keepCrashing(scene, 'shop_exporter')
  await scene.ask(ControlService.stopStack, StackActionRequest.create({ stack: 'shop', isDown: true }))
  await scene.run(5_000)
  for (const number of numbers) {
    const stack = version(number, { exporter: {} })
    const request = number === numbers[0] ? await scene.accept(stack, START_STOPPED) : stack
    const { State, Notes } = await scene.deploy(request)
    assert.doesNotMatch(Notes.join(), /rollback --data/)
    assert.deepEqual([State, scene.imageOf('shop_web')], ['failed', `app:${number}`])
  }
  return scene
}

test('while a side service fails each release, a rollback with data undoes only the last one', async () => {
  const scene = await startWithCrashingExporter(2, 3, 4)
  const { Number: number, RollbackTo } = await scene.deploy(WITH_DATA)
  assert.deepEqual([RollbackTo, scene.imageOf('shop_web')], [3, 'app:3'])
  assert.deepEqual(listRestoredReleases(scene, number), [4, 4])
  assert.match((await scene.plan(toRollback(4))).Warnings.join(), /lacks the migration shop_migrate of release 4/)
})

test('while a side service fails each release, the data can follow a plain rollback', async () => {
  const scene = await startWithCrashingExporter(2, 3, 4)
  assert.match((await scene.deploy(toRollback(2))).Notes.join(), /--data shop 2"/)
  const { Number: number, RollbackTo } = await scene.deploy(WITH_DATA)
  assert.deepEqual([RollbackTo, listRestoredReleases(scene, number)], [2, [3, 3]])
})
