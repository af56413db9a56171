/** How a release evaluates the server errors of its new tasks, and how it rolls back after them. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { UpdateOrder } from '../../../../../proto/gen/objects.ts'
import { UsageReport } from '../../../../../proto/gen/usage.ts'
import { isInProgress, type Release } from '../../../../../src/shared/api-types/releases.ts'
import { UsageTable } from '../../../../../src/manager/dispatcher/usage.ts'
import { isWorse } from '../../../../../src/manager/stacks/releases/verifying/responses.ts'
import { ReleaseScene, type ServiceSketch, type StackSketch } from '../../../../sim/release-scene.ts'
import { startsOf } from './shop.ts'

for (const [what, old, fresh, expected] of [
  ['all responses are errors', [100, 0], [10, 10], true],
  ['one page in ten is broken', [500, 0], [200, 20], true],
  ['a new version without old traffic only fails', [0, 0], [12, 12], true],
  ['there are too few requests', [100, 0], [9, 9], false],
  ['there are a few errors at low traffic', [20, 0], [20, 4], false],
  ['the old version failed as often', [100, 40], [100, 45], false],
  ['the old version failed for its few requests too', [4, 4], [50, 50], false],
  ['a small rise is significant', [100_000, 100], [100_000, 1_000], false],
] as const)
  test(`the new tasks are ${expected ? '' : 'not '}worse if ${what}`, () => {
    const toResponses = ([requests, errors]: readonly [number, number]) => ({ requests, errors })
    assert.equal(isWorse(toResponses(old), toResponses(fresh)), expected)
  })

const site = (web: ServiceSketch, db: ServiceSketch = {}): StackSketch => ({
  services: {
    web: { host: 'shop.test', constraint: 'node.hostname==w1', update: { monitorNs: 60e9 }, ...web },
    db: { image: 'postgres:16', directory: '/srv/db', constraint: 'node.hostname==w2', ...db },
  },
})

async function withSite(web: ServiceSketch = {}): Promise<ReleaseScene> {
  const scene = await ReleaseScene.start()
  await scene.enableHttp()
  assert.equal((await scene.deploy(site(web))).State, 'complete')
  return scene
}

/** Reports only errors for the tasks of `app:2`, and returns the release in the moment in which it ends. */
async function endWithErrors(scene: ReleaseScene, release: Release): Promise<Release> {
  const usage = scene.cluster.leader()?.manager?.dispatcher.usage
  assert.ok(usage instanceof UsageTable)
  for (;;) {
    const serviceId = scene.service('shop_web')?.id ?? ''
    const responses = startsOf(scene, 'app:2').map(({ taskId }) => ({ serviceId, taskId, requests: 20, errors: 20 }))
    usage.put('w1', UsageReport.create({ responses }))
    const current = await scene.get(release)
    if (!isInProgress(current)) return current
    await scene.run(500)
  }
}

test('a release with server errors ends only when its tasks have stopped', async () => {
  const scene = await withSite()
  for (const worker of scene.cluster.workers) worker.stopMs = 8_000
  const { Error } = await endWithErrors(scene, await scene.begin(site({ image: 'app:2' })))
  assert.match(Error ?? '', /shop_web responded to 20 of 20 requests with a server error/)
  assert.deepEqual(scene.listRunning(), ['shop_db postgres:16', 'shop_web app:1'])
})

for (const order of [undefined, UpdateOrder.STOP_FIRST])
  test(`a rollback_config ${order === undefined ? 'without an order starts' : 'with stop-first stops'} first`, async () => {
    const rollback = order === undefined ? {} : { order }
    const scene = await withSite({ rollback })
    const begun = await scene.begin(site({ image: 'app:2', rollback }))
    await scene.run(10_000)
    await endWithErrors(scene, begun)
    assert.equal(startsOf(scene, 'app:1').at(-1)?.beside.length, order === undefined ? 1 : 0)
  })

test("server errors after the loss of the database's node are no failure, even if the node returns", async () => {
  const scene = await withSite()
  const begun = await scene.begin(site({ image: 'app:2' }))
  await scene.run(3_000)
  const { worker } = scene.running('shop_db')[0] ?? assert.fail()
  worker.crash(true)
  await scene.run(20_000)
  await scene.cluster.drive(worker.start())
  await scene.run(10_000)
  const { State, Notes } = await endWithErrors(scene, begun)
  assert.equal(State, 'complete')
  assert.match(Notes.join(), /server errors of shop_web were not evaluated/)
})

/**
 * Each second, the proxy of w1 counts ten more responses of each task of `app:2`. They are errors while `fails` says
 * so.
 */
function serve(scene: ReleaseScene, fails: () => boolean): void {
  const counts = new Map<string, { requests: number; errors: number }>()
  scene.cluster.clock.every(1_000, () => {
    for (const { taskId } of scene.running('shop_web').filter(({ image }) => image === 'app:2')) {
      const { requests = 0, errors = 0 } = counts.get(taskId) ?? {}
      counts.set(taskId, { requests: requests + 10, errors: errors + (fails() ? 10 : 0) })
    }
    const serviceId = scene.service('shop_web')?.id ?? ''
    const responses = [...counts].map(([taskId, count]) => ({ serviceId, taskId, ...count }))
    const usage = scene.cluster.leader()?.manager?.dispatcher.usage
    if (usage instanceof UsageTable) usage.put('w1', UsageReport.create({ responses }))
  })
}

/** Starts a release of `app:2`, and returns it with the worker of `shop_db` when the new task runs. */
async function beginWatch(scene: ReleaseScene, stack = site({ image: 'app:2' })) {
  const begun = await scene.begin(stack)
  await scene.cluster.clock.runUntil(() => startsOf(scene, 'app:2').length > 0, 60_000)
  await scene.run(1_000)
  return { begun, worker: (scene.running('shop_db')[0] ?? assert.fail()).worker }
}

for (const [needed, db] of [
  ['a database', {}],
  ['a service that the file does not name as a dependency', { image: 'api:1' }],
] as const)
  for (const [outage, downMs] of [
    ['loses its power', 20_000],
    ['is back before it counts as down', 2_500],
  ] as const)
    test(`server errors are no failure from the first second in which the node of ${needed} ${outage}`, async () => {
      const scene = await ReleaseScene.start()
      await scene.enableHttp()
      await scene.deploy(site({}, db))
      const { begun, worker } = await beginWatch(scene, site({ image: 'app:2' }, db))
      worker.crash(true)
      serve(scene, () => scene.running('shop_db').length === 0)
      await scene.run(downMs)
      await scene.cluster.drive(worker.start())
      const { State, Error, Notes } = await scene.end(begun)
      assert.equal(State, 'complete', Error)
      assert.match(Notes.join(), /server errors of shop_web were not/)
    })

test('the errors of a new task are no failure if its node is cut off and returns', async () => {
  const scene = await withSite()
  const { begun } = await beginWatch(scene)
  const { worker } = startsOf(scene, 'app:2')[0] ?? assert.fail()
  worker.stopMs = 8_000
  let isCutOff = true
  worker.crash(false)
  serve(scene, () => isCutOff)
  await scene.run(30_000)
  isCutOff = false
  await scene.cluster.drive(worker.start())
  const { State, Error } = await scene.end(begun)
  assert.equal(State, 'complete', Error)
})

test('server errors that go on after a silent node has returned fail the release', async () => {
  const scene = await withSite()
  const { begun, worker } = await beginWatch(scene)
  worker.crash(false)
  serve(scene, () => true)
  await scene.run(2_000)
  assert.equal((await scene.get(begun)).State, 'running')
  await scene.cluster.drive(worker.start())
  assert.match((await scene.end(begun)).Error ?? '', /with a server error/)
})

for (const isBroken of [false, true])
  test(`tasks that crash when their database loses its node ${isBroken ? 'fail the release if they go on' : 'are no failure'}`, async () => {
    const scene = await withSite({ replicas: 3 })
    const stack = site({ image: 'app:2', replicas: 3, update: { monitorNs: 20e9, delayNs: 5e9 } })
    const { begun, worker } = await beginWatch(scene, stack)
    worker.crash(true)
    scene.cluster.clock.every(500, () => {
      if (!isBroken && scene.running('shop_db').length > 0) return
      for (const task of scene.running('shop_web').filter(({ image }) => image === 'app:2'))
        task.worker.containers.exit(task.taskId, { exitCode: 1, error: '' })
    })
    await scene.run(90_000)
    assert.equal((await scene.get(begun)).State, 'running')
    await scene.cluster.drive(worker.start())
    const { State, Error } = await scene.end(begun)
    assert.equal(State, isBroken ? 'failed' : 'complete', Error)
    assert.deepEqual(scene.listRunning().slice(1), Array(3).fill(`shop_web app:${isBroken ? 1 : 2}`))
  })

test('a database that restarts in the same release runs again before the application changes', async () => {
  const scene = await withSite()
  for (const worker of scene.cluster.workers) worker.stopMs = 8_000
  await scene.deploy(site({ image: 'app:2' }, { args: ['-c', 'max_connections=200'] }))
  assert.deepEqual(
    scene.starts.slice(2).map(({ service }) => service),
    ['shop_db', 'shop_web'],
  )
})
