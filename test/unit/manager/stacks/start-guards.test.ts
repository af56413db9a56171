/** A container that has run before starts again only if it is still the right one. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ControlService } from '../../../../proto/gen/control.ts'
import { TaskState, VolumeOperation, type Volume } from '../../../../proto/gen/objects.ts'
import { StackActionRequest } from '../../../../proto/gen/stops.ts'
import { withContainer } from '../../../../src/manager/stacks/releases/model/specs.ts'
import { maybeRevive } from '../../../../src/manager/task-rules/revival.ts'
import { ReleaseScene, type CreateWorker, type ServiceSketch } from '../../../sim/release-scene.ts'
import { volumeWorkers } from '../../../sim/volume-worker.ts'

async function deploy(web: ServiceSketch, createWorker?: CreateWorker): Promise<ReleaseScene> {
  const scene = await ReleaseScene.start(1, createWorker)
  assert.equal((await scene.deploy({ services: { web } })).State, 'complete')
  return scene
}

test('a replica that has ended is revived only on the node that has its current data', async () => {
  const web = { lacksPolicy: true, keys: { neverRestarts: true }, port: 80, uploads: ['shop_files'] }
  const scene = await deploy(web, volumeWorkers())
  const { worker, taskId } = scene.running('shop_web')[0]!
  worker.containers.exit(taskId, { exitCode: 1, error: '' })
  await scene.run(3_000)

  const isRevivedWith = (change: Partial<Volume>): boolean =>
    scene.cluster.leader()!.manager!.store.draft((view) => {
      view.update('volume', { ...view.byName('volume', 'shop_files')[0]!, ...change })
      return maybeRevive(view, view.get('task', taskId)!)
    })
  const otherNode = scene.cluster.workers.find((other) => other !== worker)!
  assert.equal(isRevivedWith({}), true)
  const operation = VolumeOperation.create({ id: 'move', nodeId: otherNode.nodeId })
  const changes = [
    { nodeId: otherNode.nodeId },
    { operation },
    { missing: true },
    { missing: true, setBack: true },
    { removing: true },
  ]
  for (const change of changes) assert.equal(isRevivedWith(change), false, JSON.stringify(change))
})

test('a replica that has ended is not revived once its slot has had another task', async () => {
  const scene = await deploy({ lacksPolicy: true, keys: { neverRestarts: true }, port: 80 })
  const { worker, taskId } = scene.running('shop_web')[0]!
  worker.containers.exit(taskId, { exitCode: 1, error: '' })
  await scene.run(3_000)

  for (const desiredState of [TaskState.RUNNING, TaskState.SHUTDOWN]) {
    const isRevived = scene.cluster.leader()!.manager!.store.draft((view) => {
      const ended = view.get('task', taskId)!
      view.create('task', { ...ended, id: 'next', annotations: undefined, isRevivable: undefined, desiredState })
      return maybeRevive(view, ended)
    })
    assert.equal(isRevived, false)
  }
})

test('after a reboot, a container starts only when a manager has confirmed its task', async () => {
  const scene = await deploy({})
  const { worker, taskId } = scene.running('shop_web')[0]!
  const manager = scene.cluster.leader()!
  manager.crash(false)
  worker.crash(true)
  await scene.cluster.drive(worker.start())
  await scene.run(60_000)
  assert.deepEqual(worker.running(), [])

  await scene.cluster.drive(scene.cluster.restartManager(manager))
  await scene.run(30_000)
  assert.deepEqual(worker.running(), [taskId])
})

test('after a stop and an update, no replica starts its old code while it waits for its replacement', async () => {
  const scene = await deploy({ replicas: 2 })
  const request = StackActionRequest.create({ stack: 'shop' })
  await scene.ask(ControlService.stopStack, request)
  await scene.run(3_000)
  await scene.update('shop_web', (spec) => withContainer(spec, { image: 'app:2' }))
  await scene.run(10_000)

  const earlierStarts = scene.starts.length
  for (const worker of scene.cluster.workers) worker.prepareMs = 5_000
  await scene.ask(ControlService.startStack, request)
  await scene.run(60_000)
  const images = scene.starts.slice(earlierStarts).map(({ image }) => image)
  assert.deepEqual(images, ['app:2', 'app:2'])
})
