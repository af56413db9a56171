/** Combines the agent, the assignments, the tasks and the node's network. */
import { join } from 'node:path'
import type { Assignments, ManagerAddress, Welcome, NodePeer } from '../../proto/gen/dispatcher.ts'
import {
  TaskState,
  type Node,
  type NodeDescription,
  type Task,
  TaskStatus,
  type NodeCondition,
} from '../../proto/gen/objects.ts'
import { bestEffort } from '../shared/base/best-effort.ts'
import { type Timer, endsWithin } from '../shared/base/clock.ts'
import { messageOf } from '../shared/base/errors.ts'
import { isBug, type FaultSite } from '../shared/base/faults.ts'
import { findBlockingCondition } from '../shared/causes/conditions.ts'
import { Agent } from './agent/agent.ts'
import { connectDispatcher } from './agent/connection.ts'
import { inlineHeartbeats, threadedHeartbeats, type Heartbeats } from './agent/heartbeats.ts'
import { StatusReporter } from './agent/reporter.ts'
import type { NodeWorker, WorkerComponents, WorkerOptions } from './contract.ts'
import { DependencyStore } from './dependencies/index.ts'
import type { ReplicaCommands } from './tasks/replica.ts'
import type { FeatureContext, WorkerFeature } from './features/contract.ts'
import { withAssumedRecovery, type NodeNetworkFacts } from './network/cluster-state.ts'
import { LeaderAbsence } from './network/leader-absence.ts'
import { NetworkSync } from './network/network-sync.ts'
import { explainUnreachable, listHostnames, type UnreachableNode } from './network/problems.ts'
import { ShutdownReporter } from './shutdown.ts'
import { AgentStore, type KeptState } from './state/agent-store.ts'
import { AssignmentSet, type AssignedItems } from './state/assignment-set.ts'
import { AssignmentWriter } from './state/assignment-writer.ts'
import { StatusKeeper } from './state/status-keeper.ts'
import { AttachmentTasks } from './tasks/attachment.ts'
import { FaultGuard } from './tasks/node-faults.ts'
import { TaskSet } from './tasks/task-set.ts'
import { NodeVolumes, withGate } from './volumes/index.ts'
import { StartGate } from './tasks/start-gate.ts'

const DEFAULT_STATUS_MERGE_MS = 20
/**
 * An unreachable node is reported after this time. If it is dead, the managers have usually removed its tasks by then.
 */
const PROBLEM_DELAY_MS = 5_000

/** Pause between attempts to write the agent's database, for example while the disk is full. */
const STORE_RETRY_MS = 5_000

const RECEIPT: FaultSite = { part: 'handling of assignments' }
const RECOVERY: FaultSite = { part: 'recovery of assignments' }

export function createWorker(components: WorkerComponents, options: WorkerOptions): NodeWorker {
  return new TaskWorker(components, options)
}

class TaskWorker implements NodeWorker {
  readonly #components: WorkerComponents
  readonly #options: WorkerOptions
  readonly #store: AgentStore
  readonly #writer: AssignmentWriter
  readonly #dependencies = new DependencyStore()
  readonly #network: NetworkSync
  readonly #leaderAbsence: LeaderAbsence
  readonly #reporter: StatusReporter
  readonly #keeper: StatusKeeper
  readonly #tasks: TaskSet
  readonly #volumes: NodeVolumes | undefined
  readonly #features: readonly WorkerFeature[]
  readonly #shutdown: ShutdownReporter
  readonly #gate = new StartGate()
  readonly #attachments = new AttachmentTasks()
  #set = new AssignmentSet()
  #agent: Agent | undefined
  #node: Node | undefined
  #description: NodeDescription | undefined
  #managers: readonly ManagerAddress[]
  #dataPathPort = 0
  #storeRetry: Timer | undefined
  #describing: Timer | undefined
  #started = false
  /** Sequences of assignments count only within one session. */
  #sessionId = ''
  /** False until a manager has sent all assignments. Those from the disk lack the HTTP items. */
  #hasAllItems = false
  /** True while the assignments lack stored items that could not be decoded. */
  #isIncomplete = false

  constructor(components: WorkerComponents, options: WorkerOptions) {
    this.#components = components
    this.#options = options
    this.#managers = options.managers
    this.#store = new AgentStore(components.overrides?.database ?? join(options.dataRoot, 'worker'))
    this.#network = new NetworkSync(
      components.plane,
      components,
      Math.floor(components.clock.monotonicMs()),
      (sequence) => void this.#programmed(sequence),
      () => {
        this.#tell((feature) => feature.routingChanged?.())
        this.#describeSoon(PROBLEM_DELAY_MS)
      },
    )
    this.#leaderAbsence = new LeaderAbsence(components.clock, () => this.#reroute())
    this.#reporter = new StatusReporter(components.clock, options.statusMergeMs ?? DEFAULT_STATUS_MERGE_MS)
    const { clock, logger, faults } = components
    this.#writer = new AssignmentWriter({
      clock,
      faults,
      nodeId: options.nodeId,
      store: this.#store,
      assignments: () => this.#set,
      keep: (write) => this.#keep(write),
    })
    this.#keeper = new StatusKeeper(clock, (statuses) => void this.#keep(this.#store.writeStatuses(statuses)))
    const executor = components.executor({
      clock,
      dependencies: this.#dependencies,
      node: () => ({
        id: options.nodeId,
        hostname: this.#description?.hostname ?? '',
        os: this.#description?.platform?.os ?? 'linux',
        architecture: this.#description?.platform?.architecture ?? '',
      }),
      assigned: () => this.#set.items,
      networkSettled: (signal, task) => this.#network.settled(signal, task),
    })
    this.#volumes = this.#createVolumes()
    this.#tasks = new TaskSet(
      {
        clock,
        logger,
        faults,
        nodeId: options.nodeId,
        guard: this.#createGuard(),
        report: (id, status) => this.#report(id, status),
        store: (id, status) => this.#storeStatus(id, status),
        hasManager: () => this.#sessionId !== '',
        bootId: () => this.#description?.bootId,
        mayStart: (signal) => this.#gate.pass(signal),
        networkSettled: (signal, task) => this.#network.settled(signal, task),
        attachments: this.#attachments,
      },
      this.#volumes ? withGate(executor, this.#volumes, clock) : executor,
    )
    const context = this.#featureContext()
    this.#shutdown = this.#createShutdownReporter(context)
    this.#features = [this.#shutdown, ...(components.features ?? []).map((create) => create(context))]
  }

  #createShutdownReporter(context: FeatureContext): ShutdownReporter {
    const sendDescription = (): Promise<void> => this.descriptionChanged()
    return new ShutdownReporter({ ...context, reporter: this.#reporter, node: () => this.#node, sendDescription })
  }

  #createGuard(): FaultGuard | undefined {
    const { clock, probes } = this.#components
    const isFaultStored = (): boolean => findBlockingCondition(this.#node) !== undefined
    return probes && new FaultGuard({ clock, faults: probes, isFaultStored })
  }

  #createVolumes(): NodeVolumes | undefined {
    const { volumes, clock, logger, faults } = this.#components
    const assigned = () => ({
      volumes: this.#set.items.volumes,
      storeIndex: this.#set.seenStoreIndex,
      confirmed: this.#hasAllItems,
    })
    return volumes && new NodeVolumes({ ...volumes, nodeId: this.#options.nodeId, clock, logger, faults, assigned })
  }

  #featureContext(): FeatureContext {
    return {
      nodeId: this.#options.nodeId,
      clock: this.#components.clock,
      logger: this.#components.logger,
      faults: this.#components.faults,
      tasks: this.#tasks,
      assigned: () => (this.#hasAllItems ? this.#set.items : undefined),
      routed: () => (this.#hasAllItems ? this.#routedItems() : undefined),
      silentNodes: () => this.#network.silentNodes,
      send: (frame) => this.#agent?.send(frame),
    }
  }

  #tell(call: (feature: WorkerFeature) => void): void {
    for (const feature of this.#features) call(feature)
  }

  async start(): Promise<void> {
    if (this.#started) return
    this.#started = true
    const kept = await this.#store.open(this.#options.nodeId, (error) =>
      this.#components.logger.error(
        { error: messageOf(error) },
        "cannot read the agent's database; rebuilding it from the managers",
      ),
    )
    this.#set = new AssignmentSet(kept)
    this.#description = await this.#components.describeNode()
    this.#dataPathPort = kept.network.dataPathPort
    if (kept.managers.managers.length > 0) this.#managers = kept.managers.managers
    this.#volumes?.start()
    this.#resume(kept)
    await this.#shutdown.findStaleTasks()
    this.#leaderAbsence.setHasLeader(false)
    this.#agent = this.#makeAgent()
    this.#agent.start()
    this.#tell((feature) => feature.start?.())
  }

  /** Continues with the state of an earlier process, without waiting for a manager. */
  #resume(kept: KeptState): void {
    this.#dependencies.replace(new Map(), kept.items.configs)
    this.#dependencies.authWithheld(kept.withoutAuth)
    for (const error of kept.errors) this.#components.faults.record(RECOVERY, error)
    // The plane would delete whatever an incomplete state lacks. It has its own copy of the last one.
    this.#isIncomplete = kept.errors.length > 0
    if (kept.items.networks.size > 0 && !this.#isIncomplete)
      this.#network.apply(this.#set.items, this.#networkFacts(), 0, true)
    for (const task of kept.items.tasks.values()) this.#tasks.put(task, kept.statuses.get(task.id))
  }

  #makeAgent(): Agent {
    const { clock, random, logger, credentials, overrides } = this.#components
    const thread = this.#options.heartbeatThread
    const own = (): Heartbeats =>
      thread === undefined ? inlineHeartbeats(clock) : threadedHeartbeats(this.#components, thread)
    const heartbeats = overrides?.heartbeats ?? own()
    const connect = overrides?.connect ?? connectDispatcher
    const dial = (address: string): string => this.#components.dialAddress?.(address) ?? address
    return new Agent(
      {
        clock,
        random,
        logger,
        credentials,
        reporter: this.#reporter,
        connect: (address, current) => connect(dial(address), current),
        heartbeats: {
          ...heartbeats,
          follow: (target) => heartbeats.follow({ ...target, address: dial(target.address) }),
        },
      },
      {
        describe: () => this.#describe(),
        roundTripChanged: () => this.#describeSoon(0),
        seenStoreIndex: () => this.#set.seenStoreIndex,
        sessionStarted: (welcome) => this.#sessionStarted(welcome),
        assigned: (frame) =>
          this.#assigned(frame).catch((error: unknown) => {
            if (isBug(error)) this.#components.faults.record(RECEIPT, error)
            throw error
          }),
        nodeChanged: (node) => {
          this.#node = node
        },
        managersChanged: (managers) => this.#managersChanged(managers),
        received: (frame, reply) => this.#tell((feature) => feature.received?.(frame, reply)),
        leaderChanged: (hasLeader) => {
          this.#network.setHasLeader(hasLeader)
          this.#leaderAbsence.setHasLeader(hasLeader)
        },
        sessionEnded: () => this.#sessionEnded(),
        sessionFailed: (error, lastedMs) => this.#components.sessionFailed?.(error, lastedMs),
      },
      this.#managers,
    )
  }

  async stop(): Promise<void> {
    if (!this.#started) return
    this.#started = false
    this.#tell((feature) => feature.stop?.())
    await this.#agent?.stop()
    this.#leaderAbsence.stop()
    await this.#tasks.close()
    await this.#volumes?.stop()
    this.#network.close()
    this.#writer.stop()
    this.#keeper.flush()
    this.#storeRetry?.clear()
    this.#describing?.clear()
    await this.#store.close()
  }

  manager(): ManagerAddress | undefined {
    return this.#agent?.manager
  }

  trouble(): string {
    return this.#agent?.trouble ?? ''
  }

  peer(nodeId: string): NodePeer | undefined {
    return this.#set.items.peers.get(nodeId)
  }

  managers(): readonly ManagerAddress[] {
    return this.#managers
  }

  suggestManagers(managers: readonly ManagerAddress[]): void {
    const unknown = managers.filter(({ address }) => this.#managers.every((known) => known.address !== address))
    this.#agent?.setManagers([...this.#managers, ...unknown])
  }

  node(): Node | undefined {
    return this.#node
  }

  async descriptionChanged(): Promise<void> {
    const description = await this.#describe()
    this.#agent?.described(description)
  }

  reportConditions(conditions: readonly NodeCondition[]): void {
    this.#agent?.reportConditions(conditions)
  }

  async #describe(): Promise<NodeDescription> {
    const machine = await this.#components.describeNode()
    const roundTripMs = this.#agent?.roundTripMs ?? 0
    const unreachableHostnames = listHostnames(this.#listUnreachable())
    this.#description = { ...machine, roundTripMs, networkProblems: this.networkProblems(), unreachableHostnames }
    return { ...this.#description, ...this.#shutdown.facts }
  }

  /**
   * Sends the description if what this worker adds to it has changed. A failure is repaired by the next description.
   */
  #describeSoon(delayMs: number): void {
    this.#describing?.clear()
    this.#describing = this.#components.clock.after(delayMs, () => {
      const { roundTripMs, networkProblems = [] } = this.#description ?? {}
      const isSame =
        roundTripMs === this.#agent?.roundTripMs && networkProblems.join() === this.networkProblems().join()
      if (!isSame) void bestEffort("send the node's description", () => this.descriptionChanged())
      // Tasks may start or end on a node that stays silent.
      if (this.#network.silentNodes.size > 0) this.#describeSoon(PROBLEM_DELAY_MS)
    })
  }

  blobPeers(): readonly string[] {
    return [...this.#set.items.peers.keys()].filter((nodeId) => nodeId !== this.#options.nodeId)
  }

  networkProblems(): readonly string[] {
    return explainUnreachable(this.#node, this.#listUnreachable(), this.#network.dataPathPort)
  }

  #listUnreachable(): readonly UnreachableNode[] {
    return this.#network.unreachable().flatMap(({ nodeId, hasResponded }) => {
      const peer = this.peer(nodeId)
      return peer === undefined ? [] : [{ peer, hasResponded }]
    })
  }

  reconnect(reason: string): void {
    this.#agent?.reconnect(reason)
  }

  delayNextSession(forMs: number): void {
    this.#agent?.delayNextSession(forMs)
  }

  attachments(): ReturnType<NodeWorker['attachments']> {
    return [...this.#set.items.tasks.values()].flatMap(({ id, spec, annotations }) => {
      if (spec?.runtime?.$case !== 'attachment') return []
      return { taskId: id, containerId: spec.runtime.value.containerId, name: annotations?.name ?? '' }
    })
  }

  attachmentReady(taskId: string, signal: AbortSignal): Promise<void> {
    return this.#attachments.ready(taskId, signal)
  }

  replica(taskId: string): ReplicaCommands | undefined {
    return this.#tasks.runner(taskId)?.replica
  }

  replicas(): readonly Task[] {
    return this.#tasks.replicas()
  }

  liveTasks(): number {
    return this.#tasks.liveCount()
  }

  async announceRestart(graceMs: number): Promise<void> {
    await this.#agent?.announceRestart(graceMs)
  }

  announceShutdown(): Promise<void> {
    return this.#shutdown.announce()
  }

  async leave(): Promise<void> {
    await this.#agent?.stop()
    this.#leaderAbsence.stop()
    this.#hasAllItems = false
    for (const feature of this.#features) await feature.leave?.()
    await this.#tasks.removeAll()
    await this.#volumes?.leave()
    this.#network.leave()
    this.#writer.stop()
    this.#keeper.flush()
    await this.#store.remove()
  }

  #sessionStarted(welcome: Welcome): void {
    this.#set.sessionStarted()
    this.#sessionId = welcome.sessionId
    this.#network.sessionStarted()
    this.#tell((feature) => feature.sessionStarted?.())
    this.#node = welcome.node
    this.#dataPathPort = welcome.dataPathPort
    this.#managersChanged(welcome.managers?.managers ?? [])
    void this.#keep(this.#store.writeFacts({ dataPathPort: welcome.dataPathPort, clusterId: welcome.clusterId }))
  }

  #sessionEnded(): void {
    this.#sessionId = ''
    this.#gate.close()
    this.#tell((feature) => feature.sessionEnded?.())
  }

  #managersChanged(managers: readonly ManagerAddress[]): void {
    if (managers.length === 0) return
    this.#managers = managers
    this.#components.managersChanged?.(managers)
    void this.#keep(this.#store.writeFacts({ managers: { managers } }))
  }

  async #assigned(frame: Assignments): Promise<boolean> {
    const taken = this.#set.take(frame)
    if (taken.verdict === 'partial') return true
    if (taken.verdict !== 'taken') {
      this.#components.logger.warn(
        { verdict: taken.verdict, storeIndex: frame.storeIndex, seen: this.#set.seenStoreIndex },
        'assignment refused',
      )
      return false
    }
    const items = this.#set.items
    const sessionId = this.#sessionId
    this.#hasAllItems = true
    this.#isIncomplete = false
    this.#components.faults.clear(RECOVERY)
    this.#dependencies.replace(items.secrets, items.configs)
    this.#tell((feature) => feature.assigned?.(taken.changes))
    // Continue even if the disk is full: removing tasks may free space.
    await this.#unlessHung(this.#writer.write(taken.changes))
    this.#network.apply(this.#routedItems(), this.#networkFacts(), frame.sequence, taken.networkChanged)
    for (const { kind, key, removed } of taken.changes) {
      if (kind !== 'tasks') continue
      const task = items.tasks.get(key)
      if (removed || task === undefined) {
        this.#tasks.drop(key)
        this.#reporter.forget(key)
        this.#keeper.forget(key)
      } else {
        this.#dependencies.taskConfirmed(key)
        this.#tasks.put(task)
      }
    }
    if (taken.complete || taken.changes.some(({ kind }) => kind === 'volumes' || kind === 'tasks'))
      this.#volumes?.kick()
    if (!frame.unconfirmed && sessionId === this.#sessionId) this.#gate.open()
    if (taken.complete) {
      this.#tasks.removeLeftovers().catch((error: unknown) => {
        this.#components.logger.warn({ error: messageOf(error) }, 'cannot list the leftovers of old tasks')
      })
    }
    this.#components.faults.clear(RECEIPT)
    return true
  }

  /**
   * Gives the features the assignments that the kernel now has, and then tells the manager. The leader waits for this
   * before it stops a task, so a task gets no request after its stop signal.
   */
  async #programmed(sequence: number): Promise<void> {
    const sessionId = this.#sessionId
    for (const feature of this.#features) if (feature.programmed !== undefined) await feature.programmed()
    if (this.#sessionId === sessionId) this.#agent?.programmed(sequence)
  }

  #report(taskId: string, status: TaskStatus): void {
    // Statuses are sent and stored in batches. One that cannot be encoded must fail here, where it fails alone.
    TaskStatus.encode(status)
    const task = this.#set.items.tasks.get(taskId)
    const isOnItsWay = status.state < TaskState.RUNNING && status.state < (task?.desiredState ?? 0)
    // The phase of a process directs traffic.
    const isPassing = isOnItsWay && status.process === undefined
    this.#reporter.report(taskId, status, isPassing)
    if (task !== undefined) this.#keeper.keep(taskId, status)
  }

  /** Writes a status now. A failure is reported to the caller, and also retried. */
  #storeStatus(taskId: string, status: TaskStatus): Promise<void> {
    const written = this.#store.writeStatuses(new Map([[taskId, status]]))
    void this.#keep(written)
    return written
  }

  /** Waits for a write, but not for a hung disk: the node must keep routing requests to the right tasks. */
  async #unlessHung(write: Promise<void>): Promise<void> {
    const { clock, probes } = this.#components
    if (probes === undefined) return write
    while (!probes.isDiskHung) if (await endsWithin(clock, STORE_RETRY_MS, write)) return
  }

  /** Resolves when the data is written, or when a retry is scheduled. */
  async #keep(write: Promise<void>): Promise<void> {
    try {
      await write
    } catch (error) {
      if (this.#storeRetry !== undefined || !this.#started) return
      const { clock, logger } = this.#components
      logger.error({ error: messageOf(error) }, "cannot write the agent's database; retrying")
      this.#storeRetry = clock.after(STORE_RETRY_MS, () => {
        this.#storeRetry = undefined
        void this.#keep(this.#store.retry())
      })
    }
  }

  #routedItems(): AssignedItems {
    return this.#leaderAbsence.isLasting ? withAssumedRecovery(this.#set.items) : this.#set.items
  }

  #reroute(): void {
    if (this.#set.items.endpoints.size === 0 || this.#isIncomplete) return
    this.#network.apply(this.#routedItems(), this.#networkFacts(), 0, true)
    this.#tell((feature) => feature.routingChanged?.())
  }

  #networkFacts(): NodeNetworkFacts {
    return {
      nodeId: this.#options.nodeId,
      dataPathPort: this.#dataPathPort,
      dataPathAddress: this.#description?.dataPathAddress ?? '',
    }
  }
}
