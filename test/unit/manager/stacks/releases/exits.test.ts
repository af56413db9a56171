/** What follows an exit with 0, on a simulated cluster. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ControlService } from '../../../../../proto/gen/control.ts'
import { FailureAction, Node, NodeAvailability, TaskState, type Service } from '../../../../../proto/gen/objects.ts'
import { GitCommit } from '../../../../../proto/gen/releases.ts'
import { StackActionRequest, type StackActionReply } from '../../../../../proto/gen/stops.ts'
import { withContainer } from '../../../../../src/manager/stacks/releases/model/specs.ts'
import type { StackAction } from '../../../../../src/shared/api-types/stops.ts'
import {
  ReleaseScene,
  toRequest,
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

const listStarts = (scene: ReleaseScene): readonly TaskStart[] =>
  scene.starts.filter(({ service }) => service === 'shop_setup')

/** Returns the images with which the setup has run, after enough time for a restart. */
async function listRuns(scene: ReleaseScene): Promise<readonly string[]> {
  await scene.run(20_000)
  return listStarts(scene).map(({ image }) => image)
}

const countContainers = (scene: ReleaseScene): number => new Set(listStarts(scene).map(({ taskId }) => taskId)).size

async function withSetup(setup: ServiceSketch = {}): Promise<ReleaseScene> {
  const scene = await ReleaseScene.start()
  const { State, Notes } = await scene.deploy(stack('app:1', setup))
  assert.equal(State, 'complete')
  assert.match(Notes.join(), /shop_setup has exited with status 0, and stays ended/)
  return scene
}

function act(scene: ReleaseScene, action: StackAction, request: Partial<StackActionRequest> = {}) {
  const sent = StackActionRequest.create({ stack: 'shop', ...request })
  return scene.ask<StackActionReply>(ControlService[`${action}Stack`], sent)
}

const amendSetup = (scene: ReleaseScene, fields: Partial<Service>): Promise<void> =>
  scene.write((view) => view.update('service', { ...scene.service('shop_setup')!, ...fields }))

test('a deployment without changes starts an ended replica in its container, and adds no release', async () => {
  const scene = await withSetup()
  assert.deepEqual((await scene.plan(stack('app:1'))).OnlyStarts, ['shop_setup'])
  assert.equal((await scene.deploy(stack('app:1'))).Number, 1)
  assert.deepEqual(await listRuns(scene), ['app:1', 'app:1'])
  assert.equal(countContainers(scene), 1)
})

test('a deployment that only starts stopped services adds no release', async () => {
  const scene = await withSetup()
  await act(scene, 'stop')
  await scene.run(3_000)
  assert.equal((await scene.deploy(await scene.accept(stack('app:1'), 'start-stopped'))).Number, 1)
  assert.deepEqual(await listRuns(scene), ['app:1', 'app:1'])
  assert.deepEqual(scene.listRunning(), ['shop_web app:1'])
})

test('a release of other services starts an ended replica too, and does not depend on its result', async () => {
  const lasting = { runsMs: 4_000, keys: { neverRestarts: true } }
  const scene = await withSetup(lasting)
  const release = await scene.begin(stack('app:1', lasting, { image: 'app:2' }))
  await scene.cluster.clock.runUntil(() => scene.running('shop_setup').length > 0, 60_000)
  const [{ worker, taskId }] = scene.running('shop_setup') as [TaskStart]
  worker.containers.exit(taskId, { exitCode: 1, error: '' })
  assert.equal((await scene.end(release)).State, 'complete')
  assert.deepEqual(await listRuns(scene), ['app:1', 'app:1'])
})

test('the rollback of such a release does not run the replica a third time', async () => {
  const scene = await withSetup()
  assert.equal((await scene.deploy(stack('app:1', {}, { exits: 1, runsMs: 3_000 }))).State, 'failed')
  assert.deepEqual(await listRuns(scene), ['app:1', 'app:1'])
})

for (const action of ['start', 'restart'] as const)
  test(`a ${action} of the stack starts an ended replica in its container`, async () => {
    const scene = await withSetup()
    await act(scene, action)
    assert.deepEqual(await listRuns(scene), ['app:1', 'app:1'])
    assert.equal(countContainers(scene), 1)
  })

test('a finished service that the file no longer has runs only if the start names it', async () => {
  const scene = await withSetup()
  await scene.deploy({ services: { web: { image: 'app:2' } } })
  await act(scene, 'restart')
  assert.deepEqual(await listRuns(scene), ['app:1'])
  await act(scene, 'start', { services: ['setup'] })
  assert.deepEqual(await listRuns(scene), ['app:1', 'app:1'])
})

test('after down, a finished service runs in a new container', async () => {
  const scene = await withSetup()
  await act(scene, 'stop', { isDown: true })
  await scene.run(3_000)
  assert.equal((await scene.deploy(await scene.accept(stack('app:1'), 'start-stopped'))).State, 'complete')
  assert.deepEqual([await listRuns(scene), countContainers(scene)], [['app:1', 'app:1'], 2])
})

test('a push runs an ended service only if its tasks change', async () => {
  const scene = await withSetup()
  const planPush = async (sketch: StackSketch) => {
    const { Changes, Warnings } = await scene.plan({ ...toRequest(sketch), git: GitCommit.create() })
    assert.deepEqual(Warnings, [])
    return Changes.find(({ Name }) => Name === 'shop_setup')?.Effect
  }
  assert.equal(await planPush(stack('app:1', {}, { image: 'app:2' })), undefined)
  const constraint = `node.id != ${scene.starts[0]!.worker.nodeId}`
  assert.equal(await planPush(stack('app:1', { constraint })), 'it has finished, and does not run again')
  assert.equal(await planPush(stack('app:2')), 'replaces its tasks')
})

test('each replica runs once, also in an update', async () => {
  const scene = await ReleaseScene.start()
  for (const image of ['app:1', 'app:2'])
    assert.equal((await scene.deploy(stack(image, { replicas: 2 }))).State, 'complete')
  assert.deepEqual(await listRuns(scene), ['app:1', 'app:1', 'app:2', 'app:2'])
})

test('an ended replica stays ended through a drain, a new constraint and the removal of its node', async () => {
  const scene = await withSetup()
  const { nodeId } = listStarts(scene)[0]!.worker
  await scene.write((view) => {
    const node = view.get('node', nodeId)!
    view.update('node', { ...node, spec: { ...node.spec!, availability: NodeAvailability.DRAIN } })
  })
  await scene.update('shop_setup', (spec) => ({
    ...spec,
    task: { ...spec.task!, placement: { ...spec.task!.placement!, constraints: [`node.id != ${nodeId}`] } },
  }))
  assert.deepEqual(await listRuns(scene), ['app:1'])
  await scene.ask(ControlService.removeNode, { reference: nodeId, force: true })
  assert.deepEqual(await listRuns(scene), ['app:1'])
  await act(scene, 'start')
  assert.deepEqual(await listRuns(scene), ['app:1', 'app:1'])
})

test('an import that finishes while a drain prepares its replacement does not run again', async () => {
  const scene = await ReleaseScene.start()
  await scene.deploy(stack('app:1', { runsMs: 60_000 }))
  const [{ worker, taskId } = assert.fail()] = scene.running('shop_setup')
  for (const each of scene.cluster.workers) each.prepareMs = 70_000
  await scene.write((view) => {
    const node = view.get('node', worker.nodeId)!
    view.update('node', { ...node, spec: { ...node.spec!, availability: NodeAvailability.DRAIN } })
  })
  await scene.run(2_000)
  assert.equal(scene.tasks('shop_setup').length, 2)
  await scene.run(180_000)
  assert.equal(scene.view.get('task', taskId)?.status?.state, TaskState.COMPLETE)
  assert.deepEqual(await listRuns(scene), ['app:1'])

  for (const each of scene.cluster.workers) each.prepareMs = 20
  await act(scene, 'start')
  assert.deepEqual(await listRuns(scene), ['app:1', 'app:1'])
})

test('a replica that finishes just when its node prepares a reboot does not run again', async () => {
  const scene = await withSetup()
  const { taskId, worker } = listStarts(scene)[0]!
  await scene.write((view) => {
    // The orchestrator has yet to see the end.
    view.update('task', { ...view.get('task', taskId)!, desiredState: TaskState.RUNNING })
    const node = view.get('node', worker.nodeId)!
    view.update('node', Node.fromPartial({ ...node, plannedReboot: {} }))
  })
  assert.deepEqual(await listRuns(scene), ['app:1'])
})

test('an ended replica stays ended after a rollback with data has suspended its service', async () => {
  const scene = await withSetup()
  for (const suspended of [true, undefined]) {
    await amendSetup(scene, { suspended })
    assert.deepEqual(await listRuns(scene), ['app:1'])
  }
})

test('a preview wakes without its finished service, and does not wait for that', async () => {
  const scene = await ReleaseScene.start()
  await scene.enableHttp()
  const labels = { 'essaim.scale.min': '0', 'essaim.scale.quiet': '30s', 'essaim.scale.with-stack': 'true' }
  const web = { labels, host: 'a.example.org' }
  await scene.deploy(stack('app:1', { labels }, web))
  await scene.run(120_000)
  assert.deepEqual(scene.listRunning(), [])
  await scene.begin({ services: { web: { ...web, image: 'app:2' } } })
  await scene.run(15_000)
  assert.deepEqual(scene.listRunning(), ['shop_web app:2'])
  assert.deepEqual(await listRuns(scene), ['app:1'])
})

test('a manual rollback runs no finished service, but a later start runs its earlier version', async () => {
  const scene = await withSetup()
  await scene.deploy(stack('app:2'))
  assert.equal((await scene.deploy(toRollback(1))).State, 'complete')
  assert.deepEqual(await listRuns(scene), ['app:1', 'app:2'])
  await act(scene, 'start')
  assert.deepEqual(await listRuns(scene), ['app:1', 'app:2', 'app:1'])
})

test('a manual rollback does not bring back a finished service that was removed since', async () => {
  const scene = await withSetup()
  await scene.deploy({ services: { web: { image: 'app:2' } }, prune: true })
  assert.equal((await scene.deploy(toRollback(1))).State, 'complete')
  assert.deepEqual(await listRuns(scene), ['app:1'])
  assert.deepEqual(scene.listRunning(), ['shop_web app:1'])
})

for (const [culprit, failing] of [
  ['itself', stack('app:2', { exits: 1, keys: { neverRestarts: true } })],
  ['another service', stack('app:2', {}, { exits: 1, runsMs: 3_000 })],
] as const)
  test(`an automatic rollback does not run a finished service, if ${culprit} has failed`, async () => {
    const scene = await withSetup()
    const { State, Steps } = await scene.deploy(failing)
    assert.equal(State, 'failed')
    assert.ok(Steps.every((step) => step.Kind !== 'revert' || step.State === 'done'))
    assert.deepEqual(await listRuns(scene), ['app:1', 'app:2'])
    assert.equal((await scene.deploy(stack('app:2'))).State, 'complete')
    assert.deepEqual(await listRuns(scene), ['app:1', 'app:2', 'app:2'])
  })

test('an automatic rollback starts a worker that ran before the release', async () => {
  const scene = await ReleaseScene.start()
  await scene.deploy({ services: { setup: { lacksPolicy: true }, web: {} } })
  assert.equal((await scene.deploy(stack('app:2', {}, { exits: 1, runsMs: 3_000 }))).State, 'failed')
  assert.deepEqual(scene.listRunning(), ['shop_setup app:1', 'shop_web app:1'])
})

test('a manual change runs a finished service once more, and its rollback does not', async () => {
  const scene = await withSetup()
  await scene.update('shop_setup', (spec) => withContainer(spec, { image: 'app:2' }))
  assert.deepEqual(await listRuns(scene), ['app:1', 'app:2'])
  const { meta, spec } = scene.service('shop_setup')!
  const request = { reference: 'shop_setup', version: meta!.version, spec, rollback: true, registryAuthFrom: '' }
  await scene.ask(ControlService.updateService, request)
  assert.deepEqual(await listRuns(scene), ['app:1', 'app:2'])
})

test('failure_action: rollback does not run a service that had finished', async () => {
  const scene = await withSetup({ update: { failureAction: FailureAction.ROLLBACK }, keys: { neverRestarts: true } })
  await scene.update('shop_setup', (spec) => withContainer(spec, { image: 'app:2', env: ['EXITS=1', 'RUNS_MS=1000'] }))
  assert.deepEqual(await listRuns(scene), ['app:1', 'app:2'])
  assert.equal(scene.imageOf('shop_setup'), 'app:1')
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

test('an import that listens on a port stays ended, however late it exits', async () => {
  const scene = await ReleaseScene.start()
  const runsMs = 330_000
  assert.equal((await scene.deploy(stack('app:1', { runsMs }))).State, 'complete')
  const [{ worker, taskId }] = scene.running('shop_setup') as [TaskStart]
  worker.containers.listening.add(taskId)
  await scene.run(runsMs)
  assert.deepEqual(await listRuns(scene), ['app:1'])
})

test('a finished service that only gets a restart policy runs as a server', async () => {
  const scene = await withSetup()
  assert.equal((await scene.deploy(stack('app:1', { lacksPolicy: false }))).Cause?.Code, 'task-ended')
  assert.ok((await listRuns(scene)).length > 1)
  assert.deepEqual(scene.running('shop_setup'), [])
})

test('a server of version 0.5.0 remains one, until its file has had a restart key', async () => {
  const scene = await ReleaseScene.start()
  await scene.deploy(stack('app:1', { runsMs: 20_000 }))
  await amendSetup(scene, { followsFile: undefined })
  assert.deepEqual(await listRuns(scene), ['app:1', 'app:1'])
  assert.equal((await scene.deploy(stack('app:2'))).Cause?.Code, 'task-ended')
  assert.equal((await scene.deploy(stack('app:3', { keys: { neverRestarts: true } }))).State, 'complete')
  assert.equal((await scene.deploy(stack('app:4'))).State, 'complete')
})

async function withEarlierSetup(): Promise<ReleaseScene> {
  const scene = await withSetup()
  await amendSetup(scene, { followsFile: undefined, setup: { isDone: true } })
  return scene
}

test('a setup that version 0.5.0 has finished is skipped, and each command says so', async () => {
  const scene = await withEarlierSetup()
  const { Unrepeated, Warnings, Questions } = await scene.plan(stack('app:1'))
  assert.deepEqual([Unrepeated, Questions], [['shop_setup'], []])
  assert.match(Warnings.join(), /shop_setup is skipped/)
  assert.equal((await scene.deploy(stack('app:1', { labels: { team: 'a' } }, { image: 'app:2' }))).State, 'complete')
  for (const action of ['start', 'restart'] as const)
    assert.deepEqual((await act(scene, action)).unrepeated, ['shop_setup'])
  await scene.run(5_000)
  await act(scene, 'stop', { isDown: true })
  await scene.run(3_000)
  assert.equal((await scene.deploy(await scene.accept(stack('app:1'), 'start-stopped'))).State, 'complete')
  assert.deepEqual(await listRuns(scene), ['app:1'])
})

const REPEAT = { confirmed: ['repeat=shop_setup'] }

for (const [how, consent] of [
  ['a start that names it', (scene) => act(scene, 'start', { services: ['setup'] })],
  ['a deployment', (scene) => scene.deploy({ ...toRequest(stack('app:1')), ...REPEAT })],
  ['a release', (scene) => scene.deploy({ ...toRequest(stack('app:1', {}, { image: 'app:2' })), ...REPEAT })],
] satisfies [string, (scene: ReleaseScene) => Promise<unknown>][])
  test(`the consent of ${how} to repeat a setup of version 0.5.0 lasts`, async () => {
    const scene = await withEarlierSetup()
    await consent(scene)
    assert.deepEqual(await listRuns(scene), ['app:1', 'app:1'])
    await scene.deploy(stack('app:1'))
    assert.deepEqual(await listRuns(scene), ['app:1', 'app:1', 'app:1'])
  })

test('a setup of version 0.5.0 that has lost its tasks stays ended until a user starts it', async () => {
  const scene = await withEarlierSetup()
  await scene.write((view) => view.remove('task', listStarts(scene)[0]!.taskId))
  assert.deepEqual(await listRuns(scene), ['app:1'])
  await act(scene, 'start', { services: ['setup'] })
  assert.deepEqual(await listRuns(scene), ['app:1', 'app:1'])
})
