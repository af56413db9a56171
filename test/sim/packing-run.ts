/**
 * One run of bin packing: generated services on generated nodes, with node failures, new leaders and a worker that
 * lies.
 */
import { MountType, RestartCondition, TaskState, UpdateOrder, type Task } from '../../proto/gen/objects.ts'
import { shouldRun, stateOf } from '../../src/manager/task-rules/task-life.ts'
import { seededRandom, type Random } from '../../src/shared/base/random.ts'
import { PackingCluster, replicas, type PartialSpec } from './packing-cluster.ts'
import { cyclic, leaking, MIB, MINUTE_MS, spiking, steady, type Workload } from './packing-workloads.ts'
import type { RunResult } from './raft-run.ts'

/** Memory changes slowly, so this part simulates more time than the others. */
const TIME_FACTOR = 12
const PERIOD_MS = 60 * MINUTE_MS
const LONGEST_BACKOFF_MS = 5 * MINUTE_MS

const withMount = (type: MountType, source: string): PartialSpec => ({
  task: { runtime: { $case: 'container', value: { mounts: [{ type, source, target: '/data' }] } } },
})

/** Services whose tasks never move by themselves. */
const FIXED: Readonly<Record<string, PartialSpec>> = {
  bind: withMount(MountType.BIND, '/srv'),
  anonymous: withMount(MountType.VOLUME, ''),
  labelled: { annotations: { labels: { 'essaim.task.move': 'never' } } },
  once: { task: { restart: { condition: RestartCondition.NONE } } },
  global: { mode: { mode: { $case: 'global', value: {} } } },
}

export async function runPackingSeed(seed: number, minutes: number): Promise<RunResult> {
  const run = new PackingRun(seed)
  await run.updateWithRoom()
  const simulatedMs = await run.runShortOfMemory(minutes * TIME_FACTOR * MINUTE_MS)
  return { seed, violations: [...run.violations], covered: run.covered, simulatedMs }
}

const nameOf = (task: Task): string => task.serviceAnnotations?.name ?? ''

class PackingRun {
  readonly violations = new Set<string>()
  readonly covered: Record<string, number> = {}
  readonly #seed: number
  readonly #random: Random
  readonly #specs = new Map<string, readonly [Workload, PartialSpec]>()
  #electedAtMs = 0

  constructor(seed: number) {
    this.#seed = seed
    this.#random = seededRandom(seed)
  }

  #pick<T>(...items: readonly T[]): T {
    return items[this.#random.below(items.length)]!
  }

  #count(name: string, count = 1): void {
    this.covered[name] = (this.covered[name] ?? 0) + count
  }

  #createUpdateConfig(): PartialSpec {
    const create = () => ({
      order: this.#pick<UpdateOrder>(UpdateOrder.START_FIRST, UpdateOrder.STOP_FIRST),
      parallelism: this.#pick(0, 1, 1, 2),
    })
    return { update: create(), rollback: create() }
  }

  #startCluster(nodes: number): Promise<PackingCluster> {
    const sizes = Array.from({ length: nodes }, () => this.#pick(2_048, 2_048, 4_096, 8_192) * MIB)
    return PackingCluster.start(sizes, { seed: this.#seed })
  }

  /** After an update or a rollback, a service is spread at least as well as before. */
  async updateWithRoom(): Promise<void> {
    const cluster = await this.#startCluster(2 + this.#random.below(5))
    const placement = { strategy: this.#pick('', '', 'spread'), maxReplicasPerNode: this.#pick(0, 0, 4) }
    const resources = { reservations: { memoryBytes: this.#pick(0, 0, 20 * MIB) } }
    const spec = { ...replicas(2 + this.#random.below(7)), task: { placement, resources } }
    // The sum of squares falls whenever a replica goes from a fuller node to an emptier one.
    const measure = (homes: readonly string[]): number =>
      Map.groupBy(homes, (id) => id)
        .values()
        .reduce((sum, { length }) => sum + length ** 2, 0)
    await cluster.deploy('web', steady(10 * MIB), spec)
    for (let round = 0; round < 6; round += 1) {
      await cluster.deploy(`other${round}`, steady(this.#pick(1, 50, 200) * MIB))
      await cluster.clock.run(this.#pick(1_000, 20_000))
      const before = cluster.homes('web')
      if (round % 3 === 2) await cluster.update('web')
      else await cluster.deploy('web', steady(10 * MIB), { ...spec, ...this.#createUpdateConfig() })
      await cluster.clock.run(this.#random.below(1_500))
      if (this.#pick(true, false)) await cluster.elect()
      await cluster.clock.run(MINUTE_MS)
      const after = cluster.homes('web')
      if (after.length !== before.length || measure(after) > measure(before))
        this.violations.add(`an update has changed the nodes of a service from ${before.join()} to ${after.join()}`)
      this.#count('spreadUpdates')
    }
  }

  async runShortOfMemory(durationMs: number): Promise<number> {
    const cluster = await this.#startCluster(1 + this.#random.below(4))
    this.#watchMoves(cluster)
    cluster.clock.every(30_000, () => this.#checkPending(cluster))
    await this.#deployServices(cluster)
    if (this.#pick(true, false, false)) await this.#addLiar(cluster)
    while (cluster.clock.monotonicMs() < durationMs) {
      await cluster.clock.run(this.#random.below(20 * MINUTE_MS))
      await this.#disturb(cluster)
    }
    this.#checkKills(cluster)
    await this.#heal(cluster)
    this.#count('memoryKills', cluster.kills.length)
    this.#count('pressureMoves', cluster.moves.length)
    return cluster.clock.monotonicMs()
  }

  async #deployServices(cluster: PackingCluster): Promise<void> {
    const capacity = cluster.nodes.values().reduce((sum, { bytes }) => sum + bytes, 0)
    const tied = { task: { ...FIXED['bind']?.task, placement: { constraints: ['node.id==n1'] } } }
    await cluster.deploy('database', steady(400 * MIB), tied)
    await cluster.clock.run(MINUTE_MS)
    for (const [name, spec] of Object.entries(FIXED)) await cluster.deploy(name, steady(100 * MIB), spec)
    for (let left = capacity * this.#pick(0.6, 0.8, 1) - 900 * MIB; left > 0;) {
      const bytes = (50 + this.#random.below(500)) * MIB
      const count = this.#pick(1, 1, 1, 2, 3)
      const workloads = {
        steady: steady(bytes),
        cyclic: cyclic(bytes, PERIOD_MS, this.#random),
        spiking: spiking(bytes, PERIOD_MS, this.#random),
        leaking: leaking(bytes / 2, this.#pick(MINUTE_MS, PERIOD_MS)),
      }
      const kind = this.#pick('steady', 'steady', 'steady', 'cyclic', 'cyclic', 'spiking', 'leaking' as const)
      const name = `${kind}${this.#specs.size}`
      const spec = { ...replicas(count), ...this.#createUpdateConfig() }
      this.#specs.set(name, [workloads[kind], spec])
      await cluster.deploy(name, workloads[kind], spec)
      await cluster.clock.run(this.#pick(0, 0, 30_000))
      left -= bytes * count
    }
  }

  /** The liar claims a terabyte, and either no use or an enormous one for every task in the cluster. */
  async #addLiar(cluster: PackingCluster): Promise<void> {
    const liar = await cluster.addNode(2_048 * MIB, 2 ** 40)
    const peakMemoryBytes = this.#pick(0, 2 ** 50)
    liar.falsify = (sample) => ({
      ...sample,
      tasks: [...cluster.view.list('task')].map(({ id }) => ({ taskId: id, memoryBytes: 0, peakMemoryBytes, cpus: 0 })),
    })
    this.#count('liars')
  }

  async #disturb(cluster: PackingCluster): Promise<void> {
    const fault = this.#pick('newLeader', 'nodePower', 'update')
    this.#count(fault)
    if (fault === 'newLeader') {
      this.#electedAtMs = cluster.store.clock.wallMs()
      await cluster.elect()
    } else if (fault === 'nodePower') {
      const nodes = [...cluster.nodes.values()]
      const node = nodes.find(({ isUp }) => !isUp) ?? this.#pick(...nodes)
      if (node.id !== 'n1') await cluster.setPower(node.id, !node.isUp)
    } else {
      const [name, [workload, spec]] = this.#pick(...this.#specs)
      await cluster.deploy(name, workload, spec)
    }
  }

  /** Checks each move against the true memory of the nodes, at the moment at which it is decided. */
  #watchMoves(cluster: PackingCluster): void {
    let checked = 0
    cluster.store.onCommit(() => {
      for (const task of cluster.moves.slice(checked)) {
        const problem = findProblemOfMove(cluster, task)
        if (problem !== undefined) this.violations.add(`${nameOf(task)} moves, although ${problem}`)
      }
      checked = cluster.moves.length
    })
  }

  #checkPending(cluster: PackingCluster): void {
    for (const task of cluster.view.list('task')) {
      if (!shouldRun(task) || stateOf(task) !== TaskState.PENDING || task.nodeId !== '') continue
      const waitedMs = cluster.store.clock.wallMs() - Math.max(task.meta!.createdAtMs, this.#electedAtMs)
      const limitMs = task.predecessor?.kills ? LONGEST_BACKOFF_MS : 0
      if (waitedMs > limitMs + 1_000) this.violations.add(`${nameOf(task)} stays pending: ${task.status?.error}`)
    }
  }

  #checkKills(cluster: PackingCluster): void {
    if (cluster.kills.some(({ task, cause }) => nameOf(task) === 'database' && cause.code === 'evicted'))
      this.violations.add('the steady database was killed')
    if (cluster.estimate('database') !== 460 * MIB)
      this.violations.add(`the estimate of the database has become ${cluster.estimate('database')}`)
  }

  /** With the leaks fixed and with more honest memory, every replica must run, and the moves must end. */
  async #heal(cluster: PackingCluster): Promise<void> {
    for (const id of [...cluster.nodes.keys()]) {
      await cluster.setPower(id, isHonest(cluster, id))
      await cluster.addNode(16_384 * MIB)
    }
    for (const [name, [, spec]] of this.#specs)
      if (name.startsWith('leaking')) await cluster.deploy(name, steady(50 * MIB), spec)
    await cluster.clock.run(3 * PERIOD_MS)
    const moves = cluster.moves.length
    await cluster.clock.run(PERIOD_MS)
    if (cluster.moves.length > moves) this.violations.add('tasks keep moving in a cluster with ample memory')
    for (const [name, [, { mode }]] of this.#specs) {
      const desired = mode?.mode?.$case === 'replicated' ? mode.mode.value?.replicas : 0
      if (!(await cluster.clock.runUntil(() => cluster.homes(name).length === desired, MINUTE_MS)))
        this.violations.add(`${name} has ${cluster.homes(name).length} of ${desired} tasks, despite ample memory`)
    }
  }
}

const isHonest = ({ view, nodes }: PackingCluster, id: string): boolean =>
  view.get('node', id)?.description?.resources?.memoryBytes === nodes.get(id)?.bytes

function findProblemOfMove(cluster: PackingCluster, task: Task): string | undefined {
  const { view, nodes, moves } = cluster
  const old = view.get('task', task.predecessor!.taskId)!
  const source = nodes.get(old.nodeId)!
  const target = nodes.get(task.nodeId)!
  const sumReported = (nodeId: string): number =>
    cluster.usage
      .samples()
      .get(nodeId)!
      .tasks.reduce((sum, { memoryBytes }) => sum + memoryBytes, 0)
  const hasKilled = [...view.list('task')].some(
    (each) => shouldRun(each) && each.predecessor?.nodeId === source.id && each.predecessor.kills > 0,
  )
  const isUnderWay = ({ id, predecessor }: Task): boolean => {
    const pair = [view.get('task', id), view.get('task', predecessor!.taskId)]
    return predecessor!.nodeId === source.id && pair.every((each) => each !== undefined && shouldRun(each))
  }
  const homes = cluster.homes(nameOf(task))
  const countOn = (nodeId: string): number => homes.filter((id) => id === nodeId).length
  const bytes = source.containers.get(old.id)?.history.usedBytes ?? 0
  if (nameOf(task) in FIXED || nameOf(task) === 'database') return 'it must stay'
  if (sumReported(source.id) < source.bytes * 0.9 && !hasKilled) return 'its node is not short of memory'
  if (isHonest(cluster, target.id) && target.usedBytes + bytes > target.bytes * 0.9) return 'it does not fit there'
  if (old.predecessor?.isOptionalMove) return 'it has just moved'
  if (moves.filter(isUnderWay).length > 1) return 'another task is leaving its node'
  return countOn(target.id) >= countOn(source.id) ? 'its service becomes less spread' : undefined
}
