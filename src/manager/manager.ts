/** Combines the parts of a manager. See index.ts. */
import { CAService } from '../../proto/gen/ca.ts'
import { ControlService, WebhooksService } from '../../proto/gen/control.ts'
import type { ManagerList } from '../../proto/gen/dispatcher.ts'
import { MembershipService } from '../../proto/gen/membership.ts'
import { NodeRole, NodeState, type Cluster, type Node, type NodeStatus } from '../../proto/gen/objects.ts'
import { VolumesService } from '../../proto/gen/volumes.ts'
import type { Clock } from '../shared/base/clock.ts'
import { LIMITS } from '../shared/base/limits.ts'
import { messageOf } from '../shared/base/errors.ts'
import type { Faults } from '../shared/base/faults.ts'
import type { Startable } from '../shared/base/lifecycle.ts'
import type { Logger } from '../shared/base/logger.ts'
import type { Random } from '../shared/base/random.ts'
import { createAcmeLoop } from './acme/index.ts'
import { createBuildHandlers, listMissingBuilders } from './stacks/images/index.ts'
import { roleName } from './ca/issuance.ts'
import { createRootRotation } from './ca/root-rotation.ts'
import { createCaHandlers } from './ca/service.ts'
import { ticketIssuer } from './ca/tickets.ts'
import {
  createDispatcher,
  dispatcherServices,
  type Dispatcher,
  type DispatcherOptions,
  type RelayConnector,
} from './dispatcher/index.ts'
import { createAllocator, IpamQueries } from './allocator/index.ts'
import { Autoscaler, ImageUpdater, ScheduleLoop, TagQueries } from './automation/index.ts'
import { PageQueries } from './rpc/page-queries.ts'
import { PortQueries } from './rpc/port-queries.ts'
import {
  attachmentsService,
  createControlHandlers,
  createStatusHandlers,
  createWebhookHandlers,
  withUsers,
} from './control/index.ts'
import { linearizable } from './control/linearizable.ts'
import { gitHandlers, GitLoop, listGitFacts, recordRelease } from './stacks/git/index.ts'
import { HistoryRecorder } from './history/index.ts'
import { LeaderLoops, createLeadership } from './leadership.ts'
import { createLogBroker, logRelayService, type LogBroker, type LogBrokerComponents } from './logs/index.ts'
import { createMaintenanceHandlers } from './machines/index.ts'
import {
  createClusterHandlers,
  createMembershipHandlers,
  createNodeHandlers,
  createRoleManager,
  writeRole,
} from './membership/index.ts'
import { createOrchestration, ShutdownLoop } from './orchestrator/index.ts'
import type { RaftEvents, RaftNode, StateMachine } from './raft/contract.ts'
import { AdoptionLoop, listStackPasswords, releaseHandlers, ReleaseLoop } from './stacks/releases/index.ts'
import { createReplicationHandlers, leasesService, ReplicationLoop } from './replication/index.ts'
import {
  LeaderProxy,
  mount,
  type CredentialSource,
  type Leadership,
  type ManagerCaller,
  type MountedService,
} from './rpc/index.ts'
import type { NodeRoleName } from '../shared/peer/identity.ts'
import { createScheduler } from './scheduler/index.ts'
import { createStore, type LeaderLoop, type Proposer, type Store, type WriteView } from './store/index.ts'
import { abortOperation } from './volumes/index.ts'
import { VolumeLoop } from './volumes/loop.ts'
import { createReportHandlers } from './volumes/reports.ts'
import { runHandlers, RunLoop } from './stacks/runs/index.ts'
import { listWaitingStarts, stopHandlers, StopLoop } from './stacks/stops/index.ts'
import { EstimateLoop } from './estimates/index.ts'
import { tagHandlers, TagLoop } from './stacks/tags/index.ts'

export interface ManagerComponents {
  readonly clock: Clock
  readonly random: Random
  readonly logger: Logger
  readonly faults: Faults
  /** Creates the Raft node with the manager's state machine: on its own thread, or on this one in a simulation. */
  createRaft(machine: StateMachine, events: RaftEvents): RaftNode
  /** Forwards calls to the leader. */
  readonly managers: ManagerCaller
  /** Connects the dispatcher to the leader. */
  readonly relay: RelayConnector
  /** Replaces the connections between log brokers in a simulation. */
  readonly connectLogs?: LogBrokerComponents['connect']
  /** Credentials for calls to other managers and an external CA. */
  readonly credentials: CredentialSource
  readonly events: RaftEvents
}

export interface ManagerOptions {
  readonly nodeId: string
  readonly clusterId: string
  /** `host:port` of the control API, as other nodes reach it. */
  readonly address: string
  /** The first objects of a new cluster. Its first leader writes them once. */
  readonly seed?: { readonly cluster: Cluster; readonly node: Node }
  /**
   * Set after a lost quorum or a restored backup. When this manager first becomes leader, it demotes all other managers
   * to workers. Other nodes count as disconnected until they connect.
   */
  readonly demoteOthers?: boolean
  /** This node, if the initial store does not contain it. */
  readonly firstNode?: Node
  /** See `RaftSettings`. */
  readonly recoveredAtMs?: number
  readonly dispatcher?: Omit<DispatcherOptions, 'nodeId'>
}

export interface Manager extends Startable {
  /** The bugs that this manager has contained. */
  readonly faults: Faults
  readonly store: Store
  readonly raft: RaftNode
  readonly dispatcher: Dispatcher
  readonly leadership: Leadership
  readonly leaderProxy: LeaderProxy
  /** The service for essaimd on this machine and for other managers. */
  readonly control: MountedService
  /** The services for agents, joining nodes and other managers. */
  readonly services: readonly MountedService[]
  /** Returns the managers that a node can connect to. */
  managers(): ManagerList
  /** Returns true if the node was removed although its certificate is still valid. */
  isRemoved(nodeId: string): boolean
  /** Returns the node's role in the store; undefined if the store does not contain the node. */
  roleOf(nodeId: string): NodeRoleName | undefined
  /** Calls the listener with the id of each removed node. */
  onNodeRemoved(listener: (nodeId: string) => void): () => void
  onNodeDemoted(listener: (nodeId: string) => void): () => void
}

export function createManager(components: ManagerComponents, options: ManagerOptions): Manager {
  return new ComposedManager(components, options)
}

class ComposedManager implements Manager {
  readonly faults: Faults
  readonly store: Store
  readonly raft: RaftNode
  readonly dispatcher: Dispatcher
  readonly leadership: Leadership
  readonly leaderProxy: LeaderProxy
  readonly control: MountedService
  readonly services: readonly MountedService[]
  readonly #components: ManagerComponents
  readonly #options: ManagerOptions
  readonly #loops: LeaderLoops
  readonly #logBroker: LogBroker
  readonly #replication: ReplicationLoop
  readonly #history: HistoryRecorder
  readonly #tagQueries: TagQueries
  readonly #tagLoop: TagLoop
  readonly #pageQueries: PageQueries
  readonly #ipamQueries: IpamQueries
  /** Cleared after the first demotion. Managers that join the recovered cluster later must keep their role. */
  #mustDemoteOthers: boolean
  #unsubscribe: () => void = () => undefined
  #leading = false
  #started = false

  constructor(components: ManagerComponents, options: ManagerOptions) {
    this.#components = components
    this.#options = options
    this.#mustDemoteOthers = options.demoteOthers === true
    const { clock, random, logger, credentials } = components
    this.faults = components.faults
    // Store and Raft depend on each other. Neither is used before both exist.
    const proposer: Proposer = { propose: (data, signal) => this.raft.propose(data, signal) }
    const store = createStore({ clock, proposer, faults: this.faults })
    this.store = store
    this.raft = components.createRaft(createStateMachine(store), components.events)
    this.leadership = createLeadership(this.raft)
    this.leaderProxy = new LeaderProxy({ leadership: this.leadership, managers: components.managers, clock })
    const issueTicket = ticketIssuer({ credentials, clock })
    this.dispatcher = createDispatcher(
      {
        store,
        clock: store.clock,
        random,
        logger,
        relay: components.relay,
        leadership: this.leadership,
        stalledMs: () => this.raft.stalledMs(),
        readIndex: (signal) => this.raft.readIndex(signal),
        issueTicket,
      },
      { ...options.dispatcher, nodeId: options.nodeId },
    )
    this.#logBroker = createLogBroker(
      { store, clock, random, logger, credentials, sessions: this.dispatcher.logs, connect: components.connectLogs },
      options,
    )
    this.#history = new HistoryRecorder(
      { store, clock, usage: this.dispatcher.usage, listStackPasswords },
      options.nodeId,
    )
    this.#tagQueries = new TagQueries(clock)
    this.#pageQueries = new PageQueries(clock)
    const ports = new PortQueries(clock)
    this.#ipamQueries = new IpamQueries(clock)
    const recoveredAtMs = options.recoveredAtMs ?? 0
    this.#replication = new ReplicationLoop({
      store,
      raft: this.raft,
      clock,
      random,
      logger,
      recoveredAtMs,
      issueTicket,
    })
    this.#tagLoop = new TagLoop({ store, clock, logger, registry: this.#tagQueries })
    const statusSources = {
      listGitFacts,
      listMissingBuilders,
      listWaitingStarts,
      listNewerImages: this.#tagLoop.listNewerImages,
    }
    this.#loops = new LeaderLoops({ clock, logger }, this.#leaderLoops())
    const control = withUsers(store, clock, (store) =>
      mount(ControlService, {
        ...createControlHandlers({
          store,
          wholeStore: this.store,
          systemClock: clock,
          clock: store.clock,
          random,
          logBroker: this.#logBroker,
          usage: this.dispatcher.usage,
          replication: this.#replication,
        }),
        ...releaseHandlers({
          store: this.store,
          clock,
          random,
          usage: this.dispatcher.usage,
          logs: this.#logBroker,
          recordRelease,
        }),
        ...gitHandlers({ store: this.store, clock, random }),
        ...runHandlers({ store: this.store, random, usage: this.dispatcher.usage }),
        ...stopHandlers({ store: this.store, random }),
        ...tagHandlers({ store: this.store }),
        watchHappenings: this.#history.watch,
        ...this.#tagQueries.handlers,
        ...this.#pageQueries.handlers,
        ...ports.handlers,
        ...this.#ipamQueries.handlers,
        ...createBuildHandlers({ store, nodeId: options.nodeId, issueTicket }),
        ...createReplicationHandlers({ store, random, loop: this.#replication, recoveredAtMs }),
        ...createClusterHandlers({ store, random, clock, credentials }),
        ...createNodeHandlers({ store, clock: store.clock, raft: this.raft }),
        ...createMaintenanceHandlers({ store, random, raft: this.raft, usage: this.dispatcher.usage }),
        ...createStatusHandlers({ store, clock, random, faults: this.faults, raft: this.raft, ...statusSources }),
      }),
    )
    this.control = linearizable(control, (signal) => this.raft.readIndex(signal))
    const ca = createCaHandlers({
      store,
      clock,
      random,
      logger,
      credentials,
      ports,
      managers: () => this.managers(),
      raftIdOf: (id) => this.raft.status().members.find(({ nodeId }) => nodeId === id)?.raftId ?? 0,
      recoveredAtMs,
      confirm: (signal) => this.raft.readIndex(signal),
    })
    this.services = [
      mount(CAService, ca),
      mount(MembershipService, createMembershipHandlers({ store, raft: this.raft, logger, recoveredAtMs })),
      attachmentsService({ store, clock: store.clock, random }),
      mount(WebhooksService, createWebhookHandlers({ store, clock })),
      mount(VolumesService, createReportHandlers({ store, clock: store.clock, random })),
      leasesService(this.#replication),
      ...dispatcherServices(this.dispatcher),
      logRelayService(this.#logBroker),
    ]
  }

  async start(): Promise<void> {
    if (this.#started) return
    this.#started = true
    await this.raft.start()
    // The only member does not need to wait for another leader.
    const { members, raftId } = this.raft.status()
    if (members.length === 1 && members[0]?.raftId === raftId) await this.raft.campaign()
    await this.dispatcher.start()
    await this.#logBroker.start()
    this.#tuneRaft()
    const unsubscribes = [
      this.raft.onStateChange(() => this.#followLeadership()),
      this.store.onCommit(({ changes }) => {
        if (changes.some(({ kind }) => kind === 'cluster')) this.#tuneRaft()
      }),
    ]
    this.#unsubscribe = () => {
      for (const unsubscribe of unsubscribes) unsubscribe()
    }
    this.#followLeadership()
  }

  async stop(): Promise<void> {
    if (!this.#started) return
    this.#started = false
    this.#unsubscribe()
    this.#leading = false
    await this.#loops.set(false)
    await this.#logBroker.stop()
    await this.dispatcher.stop()
    await this.raft.stop()
  }

  managers(): ManagerList {
    const members = this.raft.status().members.filter((member) => member.voter)
    return { managers: members.map(({ nodeId, address }) => ({ nodeId, address })) }
  }

  roleOf(nodeId: string): NodeRoleName | undefined {
    const node = this.store.view((view) => view.get('node', nodeId))
    return node && roleName(node.role)
  }

  isRemoved(nodeId: string): boolean {
    const blacklist = this.store.view((view) => view.cluster())?.blacklistedCertificates
    return blacklist !== undefined && Object.hasOwn(blacklist, nodeId)
  }

  onNodeDemoted(listener: (nodeId: string) => void): () => void {
    const isManager = (node: unknown): boolean => (node as Node | undefined)?.role === NodeRole.MANAGER
    return this.store.onCommit(({ changes }) => {
      for (const { kind, object, previous } of changes)
        if (kind === 'node' && isManager(previous) && !isManager(object)) listener(object.id)
    })
  }

  onNodeRemoved(listener: (nodeId: string) => void): () => void {
    return this.store.onCommit((commit) => {
      for (const change of commit.changes) {
        if (change.kind === 'node' && change.type === 'remove') listener(change.object.id)
      }
    })
  }

  /**
   * Passes the snapshot settings and the lists of removed and demoted nodes from the cluster object to Raft. This runs
   * on followers too, because each manager takes its own snapshots.
   */
  #tuneRaft(): void {
    const cluster = this.store.view((view) => view.cluster())
    this.raft.refuseNodes({
      removed: Object.keys(cluster?.blacklistedCertificates ?? {}),
      demoted: cluster?.demotedNodes ?? {},
    })
    const { snapshotInterval = 0, logEntriesForSlowFollowers = 0 } = cluster?.spec?.raft ?? {}
    this.raft.tune({
      ...(snapshotInterval > 0 ? { snapshotEntries: Math.min(snapshotInterval, LIMITS.logEntries) } : {}),
      ...(logEntriesForSlowFollowers > 0
        ? { keptEntries: Math.min(logEntriesForSlowFollowers, LIMITS.logEntries) }
        : {}),
    })
  }

  #leaderLoops(): readonly LeaderLoop[] {
    const { clock, random, logger } = this.#components
    const { store, raft } = this
    const { usage, programmed } = this.dispatcher
    const silenceMs = (nodeId: string): number => this.dispatcher.silenceMs(nodeId)
    return [
      this.#history,
      createRoleManager({ store, raft, clock, logger }),
      createRootRotation({ store, clock, random, logger }),
      ...createOrchestration({ store, clock: store.clock, random, logger, programmed, usage }),
      new ShutdownLoop({ store, clock: store.clock, logger, programmed, silenceMs }),
      new EstimateLoop({ store, clock, logger, usage }),
      createAllocator({ store, clock: store.clock, logger, random, ipam: this.#ipamQueries }),
      createScheduler({ store, clock: store.clock, random, logger, usage }),
      new VolumeLoop({ store, clock: store.clock, random, logger }),
      createAcmeLoop({ store, clock, logger, programmed }),
      this.#replication,
      new Autoscaler({ store, clock, logger, usage }),
      new RunLoop({ store, clock, logger }),
      new StopLoop({ store, clock, logger }),
      new AdoptionLoop({ store, clock: store.clock, random, logger }),
      new ReleaseLoop({
        store,
        clock,
        random,
        logger,
        usage: this.dispatcher.usage,
        silenceMs,
        logs: this.#logBroker,
        pages: this.#pageQueries,
      }),
      new GitLoop({ store, clock, logger }),
      new ScheduleLoop({ store, clock, logger }),
      this.#tagLoop,
      new ImageUpdater({ store, clock, logger, usage, registry: this.#tagQueries }),
    ]
  }

  #followLeadership(): void {
    const leading = this.leadership.leader()?.here === true
    if (leading === this.#leading) return
    this.#leading = leading
    this.#components.logger.info(
      { leading, term: this.raft.status().term },
      leading ? 'this manager is now the leader' : 'this manager is no longer the leader',
    )
    void (leading ? this.#takeOver() : this.#loops.set(false))
  }

  /** Writes the first objects before any loop needs them. */
  async #takeOver(): Promise<void> {
    try {
      await this.#seed()
      await this.#demoteOthers()
      await this.#writeFirstNode()
    } catch (error) {
      // The leadership was lost. The next leader writes the objects, or this one when it leads again.
      this.#components.logger.warn({ error: messageOf(error) }, 'cannot write the initial cluster objects')
    }
    if (this.#leading) await this.#loops.set(true)
  }

  async #seed(): Promise<void> {
    const { seed } = this.#options
    if (!seed || this.store.view((view) => view.cluster())) return
    await this.store.update((view) => {
      if (view.cluster()) return
      view.create('cluster', seed.cluster)
      view.create('node', seed.node)
    })
  }

  async #writeFirstNode(): Promise<void> {
    const { firstNode } = this.#options
    if (!firstNode || this.store.view((view) => view.get('node', firstNode.id))) return
    await this.store.update((view) => {
      const cluster = view.cluster()
      if (!cluster || view.get('node', firstNode.id)) return
      view.create('node', firstNode)
      view.update('cluster', {
        ...cluster,
        nextRaftId: Math.max(cluster.nextRaftId, (firstNode.manager?.raftId ?? 0) + 1),
      })
    })
  }

  async #demoteOthers(): Promise<void> {
    if (!this.#mustDemoteOthers) return
    const others = this.store
      .view((view) => [...view.list('node')].map(({ id }) => id))
      .filter((id) => id !== this.#options.nodeId)
    // One transaction for all nodes could exceed the store's limits. All are queued together, before any later change.
    await Promise.all(
      others.map((id) =>
        this.store.update((view) => {
          const node = view.get('node', id)
          if (node) writeAsUnknownWorker(view, node)
        }),
      ),
    )
    // The lost managers may have ended an operation, so a node's finished copy may be older than the volume by now.
    const operations = this.store.view((view) =>
      [...view.list('volume')].flatMap(({ operation }) => operation?.id ?? []),
    )
    for (const id of new Set(operations))
      await this.store.update((view) =>
        abortOperation(view, id, 'the swarm was recovered', this.store.clock.wallMs(), true),
      )
    this.#mustDemoteOthers = false
  }
}

/**
 * Writes a node of a recovered cluster as a worker with an unknown state, because its state in the store is out of
 * date.
 */
function writeAsUnknownWorker(view: WriteView, node: Node): void {
  const status: NodeStatus = {
    address: node.status?.address ?? '',
    state: node.status?.state === NodeState.DOWN ? NodeState.DOWN : NodeState.DISCONNECTED,
    message: 'no heartbeat since the cluster was recovered',
    restartGraceMs: 0,
  }
  if (node.spec?.desiredRole !== NodeRole.MANAGER) view.update('node', { ...node, status })
  else writeRole(view, { ...node, status, spec: { ...node.spec, desiredRole: NodeRole.WORKER } }, NodeRole.WORKER)
}

/** Adapts the store to Raft's state machine interface. */
export function createStateMachine(store: Store): StateMachine {
  return {
    apply(entries) {
      for (const { index, data } of entries) store.apply(index, data)
    },
    // The state is captured in this call. Its chunks are read while later entries are applied.
    snapshot: () => Promise.resolve(store.snapshot().chunks),
    restore: (chunks, index) => store.restore(index, chunks),
  }
}
