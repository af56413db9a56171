/** What people do before and during a release, on a simulated cluster. None of it may cost data or block the stack. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ControlService, CreateNetworkRequest, CreateServiceRequest } from '../../../../../proto/gen/control.ts'
import { Task, TaskState } from '../../../../../proto/gen/objects.ts'
import type { ReleaseRequest } from '../../../../../proto/gen/releases.ts'
import { toPlaceholder } from '../../../../../src/shared/releases/built-images.ts'
import { withContainer } from '../../../../../src/manager/stacks/releases/model/specs.ts'
import { containerOf } from '../../../../../src/manager/facts/service-state.ts'
import { ReleaseScene, toRequest, toRollback } from '../../../../sim/release-scene.ts'
import { shop, startsOf, withShop } from './shop.ts'

test('removing a service that is no longer in the file does not cancel the release', async () => {
  const scene = await ReleaseScene.start()
  const db = { image: 'postgres:16', directory: '/srv/db' }
  await scene.deploy({ services: { db } })
  const begun = await scene.begin({ services: { postgres: db } })
  await scene.run(1_000)
  await scene.remove('shop_db')
  assert.equal((await scene.end(begun)).State, 'complete')
  assert.deepEqual(scene.listRunning(), ['shop_postgres postgres:16'])
})

for (const [what, earlier, question] of [
  ['no volume', {}, 'anonymous-data:shop_db'],
  ['another volume', { directory: '/srv/old' }, 'other-data:shop_db'],
] as const)
  test(`a rollback to a release in which the database had ${what} leaves it on its data`, async () => {
    const scene = await ReleaseScene.start()
    await scene.deploy({ services: { web: {}, db: { image: 'postgres:16', ...earlier } } })
    const services = { web: { directory: '/srv/files' }, db: { image: 'postgres:16', directory: '/srv/db' } }
    await scene.deploy(await scene.accept({ services }, question))
    const directories = () => containerOf(scene.service('shop_db')?.spec)?.mounts.map(({ source }) => source)
    scene.withFiles.add('/srv/files')
    const { Warnings, Questions } = await scene.plan(toRollback(1))
    await scene.deploy(await scene.accept(toRollback(1), 'other-data:shop_web'))
    assert.deepEqual(directories(), ['/srv/db'])
    assert.match(Warnings.join(), /the database shop_db stays as it is/)
    assert.match(Questions[0]?.Text ?? '', /shop_web would no longer have the files of \/srv\/files/)
    await scene.deploy(await scene.accept(toRollback(1, true), 'other-data:shop_db'))
    assert.notDeepEqual(directories(), ['/srv/db'])
  })

test('a rollback to a release that has failed needs consent, because people name it in order to undo it', async () => {
  const scene = await withShop()
  await scene.deploy(shop('app:2', { migrate: { exits: 1 } }))
  await assert.rejects(scene.begin(toRollback(2)), { code: 'not-confirmed', message: /release 2 has failed/ })
  assert.equal((await scene.deploy(await scene.accept(toRollback(2), 'incomplete-release'))).State, 'complete')
})

test('a rollback to an image of another registry has the login for it', async () => {
  const scene = await ReleaseScene.start()
  await scene.deploy({ services: { web: { image: 'a.test/app:1', login: 'a1' } } })
  await scene.deploy({ services: { web: { image: 'b.test/app:2', login: 'b' } } })
  const login = () => containerOf(scene.service('shop_web')?.spec)?.registryAuth
  await scene.deploy(toRollback(1))
  assert.equal(login(), 'a1')
  await scene.deploy({ services: { web: { image: 'a.test/app:3', login: 'a2' } } })
  await scene.deploy(toRollback(1))
  assert.equal(login(), 'a2')
})

/** Lets every task of the worker crash for so long, as one does that cannot use its database yet. */
async function crashWorker(scene: ReleaseScene, seconds: number): Promise<void> {
  for (let passed = 0; passed < seconds; passed += 1) {
    await scene.run(1_000)
    for (const { worker, taskId } of scene.running('shop_worker'))
      worker.containers.exit(taskId, { exitCode: 1, error: '' })
  }
}

for (const [what, seconds, runsMs] of [
  ['its new database initialises', 40, 1_000],
  ['a long migration runs', 120, 120_000],
] as const)
  test(`a new service may crash while ${what}`, async () => {
    const scene = await ReleaseScene.start()
    const begun = await scene.begin(shop('app:1', { migrate: { runsMs } }))
    await crashWorker(scene, seconds)
    const { State, Error } = await scene.end(begun)
    assert.equal(State, 'complete', Error)
  })

test('the failure of a service does not interrupt a migration', async () => {
  const scene = await withShop()
  const cache = { constraint: 'node.labels.disk==ssd' }
  const release = await scene.deploy(shop('app:2', { cache, migrate: { runsMs: 100_000 } }))
  assert.match(release.Error ?? '', /^shop_cache cannot start/)
  assert.deepEqual(release.Notes, ['the job shop_migrate has run; what it has done to the data stays'])
  assert.equal(startsOf(scene, 'app:2').length, 1)
})

test('the result names a migration that was stopped', async () => {
  const scene = await withShop()
  const begun = await scene.begin(shop('app:2', { migrate: { runsMs: 1e9 } }))
  await scene.run(3_000)
  await scene.cancel(begun)
  assert.match((await scene.end(begun)).Notes.join(), /^the job shop_migrate was stopped before it had completed/)
})

test('a release that waits for an earlier version that cannot start can be ended, so that a fix need not wait', async () => {
  const scene = await ReleaseScene.start()
  await scene.deploy({ services: { web: { constraint: 'node.hostname==w1' } } })
  scene.cluster.workers[0]?.crash(true)
  await scene.run(30_000)
  const begun = await scene.begin({ services: { web: { exits: 1 } } })
  await scene.run(30_000)
  await assert.rejects(scene.begin({ services: { web: {} } }), /is rolling back/)
  await scene.cancel(begun)
  await scene.run(1_000)
  assert.equal((await scene.get(begun)).State, 'failed')
  assert.equal((await scene.deploy({ services: { web: {} } })).State, 'complete')
})

test('removing a new stack ends its release immediately, also while a container is attached to some network', async () => {
  const scene = await ReleaseScene.start()
  const attachment = { id: 'attached', nodeId: 'm1', desiredState: TaskState.RUNNING }
  await scene.write((view) =>
    view.create('task', Task.fromPartial({ ...attachment, status: { state: TaskState.RUNNING } })),
  )
  const begun = await scene.begin({ services: { web: {} } })
  await scene.run(1_000)
  await scene.remove('shop_web')
  await scene.run(5_000)
  assert.equal((await scene.get(begun)).State, 'cancelled')
})

test('a pruned service that takes long to stop does not make a good release roll back', async () => {
  const scene = await ReleaseScene.start()
  await scene.deploy({ services: { web: {}, batch: {} } })
  for (const worker of scene.cluster.workers) worker.stopMs = 3_600_000
  const release = await scene.deploy({ prune: true, services: { web: {} } })
  assert.equal(release.State, 'complete', release.Error)
})

test('a task that was rejected long ago does not make a release with a new login wait for ever', async () => {
  const scene = await ReleaseScene.start()
  await scene.deploy({ services: { web: { login: 'monday' } } })
  const [task = assert.fail()] = scene.tasks('shop_web')
  const status = task.status && { ...task.status, state: TaskState.REJECTED }
  await scene.write((view) => view.create('task', { ...task, id: '0', desiredState: TaskState.SHUTDOWN, status }))
  await scene.deploy({ services: { web: { login: 'tuesday' } } })
  const release = await scene.deploy({ ...toRequest({ services: { web: { login: 'friday' } } }), timeoutMs: 60_000 })
  assert.deepEqual([release.State, release.Changes], ['complete', []])
})

test('a stack that the stock client changes is not complete while its first service crashes', async () => {
  const scene = await withShop()
  await scene.update('shop_worker', (spec) => withContainer(spec, { env: ['EXITS=1', 'RUNS_MS=0'] }))
  await scene.run(3_000)
  await scene.update('shop_web', (spec) => withContainer(spec, { image: 'app:2' }))
  await scene.run(30_000)
  assert.deepEqual(
    (await scene.history()).map(({ State }) => State),
    ['failed', 'complete'],
  )
})

test('the image of a release that has rolled back is not tried again by automatic updates', async () => {
  const web = { labels: { 'essaim.update': 'webhook' } }
  const scene = await withShop({ web })
  await scene.deploy(shop('app:2', { web, worker: { exits: 1, runsMs: 3_000 } }))
  assert.equal(scene.service('shop_web')?.imageUpdate?.triedImage, 'app:2')
})

test('a release that would start a database on another volume needs consent', async () => {
  const scene = await withShop()
  const renamed = shop('app:1', { db: { directory: '/srv/postgres' } })
  await assert.rejects(scene.begin(renamed), { code: 'not-confirmed', message: /without its data in \/srv\/db/ })
  assert.equal((await scene.deploy(await scene.accept(toRequest(renamed), 'other-data:shop_db'))).State, 'complete')
})

test('--prune first removes the old database, for which the renamed one has waited since an earlier release', async () => {
  const scene = await ReleaseScene.start()
  const db = { image: 'postgres:16', directory: '/srv/db' }
  await scene.deploy({ services: { db } })
  await scene.deploy({ services: { postgres: db } })
  const { Steps } = await scene.deploy({ prune: true, services: { postgres: { ...db, image: 'postgres:16.1' } } })
  const names = Steps.map(({ Name }) => Name).filter((name) => name.startsWith('shop_'))
  assert.deepEqual(names, ['shop_db', 'shop_postgres'])
})

for (const prune of [true, false])
  test(`renaming a database together with its volume needs consent, ${prune ? 'with' : 'without'} --prune`, async () => {
    const scene = await ReleaseScene.start()
    await scene.deploy({ services: { db: { image: 'postgres:16', directory: '/srv/db' } } })
    const renamed = { prune, services: { postgres: { image: 'postgres:16', directory: '/srv/postgres' } } }
    await assert.rejects(scene.begin(renamed), { code: 'not-confirmed', message: /without its data in \/srv\/db/ })
    await scene.deploy(await scene.accept(toRequest(renamed), 'other-data:shop_postgres'))
    assert.equal((await scene.deploy(renamed)).State, 'complete')
  })

test('a cluster that keeps no history of tasks still sees crashes, and that a new database has started', async () => {
  const scene = await withShop()
  await scene.write((view) => {
    const cluster = view.cluster() ?? assert.fail()
    view.update('cluster', { ...cluster, spec: cluster.spec && { ...cluster.spec, taskHistoryLimit: 1 } })
  })
  const created = await scene.deploy({ ...toRequest(shop('app:1', { cache: { exits: 2 } })), timeoutMs: 120_000 })
  assert.equal(created.LastLines?.at(-1), 'exits with 2')
  const upgraded = await scene.deploy(shop('app:1', { db: { image: 'postgres:17', exits: 1 } }))
  assert.deepEqual([upgraded.LastLines?.at(-1), scene.imageOf('shop_db')], ['exits with 1', 'postgres:17'])
  assert.equal([...scene.view.tasks({ serviceId: scene.service('shop_db')?.id ?? '' })].length, 1)
})

test('a rollback after a release that has rolled back by itself asks before it goes further', async () => {
  const scene = await ReleaseScene.start()
  for (const web of [{}, { image: 'app:2' }, { image: 'app:3', exits: 1 }]) await scene.deploy({ services: { web } })
  await assert.rejects(scene.begin(toRollback(0)), /already runs release 2 again.* to release 1/)
  assert.equal((await scene.deploy(toRollback(1))).State, 'complete')
})

test('removing a stack that has no service yet cancels its first release', async () => {
  const scene = await ReleaseScene.start()
  const image = toPlaceholder('shop', 'web')
  const begun = await scene.begin({ services: { web: { image } }, build: { name: image, context: 'files' } })
  await scene.ask(ControlService.removeNetwork, { reference: 'shop_default', force: false })
  assert.equal((await scene.end(begun)).State, 'cancelled')
})

test('renaming any service together with its directory needs consent once that directory has files', async () => {
  const scene = await ReleaseScene.start()
  await scene.deploy({ services: { web: { directory: '/srv/web' } } })
  const renamed = { prune: true, services: { site: { directory: '/srv/site' } } }
  assert.deepEqual((await scene.plan(renamed)).Questions, [])
  scene.withFiles.add('/srv/web')
  await assert.rejects(scene.begin(renamed), {
    code: 'not-confirmed',
    message: /shop_site would no longer have the files/,
  })
})

test("the first deployment of a file asks once if it changes a service of Docker's client", async () => {
  const scene = await ReleaseScene.start()
  const fromFile = (args: readonly string[]): ReleaseRequest => {
    const request = toRequest({ services: { web: { args } } })
    assert.ok(request.target?.$case === 'desired')
    const value = { ...request.target.value, sources: [{ name: 'compose.yaml', text: '' }] }
    return { ...request, target: { $case: 'desired', value } }
  }
  const { target } = fromFile(['a'])
  assert.ok(target?.$case === 'desired')
  await scene.ask(ControlService.createNetwork, CreateNetworkRequest.create({ spec: target.value.networks[0] }))
  await scene.ask(ControlService.createService, CreateServiceRequest.create({ spec: target.value.services[0]?.spec }))
  await scene.run(20_000)

  assert.deepEqual((await scene.plan(fromFile(['a']))).Questions, [])
  assert.match((await scene.plan(fromFile(['b']))).Questions[0]?.Text ?? '', /would change shop_web \(command\)$/)
  await scene.deploy(await scene.accept(fromFile(['b']), 'first-deployment'))
  assert.deepEqual((await scene.plan(fromFile(['c']))).Questions, [])
})
