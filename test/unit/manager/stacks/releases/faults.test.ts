/** Releases while nodes, the leader and its clock fail, on a simulated cluster. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { NodeState } from '../../../../../proto/gen/objects.ts'
import { ReleaseScene, type StackSketch } from '../../../../sim/release-scene.ts'
import { OLD, shop, startsOf, withShop } from './shop.ts'

for (const [moment, afterMs] of [
  ['the update', 1_500],
  ['the watch', 10_000],
] as const)
  for (const offMs of [2_000, 40_000])
    test(`a power cut of ${offMs / 1000} s during ${moment} is no failure`, async () => {
      const scene = await ReleaseScene.start()
      const stack = (image: string): StackSketch => ({
        services: { web: { image, replicas: 3, update: { monitorNs: 60e9 } } },
      })
      await scene.deploy(stack('app:1'))
      const begun = await scene.begin(stack('app:2'))
      await scene.run(afterMs)
      const { worker } = startsOf(scene, 'app:2')[0] ?? assert.fail()
      worker.crash(true)
      await scene.run(offMs)
      await scene.cluster.drive(worker.start())
      const { State, Error } = await scene.end(begun)
      assert.equal(State, 'complete', Error)
    })

for (const retries of [false, true])
  test(`a migration ${retries ? 'with' : 'without'} restarts runs once, and to its end, while its node is cut off`, async () => {
    const scene = await withShop()
    const begun = await scene.begin(shop('app:2', { migrate: { runsMs: 100_000, retries } }))
    await scene.run(3_000)
    const { nodeId } = scene.running('shop_migrate')[0]?.worker ?? assert.fail()
    scene.cluster.cut.add(`${nodeId}>m1`).add(`m1>${nodeId}`)
    await scene.run(50_000)
    assert.equal(scene.view.get('node', nodeId)?.status?.state, NodeState.DOWN)
    await scene.cluster.healNetwork()
    const { State, Error } = await scene.end(begun)
    assert.equal(State, 'complete', Error)
    assert.equal(startsOf(scene, 'app:2').filter(({ service }) => service === 'shop_migrate').length, 1)
  })

test('a migration waits for the one of a stack that was removed just before', async () => {
  const scene = await withShop()
  const first = await scene.begin(shop('app:2', { migrate: { runsMs: 1e9 } }))
  await scene.run(3_000)
  const { worker } = scene.running('shop_migrate')[0] ?? assert.fail()
  worker.crash(false)
  await scene.remove(...scene.names('service'))
  await scene.end(first)
  const second = await scene.begin(shop('app:3'))
  await scene.run(30_000)
  await scene.cluster.drive(worker.start())
  assert.equal((await scene.end(second)).State, 'complete')
  assert.deepEqual(startsOf(scene, 'app:3').find(({ service }) => service === 'shop_migrate')?.beside, [])
})

test('a step of pre_start on a lost node makes no release of its own, and is removed later', async () => {
  const scene = await ReleaseScene.start()
  await scene.deploy({ services: { web: {} } })
  const begun = await scene.begin({ services: { web: { image: 'app:2', preStart: [{ runsMs: 1e9 }] } } })
  await scene.run(3_000)
  const { worker } = scene.running('shop_web-pre-start-1')[0] ?? assert.fail()
  worker.crash(false)
  await scene.run(60_000)
  await scene.cancel(begun)
  await scene.end(begun)
  assert.equal((await scene.history()).length, 2)
  await scene.cluster.drive(worker.start())
  await scene.run(10_000)
  await scene.deploy({ services: { web: { preStart: [{}] }, other: {} } })
  assert.deepEqual(scene.names('service'), ['shop_other', 'shop_web'])
  assert.equal((await scene.history()).length, 3)
})

test('a new leader does not take its own absence for a watch', async () => {
  const scene = await withShop()
  const begun = await scene.begin(shop('app:2', { worker: { exits: 1, runsMs: 4_900 } }))
  const isWatched = async () => (await scene.get(begun)).Steps.at(-1)?.State === 'running'
  while (!(await isWatched())) await scene.run(100)
  const leader = scene.cluster.leader() ?? assert.fail()
  leader.crash(false)
  await scene.run(20_000)
  await scene.cluster.restartManager(leader)
  assert.equal((await scene.end(begun)).State, 'failed')
  assert.deepEqual(scene.listRunning(), OLD)
})

test('a global service is not done while its node only misses heartbeats', async () => {
  const scene = await ReleaseScene.start()
  const agent = { replicas: 'global', constraint: 'node.hostname==w1' } as const
  await scene.deploy({ services: { agent } })
  await scene.write((view) => {
    const node = view.get('node', 'w1') ?? assert.fail()
    view.update('node', { ...node, status: node.status && { ...node.status, state: NodeState.UNKNOWN } })
  })
  const begun = await scene.begin({ services: { agent: { ...agent, exits: 1 } } })
  await scene.run(3_000)
  assert.equal((await scene.get(begun)).State, 'running')
  const [worker = assert.fail()] = scene.cluster.workers
  worker.crash(false)
  await scene.cluster.drive(worker.start())
  assert.equal((await scene.end(begun)).State, 'failed')
})

test("a jump of the leader's clock does not stop a migration", async () => {
  const scene = await withShop()
  const begun = await scene.begin(shop('app:2', { migrate: { runsMs: 20_000 } }))
  await scene.run(3_000)
  scene.cluster.clock.shiftMs = 2 * 3_600_000
  const { State, Error } = await scene.end(begun)
  assert.equal(State, 'complete', Error)
})

test('the last lines of a failed task arrive, although its node is silent for some seconds', async () => {
  const scene = await withShop()
  const begun = await scene.begin(shop('app:2', { worker: { exits: 1 } }))
  const hasFailed = (): boolean => scene.view.get('release', 'shop/2')?.failedTaskId !== ''
  await scene.cluster.clock.runUntil(hasFailed, 60_000)
  const { worker } = startsOf(scene, 'app:2').find(({ service }) => service === 'shop_worker') ?? assert.fail()
  worker.crash(false)
  await scene.run(5_000)
  await scene.cluster.drive(worker.start())
  assert.equal((await scene.end(begun)).LastLines?.at(-1), 'exits with 1')
})
