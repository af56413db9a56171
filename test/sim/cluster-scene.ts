/** The machines and the network of a simulated cluster, and how managers and workers join it. */
import { ControlService } from '../../proto/gen/control.ts'
import { MembershipService } from '../../proto/gen/membership.ts'
import { NetworkSpec, Node, NodeAvailability, NodeRole, IssuanceState, type NodeSpec } from '../../proto/gen/objects.ts'
import { systemErrorCode } from '../../src/shared/base/errors.ts'
import { FEATURE_LEVEL } from '../../src/shared/base/feature-level.ts'
import { seededRandom, type Random } from '../../src/shared/base/random.ts'
import { completeSpec, newCluster, newFirstNode } from '../../src/manager/membership/index.ts'
import type { Member } from '../../src/manager/raft/contract.ts'
import { MemoryNetwork } from '../kit/memory-network.ts'
import type { ClusterCheckers } from './cluster-checkers.ts'
import { addressOf, SimManager, type ManagerOverrides } from './cluster-manager.ts'
import { assignmentsTamper } from './cluster-plants.ts'
import type { SimBackup } from './cluster-recovery.ts'
import { SimWorker, type WorkerContext } from './cluster-worker.ts'
import { SimClock } from './clock.ts'
import { skipIdleTicks } from './idle-ticks.ts'
import type { Plant } from './plants.ts'
import { ROOT_CERTIFICATE } from './root.ts'
import { Wires } from './wires.ts'

const WORKERS = 3

export class ClusterScene<Worker extends SimWorker = SimWorker> {
  readonly checkers: ClusterCheckers
  readonly random: Random
  readonly clock = new SimClock({ quick: true })
  readonly managers = new Map<string, SimManager>()
  readonly workers: readonly Worker[]
  readonly around: ManagerOverrides & WorkerContext
  /** Blocked links, as `from>to`. */
  readonly cut = new Set<string>()
  readonly slowDisks = new Set<number>()
  readonly raftNames = new Map([[1, 'm1']])
  lossPercent = 0
  /** Returns what a message between an agent and a manager waits for CPUs. */
  loadDelayMs = (): number => 0
  /** Saves time in runs whose subject is not Raft. See idle-ticks.ts. */
  skipsIdleTicks = false
  nextManager = 4
  /** When the current group was recovered. See `SimManager`. */
  recoveredAtMs = 0
  /** The newest backup. */
  backup: SimBackup | undefined
  readonly #wires: Wires

  constructor(
    seed: number,
    checkers: ClusterCheckers,
    plant: Plant | undefined,
    createWorker = (around: WorkerContext, nodeId: string) => new SimWorker(around, nodeId) as Worker,
  ) {
    this.checkers = checkers
    this.random = seededRandom(seed)
    const network = seededRandom(seed ^ 0x5eed)
    this.#wires = new Wires(this.clock, (from, to) =>
      this.#isCut(from, to) ? undefined : 0.3 + network.below(20) / 10 + this.loadDelayMs(),
    )
    const rates = new Map<string, number>()
    this.around = {
      clock: this.clock,
      random: this.random,
      wires: this.#wires,
      raftNetwork: new MemoryNetwork(this.clock, (from, to) =>
        this.#raftDelays(network, this.raftNames.get(from) ?? '', this.raftNames.get(to) ?? ''),
      ),
      diskLatencyMs: (raftId) =>
        0.5 + this.random.below(20) / 10 + (this.slowDisks.has(raftId) ? this.random.below(300) : 0),
      clockRate: (name) => {
        const rate = rates.get(name) ?? 0.95 + ((name.length * 7 + name.charCodeAt(1)) % 11) / 100
        rates.set(name, rate)
        return rate
      },
      tuning: { snapshotEntries: 50 + this.random.below(400), keptEntries: this.random.below(40) },
      toRaftClock: (clock) => (this.skipsIdleTicks ? skipIdleTicks(clock, () => this.#isRaftIdle()) : clock),
      managerAt: (address) => [...this.managers.values()].find(({ member }) => member.address === address),
      managers: () => [...this.managers.values()].map(({ member: { nodeId, address } }) => ({ nodeId, address })),
      onCommit: (manager) => {
        if (this.isInGroup(manager)) this.checkers.follow(manager)
      },
      onFatal: (manager, error) =>
        this.checkers.found(`manager ${manager.member.nodeId} failed: ${String(error.stack)}`),
      tamper: assignmentsTamper(plant),
      onStart: (worker, taskId) => {
        this.checkers.started(worker, taskId)
        this.checkers.aloneAtAddresses(worker, taskId, this.workers)
      },
      onStop: (worker, taskId) => this.checkers.stopped(worker, taskId),
      onSeen: (worker, index) => {
        if (plant === undefined) this.checkers.seen(worker, index)
      },
    }
    this.workers = Array.from({ length: WORKERS }, (_, at) => createWorker(this.around, `w${at + 1}`))
  }

  #isCut(from: string, to: string): boolean {
    return this.cut.size > 0 && this.cut.has(`${from}>${to}`)
  }

  #raftDelays(random: Random, from: string, to: string): readonly number[] {
    if (this.#isCut(from, to) || random.below(100) < this.lossPercent) return []
    const delay = (): number => 0.2 + random.below(30) / 10 + (random.below(50) === 0 ? random.below(100) : 0)
    return random.below(100) < 1 ? [delay(), delay()] : [delay()]
  }

  /** Returns true if a majority has the leader's whole log and hears from it, or if no majority is running. */
  #isRaftIdle(): boolean {
    const running = this.up()
    const leader = running.find(({ driver }) => driver?.core.role === 'leader')
    const core = (leader ?? running[0])?.driver?.core
    if (core === undefined) return false
    const majority = Math.floor(core.voters.length / 2) + 1
    if (leader === undefined) return running.length < majority
    const reached = running.filter(({ member }) => !this.#isCut(leader.member.nodeId, member.nodeId))
    const isCurrent = ({ driver, place }: SimManager): boolean =>
      !place.machine.isStopped && driver?.core.term === core.term && driver.core.log.committed === core.log.lastIndex
    return reached.length >= majority && reached.every(isCurrent)
  }

  up(): readonly SimManager[] {
    return [...this.managers.values()].filter(
      (manager) => manager.isStarted && !manager.removed && this.isInGroup(manager),
    )
  }

  isInGroup({ recoveredAtMs }: SimManager): boolean {
    return recoveredAtMs === this.recoveredAtMs
  }

  leader(): SimManager | undefined {
    return this.up()
      .filter((manager) => manager.manager?.leadership.leader()?.here === true)
      .sort((a, b) => (b.driver?.status().term ?? 0) - (a.driver?.status().term ?? 0))[0]
  }

  viewOf(manager: SimManager): Parameters<ClusterCheckers['unique']>[0] {
    const store = manager.manager?.store
    if (store === undefined) throw new Error('this manager never ran')
    return store.view((view) => view)
  }

  #member(number: number): Member {
    const nodeId = `m${number}`
    return { raftId: number, nodeId, address: addressOf(nodeId), raftPort: 7946 }
  }

  /** Creates a cluster with the manager `m1`. */
  async found(): Promise<SimManager> {
    const first = this.#member(1)
    const place = { defaultAddressPool: [], subnetSize: 0, dataPathPort: 0 }
    const { snapshotEntries: snapshotInterval, keptEntries: logEntriesForSlowFollowers } = this.around.tuning
    const raft = {
      snapshotInterval,
      logEntriesForSlowFollowers,
      keepOldSnapshots: 0,
      heartbeatTick: 1,
      electionTick: 10,
    }
    const cluster = newCluster(
      {
        clusterId: 'c1',
        spec: { ...completeSpec(undefined), raft },
        rootCertificatePem: ROOT_CERTIFICATE,
        rootKeyPem: '',
        ...place,
      },
      this.random,
    )
    const node = newFirstNode({
      nodeId: 'm1',
      certificatePem: '',
      raftId: 1,
      address: first.address,
      availability: NodeAvailability.DRAIN,
    })
    const manager = new SimManager(this.around, first)
    this.managers.set('m1', manager)
    await this.drive(manager.start({ mode: 'bootstrap' }, { seed: { cluster, node } }))
    await this.clock.runUntil(() => this.leader()?.manager?.store.view((view) => view.cluster()) !== undefined, 10_000)
    return manager
  }

  async form(): Promise<void> {
    const manager = await this.found()
    for (const number of [2, 3]) if (!(await this.join(number))) throw new Error('the cluster was not formed')
    for (const worker of this.workers) {
      await this.createNode(worker.nodeId, NodeRole.WORKER)
      await this.drive(worker.start())
    }
    const spec = NetworkSpec.fromPartial({ annotations: { name: 'back' } })
    if (!(await this.drive(manager.ask(ControlService.createNetwork, { spec }))))
      throw new Error('no network was created')
  }

  /** Creates a node as the CA does for a first certificate. */
  createNode(nodeId: string, role: NodeRole): Promise<boolean> {
    const store = this.leader()?.manager?.store
    if (store === undefined) return Promise.resolve(false)
    const availability = role === NodeRole.MANAGER ? NodeAvailability.DRAIN : NodeAvailability.ACTIVE
    const node = Node.fromPartial({
      id: nodeId,
      spec: { annotations: { name: '', labels: {} }, desiredRole: role, availability },
      role,
      certificate: { role, state: IssuanceState.ISSUED, certificatePem: '' },
    })
    return this.drive(store.update((view) => view.create('node', node)))
  }

  async join(number: number): Promise<boolean> {
    const leader = this.leader()
    if (leader === undefined) return false
    const { nodeId, address, raftPort } = this.#member(number)
    if (!(await this.createNode(nodeId, NodeRole.MANAGER))) return false
    let raftId = 0
    const request = { address, raftPort, previousRaftId: 0, featureLevel: FEATURE_LEVEL }
    const joined = leader
      .askAs({ kind: 'node', nodeId, role: 'manager', address: `${nodeId}:1` }, MembershipService.join, request)
      .then((reply) => {
        raftId = (reply as { readonly raftId: number }).raftId
      })
    if (!(await this.drive(joined))) return false
    const manager = new SimManager(this.around, { raftId, nodeId, address, raftPort })
    this.managers.set(nodeId, manager)
    this.raftNames.set(raftId, nodeId)
    return this.drive(manager.start({ mode: 'join', peers: [leader.member] }))
  }

  /** Advances the time until the promise settles. Returns true if it resolved within the timeout. */
  async drive(promise: Promise<unknown>): Promise<boolean> {
    let outcome: boolean | undefined
    promise.then(
      () => {
        outcome = true
      },
      () => {
        outcome = false
      },
    )
    await this.clock.runUntil(() => outcome !== undefined, 40_000)
    return outcome === true
  }

  async respecify(nodeId: string, changes: Partial<NodeSpec>): Promise<boolean> {
    const leader = this.leader()
    const node = leader?.manager?.store.view((view) => view.get('node', nodeId))
    if (leader === undefined || node?.spec === undefined) return false
    return this.drive(
      leader.ask(ControlService.updateNode, {
        reference: nodeId,
        version: node.meta?.version ?? 0,
        spec: { ...node.spec, ...changes },
      }),
    )
  }

  /** A manager that was removed while it was down learns this from the others. A manager without a log joins again. */
  async restartManager(manager: SimManager): Promise<void> {
    if (manager.place.isUp || manager.removed) return
    try {
      const starting = manager.start({ mode: 'join', peers: this.up().map(({ member }) => member) })
      let failure: unknown
      starting.catch((error: unknown) => {
        failure = error
      })
      await this.drive(starting)
      if (failure !== undefined) throw failure as Error
    } catch (error) {
      if (systemErrorCode(error) !== 'ENOSPC')
        this.checkers.found(`manager ${manager.member.nodeId} does not start: ${String((error as Error).stack)}`)
    }
  }

  async healNetwork(): Promise<string> {
    this.cut.clear()
    this.lossPercent = 0
    this.slowDisks.clear()
    return 'healed'
  }

  pick<T>(items: readonly T[]): T | undefined {
    return items[this.random.below(Math.max(1, items.length))]
  }
}
