/** Releases and moves while a node is dead or drained, on a simulated cluster with the real workers. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { NodeAvailability, UpdateOrder } from '../../../../../proto/gen/objects.ts'
import { ReleaseScene } from '../../../../sim/release-scene.ts'

test('a fix reaches the live replicas while a node is dead, and the dead one gets it when it returns', async () => {
  const scene = await ReleaseScene.start()
  const { workers } = scene.cluster
  const toStack = (image: string) => ({ services: { web: { image, replicas: workers.length, maxPerNode: 1 } } })
  await scene.deploy(toStack('app:1'))
  const { worker } = scene.starts[0]!
  worker.crash(true)
  await scene.run(20_000)

  const fix = await scene.deploy(toStack('app:2'))
  assert.equal(fix.State, 'complete', fix.Error)
  assert.match(fix.Notes.join(), /no node can take 1 of the \d replicas of shop_web/)
  assert.deepEqual(scene.listRunning(), Array(workers.length - 1).fill('shop_web app:2'))

  await scene.cluster.drive(worker.start())
  await scene.run(20_000)
  assert.deepEqual(scene.listRunning(), Array(workers.length).fill('shop_web app:2'))
})

test('a release does not complete while none of the replicas has a node', async () => {
  const scene = await ReleaseScene.start()
  await scene.deploy({ services: { web: {} } })
  const constraint = `node.id == ${scene.starts[0]!.worker.nodeId}`
  await scene.deploy({ services: { web: { constraint } } })
  scene.starts[0]!.worker.crash(true)
  await scene.run(20_000)
  const release = await scene.begin({ services: { web: { constraint, image: 'app:2' } } })
  await scene.run(120_000)
  assert.notEqual((await scene.get(release)).State, 'complete')
})

for (const [order, web, overlaps] of [
  ['starts first if it has a port', { port: 8080 }, true],
  ['stops first if its file says so', { port: 8080, update: { order: UpdateOrder.STOP_FIRST } }, false],
  ['stops first if it serves nothing', {}, false],
] as const)
  test(`after its first release, a drained service ${order}`, async () => {
    const scene = await ReleaseScene.start()
    await scene.deploy({ services: { web } })
    const [first] = scene.starts
    await scene.write((view) => {
      const node = view.get('node', first!.worker.nodeId)!
      view.update('node', { ...node, spec: { ...node.spec!, availability: NodeAvailability.DRAIN } })
    })
    await scene.run(15_000)
    assert.deepEqual(scene.starts[1]?.beside, overlaps ? [first!.taskId] : [])
    assert.equal(scene.running('shop_web').length, 1)
  })
