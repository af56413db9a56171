/** The life of one-off tasks, and who may have one. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ControlService, type TaskList } from '../../../../../proto/gen/control.ts'
import { ApiSettings, NodeAvailability, StoredUser, Volume } from '../../../../../proto/gen/objects.ts'
import { CreateRunRequest, RunStatus } from '../../../../../proto/gen/runs.ts'
import { taskToJson } from '../../../../../src/api/convert/tasks.ts'
import { withConstraint } from '../../../../../src/manager/stacks/releases/model/specs.ts'
import { listSpare } from '../../../../../src/manager/stacks/images/kept.ts'
import { findOneOffTask, outlivesClient } from '../../../../../src/manager/stacks/runs/loop.ts'
import { STACK_LABEL } from '../../../../../src/shared/base/stack-labels.ts'
import { ReleaseScene, toRollback, type StackSketch } from '../../../../sim/release-scene.ts'
import { at } from '../../../../sim/tag-scene.ts'
import { volumeWorkers } from '../../../../sim/volume-worker.ts'
import { grant } from '../../../shared/access/team.ts'
import { toRunRequest } from './shop.ts'

const REFUSED = { code: 'not-granted' }

/** @param prepare runs while the stack is admin-only */
async function startShop(
  services: StackSketch['services'] = { web: {} },
  prepare?: (scene: ReleaseScene) => Promise<void>,
): Promise<ReleaseScene> {
  const scene = await ReleaseScene.start()
  await scene.deploy({ services, secrets: { key: 'sesame' } })
  await prepare?.(scene)
  await scene.write((view) => {
    const grants = { Stacks: { values: ['shop'] } }
    for (const id of ['ana', 'ben'])
      view.create('user', StoredUser.fromPartial({ id, spec: { annotations: { name: id }, role: 'deployer', grants } }))
    view.update('cluster', { ...view.cluster()!, api: ApiSettings.create({ enabled: true }) })
  })
  return scene
}

function actAs(scene: ReleaseScene, userId: string): void {
  scene.caller = { kind: 'user', userId, images: [] }
}

async function run(scene: ReleaseScene, service = 'web', stack = 'shop'): Promise<string> {
  const request = CreateRunRequest.create({ stack, service, command: ['sh'], env: ['PASSWORD=private'] })
  const { taskId } = await scene.ask<RunStatus>(ControlService.createRun, request)
  await scene.run(2_000)
  return taskId
}

const follow = (scene: ReleaseScene, taskId: string) =>
  scene.ask<RunStatus>(ControlService.followRun, RunStatus.create({ taskId }))
const enter = (scene: ReleaseScene, reference: string) =>
  scene.ask(ControlService.findContainer, { reference, enters: true })

test('a run has no alias and no port, waits for its start while its client is seen, and outlives the leader', async () => {
  const scene = await startShop({ web: { port: 8080 } })
  const id = await run(scene)
  const task = scene.view.get('task', id)!
  assert.deepEqual([task.endpoint, task.networks.map(({ aliases }) => aliases)], [undefined, [[]]])
  const leader = scene.cluster.leader()!
  leader.crash(true)
  await scene.run(90_000)
  await scene.cluster.restartManager(leader)
  for (let round = 0; round < 3; round += 1) {
    await scene.run(30_000)
    assert.equal((await follow(scene, id)).state, 'ready')
  }
  await scene.run(70_000)
  assert.equal(scene.view.get('task', id), undefined)
})

test('a run that waits for its start ends with its node or its service, and does not hold up the removal of the network', async () => {
  const scene = await startShop()
  const lost = await run(scene)
  scene.cluster.workers.find(({ nodeId }) => nodeId === scene.view.get('task', lost)?.nodeId)!.crash(true)
  await scene.run(40_000)
  assert.match((await follow(scene, lost)).message, /is down/)
  const id = await run(scene)
  await scene.remove('shop_web')
  await scene.ask(ControlService.removeNetwork, { reference: 'shop_default', force: false })
  await scene.run(2_000)
  assert.equal((await follow(scene, id)).message, 'service shop_web was removed')
})

test('a command runs with the settings of a service that a failed first release has not reached', async () => {
  const migrate = { replicas: 'job', exits: 1 } as const
  const scene = await startShop({ migrate, web: { secret: 'key', network: 'own', needs: { migrate: 'COMPLETED' } } })
  assert.deepEqual(scene.names('service'), ['shop_migrate'])
  assert.equal((await follow(scene, await run(scene))).state, 'ready')
})

test("a deployer's runs count against the stack's limits, and are closed to its colleagues", async () => {
  const scene = await startShop()
  await grant(scene, {}, { tasks: 3 })
  actAs(scene, 'ana')
  const id = await run(scene)
  await enter(scene, id)
  await run(scene)
  await assert.rejects(run(scene), /exceed its limit of tasks/)
  await assert.rejects(scene.plan({ services: { web: { replicas: 2 } } }), /exceed its limit of tasks/)
  actAs(scene, 'ben')
  await assert.rejects(enter(scene, id), REFUSED)
  await assert.rejects(follow(scene, id), { code: 'no-such-run' })
  assert.doesNotMatch(JSON.stringify(await scene.ask(ControlService.getTask, { reference: id })), /private/)
})

test('a deployer runs nothing in another stack, or in a service that exceeds the grants', async () => {
  const networks = [{ target: 'host', aliases: [], addresses: [], driverOptions: {} }]
  const scene = await startShop({ agent: { directory: '/etc' }, web: {} }, (own) =>
    own.update('shop_web', (spec) => ({ ...spec, task: { ...spec.task!, networks } })),
  )
  actAs(scene, 'ana')
  await assert.rejects(run(scene, 'web', 'bank'), REFUSED)
  await assert.rejects(run(scene, 'agent'), /mount the host directory/)
  await assert.rejects(run(scene), /join the network host/)
})

test('a deployer enters the previews of its stack, unless they have data that it may not read', async () => {
  const scene = await startShop()
  await scene.deploy({ name: 'shop-fix', services: { web: {}, agent: { directory: '/etc' } } })
  actAs(scene, 'ana')
  await assert.rejects(run(scene, 'web', 'shop-fix'), REFUSED)
  await scene.write((view) =>
    view.create('user', StoredUser.fromPartial({ id: 'stack:shop', previews: { 'shop-fix': 'shop' } })),
  )
  await enter(scene, await run(scene, 'web', 'shop-fix'))
  await enter(scene, 'shop-fix_web')
  await assert.rejects(enter(scene, 'shop-fix_agent'), /mount the host directory/)

  const { nodeId } = scene.cluster.workers[0]!
  const copy = { id: 'copy', name: 'shop-fix_db', nodeId, labels: { [STACK_LABEL]: 'shop-fix' }, copiedFrom: 'bank' }
  await scene.write((view) => view.create('volume', Volume.fromPartial(copy)))
  await assert.rejects(enter(scene, 'shop-fix_web'), /has the data of bank/)
  await assert.rejects(run(scene, 'web', 'shop-fix'), /has the data of bank/)
})

async function create(scene: ReleaseScene, fields: Partial<CreateRunRequest>): Promise<string> {
  const request = { ...CreateRunRequest.create({ stack: 'shop', service: 'web' }), ...fields }
  const { taskId } = await scene.ask<RunStatus>(ControlService.createRun, request)
  await scene.run(2_000)
  return taskId
}

test('a command before the first deployment starts its dependencies, and leaves its volume to the service', async () => {
  const scene = await ReleaseScene.start(1, volumeWorkers())
  const web = { port: 80, uploads: ['shop_files'], needs: { db: 'HEALTHY' }, preStart: [{}] } as const
  const stack = { services: { web, db: { image: 'postgres:16' }, worker: {} } }
  const { Number: release } = await scene.deploy(toRunRequest(stack, 'web', 'db'))
  assert.deepEqual(
    scene.starts.map(({ service }) => service),
    ['shop_db'],
  )
  const first = scene.view.get('task', await create(scene, { release }))!
  const withoutFile = scene.view.get('task', await create(scene, { noDeps: true }))!
  await scene.deploy(stack)
  assert.deepEqual([withoutFile.volumeIds, scene.tasks('shop_web')[0]?.volumeIds], [first.volumeIds, first.volumeIds])
  await assert.rejects(scene.plan(toRollback(0)), { code: 'no-rollback' })
})

test('a command needs a release only for new code, and never restarts a dependency', async () => {
  const scene = await startShop({ web: {}, cache: {} })
  const toProject = (image: string) =>
    toRunRequest({ services: { web: { image, args: ['new'] }, cache: { image: 'app:2' } } }, 'web', 'cache')
  const id = await create(scene, { project: toProject('app:1') })
  assert.match(JSON.stringify(scene.view.get('task', id)?.spec), /"args":\["new"\]/)
  assert.equal((await scene.history()).length, 1)

  await assert.rejects(create(scene, { project: toProject('app:2') }), { code: 'needs-release' })
  assert.match((await scene.plan(toProject('app:2'))).Warnings.join(), /shop_cache keeps running/)
  assert.equal((await scene.deploy(toProject('app:2'))).State, 'complete')
  await create(scene, { project: toProject('app:2') })
  assert.deepEqual(scene.listRunning(), ['shop_cache app:1', 'shop_web app:1'])
})

test('a command with its own settings gets the questions and the refusals of a release', async () => {
  const scene = await ReleaseScene.start()
  await scene.deploy({ services: { web: {} } })
  const project = toRunRequest({ services: { web: { directory: '/run' } } }, 'web')
  await assert.rejects(create(scene, { project }), { code: 'not-confirmed' })
  await create(scene, { project: await scene.accept(project, 'socket:shop_web-run') })

  const delegated = await startShop()
  delegated.caller = { kind: 'user', userId: 'ana', images: ['app:1'] }
  await assert.rejects(create(delegated, { project }), /mount the host directory/)
  await assert.rejects(create(delegated, { project, stack: 'bank' }), REFUSED)
})

test('a detached run outlives its client once it has started', async () => {
  const scene = await startShop({ web: {}, import: { replicas: 0, exits: 0, runsMs: 80_000 } })
  const request = { service: 'import', detachment: { autoRemove: true } }
  const unstarted = await create(scene, request)
  const started = await create(scene, request)
  await scene.ask(ControlService.startRun, { reference: started })
  for (const reference of [unstarted, started]) await scene.ask(ControlService.leaveRun, { reference })
  await scene.run(70_000)
  assert.equal(scene.view.get('task', unstarted), undefined)
  assert.equal(scene.running('shop_import').length, 1)
  await scene.run(20_000)
  assert.equal(scene.view.get('task', started), undefined)
})

async function start(scene: ReleaseScene, service: string): Promise<string> {
  const reference = await create(scene, { service, userName: 'ana' })
  await scene.ask(ControlService.startRun, { reference })
  await scene.run(2_000)
  return reference
}

/** Returns the runs as `GET /tasks?runs=1` shows them. */
async function listRuns(scene: ReleaseScene) {
  const { tasks } = await scene.ask<TaskList>(ControlService.listTasks, { filters: {}, withRuns: true })
  return tasks.flatMap((task) => taskToJson(task, {}, new Map()).Run ?? [])
}

test('a run finishes without its client, and is listed with its exit status for a day', async () => {
  const scene = await startShop({ web: {}, migrate: { replicas: 0, exits: 3, runsMs: 200_000 } })
  const left = await start(scene, 'migrate')
  await scene.ask(ControlService.leaveRun, { reference: left })
  // The client of the second run vanishes with its manager, so nobody reports that.
  await start(scene, 'migrate')
  await scene.run(150_000)
  assert.equal(scene.running('shop_migrate').length, 2)
  await scene.run(150_000)
  const ended = { Service: 'shop_migrate', User: 'ana', ExitCode: 3 }
  assert.deepEqual(await listRuns(scene), [ended, ended])
  const { tasks } = await scene.ask<TaskList>(ControlService.listTasks, { filters: {} })
  assert.equal(tasks.length, 1, "Docker's clients get only the tasks of services")

  const task = findOneOffTask(scene.view, left)!
  const isKeptAfter = (hours: number) => outlivesClient(scene.view, task, task.meta!.updatedAtMs + hours * 3_600_000)
  assert.deepEqual([23, 25].map(isKeptAfter), [true, false])
})

test('runs that have ended count against no limit, are kept up to a number, and go with their service', async () => {
  const scene = await startShop({ web: {}, report: { replicas: 0, exits: 0, runsMs: 100 } })
  await grant(scene, {}, { tasks: 2 })
  actAs(scene, 'ana')
  const ids = []
  for (let count = 0; count < 22; count += 1) {
    const reference = await start(scene, 'report')
    await scene.ask(ControlService.leaveRun, { reference })
    ids.push(reference)
  }
  await scene.run(2_000)
  assert.deepEqual(
    ids.filter((id) => scene.view.get('task', id)),
    ids.slice(2),
  )
  await scene.remove('shop_report')
  await scene.run(2_000)
  assert.deepEqual(await listRuns(scene), [])
})

test('any deployer of the stack can stop a run, which then fails, and can remove it only after that', async () => {
  const scene = await startShop()
  await scene.write((view) => {
    const spec = { annotations: { name: 'eve' }, role: 'deployer', grants: { Stacks: { values: ['bank'] } } }
    view.create('user', StoredUser.fromPartial({ id: 'eve', spec }))
  })
  actAs(scene, 'ana')
  const taskId = await start(scene, 'web')
  actAs(scene, 'eve')
  await assert.rejects(scene.ask(ControlService.stopRun, { taskId, userName: 'eve' }), { code: 'no-such-run' })
  assert.deepEqual(await listRuns(scene), [])
  actAs(scene, 'ben')
  await assert.rejects(scene.ask(ControlService.deleteRun, { reference: taskId }), { code: 'run-not-ended' })
  await scene.ask(ControlService.stopRun, { taskId, userName: 'ben' })
  await scene.run(2_000)
  const [stopped] = await listRuns(scene)
  assert.equal(stopped?.EndReason, 'ben has stopped it')
  assert.ok(stopped.ExitCode)
  await scene.ask(ControlService.deleteRun, { reference: taskId })
  await scene.run(2_000)
  assert.deepEqual([scene.view.get('task', taskId), scene.running('shop_web').length], [undefined, 1])
})

test('a run that has started outlasts the absence of its node', async () => {
  const scene = await startShop()
  const id = await start(scene, 'web')
  const { worker } = scene.running().find(({ taskId }) => taskId === id)!
  worker.crash(false)
  await scene.run(40_000)
  assert.match((await follow(scene, id)).message, /is down/)
  await scene.cluster.drive(worker.start())
  await scene.run(30_000)
  assert.deepEqual([(await follow(scene, id)).state, worker.containers.isRunning(id)], ['running', true])
})

test('a drain ends a run that has no client, with a status other than 0', async () => {
  const scene = await startShop()
  const reference = await start(scene, 'web')
  await scene.ask(ControlService.leaveRun, { reference })
  await scene.write((view) => {
    const node = view.get('node', view.get('task', reference)!.nodeId)!
    view.update('node', { ...node, spec: { ...node.spec!, availability: NodeAvailability.DRAIN } })
  })
  await scene.run(10_000)
  const [drained] = await listRuns(scene)
  assert.match(drained?.EndReason ?? '', /is drained/)
  assert.ok(drained?.ExitCode)
})

test('a command waits for a dependency that should be healthy, unless it has --no-deps', async () => {
  const services = { web: { needs: { db: 'HEALTHY' } }, db: {} } as const
  const scene = await startShop(services)
  await scene.update('shop_db', (spec) => withConstraint(spec, 'node.hostname==nowhere'))
  await scene.run(5_000)
  const project = toRunRequest({ services }, 'web', 'db')
  assert.equal((await follow(scene, await create(scene, { project }))).message, 'starting shop_db')
  assert.equal((await follow(scene, await create(scene, { project, noDeps: true }))).state, 'ready')
})

test("commands do not make the images of a rollback's target dispensable", async () => {
  const scene = await ReleaseScene.start()
  const toStack = (version: number) => ({ services: { web: { image: at('app:1', version) } } })
  for (const version of [1, 2]) await scene.deploy(toStack(version))
  await scene.deploy(toRunRequest(toStack(3), 'web'))
  await scene.deploy({ services: { web: { ...toStack(2).services.web, args: ['edited'] } } })
  assert.deepEqual(listSpare(scene.view).spareImages, [])
})

test("a command gets its service's registry login, but only for the same registry", async () => {
  const scene = await ReleaseScene.start()
  await scene.deploy({ services: { web: { image: 'private.example/app:1', login: 'sesame' } } })
  const getsLogin = async (image: string): Promise<boolean> => {
    const { Number: release } = await scene.deploy(toRunRequest({ services: { web: { image } } }, 'web'))
    const id = await create(scene, { release })
    return JSON.stringify(scene.view.get('task', id)?.spec).includes('sesame')
  }
  assert.equal(await getsLogin('private.example/app:2'), true)
  assert.equal(await getsLogin('other.example/app:2'), false)
})
