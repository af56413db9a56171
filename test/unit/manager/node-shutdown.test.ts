/** Machines of a simulated cluster shut down and return. The managers and agents are the real ones. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { NodeAvailability, UpdateOrder, type NodeDescription } from '../../../proto/gen/objects.ts'
import { writeNode } from '../../../src/manager/dispatcher/leader/writes.ts'
import { describeNodes } from '../../../src/manager/replication/groups.ts'
import { SimWorker } from '../../sim/cluster-worker.ts'
import { ReleaseScene, type StackSketch } from '../../sim/release-scene.ts'

/** The simulated clocks are up to 5 % slow. */
const ANNOUNCEMENT_LIMIT_MS = 5_300
const MOVABLE = { replicas: 3, port: 8080 }
const PINNED = { replicas: 3, port: 8081, labels: { 'essaim.task.move': 'never' } }

/** Three drained managers, and three workers. Each machine has an agent. */
class ShutdownScene extends ReleaseScene {
  readonly machines = new Map(this.cluster.workers.map((worker) => [worker.nodeId, worker]))

  static async with(services: StackSketch['services'], seed = 1): Promise<ShutdownScene> {
    const scene = new ShutdownScene(seed)
    const { cluster, machines } = scene
    await cluster.form()
    cluster.skipsIdleTicks = true
    for (const id of cluster.managers.keys()) {
      machines.set(id, new SimWorker(cluster.around, id))
      await cluster.drive(scene.machine(id).start())
    }
    await scene.run(2_000)
    await scene.deploy({ services })
    return scene
  }

  machine(id: string): SimWorker {
    return this.machines.get(id)!
  }

  /** Returns how long the announcement has taken. */
  async announce(id: string): Promise<number> {
    const { clock } = this.cluster
    const beganMs = clock.monotonicMs()
    const ended = this.machine(id)
      .worker!.announceShutdown()
      .then(() => clock.monotonicMs())
    assert.ok(await this.cluster.drive(ended))
    return (await ended) - beganMs
  }

  cutPower(id: string): void {
    this.machine(id).crash(true)
    this.cluster.managers.get(id)?.crash(true)
  }

  async shutDown(id: string): Promise<void> {
    await this.announce(id)
    this.cutPower(id)
  }

  async boot(...ids: readonly string[]): Promise<void> {
    for (const id of ids) {
      const manager = this.cluster.managers.get(id)
      if (manager) await this.cluster.restartManager(manager)
      await this.cluster.drive(this.machine(id).start())
    }
  }

  /** Returns the tasks on a node to which the load balancers of another one lead. */
  listTargets(nodeId: string, seenBy = 'w2'): readonly string[] {
    const { endpoints } = this.machine(seenBy).plane.state!
    return endpoints.filter((each) => each.serving && each.nodeId === nodeId).map(({ taskId }) => taskId)
  }

  listRunningIds(service?: string): readonly string[] {
    return this.running(service)
      .map(({ taskId }) => taskId)
      .sort()
  }

  writeFiles(service: string): void {
    for (const { worker, taskId } of this.running(service)) worker.containers.withFiles.add(taskId)
  }

  countStarts(service: string): number {
    return this.starts.filter((each) => each.service === service).length
  }
}

test('a shutdown waits until its tasks have left the load balancers of a slow node', async () => {
  const scene = await ShutdownScene.with({ web: PINNED })
  assert.notDeepEqual(scene.listTargets('w1'), [])
  const { plane } = scene.machine('w3')
  plane.immediate = false
  scene.cluster.clock.after(2_000, () => plane.programme())
  assert.ok((await scene.announce('w1')) > 2_000)
  for (const id of scene.machines.keys()) assert.deepEqual(scene.listTargets('w1', id), [], id)
})

test('the only replica gets traffic until its machine stops it', async () => {
  const scene = await ShutdownScene.with({ web: { port: 8080, constraint: 'node.hostname==w1' } })
  const targets = scene.listTargets('w1')
  await scene.announce('w1')
  assert.equal(targets.length, 1)
  assert.deepEqual(scene.listTargets('w1'), targets)
  assert.deepEqual(scene.listRunningIds(), targets)
})

test('a task that may move is replaced early, a pinned one when its node is down, and one with files last', async () => {
  const scene = await ShutdownScene.with({ web: MOVABLE, pinned: PINNED, uploads: { replicas: 3 } })
  scene.writeFiles('shop_uploads')
  const countStarts = () => ['shop_web', 'shop_pinned', 'shop_uploads'].map((name) => scene.countStarts(name))
  await scene.announce('w1')
  await scene.run(2_000)
  assert.deepEqual(countStarts(), [4, 3, 3])
  scene.cutPower('w1')
  await scene.run(10_000)
  assert.deepEqual(countStarts(), [4, 4, 3])
  await scene.run(65_000)
  assert.deepEqual(countStarts(), [4, 4, 4])
})

test('a replacement waits for as many sockets as the task had at the shutdown', async () => {
  const scene = await ShutdownScene.with({ api: { replicas: 3 } })
  for (const { worker, taskId } of scene.running()) worker.containers.listening.add(taskId)
  await scene.shutDown('w1')
  await scene.run(10_000)
  assert.deepEqual(
    scene.tasks('shop_api').flatMap(({ awaitedSockets }) => awaitedSockets ?? []),
    [1],
  )
})

test('a drain takes no further replica while one waits for its machine', async () => {
  const scene = await ShutdownScene.with({ uploads: { replicas: 3 } })
  scene.writeFiles('shop_uploads')
  await scene.shutDown('w1')
  await scene.cluster.respecify('w2', { availability: NodeAvailability.DRAIN })
  await scene.run(10_000)
  assert.equal(scene.machine('w2').running().length, 1)
  await scene.boot('w1')
  await scene.run(10_000)
  assert.equal(scene.machine('w2').running().length, 0)
})

test('a drain takes no further replica while one on a rebooted machine only looks ready', async () => {
  const scene = await ShutdownScene.with({ uploads: { replicas: 3 } })
  scene.writeFiles('shop_uploads')
  await scene.shutDown('w1')
  await scene.cluster.respecify('w2', { availability: NodeAvailability.DRAIN })
  await scene.run(10_000)
  const counts = new Set<number>()
  scene.cluster.clock.every(5, () => counts.add(scene.running().length))
  scene.machine('w1').exitReportMs = 3_000
  await scene.boot('w1')
  await scene.run(15_000)
  assert.equal(Math.min(...counts), 2)
  assert.deepEqual(scene.machine('w2').running(), [])
})

test('the task of a drained node keeps serving if its successor starts on a machine that shuts down', async () => {
  const scene = await ShutdownScene.with({ other: {} })
  const passChecks = (): void => {
    for (const { worker, taskId } of scene.running('shop_web')) worker.containers.setHealth(taskId, 'healthy')
  }
  const release = await scene.begin({ services: { web: { port: 8080, hasCheck: true } } })
  await scene.run(3_000)
  passChecks()
  await scene.end(release)
  const old = scene.running('shop_web')[0]!
  await scene.cluster.respecify(old.worker.nodeId, { availability: NodeAvailability.DRAIN })
  await scene.run(3_000)
  const successor = scene.running('shop_web').find(({ taskId }) => taskId !== old.taskId)!
  scene.writeFiles('shop_web')
  scene.cluster.clock.after(500, passChecks)
  await scene.shutDown(successor.worker.nodeId)
  await scene.run(10_000)
  assert.deepEqual(scene.listRunningIds('shop_web'), [old.taskId])
  await scene.boot(successor.worker.nodeId)
  await scene.run(3_000)
  assert.ok(scene.listRunningIds('shop_web').includes(old.taskId))
  passChecks()
  await scene.run(5_000)
  assert.deepEqual(scene.listRunningIds('shop_web'), [successor.taskId])
})

test('a node that keeps claiming to reboot cannot hold up a drain, or withdraw the tasks of others', async () => {
  const scene = await ShutdownScene.with({ web: PINNED })
  const ids = scene.listRunningIds()
  const [bystander = ''] = scene.machine('w3').running()
  const { description } = scene.view.get('node', 'w1')!
  const claim = async (lie: Partial<NodeDescription>): Promise<void> => {
    const write = { description: { ...description!, ...lie } }
    await scene.write((view) => writeNode(view, 'w1', write, scene.cluster.clock.wallMs()))
    await scene.run(20_000)
    assert.ok(scene.listTargets('w3').includes(bystander))
  }
  await claim({ shutdown: { disposableTaskIds: ids } })
  await scene.cluster.respecify('w2', { availability: NodeAvailability.DRAIN })
  assert.equal(scene.machine('w2').running().length, 1)
  for (let round = 0; round < 2; round += 1) {
    await claim({ staleTasks: { ids } })
    await claim({ shutdown: { disposableTaskIds: ids } })
  }
  assert.deepEqual(scene.machine('w2').running(), [])
})

for (const end of ['shutDown', 'cutPower'] as const)
  test(`after ${end}, the tasks of a node that returns get traffic only when they run`, async () => {
    const scene = await ShutdownScene.with({ web: { replicas: 'global', port: 8080 } })
    const w1 = scene.machine('w1')
    await scene[end]('w1')
    await scene.run(10_000)
    w1.exitReportMs = 2_000
    await scene.boot('w1')
    assert.ok(await scene.cluster.clock.runUntil(() => scene.listTargets('w1').length > 0, 10_000))
    assert.deepEqual([...new Set(scene.listTargets('w1'))], w1.running())
  })

test('a restart of essaimd alone withdraws and replaces nothing', async () => {
  const scene = await ShutdownScene.with({ web: MOVABLE })
  const w1 = scene.machine('w1')
  const counts = new Set<number>()
  scene.cluster.clock.every(5, () => counts.add(scene.listTargets('w1').length))
  await scene.cluster.drive(w1.worker!.announceRestart(30_000))
  w1.crash(false)
  await scene.run(5_000)
  await scene.boot('w1')
  await scene.run(3_000)
  assert.deepEqual([...counts], [2])
  assert.equal(scene.countStarts('shop_web'), 3)
})

test('if the machine stays up after all, its tasks get traffic again', async () => {
  const scene = await ShutdownScene.with({ web: PINNED })
  const targets = scene.listTargets('w1')
  await scene.announce('w1')
  scene.machine('w1').crash(false)
  await scene.boot('w1')
  await scene.run(1_000)
  assert.deepEqual(scene.listTargets('w1'), targets)
})

test('an announcement reaches the next leader', async () => {
  const scene = await ShutdownScene.with({ web: PINNED })
  scene.cluster.skipsIdleTicks = false
  scene.cluster.leader()!.crash(false)
  await scene.announce('w1')
  assert.deepEqual(scene.listTargets('w1'), [])
})

test('a drain waits for a count of sockets that an election delays', async () => {
  const scene = await ShutdownScene.with({ api: { replicas: 3, update: { order: UpdateOrder.START_FIRST } } })
  for (const { worker, taskId } of scene.running()) worker.containers.listening.add(taskId)
  await scene.cluster.respecify('w1', { availability: NodeAvailability.DRAIN })
  await scene.run(200)
  const managers = [...scene.cluster.managers.values()]
  for (const manager of managers) manager.crash(false)
  await scene.run(5_000)
  // The node finds the new leader last.
  for (const { member } of managers) scene.cluster.cut.add(`w1>${member.nodeId}`)
  for (const manager of managers) await scene.cluster.restartManager(manager)
  await scene.run(5_000)
  await scene.cluster.healNetwork()
  await scene.run(20_000)
  assert.deepEqual(
    scene.tasks('shop_api').flatMap(({ awaitedSockets }) => awaitedSockets ?? []),
    [1],
  )
})

test('without a manager, a shutdown continues after five seconds', async () => {
  const scene = await ShutdownScene.with({ web: MOVABLE })
  for (const id of scene.cluster.managers.keys()) scene.cutPower(id)
  assert.ok((await scene.announce('w1')) <= ANNOUNCEMENT_LIMIT_MS)
})

const ALL_NODES = [
  { order: 'w1 w2 w3 m1 m2 m3', gapMs: 0 },
  { order: 'w1 m1 w2 m2 w3 m3', gapMs: 400 },
  { order: 'm1 m2 m3 w1 w2 w3', gapMs: 6_000 },
  { order: 'w1 w2 w3 m3 m2 m1', gapMs: 6_000 },
]

for (const [seed, { order, gapMs }] of ALL_NODES.entries())
  test(`no files are lost if ${order} shut down ${gapMs} ms apart, and two workers boot late`, async () => {
    const scene = await ShutdownScene.with({ web: MOVABLE, uploads: { replicas: 3 } }, seed + 1)
    scene.writeFiles('shop_uploads')
    const staying = gapMs === 0 ? undefined : 'shop_uploads'
    const before = scene.listRunningIds(staying)
    for (const id of order.split(' ')) {
      void scene
        .machine(id)
        .worker!.announceShutdown()
        .then(() => scene.cutPower(id))
      await scene.run(gapMs)
    }
    await scene.run(3_600_000)
    await scene.boot('m1', 'm2', 'm3', 'w3')
    await scene.run(70_000)
    await scene.boot('w1', 'w2')
    await scene.run(10_000)
    assert.deepEqual(scene.listRunningIds(staying), before)
    assert.equal(scene.running().length, 6)
    assert.equal(scene.view.cluster()?.shutdown, undefined)
    if (gapMs < 1_000) assert.ok(scene.running('shop_web').some(({ worker }) => worker.nodeId !== 'w3'))
  })

test('the failover of volumes sees which nodes shut down, and which may still boot', async () => {
  const scene = await ShutdownScene.with({ web: MOVABLE })
  const listNodes = (fact: 'isPaused' | 'isAwaited') =>
    [...describeNodes(scene.view, () => undefined)].filter(([, node]) => node[fact]).map(([id]) => id)
  await scene.shutDown('w1')
  assert.deepEqual([listNodes('isPaused'), listNodes('isAwaited')], [['w1'], []])
  for (const id of ['m1', 'm2', 'm3', 'w2']) await scene.shutDown(id)
  await scene.boot('m1', 'm2', 'm3')
  await scene.run(40_000)
  assert.deepEqual(listNodes('isAwaited'), ['w1', 'w2'])
})

test('a machine that does not return after a shutdown of the cluster loses its tasks', async () => {
  const scene = await ShutdownScene.with({ web: MOVABLE })
  for (const id of ['m1', 'm2', 'm3', 'w1']) await scene.shutDown(id)
  await scene.boot('m1', 'm2', 'm3')
  await scene.run(140_000)
  assert.equal(scene.running().length, 3)
})

test('a machine that still boots keeps its files if the managers reboot once more', async () => {
  const scene = await ShutdownScene.with({ uploads: { replicas: 3 } })
  scene.writeFiles('shop_uploads')
  const before = scene.listRunningIds()
  for (const id of ['m1', 'm2', 'm3', 'w1']) await scene.shutDown(id)
  await scene.boot('m1', 'm2', 'm3')
  await scene.run(40_000)
  for (const id of ['m1', 'm2', 'm3']) await scene.shutDown(id)
  await scene.boot('m1', 'm2', 'm3')
  await scene.run(20_000)
  await scene.boot('w1')
  await scene.run(10_000)
  assert.deepEqual(scene.listRunningIds(), before)
})
