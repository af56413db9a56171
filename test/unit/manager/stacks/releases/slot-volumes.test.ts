/** Releases give an image's volumes and anonymous volumes to their slots, and adopt those of running tasks. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ControlService } from '../../../../../proto/gen/control.ts'
import {
  Mount,
  MountType,
  NodeDescription,
  ServiceSpec,
  TaskState,
  TaskStatus,
  UpdateOrder,
  type Volume,
} from '../../../../../proto/gen/objects.ts'
import { UpdateVolumeRequest } from '../../../../../proto/gen/replication.ts'
import { StackActionRequest } from '../../../../../proto/gen/stops.ts'
import { adoptVolumes } from '../../../../../src/manager/stacks/releases/model/adoption.ts'
import { containerOf } from '../../../../../src/manager/facts/service-state.ts'
import { withContainer } from '../../../../../src/manager/stacks/releases/model/specs.ts'
import { abortOperation } from '../../../../../src/manager/volumes/index.ts'
import { SLOT_VOLUMES_LEVEL } from '../../../../../src/shared/base/feature-level.ts'
import { seededRandom } from '../../../../../src/shared/base/random.ts'
import { asWrittenByClient, goesWithService } from '../../../../../src/shared/service-spec/slot-volumes.ts'
import { listSlotPaths, toImageVolumes } from '../../../../../src/shared/service-spec/slot-volumes.ts'
import { ReleaseScene, toRequest, toRollback } from '../../../../sim/release-scene.ts'
import type { ServiceSketch, StackSketch } from '../../../../sim/release-scene.ts'
import { VolumeWorker, volumeWorkers } from '../../../../sim/volume-worker.ts'

const VOLUMES = ['/tmp', '/uploads']
const UPLOADS = 'shop_web.uploads.1'
const SCRATCH = { 'essaim.volume.scratch': '/uploads' }

const web = (sketch: ServiceSketch = {}): StackSketch => ({ services: { web: sketch } })
const workersOf = (scene: ReleaseScene) => scene.cluster.workers.filter((worker) => worker instanceof VolumeWorker)
const pathsOf = (scene: ReleaseScene, name = 'shop_web') => listSlotPaths(scene.service(name)?.spec)
const taskIds = (scene: ReleaseScene) => scene.tasks('shop_web').map(({ id }) => id)
const volumesOf = (scene: ReleaseScene): readonly Volume[] =>
  [...scene.view.list('volume')].sort((a, b) => a.name.localeCompare(b.name))
const listAdopted = (scene: ReleaseScene) => workersOf(scene).flatMap(({ adopted }) => [...adopted.values()])

/** The images `app:1` to `app:3` declare `VOLUMES`. The nodes report that, whether or not a release has read it. */
async function start(): Promise<ReleaseScene> {
  const scene = await ReleaseScene.start(1, volumeWorkers())
  for (const worker of workersOf(scene)) for (const tag of [1, 2, 3]) worker.imageVolumes.set(`app:${tag}`, VOLUMES)
  return scene
}

async function deploy(scene: ReleaseScene, stack: Parameters<ReleaseScene['deploy']>[0]): Promise<void> {
  assert.equal((await scene.deploy(stack)).State, 'complete')
}

/** Starts a cluster whose nodes are described as in a backup of version 0.3, and a release without slot volumes. */
async function startOld(sketch: ServiceSketch = {}): Promise<ReleaseScene> {
  const scene = await start()
  await setNodeLevels(scene, SLOT_VOLUMES_LEVEL - 1)
  await deploy(scene, web(sketch))
  return scene
}

function setNodeLevels(scene: ReleaseScene, featureLevel: number): Promise<void> {
  return scene.write((view) => {
    for (const node of [...view.list('node')])
      view.update('node', { ...node, description: NodeDescription.fromPartial({ ...node.description, featureLevel }) })
  })
}

/** Creates the service as `docker stack deploy` does. */
async function createWithDocker(scene: ReleaseScene, sketch: ServiceSketch): Promise<void> {
  const { target } = toRequest(web(sketch))
  assert.equal(target?.$case, 'desired')
  await scene.ask(ControlService.createNetwork, { spec: target.value.networks[0] })
  await scene.ask(ControlService.createService, { spec: target.value.services[0]?.spec })
  await scene.run(5_000)
}

test('each slot keeps its volumes through updates and scaling, and jobs get none', async () => {
  const scene = await start()
  const stack = (image: string, replicas: number): StackSketch => ({
    services: {
      web: { image, replicas, imageVolumes: VOLUMES, anonymous: ['/notes', '/app/node_modules'] },
      job: { image, replicas: 'job', anonymous: ['/notes'] },
    },
  })
  await deploy(scene, stack('app:1', 2))
  const ids = volumesOf(scene).map(({ id }) => id)
  assert.deepEqual(
    volumesOf(scene).map(({ name }) => name),
    ['shop_web.notes.1', 'shop_web.notes.2', UPLOADS, 'shop_web.uploads.2'],
  )
  await deploy(scene, stack('app:2', 1))
  await deploy(scene, stack('app:3', 2))
  const used = scene.tasks('shop_web').flatMap(({ volumeIds }) => volumeIds)
  assert.deepEqual(used.sort(), ids.sort())
})

test('a slot volume ends start-first, and scratch space does not', async () => {
  const overlaps = async (labels: Readonly<Record<string, string>>): Promise<boolean> => {
    const scene = await start()
    for (const image of ['app:1', 'app:2']) await deploy(scene, web({ image, port: 80, imageVolumes: VOLUMES, labels }))
    return scene.starts.some(({ beside }) => beside.length > 0)
  }
  assert.deepEqual([await overlaps({}), await overlaps(SCRATCH)], [false, true])
})

test('a release asks before it takes a slot volume with files away', async () => {
  const scene = await start()
  await deploy(scene, web({ imageVolumes: VOLUMES, anonymous: ['/notes'] }))
  const edits: readonly StackSketch[] = [
    web({ anonymous: ['/notes'], labels: SCRATCH }),
    web({ anonymous: ['/notes'], uploads: ['uploads'] }),
    web({ anonymous: ['/notes'], image: 'other:1', imageVolumes: [] }),
    web(),
  ]
  for (const edit of edits) await scene.accept(edit)
  scene.withFiles.add(UPLOADS).add('shop_web.notes.1')
  for (const edit of edits) await scene.accept(edit, 'other-data:shop_web')
  await scene.accept(web({ anonymous: ['/notes'], image: 'unreadable:1' }))
  const { Questions } = await scene.plan({ services: { www: { imageVolumes: VOLUMES } }, prune: true })
  assert.match(Questions[0]?.Text ?? '', /mount a volume at \/uploads that has the key "name: shop_web\.uploads\./)
})

test('a release adopts the anonymous volume of a stopped replica', async () => {
  const scene = await start()
  await deploy(scene, web({ labels: SCRATCH }))
  const [taskId] = taskIds(scene)
  await scene.ask(ControlService.stopStack, StackActionRequest.create({ stack: 'shop' }))
  await scene.run(3_000)
  await deploy(scene, await scene.accept(web({ image: 'app:2', imageVolumes: VOLUMES }), 'start-stopped'))
  assert.deepEqual(listAdopted(scene), [`c-${taskId}`])
})

test('the adoption waits for the upgrade of the nodes, and needs neither a restart nor a release', async () => {
  const scene = await startOld({ replicas: 2 })
  const tasks = taskIds(scene)
  assert.deepEqual(volumesOf(scene), [])
  await scene.accept(web({ image: 'app:3', replicas: 2 }), 'anonymous-data:shop_web')

  await setNodeLevels(scene, SLOT_VOLUMES_LEVEL)
  await scene.run(10_000)
  assert.deepEqual([taskIds(scene), (await scene.history()).length], [tasks, 1])
  assert.deepEqual(listAdopted(scene).sort(), tasks.map((id) => `c-${id}`).sort())
  assert.deepEqual((await scene.plan(web({ replicas: 2 }))).Changes, [])
})

test('rollbacks to versions from before the adoption keep the volume', async () => {
  const scene = await startOld()
  await scene.update('shop_web', (spec) => withContainer(spec, { image: 'app:2' }))
  await scene.run(20_000)
  assert.deepEqual(volumesOf(scene), [])
  await setNodeLevels(scene, SLOT_VOLUMES_LEVEL)
  await scene.run(5_000)
  scene.withFiles.add(UPLOADS)
  const rollback = { reference: 'shop_web', rollback: true, registryAuthFrom: '' }
  await scene.ask(ControlService.updateService, { ...rollback, version: scene.service('shop_web')?.meta?.version })
  await scene.run(20_000)
  assert.deepEqual([scene.listRunning(), pathsOf(scene)], [['shop_web app:1'], ['/uploads']])
  await deploy(scene, web({ image: 'app:3' }))
  await deploy(scene, toRollback(1))
  assert.deepEqual([scene.listRunning(), pathsOf(scene)], [['shop_web app:1'], ['/uploads']])
  assert.deepEqual(scene.tasks('shop_web')[0]?.volumeIds, [volumesOf(scene)[0]?.id])
})

test("Docker's services are left alone until a release adopts their volumes, which a failure does not undo", async () => {
  const scene = await start()
  await createWithDocker(scene, { replicas: 'global' })
  const tasks = taskIds(scene)
  assert.deepEqual(volumesOf(scene), [])
  const failing = web({ replicas: 'global', image: 'app:2', exits: 1 })
  const { Token } = await scene.plan(failing)
  const release = await scene.deploy({ ...toRequest(failing), confirmed: Token ? [Token] : [] })
  assert.deepEqual([release.State, scene.imageOf('shop_web'), pathsOf(scene)], ['failed', 'app:1', ['/uploads']])
  assert.deepEqual(listAdopted(scene).sort(), tasks.map((id) => `c-${id}`).sort())
})

test('during a start-first update, a slot adopts the volume of its old task, not the empty one of the successor', async () => {
  const scene = await start()
  await createWithDocker(scene, { update: { order: UpdateOrder.START_FIRST } })
  const old = scene.tasks('shop_web')[0] ?? assert.fail()
  // The successor stays in its start, as it does until its first health check.
  const container = { containerId: 'empty', imageVolumes: VOLUMES.join() }
  const status = TaskStatus.fromPartial({ state: TaskState.STARTING, container })
  await scene.write((view) => {
    view.create('task', { ...old, id: 'successor', meta: undefined, status })
    adoptVolumes({ view, random: seededRandom(1), nowMs: 0 }, old.serviceId, ['/uploads'])
  })
  await scene.run(5_000)
  assert.deepEqual(listAdopted(scene), [`c-${old.id}`])
})

test('a rollback adopts no volume of an image that has never run', async () => {
  const scene = await ReleaseScene.start(1, volumeWorkers())
  const update = { order: UpdateOrder.START_FIRST }
  await deploy(scene, web({ update }))
  const tasks = taskIds(scene)
  // The new task finds no node. Its status is that of a database whose node has refused the image.
  const reservations = { memoryBytes: 2 ** 50 }
  await scene.update('shop_web', (spec) => {
    const { task, ...rest } = withContainer(spec, { image: 'app:2' })
    return ServiceSpec.fromPartial({ ...rest, task: { ...task, resources: { reservations } } })
  })
  await scene.run(5_000)
  await scene.write((view) => {
    const task = [...view.list('task')].find(({ nodeId }) => nodeId === '') ?? assert.fail()
    const container = { containerId: 'refused', imageVolumes: VOLUMES.join() }
    view.update('task', { ...task, status: TaskStatus.fromPartial({ state: TaskState.REJECTED, container }) })
  })
  await deploy(scene, toRollback(1))
  assert.deepEqual([pathsOf(scene), volumesOf(scene), taskIds(scene)], [[], [], tasks])
})

test('the volumes of an image that no manager can read are adopted after the release', async () => {
  const scene = await start()
  await deploy(scene, web())
  assert.deepEqual([pathsOf(scene), listAdopted(scene).length, scene.starts.length], [['/uploads'], 1, 1])
})

test("an unread image does not get its predecessor's volume within a mount that has moved up", async () => {
  const scene = await start()
  await deploy(scene, web({ image: 'store:1', volume: 'rows', imageVolumes: [DATA] }))
  await deploy(scene, web({ image: 'store:2', uploads: ['var'] }))
  assert.deepEqual(pathsOf(scene), [])
})

test('a worker cannot add a volume to an image that a release has read', async () => {
  const scene = await start()
  await deploy(scene, web({ imageVolumes: [] }))
  await deploy(scene, web({ args: ['again'] }))
  assert.deepEqual(volumesOf(scene), [])
})

test('an update of one service keeps the slot volumes, unless it labels them as scratch space', async () => {
  const scene = await start()
  await deploy(scene, web({ imageVolumes: VOLUMES }))
  await scene.update('shop_web', (spec) => withContainer(spec, { mounts: [] }))
  assert.deepEqual(pathsOf(scene), ['/uploads'])
  await scene.update('shop_web', (spec) => {
    const labels = { ...spec.annotations?.labels, ...SCRATCH }
    return ServiceSpec.fromPartial({ ...spec, annotations: { ...spec.annotations, labels } })
  })
  await scene.run(20_000)
  assert.deepEqual(pathsOf(scene), [])
  // The running task has newer files than the volume that it has left.
  await scene.accept(web(), 'anonymous-data:shop_web')
  await assert.rejects(scene.plan(web({ labels: { 'essaim.volume.data': 'tmp' } })), /must list absolute paths/)
})

/** Deploys a service with the replicated volume `files`, whose image's volumes are scratch space. */
async function startReplicated(): Promise<ReleaseScene> {
  const scene = await start()
  await deploy(scene, web({ uploads: ['files'], labels: SCRATCH }))
  const driver = { name: 'replicated', options: { every: '1m', size: '1G' } }
  await scene.write((view) => view.update('volume', { ...(volumesOf(scene)[0] ?? assert.fail()), driver }))
  return scene
}

const driverOf = (scene: ReleaseScene, name: string) => scene.view.byName('volume', name)[0]?.driver
const SLOT_DRIVER = { name: 'replicated', options: { every: '1m' } }

test('a new slot volume beside a replicated volume is replicated, and follows its changes', async () => {
  const scene = await startReplicated()
  await deploy(scene, web({ uploads: ['files'], labels: SCRATCH, anonymous: ['/notes'] }))
  assert.deepEqual(driverOf(scene, 'shop_web.notes.1'), SLOT_DRIVER)
  await scene.ask(ControlService.updateVolume, UpdateVolumeRequest.create({ volume: 'files', driver: 'local' }))
  await scene.run(30_000)
  assert.equal(driverOf(scene, 'shop_web.notes.1')?.name, 'local')
})

test('an adopted volume beside a replicated one is converted before the next task, and not earlier', async () => {
  const scene = await startReplicated()
  const tasks = taskIds(scene)
  await deploy(scene, web({ uploads: ['files'] }))
  await scene.run(30_000)
  assert.deepEqual([taskIds(scene), driverOf(scene, UPLOADS)?.name], [tasks, 'local'])

  await deploy(scene, web({ uploads: ['files'], image: 'app:2', update: { monitorNs: 1e6 } }))
  assert.deepEqual([driverOf(scene, UPLOADS), scene.starts.length], [SLOT_DRIVER, 2])
})

test('after a failed conversion, the task starts on the local volume', async () => {
  const scene = await startReplicated()
  await deploy(scene, web({ uploads: ['files'] }))
  await scene.update('shop_web', (spec) => withContainer(spec, { image: 'app:2' }))
  const findOperation = () => scene.view.byName('volume', UPLOADS)[0]?.operation
  for (let tries = 0; findOperation() === undefined && tries < 500; tries += 1) await scene.run(10)
  assert.deepEqual(scene.listRunning(), ['shop_web app:1'])
  await scene.write((view) => abortOperation(view, findOperation()?.id ?? assert.fail(), 'no space', 0))
  await scene.run(20_000)
  assert.deepEqual([scene.listRunning(), driverOf(scene, UPLOADS)?.name], [['shop_web app:2'], 'local'])
})

const DATA = '/var/lib/postgresql/data'
const DATABASE = 'shop_web.var-lib-postgresql-data.1'

async function startDatabase(sketch: ServiceSketch = {}): Promise<ReleaseScene> {
  const scene = await start()
  for (const worker of workersOf(scene))
    worker.imageVolumes.set('postgres:17', [DATA]).set('postgres:17.1', [DATA]).set('redis:7', ['/data'])
  await createWithDocker(scene, { image: 'postgres:17', ...sketch })
  return scene
}

async function removeService(scene: ReleaseScene): Promise<void> {
  await scene.ask(ControlService.removeService, { reference: 'shop_web', force: false })
  await scene.run(20_000)
}

test("the volumes of a database of Docker's client are adopted without a restart, and go with the service", async () => {
  const scene = await startDatabase({ replicas: 2 })
  assert.deepEqual([pathsOf(scene), listAdopted(scene).length, scene.starts.length], [[DATA], 2, 2])
  const ids = volumesOf(scene).map(({ id }) => id)
  await scene.update('shop_web', (spec) => withContainer(asWrittenByClient(spec), { image: 'postgres:17.1' }))
  await scene.run(30_000)
  const used = scene.tasks('shop_web').flatMap(({ volumeIds }) => volumeIds)
  assert.deepEqual([scene.starts.length, used.sort()], [4, ids.sort()])
  await removeService(scene)
  assert.deepEqual(volumesOf(scene), [])
})

test('Redis, a job and a database whose path is labelled as scratch space keep nothing', async () => {
  const sketches: readonly ServiceSketch[] = [
    { image: 'redis:7' },
    { replicas: 'job' },
    { labels: { 'essaim.volume.scratch': DATA } },
  ]
  for (const sketch of sketches) assert.deepEqual(volumesOf(await startDatabase(sketch)), [])
})

test('after an upgrade, a database is adopted although its update waits for a node', async () => {
  const scene = await start()
  for (const worker of workersOf(scene)) worker.imageVolumes.set('postgres:17', [DATA])
  await setNodeLevels(scene, SLOT_VOLUMES_LEVEL - 1)
  await createWithDocker(scene, { image: 'postgres:17', update: { order: UpdateOrder.START_FIRST } })
  const [taskId] = taskIds(scene)
  const resources = { reservations: { memoryBytes: 2 ** 50 } }
  await scene.update('shop_web', (spec) => ServiceSpec.fromPartial({ ...spec, task: { ...spec.task, resources } }))
  await scene.run(5_000)
  await setNodeLevels(scene, SLOT_VOLUMES_LEVEL)
  await scene.run(5_000)
  assert.deepEqual(listAdopted(scene), [`c-${taskId}`])
})

test("a database's volume outlasts its service once a release has taken that over, or a user has named it", async () => {
  const released = await startDatabase()
  await deploy(released, web({ image: 'postgres:17', imageVolumes: [DATA] }))
  assert.deepEqual(
    [released.starts.length, containerOf(released.service('shop_web')?.spec)?.mounts.some(goesWithService)],
    [1, false],
  )
  const named = await startDatabase()
  const mounts = [Mount.fromPartial({ type: MountType.VOLUME, source: DATABASE, target: DATA })]
  await named.update('shop_web', (spec) => withContainer(spec, { mounts }))
  for (const scene of [released, named]) {
    await removeService(scene)
    assert.deepEqual(
      volumesOf(scene).map(({ name, removing }) => [name, removing]),
      [[DATABASE, false]],
    )
  }
})

test('a database whose named volume is at the wrong path finds its files after a removal', async () => {
  const scene = await startDatabase({ uploads: ['typo'] })
  const [task] = scene.tasks('shop_web')
  const spec = asWrittenByClient(scene.service('shop_web')?.spec ?? assert.fail())
  await removeService(scene)
  await scene.ask(ControlService.createService, { spec })
  await scene.run(5_000)
  assert.deepEqual(scene.tasks('shop_web')[0]?.volumeIds.toSorted(), task?.volumeIds.toSorted())
  assert.equal(task?.volumeIds.length, 2)
})

const ETCD: ServiceSketch = { image: 'quay.io/coreos/etcd:v3.6.0', args: ['etcd', '--data-dir', '/etcd-data'] }

test('a release gives a database the volume that its image lacks, which outlasts updates and the stack', async () => {
  const scene = await start()
  await deploy(scene, web({ ...ETCD, imageVolumes: [] }))
  const ids = scene.tasks('shop_web')[0]?.volumeIds
  await deploy(scene, web({ ...ETCD, args: [...(ETCD.args ?? []), '--name=other'] }))
  await removeService(scene)
  await deploy(scene, web(ETCD))
  assert.deepEqual([pathsOf(scene), scene.tasks('shop_web')[0]?.volumeIds], [['/etcd-data'], ids])
})

test('a task whose database is in its container keeps running, and is replaced only with consent', async () => {
  const scene = await start()
  await createWithDocker(scene, ETCD)
  const changed = { ...ETCD, args: [...(ETCD.args ?? []), '--name=other'] }
  await scene.accept(web({ ...changed, labels: { 'essaim.volume.scratch': '/etcd-data' } }))
  const update = scene.update('shop_web', (spec) => withContainer(spec, { args: changed.args }))
  await assert.rejects(update, { code: 'anonymous-data' })
  const tasks = taskIds(scene)
  await deploy(scene, web({ ...ETCD, imageVolumes: [], labels: { edited: 'yes' } }))
  assert.deepEqual([taskIds(scene), pathsOf(scene)], [tasks, []])

  const request = await scene.accept(web(changed), 'anonymous-data:shop_web')
  const release = await scene.begin(request)
  // The node of the new task adds the volume.
  for (const each of workersOf(scene)) each.imageVolumes.set(ETCD.image ?? '', ['/etcd-data'])
  assert.equal((await scene.end(release)).State, 'complete')
  await scene.run(5_000)
  assert.deepEqual([pathsOf(scene), listAdopted(scene)], [['/etcd-data'], taskIds(scene).map((id) => `c-${id}`)])
  await deploy(scene, toRollback(1))
  assert.deepEqual([pathsOf(scene), containerOf(scene.service('shop_web')?.spec)?.args], [['/etcd-data'], ETCD.args])
})

test("a database's client gets no slot volume, unless it has one already", async () => {
  const client = { image: 'postgres:17', args: ['psql', '-f', '/setup.sql'], imageVolumes: [DATA] }
  const scene = await start()
  for (const worker of workersOf(scene)) worker.imageVolumes.set(client.image, [DATA])
  await deploy(scene, web(client))
  await scene.run(5_000)
  assert.deepEqual(volumesOf(scene), [])
  await deploy(scene, web({ ...client, labels: { 'essaim.volume.data': DATA } }))
  const tasks = taskIds(scene)
  await deploy(scene, web(client))
  assert.deepEqual([pathsOf(scene), taskIds(scene)], [[DATA], tasks])
})

test('a slot volume beside a named one is neither the one to dump, nor a sign of a clustered database', async () => {
  const scene = await start()
  const labels = { 'essaim.backup.dump': 'dump', 'essaim.backup.restore': 'restore' }
  const env = { image: 'postgres:17', imageVolumes: ['/config'], labels }
  await deploy(scene, web({ ...env, uploads: ['rows'] }))
  assert.equal(containerOf(scene.service('shop_web')?.spec)?.mounts.length, 2)
  const { Warnings } = await scene.plan(web({ ...env, uploads: ['rows'], replicas: 2 }))
  assert.match(Warnings.join(), /only one replica runs/)
})

test('the plan warns of an image with more volumes than a release reads', async () => {
  const scene = await start()
  const imageVolumes = toImageVolumes(Array.from({ length: 40 }, (_, index) => `/data/${10 + index}`))
  const { Warnings } = await scene.plan(web({ imageVolumes }))
  assert.match(Warnings.join(), /each update empties any after \/data\/41,/)
})
