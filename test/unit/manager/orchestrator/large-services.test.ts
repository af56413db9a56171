/** Services whose tasks are large, so that few of them fit into a transaction or a frame. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ControlService } from '../../../../proto/gen/control.ts'
import { DispatcherFrame } from '../../../../proto/gen/dispatcher.ts'
import { NetworkSpec, PortProtocol, ServiceSpec } from '../../../../proto/gen/objects.ts'
import { ReleaseScene, toPlainSpec } from '../../../sim/release-scene.ts'

test('60 replicas with 2,001 ports start, in frames of limited size, and can be updated and removed', async () => {
  const scene = await ReleaseScene.start()
  let largestFrameBytes = 0
  scene.cluster.around.tamper.assignments = (_nodeId, frame) => {
    const sent = frame as DispatcherFrame
    if (sent.frame?.$case === 'assignments')
      largestFrameBytes = Math.max(largestFrameBytes, DispatcherFrame.encode(sent).pos)
    return frame
  }
  await scene.ask(ControlService.createNetwork, { spec: NetworkSpec.fromPartial({ annotations: { name: 'back' } }) })
  const ports = Array.from({ length: 2_001 }, (_, at) => ({
    protocol: PortProtocol.UDP,
    targetPort: 10_000 + at,
    publishedPort: 10_000 + at,
  }))
  const spec = ServiceSpec.fromPartial({ ...toPlainSpec('media', { replicas: 60 }, 'back'), endpoint: { ports } })
  await scene.ask(ControlService.createService, { spec })
  await scene.run(5_000)
  assert.equal(scene.running('media').length, 60)

  const before = scene.running('media').map(({ taskId }) => taskId)
  await scene.update('media', (each) =>
    ServiceSpec.fromPartial({ ...each, task: { ...each.task, forceUpdate: 1 }, update: { parallelism: 0 } }),
  )
  await scene.run(10_000)
  assert.equal(scene.running('media').filter(({ taskId }) => !before.includes(taskId)).length, 60)

  const [manager] = scene.cluster.up()
  manager?.crash(false)
  await scene.cluster.restartManager(manager ?? assert.fail())
  await scene.run(5_000)
  assert.ok(largestFrameBytes <= 1.1 * 2 ** 20, `a frame has ${largestFrameBytes} bytes`)

  await scene.remove('media')
  await scene.run(10_000)
  assert.equal(scene.view.count('task'), 0)
  assert.deepEqual(scene.checkers.violations, [])
})
