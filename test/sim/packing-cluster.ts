/**
 * The leader's real store and loops, with nodes whose tasks use memory. There is no Raft and no session, so a week
 * takes seconds. The simulator, the benchmark and the unit tests of bin packing share it.
 */
import { Cluster, Node, NodeState, NodeStatus, ServiceSpec, TaskState, TaskStatus } from '../../proto/gen/objects.ts'
import type { Service, Task } from '../../proto/gen/objects.ts'
import { UsageReport, type MoveCheck } from '../../proto/gen/usage.ts'
import { createAllocator } from '../../src/manager/allocator/index.ts'
import { serviceHandlers } from '../../src/manager/control/services.ts'
import { UsageTable } from '../../src/manager/dispatcher/usage.ts'
import { EstimateLoop } from '../../src/manager/estimates/index.ts'
import { createOrchestration } from '../../src/manager/orchestrator/index.ts'
import { createScheduler } from '../../src/manager/scheduler/index.ts'
import { mayRelievePressure } from '../../src/manager/facts/service-state.ts'
import type { Commit, LeaderLoop, ReadView, WriteView } from '../../src/manager/store/index.ts'
import type { Timer } from '../../src/shared/base/clock.ts'
import { FEATURE_LEVEL } from '../../src/shared/base/feature-level.ts'
import { silentLogger } from '../../src/shared/base/logger.ts'
import { seededRandom } from '../../src/shared/base/random.ts'
import { memoryStore } from '../unit/manager/control/cluster.ts'
import { SimClock } from './clock.ts'
import { PackingNode, type Kill } from './packing-node.ts'
import type { Workload } from './packing-workloads.ts'

export type PartialSpec = Parameters<typeof ServiceSpec.fromPartial>[0]
type PartialCluster = Parameters<typeof Cluster.fromPartial>[0]

/** How long a node takes to follow a change of its tasks. */
const AGENT_DELAY_MS = 200
const NO_TRAFFIC = UsageReport.create()
const REPORT_MS = 1_000

export const replicas = (count: number): PartialSpec => ({
  mode: { mode: { $case: 'replicated', value: { replicas: count } } },
})

export class PackingCluster {
  readonly clock = new SimClock()
  readonly store = memoryStore(this.clock)
  readonly nodes = new Map<string, PackingNode>()
  readonly kills: Kill[] = []
  /** The tasks that were created for a move. */
  readonly moves: Task[] = []
  /** The ids of the tasks that have written files, and of those with open requests. */
  readonly withFiles = new Set<string>()
  readonly withRequests = new Set<string>()
  /** The ids of the nodes that make no progress with their tasks, as during a long pull. */
  readonly busyNodes = new Set<string>()
  estimateWrites = 0
  usage = new UsageTable(this.clock)
  readonly #parts
  readonly #control
  /** By image. */
  readonly #workloads = new Map<string, Workload>()
  #loops: readonly LeaderLoop[] = []
  #agentTimer: Timer | undefined
  #reportTimer: Timer | undefined

  private constructor(seed: number, sampleMs: number) {
    this.#parts = { store: this.store, clock: this.store.clock, random: seededRandom(seed), logger: silentLogger }
    this.#control = serviceHandlers({ ...this.#parts, logBroker: { logs: () => Promise.resolve() } })
    this.store.onCommit((commit) => this.#onCommit(commit))
    this.clock.every(sampleMs, () => this.#sample())
  }

  /** @param sizes the memory of the nodes `n1`, `n2` and so on, in bytes */
  static async start(
    sizes: readonly number[],
    { seed = 1, sampleMs = 10_000, ...settings }: PartialCluster & { seed?: number; sampleMs?: number } = {},
  ): Promise<PackingCluster> {
    const cluster = new PackingCluster(seed, sampleMs)
    const spec = { taskHistoryLimit: 5, ...settings.spec }
    const stored = Cluster.fromPartial({ id: 'c', featureLevel: FEATURE_LEVEL, ...settings, spec })
    await cluster.store.update((view) => view.create('cluster', stored))
    for (const bytes of sizes) await cluster.addNode(bytes)
    await cluster.elect()
    return cluster
  }

  get view(): ReadView {
    return this.store.view((view) => view)
  }

  service(name: string): Service {
    return this.view.byName('service', name)[0]!
  }

  tasks(name: string): readonly Task[] {
    return [...this.view.tasks({ serviceId: this.service(name).id })]
  }

  /** Returns the node of each container of the service, sorted. */
  homes(name: string): readonly string[] {
    const running = this.tasks(name).filter(({ id, nodeId }) => this.nodes.get(nodeId)?.containers.has(id))
    return running.map(({ nodeId }) => nodeId).sort()
  }

  estimate(name: string): number | undefined {
    return this.view.get('estimate', this.service(name).id)?.current?.memoryBytes
  }

  async addNode(bytes: number, claimedBytes = bytes): Promise<PackingNode> {
    const id = `n${this.nodes.size + 1}`
    const node = new PackingNode(id, bytes)
    this.nodes.set(id, node)
    const description = { hostname: id, resources: { nanoCpus: 4e9, memoryBytes: claimedBytes } }
    const stored = Node.fromPartial({ id, spec: {}, description, status: { state: NodeState.READY } })
    await this.store.update((view) => view.create('node', stored))
    return node
  }

  async setPower(id: string, isUp: boolean): Promise<void> {
    const node = this.nodes.get(id)!
    node.isUp = isUp
    if (!isUp) node.containers.clear()
    const status = NodeStatus.fromPartial({ state: isUp ? NodeState.READY : NodeState.DOWN })
    await this.store.update((view) => view.update('node', { ...view.get('node', id)!, status }))
  }

  /** Replaces the leader by one that knows only the store. */
  async elect(): Promise<void> {
    for (const loop of this.#loops) await loop.stop()
    this.usage = new UsageTable(this.clock)
    const parts = { ...this.#parts, usage: this.usage }
    const programmed = { allProgrammedSince: () => true, onChange: () => () => undefined }
    this.#loops = [
      ...createOrchestration({ ...parts, programmed }),
      createAllocator(parts),
      createScheduler(parts),
      new EstimateLoop(parts),
    ]
    for (const loop of this.#loops) await loop.start()
  }

  /** Creates a service, or updates it to a new image. */
  async deploy(name: string, workload: Workload, changes: PartialSpec = {}): Promise<void> {
    const image = `${name}:${this.#workloads.size}`
    this.#workloads.set(image, workload)
    const runtime = { $case: 'container', value: { ...changes.task?.runtime?.value, image } } as const
    const annotations = { ...changes.annotations, name }
    const spec = ServiceSpec.fromPartial({
      ...replicas(1),
      ...changes,
      annotations,
      task: { ...changes.task, runtime },
    })
    if (this.view.byName('service', name).length === 0) await this.#control.createService({ spec })
    else await this.update(name, spec)
  }

  /** Without a spec, rolls the service back. */
  async update(name: string, spec?: ServiceSpec): Promise<void> {
    const version = this.service(name).meta!.version
    const request = { reference: name, version, spec, rollback: spec === undefined, registryAuthFrom: '' }
    await this.#control.updateService(request)
  }

  #onCommit({ changes }: Commit): void {
    for (const { kind, type, object } of changes) {
      if (kind === 'task' && (object as Task).isMoveCandidate) this.#reportLater()
      if (kind === 'estimate') this.estimateWrites += 1
      if (kind === 'task' && type === 'create' && (object as Task).predecessor?.isOptionalMove)
        this.moves.push(object as Task)
    }
    this.#agentTimer ??= this.clock.after(AGENT_DELAY_MS, () => {
      this.#agentTimer = undefined
      for (const node of this.nodes.values()) if (node.isUp) void this.store.update((view) => this.#obey(view, node))
    })
  }

  #obey(view: WriteView, node: PackingNode): void {
    if (this.busyNodes.has(node.id)) return
    const before = new Set(node.containers.keys())
    for (const id of before) if (view.get('task', id) === undefined) node.containers.delete(id)
    for (const task of [...view.tasks({ nodeId: node.id })]) {
      const image = task.spec?.runtime?.$case === 'container' ? task.spec.runtime.value.image : ''
      const status = node.obey(task, this.#workloads.get(image)!, this.clock.monotonicMs())
      if (status !== undefined) this.#report(view, task.id, status)
    }
    if (node.containers.keys().some((id) => !before.has(id))) this.#advance(node)
  }

  #report(view: WriteView, taskId: string, status: TaskStatus): void {
    const task = view.get('task', taskId)
    if (task) view.update('task', { ...task, status: { ...status, appliedAtMs: this.store.clock.wallMs() } })
  }

  #advance(node: PackingNode): void {
    for (const kill of node.advance(this.clock.monotonicMs(), mayRelievePressure(this.view))) {
      this.kills.push(kill)
      const status = TaskStatus.fromPartial({ state: TaskState.FAILED, error: 'killed', cause: kill.cause })
      queueMicrotask(() => void this.store.update((view) => this.#report(view, kill.task.id, status)))
    }
  }

  #sample(): void {
    for (const node of this.nodes.values()) {
      if (!node.isUp) continue
      this.#advance(node)
      this.usage.put(node.id, { ...NO_TRAFFIC, moveChecks: this.#listMoveChecks(node), sample: node.sample() })
    }
  }

  #listMoveChecks(node: PackingNode): readonly MoveCheck[] {
    const candidates = [...node.containers.keys()].filter((id) => this.view.get('task', id)?.isMoveCandidate)
    return candidates.map((taskId) => ({
      taskId,
      hasKeptFiles: this.withFiles.has(taskId),
      isIdle: !this.withRequests.has(taskId),
    }))
  }

  /** Nodes report each second while they have candidates for a move. */
  #reportLater(): void {
    this.#reportTimer ??= this.clock.after(REPORT_MS, () => {
      this.#reportTimer = undefined
      for (const node of this.nodes.values()) {
        const moveChecks = this.#listMoveChecks(node)
        if (moveChecks.length === 0) continue
        this.usage.put(node.id, { ...NO_TRAFFIC, moveChecks })
        this.#reportLater()
      }
    })
  }
}
