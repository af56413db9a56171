/** Stops, starts and restarts on a simulated cluster. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ControlService } from '../../../../proto/gen/control.ts'
import { NodeAvailability, ProcessPhase, TaskState, type Node, type TaskStatus } from '../../../../proto/gen/objects.ts'
import { StackActionRequest } from '../../../../proto/gen/stops.ts'
import { writeStatus } from '../../../../src/manager/dispatcher/leader/writes.ts'
import { withContainer } from '../../../../src/manager/stacks/releases/model/specs.ts'
import { describeStack } from '../../../../src/manager/stacks/stops/state.ts'
import type { StackAction } from '../../../../src/shared/api-types/stops.ts'
import {
  ReleaseScene,
  toRollback,
  type ServiceSketch,
  type StackSketch,
  toPlainSpec,
  toRequest,
} from '../../../sim/release-scene.ts'

const shop = (web: ServiceSketch = {}, db: ServiceSketch = {}): StackSketch => ({
  services: { db, web: { needs: { db: 'HEALTHY' }, ...web } },
})

async function deploy(stack: StackSketch): Promise<ReleaseScene> {
  const scene = await ReleaseScene.start()
  assert.equal((await scene.deploy(stack)).State, 'complete')
  return scene
}

async function act(scene: ReleaseScene, action: StackAction, ...services: readonly string[]): Promise<void> {
  await scene.ask(ControlService[`${action}Stack`], StackActionRequest.create({ stack: 'shop', services }))
  await scene.run(3_000)
}

const listTaskIds = (scene: ReleaseScene): readonly string[] => scene.running().map(({ taskId }) => taskId)
const stateOf = (scene: ReleaseScene, name: string) =>
  describeStack(scene.view, 'shop').Services.find(({ Name }) => Name === name)

/** Returns Docker's commands for the first running replica of a service. */
function findReplica(scene: ReleaseScene, service: string) {
  const { worker, taskId } = scene.running(service)[0]!
  const task = scene.view.get('task', taskId)!
  const commands = () => worker.worker!.replica(taskId)!
  const stop = () => scene.cluster.drive(commands().stop(() => worker.stopContainer(task)))
  return { worker, taskId, commands, stop, start: () => scene.cluster.drive(commands().start()) }
}

test('a service stops after those that depend on it, also through a migration, which does not run again', async () => {
  const migrate: ServiceSketch = { replicas: 'job', needs: { db: 'HEALTHY' } }
  const scene = await deploy({ services: { db: {}, migrate, web: { needs: { migrate: 'COMPLETED' } } } })
  const before = listTaskIds(scene)
  for (const worker of scene.cluster.workers) worker.stopMs = 2_000
  await act(scene, 'stop')
  assert.deepEqual(scene.listRunning(), ['shop_db app:1'])
  assert.equal(stateOf(scene, 'shop_db')?.State, 'stopping')
  await scene.run(3_000)
  assert.deepEqual(scene.listRunning(), [])
  await act(scene, 'start', 'web')
  assert.deepEqual(listTaskIds(scene), before)
  assert.equal(scene.starts.filter(({ service }) => service === 'shop_migrate').length, 1)
  await assert.rejects(act(scene, 'start', 'migrate'), { code: 'job-not-startable' })
  await assert.rejects(act(scene, 'stop', 'wbe'), /has no service wbe; it has db, migrate, web/)
})

test('a start waits for service_healthy, and says so while the check fails', async () => {
  const scene = await ReleaseScene.start()
  const release = await scene.begin(shop({}, { hasCheck: true }))
  await scene.run(3_000)
  const { worker, taskId } = findReplica(scene, 'shop_db')
  worker.containers.setHealth(taskId, 'healthy')
  await scene.end(release)
  await act(scene, 'stop')
  await act(scene, 'start')
  worker.containers.setHealth(taskId, 'unhealthy')
  await scene.run(1_000)
  assert.equal(stateOf(scene, 'shop_web')?.Obstacle, 'it waits for shop_db')
  assert.deepEqual(scene.running('shop_web'), [])
  worker.containers.setHealth(taskId, 'healthy')
  await scene.run(3_000)
  assert.equal(stateOf(scene, 'shop_web')?.State, 'ready')
})

test('a server with restart: "no" starts again after a stop and a drain, and after a failure', async () => {
  const scene = await deploy(shop({ lacksPolicy: true, keys: { neverRestarts: true }, port: 80 }))
  const first = findReplica(scene, 'shop_web')
  await act(scene, 'stop')
  await scene.cluster.respecify(first.worker.nodeId, { availability: NodeAvailability.DRAIN })
  await scene.run(3_000)
  await act(scene, 'start')
  const { worker, taskId } = findReplica(scene, 'shop_web')
  worker.containers.exit(taskId, { exitCode: 1, error: '' })
  await scene.run(3_000)
  assert.deepEqual(scene.running('shop_web'), [])
  await act(scene, 'start')
  assert.equal(findReplica(scene, 'shop_web').taskId, taskId)
})

const NEVER_RESTARTS: ServiceSketch = { lacksPolicy: true, keys: { neverRestarts: true }, port: 80 }

/** Lets the first replica of shop_web fail, and returns it. */
async function endReplica(scene: ReleaseScene) {
  const replica = findReplica(scene, 'shop_web')
  replica.worker.containers.exit(replica.taskId, { exitCode: 1, error: '' })
  await scene.run(3_000)
  assert(!replica.worker.containers.isRunning(replica.taskId))
  return replica
}

test('docker start and restart run the container of a replica that has ended, also on a paused node', async () => {
  for (const replicas of [1, 'global'] as const) {
    const scene = await deploy(shop({ ...NEVER_RESTARTS, replicas }))
    const before = listTaskIds(scene)
    const { worker, taskId, commands, start } = await endReplica(scene)
    await scene.cluster.respecify(worker.nodeId, { availability: NodeAvailability.PAUSE })
    assert(await scene.cluster.drive(commands().restart(() => Promise.resolve())))
    assert.deepEqual(listTaskIds(scene), before)
    // This start arrives before the node has noticed the exit.
    worker.containers.exit(taskId, { exitCode: 0, error: '' })
    assert(await start())
    await scene.run(3_000)
    assert.deepEqual(listTaskIds(scene), before)
    await endReplica(scene)
    await act(scene, 'start')
    assert.deepEqual(listTaskIds(scene), before)
  }
})

test('docker start revives no replica of a stopped service or a drained node, and stack start replaces it', async () => {
  const scene = await deploy(shop(NEVER_RESTARTS))
  const { worker, taskId, start } = await endReplica(scene)
  await act(scene, 'stop')
  assert(!(await start()))
  await act(scene, 'start')
  assert.equal((await endReplica(scene)).taskId, taskId)
  await scene.cluster.respecify(worker.nodeId, { availability: NodeAvailability.DRAIN })
  assert(!(await start()))
  await act(scene, 'start')
  assert.notEqual(findReplica(scene, 'shop_web').taskId, taskId)
  assert.equal(worker.worker!.replica(taskId), undefined)
})

test('a worker cannot revive a task, and its late report of the end does not undo a revival', async () => {
  const scene = await deploy(shop(NEVER_RESTARTS))
  const { worker, taskId, start } = await endReplica(scene)
  const ended = scene.view.get('task', taskId)!.status!
  const assertIgnored = (status: TaskStatus) =>
    scene.write((view) => assert.equal(writeStatus(view, worker.nodeId, { taskId, status }, 0), 'no-news'))
  await assertIgnored({ ...ended, state: TaskState.RUNNING, process: { ...ended.process!, revivals: 1 } })
  assert(await start())
  await assertIgnored(ended)
  assert(worker.containers.isRunning(taskId))
})

test("a service with Swarm's meaning stays stopped too, and starts in a new task", async () => {
  const scene = await deploy(shop())
  const { spec } = scene.service('shop_db')!
  await scene.ask(ControlService.createService, {
    spec: { ...spec, annotations: { ...spec?.annotations, name: 'shop_old' } },
  })
  await scene.run(10_000)
  const { taskId } = findReplica(scene, 'shop_old')
  await act(scene, 'stop', 'old')
  assert.deepEqual([stateOf(scene, 'shop_old')?.State, scene.running('shop_old')], ['stopped', []])
  await act(scene, 'start')
  assert.notEqual(findReplica(scene, 'shop_old').taskId, taskId)
})

test("a stop is refused if it would delete the anonymous volume of a service with Swarm's meaning", async () => {
  const scene = await ReleaseScene.start()
  const { target } = toRequest(shop({}, { anonymous: ['/data'] }))
  assert.equal(target?.$case, 'desired')
  await scene.ask(ControlService.createNetwork, { spec: target.value.networks[0] })
  await scene.ask(ControlService.createService, { spec: target.value.services[0]?.spec })
  await scene.run(10_000)
  for (const action of ['stop', 'restart'] as const)
    await assert.rejects(act(scene, action), { code: 'anonymous-data' })
  assert.equal(scene.service('shop_db')?.stop, undefined)
})

test('a stopped replica keeps its task through a power cut, and gets a stopped one in a drain', async () => {
  const scene = await deploy(shop({ replicas: 'global' }))
  const before = listTaskIds(scene)
  const { worker } = scene.running('shop_db')[0]!
  await act(scene, 'stop')
  worker.crash(true)
  await scene.run(30_000)
  await scene.cluster.drive(worker.start())
  await scene.run(5_000)
  assert.deepEqual(scene.listRunning(), [])
  await act(scene, 'start')
  assert.deepEqual(listTaskIds(scene), before)

  await act(scene, 'stop')
  await scene.cluster.respecify(worker.nodeId, { availability: NodeAvailability.DRAIN })
  await scene.run(5_000)
  assert.deepEqual(scene.listRunning(), [])
  assert.deepEqual(
    scene.tasks('shop_db').map(({ nodeId }) => nodeId === worker.nodeId),
    [false],
  )
})

test('a stop is incomplete while the node of a replica is down, and takes effect when it returns', async () => {
  const scene = await deploy(shop())
  const { worker } = scene.running('shop_web')[0]!
  worker.crash(false)
  await act(scene, 'stop', 'web')
  await scene.run(30_000)
  assert.match(stateOf(scene, 'shop_web')?.Obstacle ?? '', /may still run on the node/)
  await scene.cluster.drive(worker.start())
  await scene.run(5_000)
  assert.equal(stateOf(scene, 'shop_web')?.State, 'stopped')
  assert.deepEqual(scene.running('shop_web'), [])
})

test('an update waits for the start, and the old version does not run again', async () => {
  const scene = await deploy(shop())
  const { worker, taskId } = findReplica(scene, 'shop_web')
  await act(scene, 'stop', 'web')
  await scene.update('shop_web', (spec) => withContainer(spec, { image: 'app:2' }))
  await scene.run(10_000)
  assert.equal((await scene.history())[0]?.State, 'complete')
  assert.deepEqual(
    scene.tasks('shop_web').map(({ id }) => id),
    [taskId],
  )
  await act(scene, 'start')
  assert.deepEqual(scene.listRunning(), ['shop_db app:1', 'shop_web app:2'])
  assert.equal(worker.containers.calls.filter((call) => call === `start ${taskId}`).length, 1)
})

test('a deployment and a rollback ask before they start a stopped service, and a stop is refused meanwhile', async () => {
  const scene = await deploy(shop())
  const { taskId } = findReplica(scene, 'shop_db')
  for (const [request, image] of [
    [shop({ image: 'app:2' }), 'app:2'],
    [toRollback(1), 'app:1'],
  ] as const) {
    await act(scene, 'stop')
    await assert.rejects(scene.begin(request), { code: 'not-confirmed' })
    const release = await scene.begin(await scene.accept(request, 'start-stopped'))
    await assert.rejects(act(scene, 'stop'), { code: 'release-in-progress' })
    assert.equal((await scene.end(release)).State, 'complete')
    assert.deepEqual(scene.listRunning(), ['shop_db app:1', `shop_web ${image}`])
    assert.equal(findReplica(scene, 'shop_db').taskId, taskId)
  }
})

test('a release completes beside the stop of a service that it neither changes nor needs', async () => {
  const withOther = (web?: ServiceSketch): StackSketch => ({
    services: { ...shop(web).services, other: { host: 'other.test' } },
  })
  const scene = await deploy(withOther())
  const release = await scene.begin(withOther({ image: 'app:2' }))
  for (const service of ['web', 'db'])
    await assert.rejects(act(scene, 'stop', service), { code: 'release-in-progress' })
  await act(scene, 'stop', 'other')
  assert.equal((await scene.end(release)).State, 'complete')
  assert.deepEqual(scene.listRunning(), ['shop_db app:1', 'shop_web app:2'])

  await act(scene, 'start')
  await scene.begin(withOther({ image: 'app:3', preStart: [{ runsMs: 5_000 }] }))
  await assert.rejects(act(scene, 'stop', 'other'), { code: 'release-in-progress' }, 'a migration may use it')
})

test('a release does not start a replica that was stopped after its plan', async () => {
  const scene = await deploy(shop())
  const release = await scene.begin(shop({ image: 'app:2', preStart: [{ runsMs: 5_000 }] }))
  const replica = findReplica(scene, 'shop_web')
  assert(await replica.stop())
  await scene.run(20_000)
  assert.deepEqual(scene.running('shop_web'), [])
  assert(await replica.start())
  assert.equal((await scene.end(release)).State, 'complete')
})

test('with restart: true, a release replaces the dependent once, together with its dependency', async () => {
  const scene = await deploy(shop({ followsRestarts: true }))
  const { taskId } = findReplica(scene, 'shop_web')
  const next = shop({ followsRestarts: true }, { image: 'app:2' })
  assert.equal((await scene.deploy(next)).State, 'complete')
  assert.notEqual(findReplica(scene, 'shop_web').taskId, taskId)
  assert.deepEqual((await scene.plan(next)).Changes, [])
  await act(scene, 'stop', 'web')
  await act(scene, 'restart', 'db')
  assert.deepEqual(scene.listRunning(), ['shop_db app:2'])
})

test('a schedule starts nothing that is stopped, and continues after the start', async () => {
  const labels = { 'essaim.schedule': '* * * * *' }
  const scene = await deploy({ services: { report: { replicas: 'job', labels } } })
  await act(scene, 'stop')
  const runs = scene.starts.length
  await scene.run(65_000)
  assert.equal(scene.starts.length, runs)
  await act(scene, 'start')
  await scene.run(60_000)
  assert(scene.starts.length > runs)
})

test('docker stop records one slot, and the record ends with that slot', async () => {
  const scene = await deploy(shop({ replicas: 2 }))
  assert(await findReplica(scene, 'shop_web').stop())
  assert.equal(scene.service('shop_web')?.stop?.slots.length, 1)
  await scene.run(5_000)
  assert.equal(scene.running('shop_web').length, 1)
  await scene.update('shop_web', (spec) => ({
    ...spec,
    mode: { mode: { $case: 'replicated', value: { replicas: 0 } } },
  }))
  await scene.run(3_000)
  assert.equal(scene.service('shop_web')?.stop, undefined)
})

test('a docker start that arrives late does not end a newer stop', async () => {
  const scene = await deploy(shop())
  const replica = findReplica(scene, 'shop_web')
  assert(await replica.stop())
  replica.worker.worker!.delayNextSession(10_000)
  replica.worker.worker!.reconnect('the test cuts the node off')
  await scene.run(500)
  assert(await replica.start())
  await act(scene, 'stop', 'web')
  assert.equal(stateOf(scene, 'shop_web')?.State, 'stopping')
  await scene.run(20_000)
  assert.equal(stateOf(scene, 'shop_web')?.State, 'stopped')
  assert.deepEqual(scene.running('shop_web'), [])
})

test('a signal is a stop only if the process exits within its grace period', async () => {
  const scene = await deploy(shop())
  const { worker, taskId, commands } = findReplica(scene, 'shop_web')
  for (const [exitsAfterMs, running] of [
    [15_000, 1],
    [1_000, 0],
  ] as const) {
    await commands().signal(() => Promise.resolve())
    await scene.run(exitsAfterMs)
    worker.containers.exit(taskId, { exitCode: 1, error: '' })
    await scene.run(3_000)
    assert.equal(scene.running('shop_web').length, running)
  }
})

test('a start that still waits for a dependency does not end a later docker stop', async () => {
  const scene = await ReleaseScene.start()
  const release = await scene.begin(shop({ replicas: 2 }, { hasCheck: true }))
  await scene.run(3_000)
  const db = findReplica(scene, 'shop_db')
  db.worker.containers.setHealth(db.taskId, 'healthy')
  await scene.end(release)
  const web = findReplica(scene, 'shop_web')
  await act(scene, 'stop')
  await act(scene, 'start')
  assert(await web.stop())
  db.worker.containers.setHealth(db.taskId, 'healthy')
  await scene.run(3_000)
  assert.equal(scene.running('shop_web').length, 1)
  assert(await web.start())
  assert.equal(scene.running('shop_web').length, 2)
})

test('a database keeps its new version if a user stops it, and then cancels its release', async () => {
  const scene = await deploy(shop({}, { image: 'postgres:16', directory: '/srv/db' }))
  const release = await scene.begin(shop({}, { image: 'postgres:17', directory: '/srv/db', hasCheck: true }))
  await scene.run(5_000)
  assert(await findReplica(scene, 'shop_db').stop())
  await scene.end(await scene.cancel(release))
  assert.equal(scene.imageOf('shop_db'), 'postgres:17')
})

test('a replica starts again while its replacement cannot take over yet', async () => {
  const scene = await deploy(shop())
  const { worker, taskId } = findReplica(scene, 'shop_web')
  for (const other of scene.cluster.workers) if (other !== worker) other.prepareMs = 60_000
  await scene.cluster.respecify(worker.nodeId, { availability: NodeAvailability.DRAIN })
  await scene.run(1_000)
  await act(scene, 'restart', 'web')
  assert(worker.containers.isRunning(taskId))
})

test('a worker cannot keep a server down by calling its run the final one', async () => {
  const scene = await deploy(shop())
  const { worker, taskId } = findReplica(scene, 'shop_web')
  worker.crash(true)
  await scene.write((view) => {
    const task = view.get('task', taskId)!
    const process = { ...task.status!.process!, phase: ProcessPhase.FINAL }
    view.update('task', { ...task, status: { ...task.status!, process } })
  })
  await scene.run(30_000)
  assert.equal(scene.running('shop_web').length, 1)
})

test("docker stop holds for a service of Docker's client, even if its first release has not changed it", async () => {
  const scene = await ReleaseScene.start()
  const { target } = toRequest(shop())
  assert.equal(target?.$case, 'desired')
  await scene.ask(ControlService.createNetwork, { spec: target.value.networks[0] })
  await scene.ask(ControlService.createService, { spec: target.value.services[0]?.spec })
  await scene.run(10_000)
  const db = findReplica(scene, 'shop_db')
  assert.equal((await scene.deploy(shop())).State, 'complete')
  assert(await db.stop())
  await scene.run(10_000)
  assert.deepEqual(scene.running('shop_db'), [])
})

test('a deployment of an unchanged file starts the container of a server that has ended', async () => {
  const scene = await deploy(shop(NEVER_RESTARTS))
  const { taskId } = await endReplica(scene)
  assert.equal((await scene.deploy(shop(NEVER_RESTARTS))).State, 'complete')
  assert.equal(findReplica(scene, 'shop_web').taskId, taskId)
})

test('a stopped global replica starts on a paused node, and gets its update when the node is active', async () => {
  const scene = await deploy(shop({ replicas: 'global' }))
  const { worker, taskId } = findReplica(scene, 'shop_web')
  await act(scene, 'stop', 'web')
  await scene.cluster.respecify(worker.nodeId, { availability: NodeAvailability.PAUSE })
  await scene.update('shop_web', (spec) => withContainer(spec, { image: 'app:2' }))
  await scene.run(10_000)
  await act(scene, 'start')
  assert(worker.containers.isRunning(taskId))
  await scene.cluster.respecify(worker.nodeId, { availability: NodeAvailability.ACTIVE })
  await scene.run(20_000)
  assert.deepEqual([...new Set(scene.listRunning())], ['shop_db app:1', 'shop_web app:2'])
})

test('a global replica stops for a planned reboot, and then starts in the same container', async () => {
  const scene = await deploy(shop({ replicas: 'global' }))
  const { worker, taskId } = findReplica(scene, 'shop_web')
  const setPlannedReboot = async (plannedReboot: Node['plannedReboot']): Promise<void> => {
    await scene.write((view) => view.update('node', { ...view.get('node', worker.nodeId)!, plannedReboot }))
    await scene.run(5_000)
  }
  await setPlannedReboot({})
  assert(!worker.containers.isRunning(taskId))
  worker.crash(true)
  await scene.run(20_000)
  await scene.cluster.drive(worker.start())
  await setPlannedReboot(undefined)
  assert(worker.containers.isRunning(taskId))
})

test('a stop without the name of a stack is refused, and does not stop the services outside of stacks', async () => {
  const scene = await deploy(shop())
  await scene.ask(ControlService.createService, { spec: toPlainSpec('plain', {}, 'shop_default') })
  await assert.rejects(scene.ask(ControlService.stopStack, StackActionRequest.create()), { code: 'bad-field' })
  assert.equal(scene.service('plain')?.stop, undefined)
})
