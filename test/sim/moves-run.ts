/**
 * One run of planned work: the leader's real loops, with nodes whose tasks take seconds to start and to stop. An
 * operator drains nodes, changes labels and updates services, while tasks crash, nodes fail and leaders change.
 */
import { Cluster, FailureAction, Node, NodeAvailability, NodeState, ServiceSpec } from '../../proto/gen/objects.ts'
import { TaskState, TaskStatus, UpdateOrder, type DeepPartial, type Task } from '../../proto/gen/objects.ts'
import { createAllocator } from '../../src/manager/allocator/index.ts'
import { serviceHandlers } from '../../src/manager/control/services.ts'
import { createOrchestration, ShutdownLoop } from '../../src/manager/orchestrator/index.ts'
import { createScheduler } from '../../src/manager/scheduler/index.ts'
import type { LeaderLoop, ReadView, WriteView } from '../../src/manager/store/index.ts'
import { findNotServingSinceMs } from '../../src/manager/task-rules/departure.ts'
import { isDead, isLost, mayRun, shouldRun, stateOf } from '../../src/manager/task-rules/task-life.ts'
import { FEATURE_LEVEL } from '../../src/shared/base/feature-level.ts'
import { silentLogger } from '../../src/shared/base/logger.ts'
import { seededRandom, type Random } from '../../src/shared/base/random.ts'
import { memoryStore } from '../unit/manager/control/cluster.ts'
import { SimClock } from './clock.ts'
import { MovesChecker } from './moves-checker.ts'
import type { RunResult } from './raft-run.ts'

export const NODES = ['n1', 'n2', 'n3', 'n4', 'n5']
const SERVICES = ['web', 'api', 'queue']
const AGENT_PERIOD_MS = 500
/** The tasks of this node never serve while it is broken. */
const BROKEN_NODE = 'n5'
const MAX_REPLICAS = 4
/** Enough for each replica of a service to miss both of its deadlines, one after the other. */
const DRAIN_LIMIT_MS = (MAX_REPLICAS + 1) * 11 * 60_000

export async function runMovesSeed(seed: number, minutes: number): Promise<RunResult> {
  const run = new MovesRun(seed)
  await run.start()
  while (run.clock.monotonicMs() < minutes * 60_000) await run.act()
  await run.finish()
  const { violations, turns } = run.checker
  const covered = { ...run.covered, tasksMoved: turns }
  return { seed, violations: [...violations], covered, simulatedMs: run.clock.monotonicMs() }
}

export class MovesRun {
  readonly clock = new SimClock()
  readonly checker = new MovesChecker()
  readonly covered: Record<string, number> = {}
  readonly store = memoryStore(this.clock)
  readonly #random: Random
  readonly #parts
  readonly #control
  /** By task id: when the node finishes the start or the stop that it has begun. */
  readonly #dueAtMs = new Map<string, number>()
  #loops: readonly LeaderLoop[] = []
  #isBroken = false
  #images = 0

  constructor(seed: number) {
    this.#random = seededRandom(seed)
    this.#parts = { store: this.store, clock: this.store.clock, random: seededRandom(seed + 1), logger: silentLogger }
    this.#control = serviceHandlers({ ...this.#parts, logBroker: { logs: () => Promise.resolve() } })
    this.store.onCommit((commit) => this.checker.check(this.#view, commit, this.clock.monotonicMs()))
  }

  get #view(): ReadView {
    return this.store.view((view) => view)
  }

  async start(minReplicas = 2): Promise<void> {
    await this.store.update((view) => {
      view.create(
        'cluster',
        Cluster.fromPartial({ id: 'c', featureLevel: FEATURE_LEVEL, spec: { taskHistoryLimit: 2 } }),
      )
      for (const id of NODES) view.create('node', Node.fromPartial({ id, ...HEALTHY, description: { hostname: id } }))
    })
    await this.#elect()
    this.clock.every(AGENT_PERIOD_MS, () => void this.store.update((view) => this.#runAgents(view)))
    for (const name of SERVICES) await this.#control.createService({ spec: this.#drawSpec(name, minReplicas) })
  }

  /** Does one random thing, and lets some time pass. Half of the pauses are shorter than the start of a task. */
  async act(): Promise<void> {
    const nodeId = this.#pick(NODES)
    const setAvailability = (availability: NodeAvailability) => () =>
      this.changeNode(nodeId, { spec: { availability } })
    const actions: Readonly<Record<string, () => Promise<unknown>>> = {
      drains: setAvailability(NodeAvailability.DRAIN),
      activations: () => this.changeNode(nodeId, HEALTHY),
      repairs: () => Promise.all(NODES.slice(0, 3).map((id) => this.changeNode(id, HEALTHY))),
      reboots: () => this.changeNode(nodeId, { plannedReboot: {} }),
      shutdowns: () => this.#shutDown(nodeId),
      labels: () => this.changeNode(nodeId, { spec: { annotations: { labels: {} } } }),
      nodeFailures: () => this.changeNode(nodeId, { status: { state: NodeState.DOWN } }),
      updates: () => this.#update(this.#pick(SERVICES)),
      crashes: () => this.store.update((view) => this.#crashTask(view)),
      leaders: () => this.#elect(),
      brokenNodes: () => Promise.resolve((this.#isBroken = !this.#isBroken)),
    }
    const [name, action] = this.#pick(Object.entries(actions))
    this.covered[name] = (this.covered[name] ?? 0) + 1
    await action()
    await this.clock.run(100 + this.#random.below(this.#pick([2_000, 20_000])))
  }

  /** A drain must end even onto a broken node. After its repair, every service must have its replicas. */
  async finish(): Promise<void> {
    const drained = NODES.slice(0, 2)
    for (const id of NODES) await this.changeNode(id, HEALTHY)
    for (const id of drained) await this.changeNode(id, { spec: { availability: NodeAvailability.DRAIN } })
    const isEmpty = (nodeId: string): boolean => ![...this.#view.tasks({ nodeId })].some(mayRun)
    if (!(await this.clock.runUntil(() => drained.every(isEmpty), DRAIN_LIMIT_MS)))
      this.checker.violations.add('a drain has not ended')

    this.#isBroken = false
    for (const id of drained) await this.changeNode(id, HEALTHY)
    if (!(await this.clock.runUntil(() => SERVICES.every((name) => this.#isComplete(name)), 10 * 60_000)))
      this.checker.violations.add('a service lacks replicas, or has some of an old version')
  }

  #isComplete(name: string): boolean {
    const { id, spec } = this.#view.byName('service', name)[0]!
    const tasks = [...this.#view.tasks({ serviceId: id })].filter(shouldRun)
    const isDone = (task: Task): boolean =>
      stateOf(task) === TaskState.RUNNING && imageOf(task.spec) === imageOf(spec?.task)
    const mode = spec?.mode?.mode
    return mode?.$case === 'replicated' && tasks.length === mode.value.replicas && tasks.every(isDone)
  }

  #pick<T>(items: readonly T[]): T {
    return items[this.#random.below(items.length)]!
  }

  #drawSpec(name: string, minReplicas: number): ServiceSpec {
    return ServiceSpec.fromPartial({
      annotations: { name },
      task: {
        runtime: { $case: 'container', value: { image: `${name}:0` } },
        placement: {
          constraints: this.#pick([[], ['node.labels.disk==ssd']]),
          maxReplicasPerNode: this.#pick([0, 0, 1]),
        },
      },
      mode: {
        mode: {
          $case: 'replicated',
          value: { replicas: minReplicas + this.#random.below(MAX_REPLICAS - minReplicas + 1) },
        },
      },
      update: {
        parallelism: this.#pick([1, 1, 2]),
        order: this.#pick([UpdateOrder.STOP_FIRST, UpdateOrder.START_FIRST]),
        delayNs: this.#pick([0, 5e9]),
        failureAction: FailureAction.CONTINUE,
        monitorNs: undefined,
      },
    })
  }

  #update(name: string): Promise<unknown> {
    const { meta, spec } = this.#view.byName('service', name)[0]!
    this.#images += 1
    const task = {
      ...spec?.task,
      runtime: { $case: 'container', value: { image: `${name}:${this.#images}` } },
    } as const
    const next = ServiceSpec.fromPartial({ ...spec, task })
    return this.#control.updateService({
      reference: name,
      version: meta!.version,
      spec: next,
      rollback: false,
      registryAuthFrom: '',
    })
  }

  changeNode(id: string, { spec, status, description, ...others }: DeepPartial<Node>): Promise<void> {
    return this.store.update((view) => {
      const node = view.get('node', id)!
      const changed = { ...node, ...others, spec: { ...node.spec, ...spec }, status: { ...node.status, ...status } }
      view.update('node', Node.fromPartial({ ...changed, description: { ...node.description, ...description } }))
    })
  }

  /** About half of the node's tasks have files of their own. */
  async #shutDown(nodeId: string): Promise<void> {
    const disposable = [...this.#view.tasks({ nodeId })].filter(() => this.#pick([true, false]))
    await this.changeNode(nodeId, { description: { shutdown: { disposableTaskIds: disposable.map(({ id }) => id) } } })
    await this.clock.run(this.#random.below(8_000))
    await this.changeNode(nodeId, { status: { state: NodeState.DOWN } })
  }

  /** The nodes are silent until they have found the new leader. */
  async #elect(): Promise<void> {
    for (const loop of this.#loops) await loop.stop()
    const up = NODES.filter((id) => !isLost(this.#view.get('node', id)))
    for (const id of up) await this.changeNode(id, { status: { state: NodeState.UNKNOWN } })
    const programmed = { allProgrammedSince: () => true, onChange: () => () => undefined }
    const parts = { ...this.#parts, programmed, silenceMs: () => 0 }
    this.#loops = [
      ...createOrchestration(parts),
      new ShutdownLoop(parts),
      createAllocator(parts),
      createScheduler(parts),
    ]
    for (const loop of this.#loops) await loop.start()
    await this.clock.run(1_000)
    for (const id of up) await this.changeNode(id, { status: { state: NodeState.READY } })
  }

  #crashTask(view: WriteView): void {
    const running = [...view.list('task')].filter((task) => stateOf(task) === TaskState.RUNNING && shouldRun(task))
    const reachable = running.filter(({ nodeId }) => !isLost(view.get('node', nodeId)))
    // An update tolerates the failure of its own task, and goes on. The checker cannot see that.
    const settled = reachable.filter((task) => this.store.clock.wallMs() - (task.status?.appliedAtMs ?? 0) > 6_000)
    if (settled.length > 0) this.#report(view, this.#pick(settled), TaskState.FAILED)
  }

  #runAgents(view: WriteView): void {
    for (const task of [...view.list('task')]) {
      if (!mayRun(task) || isLost(view.get('node', task.nodeId))) continue
      const state = this.#findNextState(task)
      if (state !== undefined) this.#report(view, task, state)
    }
  }

  #findNextState(task: Task): TaskState | undefined {
    const state = stateOf(task)
    if (task.desiredState > TaskState.RUNNING) return this.#takesTime(task, 8_000) ? undefined : TaskState.SHUTDOWN
    if (state < TaskState.READY) return TaskState.READY
    if (state === TaskState.READY) return task.desiredState === TaskState.RUNNING ? TaskState.STARTING : undefined
    if (state === TaskState.RUNNING || (this.#isBroken && task.nodeId === BROKEN_NODE)) return undefined
    return this.#takesTime(task, 6_000) ? undefined : TaskState.RUNNING
  }

  /** Returns true until a random time of at most `limitMs` has passed since the first call. */
  #takesTime({ id }: Task, limitMs: number): boolean {
    const nowMs = this.clock.monotonicMs()
    const dueAtMs = this.#dueAtMs.get(id) ?? nowMs + this.#random.below(limitMs)
    if (nowMs < dueAtMs) this.#dueAtMs.set(id, dueAtMs)
    else this.#dueAtMs.delete(id)
    return nowMs < dueAtMs
  }

  #report(view: WriteView, task: Task, state: TaskState): void {
    const nowMs = this.store.clock.wallMs()
    const status = TaskStatus.fromPartial({
      state,
      appliedAtMs: nowMs,
      error: state === TaskState.FAILED ? 'crashed' : '',
    })
    if (!isDead(task))
      view.update('task', { ...task, status, notServingSinceMs: findNotServingSinceMs(task, state, nowMs) })
  }
}

const HEALTHY: DeepPartial<Node> = {
  spec: { availability: NodeAvailability.ACTIVE, annotations: { labels: { disk: 'ssd' } } },
  status: { state: NodeState.READY },
  plannedReboot: undefined,
  description: { shutdown: undefined },
  withdrawal: undefined,
}

const imageOf = (spec: Task['spec']): string => (spec?.runtime?.$case === 'container' ? spec.runtime.value.image : '')
