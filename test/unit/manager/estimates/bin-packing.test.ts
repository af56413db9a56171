/** Estimates, placement, kills and moves, with the leader's real loops and simulated nodes. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  FailureAction,
  GitSource,
  MountType,
  PublishMode,
  ServiceSpec,
  TaskState,
  TaskStatus,
  UpdateOrder,
  UpdateState,
} from '../../../../proto/gen/objects.ts'
import { computeCapacity, forecastNodes } from '../../../../src/manager/forecast/index.ts'
import { findEstimate } from '../../../../src/manager/placement/index.ts'
import { OverlapBudget } from '../../../../src/manager/task-rules/overlap-budget.ts'
import { seededRandom } from '../../../../src/shared/base/random.ts'
import { STACK_LABEL } from '../../../../src/shared/base/stack-labels.ts'
import { PackingCluster, replicas, type PartialSpec } from '../../../sim/packing-cluster.ts'
import {
  cyclic,
  DAY_MS,
  HOUR_MS,
  leaking,
  MIB,
  MINUTE_MS,
  steady,
  type Workload,
} from '../../../sim/packing-workloads.ts'

type Settings = Parameters<typeof PackingCluster.start>[1]

const start = (sizes: readonly number[], settings?: Settings): Promise<PackingCluster> =>
  PackingCluster.start(
    sizes.map((size) => size * MIB),
    settings,
  )
const on = (nodeId: string): PartialSpec => ({ task: { placement: { constraints: [`node.id==${nodeId}`] } } })

/** Deploys the services one after another, so that each is measured before the next. Sizes are in MiB. */
async function deploy(cluster: PackingCluster, sizes: Record<string, number>, spec?: PartialSpec): Promise<void> {
  for (const [name, size] of Object.entries(sizes)) {
    await cluster.deploy(name, steady(size * MIB), spec)
    await cluster.clock.run(30_000)
  }
}

test('an estimate exists after the first sample, and changes neither the service nor its task', async () => {
  const cluster = await start([1_000])
  await cluster.deploy('web', steady(200 * MIB))
  await cluster.clock.run(1_000)
  const before = [cluster.service('web'), cluster.tasks('web')]
  await cluster.clock.run(10_000)
  assert.equal(cluster.estimate('web'), 232 * MIB)
  assert.deepEqual([cluster.service('web'), cluster.tasks('web')], before)
})

test('a cluster with a daily cycle writes nothing after its first day, also under a new leader', async () => {
  const cluster = await start([1_000], { sampleMs: 30_000 })
  await cluster.deploy('web', cyclic(200 * MIB, DAY_MS, seededRandom(1)))
  await cluster.clock.run(DAY_MS)
  const { index } = cluster.view
  await cluster.elect()
  await cluster.clock.run(2.5 * DAY_MS)
  assert.ok(cluster.estimateWrites > 0)
  assert.equal(cluster.view.index, index)
})

test('an estimate outlives an update and scaling to zero, falls after a whole day below it, and ends with its service', async () => {
  const cluster = await start([1_000], { sampleMs: 30_000 })
  await deploy(cluster, { web: 400 })
  await deploy(cluster, { web: 400 }, replicas(0))
  await cluster.clock.run(2 * DAY_MS)
  await deploy(cluster, { web: 80 })
  await cluster.clock.run(23 * HOUR_MS)
  assert.equal(cluster.estimate('web'), 460 * MIB)
  await cluster.clock.run(2 * HOUR_MS)
  assert.equal(cluster.estimate('web'), 92 * MIB)
  await cluster.store.update((view) => view.remove('service', cluster.service('web').id))
  await cluster.clock.run(1_000)
  assert.equal(cluster.view.count('estimate'), 0)
})

/** Uses 80 MiB, and all memory in the given minutes of the simulation. */
const burstingAt =
  (...minutes: readonly number[]): Workload =>
  (nowMs, ageMs) => {
    const sinceMs = Math.min(...minutes.map((minute) => nowMs - minute * MINUTE_MS).filter((ms) => ms >= 0))
    return (sinceMs < ageMs ? 80 + sinceMs / 30 : 80) * MIB
  }

test('a task that was killed for a burst restarts after its usual delay, and its estimate forgets the burst', async () => {
  const cluster = await start([1_000])
  await cluster.deploy('web', burstingAt(10, 12, 14))
  for (const kills of [1, 2, 3]) {
    assert.ok(await cluster.clock.runUntil(() => cluster.kills.length === kills, HOUR_MS))
    await cluster.clock.run(6_000)
    assert.deepEqual([cluster.homes('web'), cluster.estimate('web')], [['n1'], 92 * MIB])
  }
})

test('a task whose normal size no longer fits waits for room, instead of restarting every few seconds', async () => {
  const cluster = await start([1_000])
  await deploy(cluster, { db: 500, web: 300 })
  await cluster.clock.run(HOUR_MS)
  await deploy(cluster, { web: 700 })
  await cluster.clock.run(HOUR_MS)
  assert.ok(cluster.kills.every(({ task }) => task.serviceAnnotations?.name === 'web'))
  assert.ok(cluster.kills.length < 40, `${cluster.kills.length} kills`)
})

test('a death by its own growth uses up a restart attempt', async () => {
  const cluster = await start([1_000])
  await cluster.deploy('web', burstingAt(10, 12, 14), { task: { restart: { maxAttempts: 1 } } })
  await cluster.clock.run(HOUR_MS)
  assert.deepEqual([cluster.kills.length, cluster.homes('web')], [2, []])
})

test('a job that outgrows its node runs only as often as its policy allows, and its neighbours survive', async () => {
  const cluster = await start([1_000])
  await deploy(cluster, { web: 500, api: 200 })
  await cluster.clock.run(HOUR_MS)
  const mode = { mode: { $case: 'replicatedJob', value: { maxConcurrent: 1, totalCompletions: 1 } } } as const
  await cluster.deploy('mail', leaking(100 * MIB, 10_000), { mode, task: { restart: { maxAttempts: 1 } } })
  await cluster.clock.run(HOUR_MS)
  assert.deepEqual(
    cluster.kills.map(({ task }) => task.serviceAnnotations?.name),
    ['mail', 'mail'],
  )
})

test('the figures of an update that is rolled back go with it', async () => {
  const cluster = await start([1_000])
  await deploy(cluster, { web: 80 })
  await deploy(cluster, { web: 800 }, { update: { parallelism: 1, monitorNs: 300e9 } })
  assert.equal(cluster.estimate('web'), 920 * MIB)
  await cluster.update('web')
  await cluster.clock.run(MINUTE_MS)
  assert.equal(cluster.estimate('web'), 92 * MIB)
})

test("a preview starts from its parent's estimate, and never changes it", async () => {
  const cluster = await start([1_000])
  const source = GitSource.fromPartial({ id: 'shop', branches: [{ stack: 'shop-fix' }] })
  await cluster.store.update((view) => view.create('gitSource', source))
  await deploy(cluster, { shop_web: 80 })
  await cluster.deploy('shop-fix_web', steady(400 * MIB), { annotations: { labels: { [STACK_LABEL]: 'shop-fix' } } })
  assert.equal(findEstimate(cluster.view, cluster.service('shop-fix_web').id)?.memoryBytes, 92 * MIB)
  await cluster.clock.run(MINUTE_MS)
  assert.deepEqual([cluster.estimate('shop_web'), cluster.estimate('shop-fix_web')], [92 * MIB, 460 * MIB])
})

test('nine unknown services start on nodes of very different sizes without a kill', async () => {
  const cluster = await start([400, 400, 3_000])
  await Promise.all(Array.from({ length: 9 }, (_, index) => cluster.deploy(`s${index}`, steady(150 * MIB))))
  await cluster.clock.run(10 * MINUTE_MS)
  assert.deepEqual([cluster.view.countTasksIn(TaskState.RUNNING), cluster.kills, cluster.moves], [9, [], []])
})

test('pack fills a node to a safe level, and leaves the last one empty', async () => {
  const cluster = await start([1_000, 1_000, 1_000], { spec: { schedulerStrategy: 'pack' } })
  await deploy(cluster, { web: 200 })
  await deploy(cluster, { web: 200 }, replicas(6))
  assert.equal(cluster.homes('web').join(), 'n1,n1,n1,n1,n2,n2')
})

test('a node that claims an enormous size wins only a limited share of the tasks', async () => {
  const cluster = await start([4_000, 4_000, 4_000, 4_000])
  const liar = await cluster.addNode(4_000 * MIB, 2 ** 50)
  for (let index = 0; index < 40; index += 1) await deploy(cluster, { [`s${index}`]: 50 })
  assert.ok(liar.containers.size > 8 && liar.containers.size <= 21, `it has ${liar.containers.size} of 40`)
})

test('one node alone raises the estimate of a service to at most ten times its peak elsewhere', async () => {
  const cluster = await start([1_000])
  const liar = await cluster.addNode(1_000 * MIB, 2 ** 40)
  liar.falsify = (sample) => ({ ...sample, tasks: sample.tasks.map((task) => ({ ...task, peakMemoryBytes: 2 ** 39 })) })
  await deploy(cluster, { web: 80 }, replicas(2))
  assert.deepEqual([cluster.homes('web'), cluster.estimate('web')], [['n1', 'n2'], 920 * MIB])
})

test('the estimate of replicas with peaks of 900 and 100 MiB covers the larger one', async () => {
  const cluster = await start([2_000, 2_000])
  cluster.nodes.get('n2')!.falsify = (sample) => ({
    ...sample,
    tasks: sample.tasks.map((task) => ({ ...task, peakMemoryBytes: 900 * MIB })),
  })
  await deploy(cluster, { web: 100 }, replicas(2))
  assert.equal(cluster.estimate('web'), 1_036 * MIB)
})

test('after the loss of a node in a full cluster, its tasks wait for room, and no settled task dies', async () => {
  const cluster = await start([1_000, 1_000, 1_000])
  const names = ['a', 'b', 'c', 'd', 'e', 'f']
  for (const name of names) await deploy(cluster, { [name]: 350 }, { task: { restart: { maxAttempts: 2 } } })
  const context = { samples: cluster.usage.samples(), nowMs: cluster.clock.wallMs(), random: seededRandom(9) }
  const { tasks } = cluster.store.draft((draft) =>
    forecastNodes(draft, [draft.get('node', 'n3')!], { event: 'failure' }, context),
  )
  assert.deepEqual(
    tasks.map(({ reason }) => /^it needs about .* of memory/.test(reason)),
    [true, true],
  )
  assert.equal(computeCapacity(cluster.view, context.samples).largestNode?.missingBytes, 808 * MIB)

  await cluster.setPower('n3', false)
  await cluster.clock.run(HOUR_MS)
  assert.deepEqual(
    cluster.kills.filter(({ ageMs }) => ageMs > 0),
    [],
  )
  assert.ok(cluster.kills.length > 10 && cluster.kills.length < 40, `${cluster.kills.length} retries`)
  const pending = [...cluster.view.list('task')].filter(({ status }) => status?.state === TaskState.PENDING)
  assert.deepEqual(
    pending.map(({ status }) => status?.cause?.code),
    ['awaits-memory', 'awaits-memory'],
  )

  await cluster.addNode(1_000 * MIB)
  await cluster.clock.run(6_000)
  assert.equal(names.flatMap((name) => cluster.homes(name)).length, 6)
})

for (const [largest, state] of [
  [3_000, UpdateState.COMPLETED],
  [400, UpdateState.ROLLBACK_COMPLETED],
] as const)
  test(`a start-first update to 600 MiB that is killed ${largest > 600 ? 'succeeds on a larger node' : 'everywhere rolls back'}`, async () => {
    const cluster = await start([400, largest])
    const spec = {
      ...replicas(2),
      update: { parallelism: 1, failureAction: FailureAction.ROLLBACK, order: UpdateOrder.START_FIRST },
    }
    await deploy(cluster, { web: 50 }, spec)
    await deploy(cluster, { web: 600 }, spec)
    await cluster.clock.run(3 * MINUTE_MS)
    assert.ok(cluster.kills.length > 0)
    assert.deepEqual([cluster.service('web').updateStatus?.state, cluster.homes('web').length], [state, 2])
  })

test('a new node relieves a full one of the smallest task that is enough, which never stops serving', async () => {
  const cluster = await start([1_000])
  await deploy(
    cluster,
    { large: 600, medium: 200, enough: 110, small: 40 },
    { update: { order: UpdateOrder.START_FIRST } },
  )
  await cluster.clock.run(HOUR_MS)
  await cluster.addNode(1_000 * MIB)
  cluster.clock.watch(() => assert.ok(cluster.homes('enough').length > 0))
  await cluster.clock.run(HOUR_MS)
  assert.deepEqual([cluster.homes('enough'), cluster.moves.length, cluster.kills], [['n2'], 1, []])
})

test('a killed task that is tied to its node makes a neighbour move', async () => {
  const cluster = await start([1_000])
  await deploy(cluster, { web: 500 })
  await cluster.addNode(1_000 * MIB)
  await deploy(cluster, { tied: 600 }, on('n1'))
  await cluster.clock.run(5 * MINUTE_MS)
  assert.deepEqual([cluster.homes('tied'), cluster.homes('web')], [['n1'], ['n2']])
})

test("nothing moves if the cluster's setting forbids it", async () => {
  const cluster = await start([1_000], { spec: { noPressureRelief: true } })
  await deploy(cluster, { a: 600, b: 350 })
  await cluster.addNode(1_000 * MIB)
  await cluster.clock.run(HOUR_MS)
  assert.deepEqual(cluster.moves, [])
})

test('the services of a release share the memory for their second tasks', async () => {
  const cluster = await start([1_000])
  await deploy(cluster, { a: 250, b: 250 })
  const plan = (): readonly boolean[] => {
    const budget = new OverlapBudget(cluster.view, cluster.usage.samples())
    return ['a', 'b'].map((name) => budget.claim(cluster.service(name)) === undefined)
  }
  assert.deepEqual(plan(), [true, false])
  await cluster.addNode(1_000 * MIB)
  assert.deepEqual(plan(), [true, true])
})

test("a preview's memory does not make production's release stop first", async () => {
  const cluster = await start([1_000])
  const source = GitSource.fromPartial({ id: 'shop', branches: [{ stack: 'shop-fix' }] })
  await cluster.store.update((view) => view.create('gitSource', source))
  await deploy(cluster, { shop_web: 300 })
  await deploy(cluster, { 'shop-fix_web': 400 }, { annotations: { labels: { [STACK_LABEL]: 'shop-fix' } } })
  const startsFirst = (name: string): boolean =>
    new OverlapBudget(cluster.view, cluster.usage.samples()).claim(cluster.service(name)) === undefined
  assert.deepEqual([startsFirst('shop_web'), startsFirst('shop-fix_web')], [true, false])
})

test('a release that no node accepts keeps start-first, so that the old task is not stopped in vain', async () => {
  const cluster = await start([1_000])
  await deploy(cluster, { web: 700 })
  const budget = new OverlapBudget(cluster.view, cluster.usage.samples())
  assert.equal(budget.claim({ ...cluster.service('web'), spec: ServiceSpec.fromPartial(on('typo')) }), undefined)
  assert.ok(budget.claim(cluster.service('web'))!.neededBytes >= 700 * MIB)
})

test("tasks that use their host's address or files stay, while another one moves", async () => {
  const cluster = await start([1_000])
  const ports = [{ mode: PublishMode.HOST, publishedPort: 8080, targetPort: 80 }]
  const mounts = [{ type: MountType.BIND, source: '/etc/app', target: '/etc/app', readOnly: true }]
  await deploy(cluster, { proxy: 470 }, { endpoint: { ports } })
  await deploy(cluster, { reader: 470 }, { task: { runtime: { $case: 'container', value: { mounts } } } })
  const zone = { ...mounts[0], source: '/etc/localtime' }
  await deploy(cluster, { free: 20 }, { task: { runtime: { $case: 'container', value: { mounts: [zone] } } } })
  await cluster.addNode(4_000 * MIB)
  await cluster.clock.run(HOUR_MS)
  assert.deepEqual(
    ['proxy', 'reader', 'free'].flatMap((name) => cluster.homes(name)),
    ['n1', 'n1', 'n2'],
  )
})

test('a task never moves without its anonymous volume, whether its spec or its image declares that', async () => {
  const cluster = await start([1_000])
  const withMounts = (...mounts: readonly { type: MountType; target: string }[]): PartialSpec => ({
    task: { runtime: { $case: 'container', value: { mounts } } },
  })
  await deploy(cluster, { mounted: 470 }, withMounts({ type: MountType.VOLUME, target: '/data' }))
  await deploy(cluster, { declared: 470 })
  await deploy(cluster, { covered: 20 }, withMounts({ type: MountType.TMPFS, target: '/data' }))
  await cluster.store.update((view) => {
    for (const task of ['declared', 'covered'].flatMap((name) => cluster.tasks(name))) {
      const status = TaskStatus.fromPartial({ ...task.status, container: { imageVolumes: '/data/' } })
      view.update('task', { ...task, status })
    }
  })
  await cluster.addNode(4_000 * MIB)
  await cluster.clock.run(HOUR_MS)
  assert.deepEqual(
    ['mounted', 'declared', 'covered'].flatMap((name) => cluster.homes(name)),
    ['n1', 'n1', 'n2'],
  )
})

test('pack fills a large node before small ones', async () => {
  const cluster = await start([1_000, 1_000, 4_000], { spec: { schedulerStrategy: 'pack' } })
  await deploy(cluster, { web: 200 }, replicas(8))
  assert.deepEqual(new Set(cluster.homes('web')), new Set(['n3']))
})
