/** Restarts and health of a release's tasks, on a simulated cluster with the real workers. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  NodeAvailability,
  RestartCondition,
  TaskState,
  type Task,
  type Node,
} from '../../../../../proto/gen/objects.ts'
import { formatProgress, observe } from '../../../../../src/manager/stacks/releases/model/observe.ts'
import { ReleaseScene, type ServiceSketch, type TaskStart } from '../../../../sim/release-scene.ts'

const NEVER: ServiceSketch = { lacksPolicy: true, keys: { neverRestarts: true } }

const lastStart = (scene: ReleaseScene): TaskStart => scene.starts.at(-1)!
const newestTask = (scene: ReleaseScene): Task => scene.tasks('shop_web')[0]!
const countTasks = (scene: ReleaseScene): number => new Set(scene.starts.map(({ taskId }) => taskId)).size

async function setHealth(scene: ReleaseScene, health: 'healthy' | 'unhealthy'): Promise<void> {
  const { worker, taskId } = lastStart(scene)
  worker.containers.setHealth(taskId, health)
  await scene.run(1_000)
}

/** Returns a cluster whose release has just started its task. */
async function beginRelease(web: ServiceSketch): Promise<ReleaseScene> {
  const scene = await ReleaseScene.start()
  await scene.begin({ services: { web } })
  await scene.run(2_000)
  return scene
}

const endRelease = async (scene: ReleaseScene) => scene.end((await scene.history())[0]!)

async function withWeb(web: ServiceSketch = {}): Promise<ReleaseScene> {
  const scene = await beginRelease(web)
  if (web.hasCheck) await setHealth(scene, 'healthy')
  await scene.run(15_000)
  return scene
}

async function crash(scene: ReleaseScene, thenMs = 1_000): Promise<void> {
  const { worker, taskId } = lastStart(scene)
  worker.containers.exit(taskId, { exitCode: 1, error: '' })
  await scene.run(thenMs)
}

async function drain(scene: ReleaseScene): Promise<void> {
  await scene.write((view) => {
    const node = view.get('node', lastStart(scene).worker.nodeId)!
    view.update('node', { ...node, spec: { ...node.spec!, availability: NodeAvailability.DRAIN } })
  })
  await scene.run(8_000)
}

test('a node restarts a crashed container in its task, and reports the exit', async () => {
  const scene = await withWeb()
  await crash(scene)
  const { state, process } = newestTask(scene).status!
  assert.deepEqual([state, process?.restarts, process?.exits[0]?.cause?.exitCode], [TaskState.RUNNING, 1, 1])
  assert.deepEqual([scene.starts.length, countTasks(scene)], [2, 1])
})

test('a task that fits on no other node stops for a planned reboot, and keeps its container', async () => {
  const scene = await withWeb()
  const { nodeId } = newestTask(scene)
  await scene.deploy({ services: { web: { constraint: `node.id == ${nodeId}` } } })
  const setPlannedReboot = async (plannedReboot: Node['plannedReboot']): Promise<void> => {
    await scene.write((view) => view.update('node', { ...view.get('node', nodeId)!, plannedReboot }))
    await scene.run(4_000)
  }
  await setPlannedReboot({})
  assert.deepEqual(scene.listRunning(), [])
  const { worker } = lastStart(scene)
  worker.crash(true)
  await scene.run(20_000)
  await scene.cluster.drive(worker.start())
  await setPlannedReboot(undefined)
  assert.deepEqual([scene.listRunning(), countTasks(scene)], [['shop_web app:1'], 1])
})

test('the delay, the attempts and the window of a restart policy apply', async () => {
  const restart = { condition: RestartCondition.ON_FAILURE, delayNs: 2e9, maxAttempts: 1, windowNs: 5e9 }
  const scene = await withWeb({ restart })
  await crash(scene)
  assert.equal(scene.starts.length, 1)
  await scene.run(5_000)
  await crash(scene, 3_000)
  assert.equal(scene.starts.length, 3)
  await crash(scene, 8_000)
  assert.deepEqual([scene.starts.length, scene.tasks('shop_web')], [3, []])
})

test('with restart: "no", a crashed server stays down until its file has another policy', async () => {
  const scene = await withWeb({ ...NEVER, port: 80 })
  await crash(scene, 8_000)
  await drain(scene)
  assert.equal(scene.starts.length, 1)
  await scene.deploy({ services: { web: { port: 80 } } })
  await scene.run(2_000)
  assert.deepEqual(scene.listRunning(), ['shop_web app:1'])
})

test('with restart: "no", a drain starts a running server again, but no other service', async () => {
  const server = await withWeb({ ...NEVER, port: 80 })
  const batch = await withWeb(NEVER)
  for (const scene of [server, batch]) await drain(scene)
  assert.deepEqual([server.running().length, batch.running().length], [1, 0])
})

for (const hasFiles of [false, true])
  test(`a server that keeps crashing ${hasFiles ? 'keeps a container with files' : 'gets a new container'}`, async () => {
    const scene = await withWeb({ restart: { delayNs: 2e9 } })
    const { worker, taskId } = lastStart(scene)
    if (hasFiles) worker.containers.withFiles.add(taskId)
    // The first run is a long one, and ten short ones follow.
    for (let count = 0; count < 11; count++) await crash(scene, 3_000)
    await scene.run(3_000)
    assert.equal(countTasks(scene), hasFiles ? 1 : 2)
  })

test('a crash loop gets a fresh container once, and again only after a long run', async () => {
  const scene = await withWeb({ restart: { delayNs: 0 } })
  for (let count = 0; count < 40; count++) await crash(scene, 3_000)
  assert.equal(countTasks(scene), 2)
  await scene.run(60_000)
  for (let count = 0; count < 11; count++) await crash(scene, 3_000)
  await scene.run(3_000)
  assert.equal(countTasks(scene), 3)
})

test('a container that crashes several times a second causes few writes', async () => {
  const scene = await withWeb({ restart: { delayNs: 0 } })
  lastStart(scene).worker.containers.withFiles.add(lastStart(scene).taskId)
  const { index } = scene.view
  for (let count = 0; count < 80; count++) await crash(scene, 250)
  await scene.run(3_000)
  assert.equal(newestTask(scene).status?.process?.restarts, 80)
  assert.ok(scene.view.index - index < 50, `${scene.view.index - index} writes`)
})

for (const [what, fields, starts] of [
  ['no route', {}, 1],
  ['a route and data', { host: 'shop.example.org', directory: '/srv' }, 1],
  ['a route', { host: 'shop.example.org' }, 2],
  ['deploy.restart_policy', { keys: { hasRestartPolicy: true } }, 2],
] as const)
  test(`a failed check ${starts === 1 ? 'does not restart' : 'restarts'} a service with ${what}`, async () => {
    const scene = await withWeb({ ...fields, hasCheck: true })
    await setHealth(scene, 'unhealthy')
    assert.deepEqual([scene.starts.length, newestTask(scene).status?.state], [starts, TaskState.STARTING])
    // After a restart, it has not been healthy yet.
    await setHealth(scene, 'unhealthy')
    await setHealth(scene, 'healthy')
    assert.deepEqual([scene.starts.length, newestTask(scene).status?.state], [starts, TaskState.RUNNING])
  })

test('a release fails if its task turns unhealthy', async () => {
  const scene = await beginRelease({ hasCheck: true })
  await setHealth(scene, 'healthy')
  await setHealth(scene, 'unhealthy')
  assert.equal((await endRelease(scene)).Cause?.Code, 'task-failed')
})

test('a release waits five minutes for a first passed check, and hides its output from viewers', async () => {
  const scene = await beginRelease({ hasCheck: true })
  await setHealth(scene, 'unhealthy')
  await scene.run(290_000)
  const census = observe(scene.view, scene.service('shop_web')!)
  assert.match(formatProgress(scene.view, census, true), /no reply$/)
  assert.match(formatProgress(scene.view, census), /its health check has not passed yet$/)
  assert.match(JSON.stringify(await endRelease(scene)), /start_period extends the deadline/)
  assert.equal(scene.starts.length, 1)
})
