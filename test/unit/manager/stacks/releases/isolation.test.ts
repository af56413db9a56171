/** One service that crashes does not decide the fate of the others. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ControlService } from '../../../../../proto/gen/control.ts'
import { FailureAction } from '../../../../../proto/gen/objects.ts'
import { StackActionRequest } from '../../../../../proto/gen/stops.ts'
import { listNeededImages } from '../../../../../src/manager/backup/images.ts'
import { planStackExport } from '../../../../../src/manager/backup/export.ts'
import { listSpare } from '../../../../../src/manager/stacks/images/kept.ts'
import type { Release } from '../../../../../src/shared/api-types/releases.ts'
import { ReleaseScene, toRollback, type ServiceSketch, type StackSketch } from '../../../../sim/release-scene.ts'
import { keepCrashing, stepsOf } from './shop.ts'

const CRASHES: ServiceSketch = { exits: 1, runsMs: 100 }

function site(changes: Readonly<Record<string, ServiceSketch>> = {}): StackSketch {
  const services: Record<string, ServiceSketch> = {
    exporter: {},
    search: {},
    web: { port: 80, needs: { search: 'HEALTHY' } },
  }
  for (const [name, fields] of Object.entries(changes)) services[name] = { ...services[name], ...fields }
  return { services, prune: true }
}

const isRunning = (scene: ReleaseScene, name: string): boolean => scene.running(`shop_${name}`).length > 0
const isUnverified = (scene: ReleaseScene, name: string): boolean =>
  scene.service(`shop_${name}`)?.unverified !== undefined
const hasRolledBack = ({ Steps }: Release): boolean => Steps.some(({ Kind }) => Kind === 'revert')

/** Lets `search` pass its health check only after the exporter has used up its attempts. */
function delaySearch(scene: ReleaseScene): void {
  scene.cluster.clock.after(90_000, () => {
    for (const { worker, taskId } of scene.running('shop_search')) worker.containers.setHealth(taskId, 'healthy')
  })
}

const SLOW_SEARCH = { search: { hasCheck: true } }

async function down(scene: ReleaseScene): Promise<void> {
  await scene.ask(ControlService.stopStack, StackActionRequest.create({ stack: 'shop', isDown: true }))
  await scene.run(5_000)
}

test('a crashing side service fails a first release, but the site starts', async () => {
  const scene = await ReleaseScene.start()
  delaySearch(scene)
  const release = await scene.deploy(site({ ...SLOW_SEARCH, exporter: CRASHES }))
  assert.deepEqual([release.State, release.LastLines?.at(-1)], ['failed', 'exits with 1'])
  assert.match(release.Error ?? '', /^a task of shop_exporter has failed/)
  assert.ok(isRunning(scene, 'web'))
  assert.match(release.Notes.join(), /the next deployment verifies shop_exporter again/)
})

test('after down, a crashing side service does not keep the site down', async () => {
  const scene = await ReleaseScene.start()
  delaySearch(scene)
  await scene.deploy(site(SLOW_SEARCH))
  keepCrashing(scene, 'shop_exporter')
  await down(scene)
  delaySearch(scene)
  const release = await scene.deploy(await scene.accept(site(SLOW_SEARCH), 'start-stopped'))
  assert.deepEqual([release.State, isRunning(scene, 'web')], ['failed', true])
})

test('a crashing service holds back the steps that need it, and those that need them', async () => {
  const scene = await ReleaseScene.start()
  const release = await scene.deploy(
    site({
      search: { ...CRASHES, hasCheck: true },
      proxy: { needs: { web: 'STARTED' } },
      report: { replicas: 'job', exits: 1 },
    }),
  )
  assert.deepEqual(
    stepsOf(release)
      .filter((step) => !step.endsWith('done'))
      .sort(),
    ['job shop_report failed', 'update shop_proxy skipped', 'update shop_search failed', 'update shop_web skipped'],
  )
  assert.match(`${release.Error} ${release.Notes.join()}`, /shop_report has failed.*shop_search has failed/)
  assert.match(release.Notes.join(), /have not been started: shop_web, shop_proxy/)
  assert.deepEqual([isUnverified(scene, 'search'), isUnverified(scene, 'exporter')], [true, false])
})

test('the site keeps its rollback while a side service is held back', async () => {
  const scene = await ReleaseScene.start()
  const side = { exporter: { ...CRASHES, hasCheck: true }, graphs: { needs: { exporter: 'HEALTHY' } } } as const
  await scene.deploy(site(side))
  await scene.deploy(site({ ...side, web: { image: 'app:2', ...CRASHES } }))
  assert.deepEqual(
    scene.running('shop_web').map(({ image }) => image),
    ['app:1'],
  )
})

test('a service that waits only for the start of a crashing one starts, as in Compose', async () => {
  const scene = await ReleaseScene.start()
  delaySearch(scene)
  const web = { needs: { search: 'HEALTHY', exporter: 'STARTED' } } as const
  await scene.deploy(
    site({ ...SLOW_SEARCH, web, exporter: { ...CRASHES, lacksPolicy: true, keys: { neverRestarts: true } } }),
  )
  assert.ok(isRunning(scene, 'web'))
})

test('after down, new code does not start without its migration, which a crashing service holds back', async () => {
  const scene = await ReleaseScene.start()
  const stack = (image: string, search: ServiceSketch) =>
    site({
      search,
      migrate: { image, replicas: 'job', needs: { search: 'HEALTHY' } },
      web: { image, needs: { migrate: 'COMPLETED' } },
      worker: { image },
    })
  await scene.deploy(stack('app:1', {}))
  await down(scene)
  const release = await scene.deploy(
    await scene.accept(stack('app:2', { ...CRASHES, hasCheck: true }), 'start-stopped'),
  )
  assert.equal(release.Cause?.Code, 'task-failed')
  assert.deepEqual(
    scene.starts.filter(({ image }) => image === 'app:2'),
    [],
  )
  assert.deepEqual([isRunning(scene, 'worker'), isRunning(scene, 'exporter')], [false, true])
})

test('a migration that is held back also holds back a service with the list form of depends_on', async () => {
  const scene = await ReleaseScene.start()
  await scene.deploy(
    site({
      search: { ...CRASHES, hasCheck: true },
      migrate: { replicas: 'job', needs: { search: 'HEALTHY' } },
      web: { needs: { migrate: 'IN_ORDER' } },
    }),
  )
  assert.deepEqual([isRunning(scene, 'web'), isRunning(scene, 'exporter')], [false, true])
})

for (const [what, claim] of [
  ['port', { port: 8080 }],
  ['route', { host: 'shop.test' }],
] as const)
  test(`a release rolls back if it holds back the service that takes over the ${what} of the site`, async () => {
    const scene = await ReleaseScene.start()
    const search = { hasCheck: true }
    await scene.enableHttp()
    delaySearch(scene)
    await scene.deploy({ services: { search, web: claim } })
    const { annotations, endpoint } = scene.service('shop_web')!.spec!
    keepCrashing(scene, 'shop_search')
    await scene.run(60_000)
    await scene.deploy({ services: { search, web: {}, proxy: { ...claim, needs: { search: 'HEALTHY' } } } })
    const { spec } = scene.service('shop_web')!
    assert.deepEqual([spec?.annotations, spec?.endpoint], [annotations, endpoint])
  })

test('a release that has removed a renamed service does not say that it has removed nothing', async () => {
  const scene = await ReleaseScene.start()
  await scene.deploy({ services: { exporter: CRASHES, old: { port: 80 } } })
  const { Notes } = await scene.deploy({ services: { exporter: CRASHES, web: { port: 80 } }, prune: true })
  assert.match(Notes.join(), /nothing was rolled back, and these services stay removed: shop_old/)
})

for (const [what, changes] of [
  ['failure_action: pause', { exporter: { ...CRASHES, update: { failureAction: FailureAction.PAUSE } } }],
  ['a failed migration', { migrate: { replicas: 'job', exits: 1 }, exporter: { needs: { migrate: 'COMPLETED' } } }],
] as const)
  test(`${what} stops all steps of a first release`, async () => {
    const scene = await ReleaseScene.start()
    delaySearch(scene)
    const release = await scene.deploy(site({ ...SLOW_SEARCH, ...changes }))
    assert.ok(stepsOf(release).includes('update shop_web skipped'))
  })

test('a cancellation stops the remaining steps, and the earlier failure stays in the notes', async () => {
  const scene = await ReleaseScene.start()
  const begun = await scene.begin(site({ ...SLOW_SEARCH, exporter: CRASHES }))
  await scene.run(60_000)
  assert.ok(stepsOf(await scene.get(begun)).includes('update shop_exporter failed'))
  const { State, Notes } = await scene.end(await scene.cancel(begun))
  assert.deepEqual([State, scene.service('shop_web')], ['cancelled', undefined])
  assert.match(Notes.join(), /a task of shop_exporter has failed/)
})

test('an unverified service that a release does not change fails it, but rolls nothing back', async () => {
  const scene = await ReleaseScene.start()
  const repair = keepCrashing(scene, 'shop_exporter')
  await scene.deploy(site({ old: {} }))
  assert.deepEqual([isUnverified(scene, 'web'), isUnverified(scene, 'exporter')], [false, true])

  const stack = site({ web: { image: 'app:2' }, cache: {} })
  const release = await scene.deploy(stack)
  assert.match(release.Error ?? '', /^a task of shop_exporter has failed/)
  assert.deepEqual([release.State, hasRolledBack(release), scene.imageOf('shop_web')], ['failed', false, 'app:2'])
  assert.deepEqual(
    ['web', 'cache', 'exporter'].map((name) => isUnverified(scene, name)),
    [false, false, true],
  )
  assert.equal(isRunning(scene, 'old'), false)
  assert.match(release.Notes.at(-1) ?? '', /^the changes of shop_(web|cache), shop_(web|cache) are live; /)

  // The site still has its rollback.
  await scene.deploy(site({ web: { image: 'app:3', ...CRASHES }, cache: {} }))
  assert.deepEqual(
    scene.running('shop_web').map(({ image }) => image),
    ['app:2'],
  )

  repair()
  assert.equal((await scene.deploy(stack)).State, 'complete')
  assert.equal(isUnverified(scene, 'exporter'), false)
})

test('a release that only verifies a side service does not call the others unverified', async () => {
  const scene = await ReleaseScene.start()
  await scene.deploy(site({ exporter: CRASHES }))
  const { Notes } = await scene.deploy(site({ exporter: CRASHES }))
  assert.match(Notes.join(), /the next deployment verifies shop_exporter again/)
})

test('a pruned service stays as long as the one that may be its successor fails', async () => {
  const scene = await ReleaseScene.start()
  await scene.deploy(site({ old: {} }))
  await down(scene)
  await scene.deploy(await scene.accept(site({ renamed: CRASHES }), 'start-stopped'))
  await scene.deploy(site({ renamed: CRASHES, web: { image: 'app:2' } }))
  assert.notEqual(scene.service('shop_old'), undefined)
})

test('a release of the site does not wait for the next restart of a side service that has long been crashing', async () => {
  const scene = await ReleaseScene.start()
  await scene.deploy(site({ exporter: CRASHES }))
  await scene.run(5 * 60_000)
  const countStarts = (): number => scene.starts.filter(({ service }) => service === 'shop_exporter').length
  const earlierStarts = countStarts()
  while (countStarts() === earlierStarts) await scene.run(1_000)
  const { State } = await scene.deploy(site({ exporter: CRASHES, web: { image: 'app:2' } }))
  assert.deepEqual([State, countStarts()], ['failed', earlierStarts + 1])
})

test('while a side service fails each release, a rollback undoes only the last change', async () => {
  const scene = await ReleaseScene.start()
  await scene.deploy(site())
  keepCrashing(scene, 'shop_exporter')
  await down(scene)
  await scene.deploy(await scene.accept(site(), 'start-stopped'))
  for (const image of ['app:2', 'app:3', 'app:3']) await scene.deploy(site({ web: { image } }))
  const { RollbackTo } = await scene.deploy(toRollback(0))
  assert.deepEqual([RollbackTo, scene.imageOf('shop_web')], [3, 'app:2'])
})

test('the configs of a release that only a side service has failed are kept for a rollback', async () => {
  const scene = await ReleaseScene.start()
  for (const page of ['one', 'two', 'three', 'four'])
    await scene.deploy({ ...site({ exporter: CRASHES, web: { config: 'shop_page' } }), configs: { shop_page: page } })
  await scene.deploy({ ...site({ web: { config: 'shop_page' } }), configs: { shop_page: 'four' } })
  assert.equal((await scene.deploy(await scene.accept(toRollback(1), 'incomplete-release'))).RollbackTo, 1)
})

test('the images of releases that only a side service has failed are backed up, and kept for a rollback', async () => {
  const scene = await ReleaseScene.start()
  const digests = ['1', '2', '3'].map((digit) => `sha256:${digit.repeat(64)}`)
  const images = digests.map((digest) => `app:1@${digest}`)
  for (const image of images) await scene.deploy(site({ exporter: CRASHES, web: { image } }))
  // The service's own previous spec now has the newest image too.
  await scene.deploy(site({ exporter: CRASHES, web: { image: images[2]!, args: ['changed'] } }))
  assert.deepEqual(listSpare(scene.view).spareImages, digests.slice(0, 1))
  const backedUp = listNeededImages(scene.view).map(({ reference }) => reference)
  assert.deepEqual(new Set(images).difference(new Set(backedUp)), new Set())
})

test('the export of a stack whose side service has failed each release has its dependencies', async () => {
  const scene = await ReleaseScene.start()
  await scene.deploy(site({ exporter: CRASHES }))
  assert.match(planStackExport(scene.view, 'shop').json, /"DependsOn":\[\{"Service":"shop_search"/)
})

test('a rollback asks before it brings back a side service that has been repaired since', async () => {
  const scene = await ReleaseScene.start()
  await scene.deploy(site({ exporter: CRASHES }))
  await scene.deploy(site({ exporter: { image: 'app:2' } }))
  const { Questions } = await scene.plan(toRollback(0))
  assert.deepEqual(
    Questions.map(({ ID }) => ID),
    ['incomplete-release'],
  )
})

test('a failed repair of an unverified service rolls the other changes back', async () => {
  const scene = await ReleaseScene.start()
  await scene.deploy(site({ exporter: CRASHES }))
  await scene.deploy(site({ exporter: { ...CRASHES, image: 'app:2' }, web: { image: 'app:2' } }))
  assert.equal(scene.imageOf('shop_web'), 'app:1')
})

const FOLLOWER: ServiceSketch = { needs: { search: 'STARTED' }, followsRestarts: true }

for (const [what, exporter, state] of [
  ['has no step', {}, 'complete'],
  ['follows a restart', FOLLOWER, 'failed'],
  ['has used up its attempts', { restart: { maxAttempts: 2 }, port: 9100 }, 'failed'],
] as const)
  test(`a service that was already crashing and ${what} is no reason for a rollback`, async () => {
    const scene = await ReleaseScene.start()
    await scene.deploy(site({ exporter }))
    keepCrashing(scene, 'shop_exporter')
    await scene.run(60_000)
    const release = await scene.deploy(site({ exporter, search: { image: 'app:2' } }))
    assert.deepEqual([release.State, scene.imageOf('shop_search')], [state, 'app:2'])
  })

test('a service that crashes only since the release has restarted it is a reason for a rollback', async () => {
  const scene = await ReleaseScene.start()
  await scene.deploy(site({ exporter: FOLLOWER }))
  const begun = await scene.begin(site({ exporter: FOLLOWER, search: { image: 'app:2' } }))
  const repair = keepCrashing(scene, 'shop_exporter')
  scene.cluster.clock.after(30_000, repair)
  await scene.end(begun)
  assert.equal(scene.imageOf('shop_search'), 'app:1')
})
