/** Services that exit with 0 during their release, on a simulated cluster. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { NodeAvailability } from '../../../../../proto/gen/objects.ts'
import { withContainer } from '../../../../../src/manager/stacks/releases/model/specs.ts'
import {
  ReleaseScene,
  toRollback,
  type ServiceSketch,
  type StackSketch,
  type TaskStart,
} from '../../../../sim/release-scene.ts'

const SETUP: ServiceSketch = { lacksPolicy: true, exits: 0 }

const stack = (image: string, setup: ServiceSketch = {}, web: ServiceSketch = {}): StackSketch => ({
  services: { setup: { ...SETUP, image, ...setup }, web: { image, needs: { setup: 'IN_ORDER' }, ...web } },
  prune: true,
})

/** Returns the images with which the setup service has run, after enough time for a restart. */
async function listRuns(scene: ReleaseScene): Promise<readonly string[]> {
  await scene.run(20_000)
  return scene.starts.filter(({ service }) => service === 'shop_setup').map(({ image }) => image)
}

async function withSetup(): Promise<ReleaseScene> {
  const scene = await ReleaseScene.start()
  const { State, Notes } = await scene.deploy(stack('app:1'))
  assert.equal(State, 'complete')
  assert.match(Notes.join(), /shop_setup has exited with status 0, so it is done/)
  return scene
}

test('a setup service runs once, and again only when a release changes its tasks', async () => {
  const scene = await withSetup()
  const { Changes, Warnings } = await scene.plan(stack('app:1'))
  assert.deepEqual([Changes, Warnings], [[], []])
  const constraint = `node.id != ${scene.starts[0]!.worker.nodeId}`
  await scene.deploy(stack('app:1', { labels: { team: 'a' }, constraint }, { image: 'app:2' }))
  assert.deepEqual(await listRuns(scene), ['app:1'])
  assert.equal((await scene.deploy(stack('app:3'))).State, 'complete')
  assert.deepEqual(await listRuns(scene), ['app:1', 'app:3'])
})

test('each replica of a setup service runs once, also in an update', async () => {
  const scene = await ReleaseScene.start()
  for (const image of ['app:1', 'app:2'])
    assert.equal((await scene.deploy(stack(image, { replicas: 2 }))).State, 'complete')
  assert.deepEqual(await listRuns(scene), ['app:1', 'app:1', 'app:2', 'app:2'])
})

test('neither a drain nor the loss of its tasks runs a setup service again', async () => {
  const scene = await withSetup()
  const [run] = scene.starts.filter(({ service }) => service === 'shop_setup')
  await scene.write((view) => {
    const node = view.get('node', run!.worker.nodeId)!
    view.update('node', { ...node, spec: { ...node.spec!, availability: NodeAvailability.DRAIN } })
  })
  assert.deepEqual(await listRuns(scene), ['app:1'])
  await scene.write((view) => view.remove('task', run!.taskId))
  assert.deepEqual(await listRuns(scene), ['app:1'])
})

test('a setup service does not run again after a rollback with data has suspended it', async () => {
  const scene = await withSetup()
  for (const suspended of [true, undefined]) {
    await scene.write((view) => view.update('service', { ...scene.service('shop_setup')!, suspended }))
    assert.deepEqual(await listRuns(scene), ['app:1'])
  }
})

test('a preview wakes without its setup service, and does not wait for that', async () => {
  const scene = await ReleaseScene.start()
  await scene.enableHttp()
  const labels = { 'essaim.scale.min': '0', 'essaim.scale.quiet': '30s', 'essaim.scale.with-stack': 'true' }
  const preview = (image: string) => stack('app:1', { labels }, { labels, image, host: 'a.example.org' })
  await scene.deploy(preview('app:1'))
  await scene.run(120_000)
  assert.deepEqual(scene.listRunning(), [])
  await scene.begin(preview('app:2'))
  await scene.run(15_000)
  assert.deepEqual(scene.listRunning(), ['shop_web app:2'])
  assert.deepEqual(await listRuns(scene), ['app:1'])
})

test('a manual rollback runs no setup service, not even one that was removed since', async () => {
  const scene = await withSetup()
  await scene.deploy(stack('app:2'))
  assert.equal((await scene.deploy(toRollback(1))).State, 'complete')
  await scene.deploy({ services: { web: { image: 'app:3' } }, prune: true })
  for (const number of [2, 3]) assert.equal((await scene.deploy(toRollback(number))).State, 'complete')
  assert.deepEqual(await listRuns(scene), ['app:1', 'app:2'])
  assert.deepEqual(scene.listRunning(), ['shop_web app:1'])
})

for (const [culprit, failing] of [
  ['itself', stack('app:2', { exits: 1, keys: { neverRestarts: true } })],
  ['another service', stack('app:2', {}, { exits: 1, runsMs: 3_000 })],
] as const)
  test(`an automatic rollback does not run a setup service, if ${culprit} has failed`, async () => {
    const scene = await withSetup()
    const { State, Steps } = await scene.deploy(failing)
    assert.equal(State, 'failed')
    assert.ok(Steps.every((step) => step.Kind !== 'revert' || step.State === 'done'))
    assert.deepEqual(await listRuns(scene), ['app:1', 'app:2'])
    assert.deepEqual((await scene.plan(stack('app:1'))).Changes, [])
    assert.equal((await scene.deploy(stack('app:3'))).State, 'complete')
    assert.deepEqual(await listRuns(scene), ['app:1', 'app:2', 'app:3'])
  })

test('a manual change runs a setup service once more', async () => {
  const scene = await withSetup()
  await scene.update('shop_setup', (spec) => withContainer(spec, { image: 'app:2' }))
  assert.deepEqual(await listRuns(scene), ['app:1', 'app:2'])
})

for (const [what, fields] of [
  ['a restart policy', { lacksPolicy: false }],
  ['deploy.replicas', { keys: { hasReplicas: true } }],
  ['a published port', { port: 80 }],
  ['a route', { host: 'shop.example.org' }],
  ['a database', { image: 'postgres:16' }],
  ['a task on each node', { replicas: 'global' }],
] as const)
  test(`the exit of a service with ${what} fails the release`, async () => {
    const scene = await ReleaseScene.start()
    assert.equal((await scene.deploy({ services: { setup: { ...SETUP, ...fields } } })).Cause?.Code, 'task-ended')
  })

const LATE_MS = 330_000

for (const [what, fields] of [
  ['soon after its release', { runsMs: 20_000 }],
  ['long after its release', { runsMs: LATE_MS }],
] as const)
  test(`a service that exits ${what} is done, and remains a setup service`, async () => {
    const scene = await ReleaseScene.start()
    assert.equal((await scene.deploy(stack('app:1', fields))).State, 'complete')
    await scene.run(fields.runsMs)
    assert.deepEqual(await listRuns(scene), ['app:1'])
    assert.equal(scene.service('shop_setup')?.setup?.isDone, true)
    assert.equal((await scene.deploy(stack('app:2'))).State, 'complete')
    assert.deepEqual(await listRuns(scene), ['app:1', 'app:2'])
  })

test('a service that has listened on a port is restarted, and is a server until its file says otherwise', async () => {
  const scene = await ReleaseScene.start()
  await scene.deploy(stack('app:1', { runsMs: 20_000 }))
  const [{ worker, taskId }] = scene.running('shop_setup') as [TaskStart]
  worker.containers.listening.add(taskId)
  assert.deepEqual(await listRuns(scene), ['app:1', 'app:1'])
  assert.equal((await scene.deploy(stack('app:2'))).Cause?.Code, 'task-ended')
  assert.equal((await scene.deploy(stack('app:3', { keys: { neverRestarts: true } }))).State, 'complete')
})

test('a service that version 0.4.0 has always restarted remains a server', async () => {
  const scene = await ReleaseScene.start()
  await scene.deploy(stack('app:1', { runsMs: 20_000 }))
  const service = scene.service('shop_setup')!
  await scene.write((view) =>
    view.update('service', { ...service, setup: { ...service.setup!, mayFinish: undefined } }),
  )
  assert.deepEqual(await listRuns(scene), ['app:1', 'app:1'])
})

test('a setup service that only gets a restart policy runs as a server', async () => {
  const scene = await withSetup()
  assert.equal((await scene.deploy(stack('app:1', { lacksPolicy: false }))).Cause?.Code, 'task-ended')
  assert.ok((await listRuns(scene)).length > 1)
  assert.deepEqual(scene.running('shop_setup'), [])
})
