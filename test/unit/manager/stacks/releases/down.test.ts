/** The release that follows `essaim compose down`. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ControlService } from '../../../../../proto/gen/control.ts'
import { StackActionRequest } from '../../../../../proto/gen/stops.ts'
import { START_STOPPED } from '../../../../../src/shared/releases/choices.ts'
import { toRequest, type ReleaseScene, type StackSketch } from '../../../../sim/release-scene.ts'
import { OLD, shop, withShop } from './shop.ts'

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

for (const broken of ['db', 'migrate', 'web']) {
  test(`the earlier version runs again if ${broken} fails after down`, async () => {
    const scene = await withShop()
    await down(scene)
    const { State, Notes } = await scene.deploy(toUp(shop('app:2', { [broken]: { exits: 1, runsMs: 1 } })))
    assert.equal(State, 'failed')
    assert.deepEqual(scene.listRunning(), OLD)
    assert.doesNotMatch(Notes.join(), /not rolled back/)
    if (broken !== 'db') assert.equal(scene.starts.filter(({ service }) => service === 'shop_db').length, 2)
  })
}

test('a release that ends before it has changed anything starts the services in their order', async () => {
  const scene = await withShop()
  await down(scene)
  await scene.run(600_000)
  const startCount = scene.starts.length
  const build = { name: 'build.invalid/shop/web', context: '' }
  const { State, Notes } = await scene.deploy({ ...toUp({ ...shop(build.name), build }), timeoutMs: 1_000 })
  assert.equal(State, 'failed')
  assert.doesNotMatch(Notes.join(), /not rolled back/)
  assert.deepEqual(scene.listRunning(), OLD)
  const order = scene.starts.slice(startCount).map(({ service }) => service)
  assert.ok(order.indexOf('shop_db') < order.indexOf('shop_web'))
})
