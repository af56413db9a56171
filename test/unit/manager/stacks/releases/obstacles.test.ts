/** Releases whose dependencies fail, and one that cannot roll back. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ControlService } from '../../../../../proto/gen/control.ts'
import { ReleaseScene, toRequest } from '../../../../sim/release-scene.ts'
import { shop, startsOf, stepsOf, withShop } from './shop.ts'

test('no migration runs while a database that the release does not change has no node', async () => {
  const db = { constraint: 'node.id==w1' }
  const scene = await withShop({ db })
  scene.running('shop_db')[0]!.worker.crash(true)
  await scene.run(60_000)
  const { State } = await scene.deploy(shop('app:2', { db }))
  assert.equal(State, 'failed')
  assert.deepEqual(startsOf(scene, 'app:2'), [])
})

test('a job that fails does not fail the release if no service requires it', async () => {
  const scene = await withShop()
  const request = toRequest(shop('app:2', { migrate: { exits: 1 } }))
  assert.equal(request.target?.$case, 'desired')
  const desired = request.target.value
  const services = desired.services.map((service) => ({
    ...service,
    dependsOn: service.dependsOn.map((need) => ({ ...need, optional: true })),
  }))
  const release = await scene.deploy({ ...request, target: { $case: 'desired', value: { ...desired, services } } })
  assert.equal(release.State, 'complete', release.Error)
  assert.ok(stepsOf(release).includes('job shop_migrate failed'), stepsOf(release).join())
  assert.equal(scene.imageOf('shop_web'), 'app:2')
})

test('a release that cannot roll back because its old port is taken says so, and does not block the next', async () => {
  const scene = await ReleaseScene.start()
  await scene.deploy({ services: { web: { port: 80 } } })
  const begun = await scene.begin({ services: { web: { image: 'app:2', port: 81, update: { monitorNs: 200e9 } } } })
  await scene.run(5_000)
  await scene.deploy({ name: 'bank', services: { web: { port: 80 } } })
  await scene.cancel(begun)
  const steps = stepsOf(await scene.end(begun))
  assert.ok(steps.includes('revert shop_web failed'), steps.join())
  assert.equal((await scene.deploy({ services: { web: { port: 82 } } })).State, 'complete')
})

test('of two releases at the same moment, the refused one has created nothing', async () => {
  const scene = await ReleaseScene.start()
  const requests = ['first', 'second'].map((key) =>
    toRequest({ services: { web: { secret: key, network: key } }, secrets: { [key]: 'x' } }),
  )
  const leader = scene.cluster.leader()!
  const [first, second] = requests.map((each) => leader.askAs(scene.caller, ControlService.createRelease, each))
  await scene.cluster.drive(Promise.allSettled([first!, second!]))
  await assert.rejects(second!, { code: 'release-in-progress' })
  assert.deepEqual([scene.names('secret'), scene.names('network')], [['shop_first'], ['shop_first']])
})

test('of two concurrent releases with 3 MB of configs, the refused one leaves nothing', async () => {
  const scene = await ReleaseScene.start()
  const toStack = (prefix: string) => {
    const names = [1, 2, 3].map((number) => `${prefix}${number}`)
    return {
      services: Object.fromEntries(names.map((config) => [config, { config }])),
      configs: Object.fromEntries(names.map((name) => [name, name.repeat(500_000)])),
    }
  }
  const results = await Promise.allSettled([scene.begin(toStack('a')), scene.begin(toStack('b'))])
  const [started, ...others] = results.filter((result) => result.status === 'fulfilled')
  assert.deepEqual(others, [])
  assert.equal([...scene.view.list('config')].length, 3)
  assert.equal((await scene.end(started!.value)).State, 'complete')
})
