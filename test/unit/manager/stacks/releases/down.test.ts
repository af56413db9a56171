/** The release that follows `essaim compose down`. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ControlService } from '../../../../../proto/gen/control.ts'
import { FailureAction, NodeAvailability, UpdateState, type ServiceSpec } from '../../../../../proto/gen/objects.ts'
import { StackActionRequest } from '../../../../../proto/gen/stops.ts'
import { START_STOPPED } from '../../../../../src/shared/releases/choices.ts'
import { toRequest, toRollback, ReleaseScene, type StackSketch } from '../../../../sim/release-scene.ts'
import { OLD, shop, startsOf, toRunRequest, withShop } from './shop.ts'

async function down(scene: ReleaseScene, ...services: readonly string[]): Promise<void> {
  await scene.ask(ControlService.stopStack, StackActionRequest.create({ stack: 'shop', services, isDown: true }))
  await scene.run(5_000)
}

const toUp = (stack: StackSketch) => ({ ...toRequest(stack), confirmed: [START_STOPPED] })

test('the next release gives new containers only to the services that are down', async () => {
  const scene = await withShop()
  const before = new Set(scene.running().map(({ taskId }) => taskId))
  await down(scene, 'db', 'web')
  assert.deepEqual(scene.listRunning(), ['shop_worker app:1'])
  const { State, Changes } = await scene.deploy(toUp(shop('app:1')))
  const { Effect, Fields } = Changes.find(({ Name }) => Name === 'shop_web')!
  assert.deepEqual([State, Effect, Fields], ['complete', 'replaces its tasks, because it was down', []])
  assert.deepEqual(scene.listRunning(), OLD)
  const kept = scene.running().filter(({ taskId }) => before.has(taskId))
  assert.deepEqual(
    kept.map(({ service }) => service),
    ['shop_worker'],
  )
  assert.deepEqual((await scene.plan(shop('app:1'))).Changes, [])
})

const CRASHES = { exits: 1, runsMs: 1 }

for (const [broken, running] of Object.entries({
  db: [],
  migrate: ['shop_db postgres:16'],
  web: ['shop_db postgres:16', 'shop_worker app:2'],
})) {
  test(`no earlier code starts if ${broken} fails after down, and a rollback then returns to it`, async () => {
    const scene = await withShop()
    await down(scene)
    const oldStarts = startsOf(scene, 'app:1').length
    const { State, Steps } = await scene.deploy(toUp(shop('app:2', { [broken]: CRASHES })))
    assert.deepEqual([State, Steps.filter(({ Kind }) => Kind === 'revert')], ['failed', []])
    await scene.run(120_000)
    assert.deepEqual(scene.listRunning(), running)
    assert.equal(startsOf(scene, 'app:1').length, oldStarts)

    const rollback = await scene.deploy({ ...toRollback(0), confirmed: [START_STOPPED] })
    assert.deepEqual([rollback.State, rollback.RollbackTo], ['complete', 1])
    assert.deepEqual(scene.listRunning(), OLD)
  })
}

test('failure_action: rollback does not start the earlier code after down either', async () => {
  const web = { update: { failureAction: FailureAction.ROLLBACK } }
  const scene = await withShop({ web })
  await down(scene)
  const oldStarts = startsOf(scene, 'app:1').length
  assert.equal((await scene.deploy(toUp(shop('app:2', { web: { ...web, ...CRASHES } })))).State, 'failed')
  assert.equal(startsOf(scene, 'app:1').length, oldStarts)
})

test('a release that ends before it has changed anything leaves the services down, and says so', async () => {
  const scene = await withShop()
  await scene.deploy(shop('app:2'))
  await down(scene)
  const build = { name: 'build.invalid/shop/web', context: '' }
  const { State, Notes } = await scene.deploy({ ...toUp({ ...shop(build.name), build }), timeoutMs: 1_000 })
  assert.deepEqual([State, scene.listRunning()], ['failed', []])
  assert.match(Notes.join(), /have not been started: .*shop_web/)
  assert.equal((await scene.begin({ ...toRollback(0), confirmed: [START_STOPPED] })).RollbackTo, 2)
})

test('the release that follows down and a command is not rolled back, although the database runs', async () => {
  const scene = await withShop()
  await down(scene)
  await scene.deploy({ ...toRunRequest(shop('app:2'), 'migrate', 'db'), confirmed: [START_STOPPED] })
  const { Notes } = await scene.deploy(toUp(shop('app:2', { cache: {}, web: CRASHES })))
  assert.match(Notes.join(), /nothing was removed or rolled back/)
  assert.deepEqual(scene.listRunning(), ['shop_cache app:1', 'shop_db postgres:16', 'shop_worker app:2'])
})

test('a service that was running rolls back, even if another one was down', async () => {
  const scene = await withShop()
  await down(scene, 'worker')
  const { Notes } = await scene.deploy(toUp(shop('app:2', { web: { exits: 1 } })))
  assert.deepEqual(scene.listRunning(), OLD.with(-1, 'shop_worker app:2'))
  assert.match(Notes.join(), /stay as they are, and have not rolled back: shop_worker/)
})

test('a service that was down and has been pruned does not return', async () => {
  const scene = await ReleaseScene.start()
  await scene.deploy({ services: { web: {}, admin: { port: 81 } } })
  await down(scene, 'admin')
  await scene.deploy(toUp({ prune: true, services: { web: {}, console: { port: 81, ...CRASHES } } }))
  assert.deepEqual(scene.listRunning(), ['shop_web app:1'])
})

const WHOLE_STACK = StackActionRequest.create({ stack: 'shop' })

test('a failure after a plain stop does not start the earlier code either', async () => {
  const scene = await withShop()
  await scene.ask(ControlService.stopStack, WHOLE_STACK)
  await scene.run(5_000)
  const oldStarts = startsOf(scene, 'app:1').length
  assert.equal((await scene.deploy(toUp(shop('app:2', { web: CRASHES })))).State, 'failed')
  await scene.run(120_000)
  assert.equal(startsOf(scene, 'app:1').length, oldStarts)
})

/** The tasks of `app:2` never pass their check, and crash after 20 s. */
async function beginFailingUpAfterStop(failureAction?: FailureAction): Promise<ReleaseScene> {
  const scene = await ReleaseScene.start()
  const web = { replicas: 2, hasCheck: true, port: 80, ...(failureAction && { update: { failureAction } }) }
  scene.cluster.clock.every(1_000, () => {
    for (const { image, worker, taskId } of scene.running())
      if (image === 'app:1') worker.containers.setHealth(taskId, 'healthy')
  })
  await scene.deploy({ services: { web } })
  await scene.ask(ControlService.stopStack, WHOLE_STACK)
  await scene.run(5_000)
  await scene.begin(toUp({ services: { web: { ...web, image: 'app:2', exits: 1, runsMs: 20_000 } } }))
  await scene.run(2_000)
  return scene
}

const CHANGES: Readonly<Record<string, (spec: ServiceSpec) => ServiceSpec>> = {
  scaling: (spec) => ({ ...spec, mode: { mode: { $case: 'replicated', value: { replicas: 3 } } } }),
  'an update without changes': (spec) => spec,
  'a forced update': (spec) => ({ ...spec, task: { ...spec.task!, forceUpdate: 1 } }),
}

for (const [name, change] of Object.entries(CHANGES))
  for (const [action, failureAction] of Object.entries({ pause: undefined, rollback: FailureAction.ROLLBACK }))
    test(`${name} during a failing release after a stop starts no earlier code, with the action ${action}`, async () => {
      const scene = await beginFailingUpAfterStop(failureAction)
      await scene.update('shop_web', change)
      await scene.run(120_000)
      assert.equal(startsOf(scene, 'app:1').length, 2)
      const stopped = scene.tasks('shop_web').filter(({ stop }) => stop !== undefined)
      assert.deepEqual(stopped, [], 'a replica waits for an update that is paused')
    })

test('after a user has rolled such a service back, a failed update returns to that version', async () => {
  const scene = await beginFailingUpAfterStop(FailureAction.ROLLBACK)
  const { meta, spec } = scene.service('shop_web')!
  const rollback = { reference: 'shop_web', version: meta?.version, rollback: true, registryAuthFrom: '' }
  await scene.ask(ControlService.updateService, rollback)
  await scene.run(60_000)
  await scene.update('shop_web', () => spec!)
  await scene.run(120_000)
  assert.equal(scene.service('shop_web')?.updateStatus?.state, UpdateState.ROLLBACK_COMPLETED)
  assert.deepEqual(scene.listRunning(), ['shop_web app:1', 'shop_web app:1'])
})

test('scaling during a release keeps the order start-first', async () => {
  const scene = await withShop()
  await scene.begin(shop('app:2'))
  const startsOfWeb = () => startsOf(scene, 'app:2').filter(({ service }) => service === 'shop_web')
  await scene.cluster.clock.runUntil(() => scene.imageOf('shop_web') === 'app:2', 60_000)
  await scene.update('shop_web', CHANGES['scaling']!)
  await scene.run(60_000)
  const replacements = scene.tasks('shop_web').flatMap(({ predecessor }) => predecessor?.overlaps ?? [])
  assert.deepEqual([startsOfWeb().length, replacements], [3, [true, true]])
})

for (const [image, startsWhilePaused] of [
  ['app:1', true],
  ['app:2', false],
] as const)
  test(`after down, a paused node runs no other code of a global service than ${image}, which is deployed`, async () => {
    const scene = await ReleaseScene.start()
    await scene.deploy({ services: { agent: { replicas: 'global' } } })
    await down(scene)
    await scene.cluster.respecify('w1', { availability: NodeAvailability.PAUSE })
    const { State } = await scene.deploy(toUp({ services: { agent: { replicas: 'global', image } } }))
    const replicas = (count: number) => Array.from({ length: count }, () => `shop_agent ${image}`)
    assert.deepEqual([State, scene.listRunning()], ['complete', replicas(startsWhilePaused ? 3 : 2)])
    await scene.cluster.respecify('w1', { availability: NodeAvailability.ACTIVE })
    await scene.run(30_000)
    assert.deepEqual(scene.listRunning(), replicas(3))
  })

test('start and restart refuse a service that a failed release has not reached, until a rollback', async () => {
  const scene = await withShop()
  await down(scene)
  await scene.deploy(toUp(shop('app:2', { migrate: CRASHES })))
  await assert.rejects(scene.ask(ControlService.startStack, WHOLE_STACK), { code: 'missed-release' })
  await down(scene)
  await assert.rejects(scene.ask(ControlService.restartStack, WHOLE_STACK), { code: 'missed-release' })
  await scene.ask(ControlService.startStack, { ...WHOLE_STACK, services: ['db'] })

  await scene.deploy({ ...toRollback(0), confirmed: [START_STOPPED] })
  await scene.ask(ControlService.restartStack, WHOLE_STACK)
  await scene.run(30_000)
  assert.deepEqual(scene.listRunning(), OLD)
})

test('after down, start is refused only once a command has run new code', async () => {
  const scene = await withShop()
  const migrateWith = async (image: string): Promise<void> => {
    await down(scene)
    await scene.deploy({ ...toRunRequest(shop(image), 'migrate', 'db'), confirmed: [START_STOPPED] })
  }
  await migrateWith('app:1')
  await scene.ask(ControlService.startStack, WHOLE_STACK)
  await migrateWith('app:2')
  await assert.rejects(scene.ask(ControlService.startStack, WHOLE_STACK), { code: 'missed-release' })
  assert.equal((await scene.deploy(toUp(shop('app:2')))).State, 'complete')
})
