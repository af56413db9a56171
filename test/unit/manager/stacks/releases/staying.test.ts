/** What a failed release leaves in place, and how the next one verifies that. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { listReverted } from '../../../../../src/shared/api-types/release-texts.ts'
import { ReleaseScene, toRollback, type StackSketch } from '../../../../sim/release-scene.ts'
import { keepCrashing, OLD, shop, stepsOf, withShop } from './shop.ts'

const DATABASE = { image: 'postgres:16', directory: '/srv/db' }
const countStarts = (scene: ReleaseScene, name: string): number =>
  scene.starts.filter(({ service }) => service === name).length

test('a failed first release leaves its containers, and the same files are verified again until they work', async () => {
  const scene = await ReleaseScene.start()
  const stack: StackSketch = { services: { db: DATABASE, web: { needs: { db: 'STARTED' } } } }
  const finishImport = keepCrashing(scene, 'shop_web')
  const first = await scene.deploy(stack)
  assert.deepEqual([first.State, scene.names('service')], ['failed', ['shop_db', 'shop_web']])
  assert.match(first.Notes.join(), /nothing was removed or rolled back/)

  const second = await scene.deploy(stack)
  assert.deepEqual([second.Number, second.State], [2, 'failed'])
  assert.deepEqual(new Set(second.Changes.map(({ Effect }) => Effect)), new Set(['verifies its tasks again']))
  // The service is restarted only once a minute by now, so four more crashes would take minutes.
  assert.ok(Date.parse(second.EndedAt!) - Date.parse(second.CreatedAt) < 120_000)

  finishImport()
  assert.equal((await scene.deploy(stack)).State, 'complete')
  assert.equal(countStarts(scene, 'shop_db'), 1)
  assert.deepEqual((await scene.plan(stack)).Changes, [])
  assert.equal((await scene.history()).length, 3)
})

test('a first release starts nothing that it has not reached, and its failed migration gets no more attempts', async () => {
  const scene = await ReleaseScene.start()
  const { State, Notes } = await scene.deploy(shop('app:1', { migrate: { exits: 1, retries: true } }))
  const attempts = countStarts(scene, 'shop_migrate')
  await scene.run(120_000)
  assert.deepEqual([State, scene.listRunning()], ['failed', ['shop_db postgres:16', 'shop_worker app:1']])
  assert.match(Notes.join(), /have not been started: shop_web/)
  assert.equal(countStarts(scene, 'shop_migrate'), attempts)

  assert.equal((await scene.deploy(shop('app:1'))).State, 'complete')
  assert.deepEqual(scene.listRunning(), OLD)
})

test('a job outlasts the failure of a first release, but not its cancellation', async () => {
  const job = { replicas: 'job', runsMs: 3_600_000 } as const
  const scene = await ReleaseScene.start()
  await scene.deploy({ services: { import: job, web: { exits: 1, runsMs: 1 } } })
  assert.deepEqual(scene.listRunning(), ['shop_import app:1'])

  const begun = await scene.begin({ name: 'blog', services: { import: job, web: {} } })
  await scene.run(5_000)
  await scene.end(await scene.cancel(begun))
  assert.deepEqual(scene.listRunning(), ['blog_web app:1', 'shop_import app:1'])
})

test('releases roll back only once one has completed', async () => {
  const scene = await ReleaseScene.start()
  const deployWeb = (image: string, exits?: number) =>
    scene.deploy({ services: { web: { image, ...(exits && { exits }) } } })
  await deployWeb('app:1', 1)
  await deployWeb('app:2', 1)
  assert.equal(scene.imageOf('shop_web'), 'app:2')
  await deployWeb('app:3')
  assert.ok(stepsOf(await deployWeb('app:4', 1)).includes('revert shop_web done'))
  assert.deepEqual(scene.listRunning(), ['shop_web app:3'])
})

test('a rollback leaves a new service with data untouched, and removes one without', async () => {
  const scene = await withShop()
  const added = { search: { directory: '/srv/search', port: 9200 }, cache: {} }
  const { Notes } = await scene.deploy(shop('app:2', { ...added, worker: { exits: 1 } }))
  assert.deepEqual(scene.listRunning(), [...OLD, 'shop_search app:1'].sort())
  assert.equal(countStarts(scene, 'shop_search'), 1)
  assert.match(Notes.join(), /stay as they are, and have not rolled back: shop_search/)

  // It does not keep the next release from rolling back.
  await scene.deploy(shop('app:3', { ...added, worker: { exits: 1 } }))
  assert.equal(scene.imageOf('shop_web'), 'app:1')
  const { Changes } = await scene.plan(shop('app:1', { search: added.search }))
  assert.deepEqual(
    Changes.map(({ Name, Effect }) => `${Name} ${Effect}`),
    ['shop_search verifies its tasks again'],
  )
  assert.equal((await scene.deploy(toRollback(0))).RollbackTo, 1)
  assert.deepEqual(scene.listRunning(), OLD)
})

test('a new service with data gives back the port and the route that it has taken', async () => {
  const scene = await ReleaseScene.start()
  await scene.enableHttp()
  const front = { port: 8080, host: 'shop.example.org' }
  await scene.deploy({ services: { web: front } })
  const cms = { ...front, directory: '/srv/cms', exits: 1 }
  const { State, Notes } = await scene.deploy({ prune: true, services: { cms } })
  assert.equal(State, 'failed')
  assert.match(Notes.join(), /shop_cms has given back/)
  assert.doesNotMatch(Notes.join(), /not rolled back completely/)

  const listClaims = (name: string) => {
    const { endpoint } = scene.service(name)!
    return [endpoint?.ports.map(({ publishedPort }) => publishedPort) ?? [], endpoint?.routed === true]
  }
  assert.deepEqual(listClaims('shop_web'), [[8080], true])
  assert.deepEqual(listClaims('shop_cms'), [[], false])
  assert.equal((await scene.history())[0]?.Number, 2)
})

test('a renamed service makes room for its predecessor, which needs the files', async () => {
  const scene = await ReleaseScene.start()
  await scene.deploy({ services: { web: { directory: '/srv/web' } } })
  await scene.deploy({ prune: true, services: { www: { directory: '/srv/web', exits: 1 } } })
  assert.deepEqual([scene.names('service'), scene.listRunning()], [['shop_web'], ['shop_web app:1']])
})

test('a new database gives back the alias and the port of the old one, and continues its import', async () => {
  const scene = await ReleaseScene.start()
  const claims = { aliases: ['store'], port: 7000 }
  const old = { directory: '/srv/old' }
  await scene.deploy({ services: { old: { ...old, ...claims }, web: {} } })
  const fresh = { directory: '/srv/fresh', ...claims, aliases: ['Store', 'shop_old', 'own'] }
  const web = { image: 'app:2', exits: 1, needs: { fresh: 'STARTED' } } as const
  const failed = await scene.deploy({ services: { old, fresh, web } })
  assert.equal(failed.State, 'failed')
  await scene.run(30_000)

  const listClaims = (name: string) => {
    const { spec, endpoint } = scene.service(name)!
    return [spec?.task?.networks[0]?.aliases, endpoint?.ports.map(({ publishedPort }) => publishedPort)]
  }
  assert.deepEqual(listClaims('shop_old'), [['old', 'store'], [7000]])
  assert.deepEqual(listClaims('shop_fresh'), [['fresh', 'own'], []])
  assert.equal(countStarts(scene, 'shop_fresh'), 1)
  assert.deepEqual(listReverted(failed).toSorted(), ['shop_old', 'shop_web'])
})

for (const [change, starts] of [
  [{}, 1],
  [{ port: 7001 }, 2],
  [{ aliases: ['other'] }, 2],
  [{ image: 'app:2' }, 2],
] as const) {
  test(`the next deployment returns an alias and a port, and restarts only for an edit: ${JSON.stringify(change)}`, async () => {
    const scene = await ReleaseScene.start()
    const claims = { aliases: ['store'], port: 7000 }
    await scene.deploy({ services: { old: claims, web: {} } })
    const fresh = { directory: '/srv/fresh', ...claims }
    await scene.deploy({ services: { old: {}, fresh, web: { exits: 1, needs: { fresh: 'STARTED' } } } })

    const { State, Changes } = await scene.deploy({ services: { old: {}, fresh: { ...fresh, ...change }, web: {} } })
    await scene.run(30_000)
    assert.deepEqual([State, countStarts(scene, 'shop_fresh')], ['complete', starts])
    assert.equal(scene.service('shop_fresh')?.endpoint?.ports.length, 1)
    const effect = Changes.find(({ Name }) => Name === 'shop_fresh')?.Effect
    assert.equal(effect, starts === 1 ? 'verifies its tasks again' : 'replaces its tasks')
  })
}
