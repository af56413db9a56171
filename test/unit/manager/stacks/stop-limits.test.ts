/** A stop takes no more services down than it must, and one that lasts longer than users expect is a problem. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ControlService } from '../../../../proto/gen/control.ts'
import { ProblemsRequest, type ProblemList } from '../../../../proto/gen/status.ts'
import { StackActionRequest } from '../../../../proto/gen/stops.ts'
import { describeStack } from '../../../../src/manager/stacks/stops/state.ts'
import { isFullyStopped } from '../../../../src/manager/task-rules/stops.ts'
import type { StackAction } from '../../../../src/shared/api-types/stops.ts'
import type { SimWorker } from '../../../sim/cluster-worker.ts'
import { ReleaseScene, type ServiceSketch, type StackSketch } from '../../../sim/release-scene.ts'

const shop = (db: ServiceSketch = {}): StackSketch => ({ services: { db, web: { needs: { db: 'HEALTHY' } } } })

/** Every service passes its health check. */
async function deploy(stack: StackSketch): Promise<ReleaseScene> {
  const scene = await ReleaseScene.start()
  const release = await scene.begin(stack)
  await scene.run(3_000)
  if (stack.services['db']?.hasCheck === true) setHealth(scene, 'healthy')
  assert.equal((await scene.end(release)).State, 'complete')
  return scene
}

function setHealth(scene: ReleaseScene, health: 'healthy' | 'unhealthy'): void {
  const { worker, taskId } = scene.running('shop_db')[0]!
  worker.containers.setHealth(taskId, health)
}

async function act(scene: ReleaseScene, action: StackAction, fields: Partial<StackActionRequest> = {}): Promise<void> {
  await scene.ask(ControlService[`${action}Stack`], StackActionRequest.create({ stack: 'shop', ...fields }))
  await scene.run(5_000)
}

const stateOf = (scene: ReleaseScene, name: string) =>
  describeStack(scene.view, 'shop').Services.find(({ Name }) => Name === name)

async function readStatus(scene: ReleaseScene) {
  const { problems, stopped } = await scene.ask<ProblemList>(ControlService.getProblems, ProblemsRequest.create())
  return { problems: problems.filter(({ id }) => id.startsWith('service/')), stopped: stopped.map(({ name }) => name) }
}

/** Returns Docker's commands for the replica of shop_db. */
function findDatabase(scene: ReleaseScene) {
  const { worker, taskId } = scene.running('shop_db')[0]!
  const task = scene.view.get('task', taskId)!
  const commands = () => worker.worker!.replica(taskId)!
  const stop = async () => assert(await scene.cluster.drive(commands().stop(() => worker.stopContainer(task))))
  return { worker, stop, start: async () => assert(await scene.cluster.drive(commands().start())) }
}

async function restart(scene: ReleaseScene, worker: SimWorker, what: 'machine' | 'essaimd'): Promise<void> {
  worker.crash(what === 'machine')
  await scene.run(1_000)
  await scene.cluster.drive(worker.start())
  await scene.run(10_000)
}

test('a restart starts the services in their order, and waits for no health', async () => {
  const scene = await deploy(shop({ hasCheck: true }))
  setHealth(scene, 'unhealthy')
  await act(scene, 'restart')
  assert.deepEqual(
    scene.starts.slice(2).map(({ service }) => service),
    ['shop_db', 'shop_web'],
  )
  assert.deepEqual([stateOf(scene, 'shop_db')?.State, stateOf(scene, 'shop_web')?.State], ['started', 'ready'])
})

test('a restart does not wait for a dependency that cannot start', async () => {
  const scene = await deploy({
    services: { db: { constraint: 'node.id==w1' }, web: { needs: { db: 'STARTED' }, constraint: 'node.id==w2' } },
  })
  scene.running('shop_db')[0]!.worker.crash(true)
  await scene.run(30_000)
  await act(scene, 'restart')
  assert.equal(stateOf(scene, 'shop_web')?.State, 'ready')
})

for (const replicas of [1, 'global'] as const)
  test(`a stop only warns of a task that was given up with its node, with replicas: ${replicas}`, async () => {
    const stack = { services: { web: { replicas } } }
    const scene = await deploy(stack)
    const { worker, taskId } = scene.running('shop_web')[0]!
    worker.crash(false)
    await scene.run(30_000)
    await act(scene, 'stop', { isDown: true })
    const { State, Obstacle, Warning = '' } = stateOf(scene, 'shop_web')!
    assert.deepEqual([State, Obstacle], ['stopped', undefined])
    assert.match(Warning, new RegExp(`may still run on the node ${worker.nodeId}, which is down`))
    assert(isFullyStopped(scene.view, scene.service('shop_web')!))

    assert.equal((await scene.deploy(await scene.accept(stack, 'start-stopped'))).State, 'complete')
    assert.equal(stateOf(scene, 'shop_web')?.State, 'ready')
    await act(scene, 'stop')
    assert(worker.containers.isRunning(taskId))
    await scene.cluster.drive(worker.start())
    await scene.run(10_000)
    assert.deepEqual([scene.running('shop_web'), stateOf(scene, 'shop_web')?.Warning], [[], undefined])
  })

test('no command reaches an excluded service, not even through depends_on', async () => {
  const scene = await deploy({ services: { db: {}, tool: { needs: { db: 'STARTED' }, followsRestarts: true } } })
  await act(scene, 'restart', { excluded: ['shop_tool'] })
  await act(scene, 'stop', { excluded: ['shop_tool'], isDown: true })
  assert.deepEqual(scene.listRunning(), ['shop_tool app:1'])
  assert.equal(scene.starts.filter(({ service }) => service === 'shop_tool').length, 1)
  await act(scene, 'stop')
  await act(scene, 'start', { excluded: ['shop_db'] })
  assert.deepEqual(scene.listRunning(), ['shop_tool app:1'])
})

test('a start that waits is a problem, and no intended stop', async () => {
  const scene = await deploy(shop({ hasCheck: true }))
  await act(scene, 'stop')
  assert.deepEqual(await readStatus(scene), { problems: [], stopped: ['shop_db', 'shop_web'] })
  await act(scene, 'start')
  const message = 'Service shop_web has not started yet: it waits for shop_db'
  assert.partialDeepStrictEqual(await readStatus(scene), {
    problems: [{ kind: 'start-waiting', critical: true, message }],
  })
  assert.deepEqual((await readStatus(scene)).stopped, [])

  // Once the dependency has a problem of its own, that is reported as the cause.
  setHealth(scene, 'unhealthy')
  await scene.run(2_000)
  const { problems } = await readStatus(scene)
  assert.deepEqual(
    problems.map(({ subject, services }) => [subject?.name, services.map(({ name }) => name)]),
    [['shop_db', ['shop_web']]],
  )

  await act(scene, 'start', { services: ['shop_web'], skipsDependencies: true })
  assert.equal(scene.running('shop_web').length, 1)
})

test('a docker stop under restart: always lasts through a reboot, and is a problem from then on', async () => {
  const scene = await deploy({ services: { db: {} } })
  const db = findDatabase(scene)
  await db.stop()
  await restart(scene, db.worker, 'essaimd')
  assert.deepEqual((await readStatus(scene)).problems, [])
  for (const end of [db.stop, () => act(scene, 'stop'), db.start]) {
    await db.start()
    await db.stop()
    await restart(scene, db.worker, 'machine')
    assert.deepEqual(scene.running('shop_db'), [])
    assert.partialDeepStrictEqual((await readStatus(scene)).problems, [
      { kind: 'stopped-after-reboot', critical: true },
    ])
    await end()
    await scene.run(1_000)
    assert.deepEqual((await readStatus(scene)).problems, [])
  }
})

test('that is also a problem if the managers hear of the stop only after the reboot', async () => {
  const scene = await deploy({ services: { db: { constraint: 'node.id==w1' } } })
  const db = findDatabase(scene)
  db.worker.worker!.delayNextSession(60_000)
  db.worker.worker!.reconnect('the test cuts the node off')
  await scene.run(500)
  await db.stop()
  assert.equal(scene.service('shop_db')?.stop, undefined)
  await restart(scene, db.worker, 'machine')
  assert.partialDeepStrictEqual((await readStatus(scene)).problems, [{ kind: 'stopped-after-reboot' }])
})

for (const [name, sketch, isStackStopped] of [
  ['under restart: unless-stopped', { keys: { restartsUnlessStopped: true } }, false],
  ['without a restart policy', { lacksPolicy: true, port: 80 }, false],
  ['of a replica that stack stop has already stopped', {}, true],
] as const)
  test(`a reboot makes no problem of a docker stop ${name}`, async () => {
    const scene = await deploy({ services: { db: sketch } })
    const db = findDatabase(scene)
    if (isStackStopped) await act(scene, 'stop')
    await db.stop()
    await restart(scene, db.worker, 'machine')
    assert.deepEqual(await readStatus(scene), { problems: [], stopped: ['shop_db'] })
  })
