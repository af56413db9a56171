/**
 * Managers in one process. Each has a real store, control server with mutual TLS and dispatcher. They share one log in
 * memory instead of Raft, and the test chooses the leader.
 */
import { ticketIssuer } from '../../src/manager/ca/tickets.ts'
import { Cluster, Node, Task, TaskState, type NodeRole } from '../../proto/gen/objects.ts'
import { systemClock, type Clock } from '../../src/shared/base/clock.ts'
import { unavailable } from '../../src/shared/base/errors.ts'
import { systemRandom } from '../../src/shared/base/ids.ts'
import { silentLogger } from '../../src/shared/base/logger.ts'
import { createRequest, createRoot, rootSigner, type Signer } from '../../src/manager/ca/authority.ts'
import {
  createDispatcher,
  dispatcherServices,
  grpcRelay,
  type Dispatcher,
  type DispatcherOptions,
} from '../../src/manager/dispatcher/index.ts'
import { createLogBroker, logRelayService, type LogBroker } from '../../src/manager/logs/index.ts'
import {
  ChannelManagerCaller,
  ControlServer,
  LeaderProxy,
  RotatingCredentials,
  type Leadership,
  type LeaderView,
} from '../../src/manager/rpc/index.ts'
import { createStore, type Proposer, type Store } from '../../src/manager/store/index.ts'
import type { AgentCredentials } from '../../src/worker/agent/connection.ts'
import { createFaults } from './basics.ts'
import { MemoryProposer } from './memory-proposer.ts'

export const CLUSTER_ID = 'testcluster'

export class TestManager {
  readonly nodeId: string
  readonly store: Store
  readonly dispatcher: Dispatcher
  readonly broker: LogBroker
  readonly server: ControlServer
  readonly #listeners = new Set<() => void>()
  #leader: LeaderView
  running = true

  constructor(
    group: ManagerGroup,
    nodeId: string,
    credentials: AgentCredentials,
    clock: Clock,
    options: Partial<DispatcherOptions>,
  ) {
    this.nodeId = nodeId
    this.store = createStore({ proposer: group.proposerOf(this), clock })
    const leadership: Leadership = {
      leader: () => this.#leader,
      onChange: (listener) => {
        this.#listeners.add(listener)
        return () => void this.#listeners.delete(listener)
      },
    }
    const rotating = new RotatingCredentials(credentials)
    const parts = { store: this.store, clock, random: systemRandom, logger: silentLogger }
    this.dispatcher = createDispatcher(
      {
        ...parts,
        leadership,
        stalledMs: () => 0,
        readIndex: () => (this.#leader === undefined ? Promise.reject(new Error('no leader')) : Promise.resolve()),
        issueTicket: ticketIssuer({ credentials: rotating, clock }),
        relay: grpcRelay({ credentials: rotating, logger: silentLogger }, { clusterId: CLUSTER_ID }),
      },
      { nodeId, ...options },
    )
    this.broker = createLogBroker(
      { ...parts, sessions: this.dispatcher.logs, credentials: rotating },
      { nodeId, clusterId: CLUSTER_ID },
    )
    this.server = new ControlServer(
      {
        credentials: rotating,
        clock,
        logger: silentLogger,
        faults: createFaults(),
        leaderProxy: new LeaderProxy({
          leadership,
          managers: new ChannelManagerCaller({ credentials: rotating }, { clusterId: CLUSTER_ID }),
          clock,
        }),
        services: [...dispatcherServices(this.dispatcher), logRelayService(this.broker)],
        // These tests do not check roles.
        roleOf: () => 'manager',
        isRemoved: (id) => this.store.view((view) => view.get('node', id)) === undefined,
      },
      { host: '127.0.0.1', port: 0, clusterId: CLUSTER_ID },
    )
  }

  get address(): string {
    return `127.0.0.1:${this.server.port}`
  }

  follow(leader: LeaderView): void {
    this.#leader = leader
    for (const listener of this.#listeners) listener()
  }

  async stop(): Promise<void> {
    if (!this.running) return
    this.running = false
    await this.dispatcher.stop()
    await this.broker.stop()
    await this.server.stop()
  }
}

export class ManagerGroup implements AsyncDisposable {
  readonly managers: TestManager[] = []
  readonly #log = new MemoryProposer({ keepLog: false })
  readonly #root: { readonly certificatePem: string }
  readonly #signer: Signer
  #leader: TestManager | undefined

  private constructor(root: { readonly certificatePem: string }, signer: Signer) {
    this.#root = root
    this.#signer = signer
  }

  static async start(count: number, options: Partial<DispatcherOptions> = {}): Promise<ManagerGroup> {
    const root = await createRoot({ random: systemRandom }, Date.now())
    const group = new ManagerGroup(root, await rootSigner({ random: systemRandom, nowMs: () => Date.now() }, root))
    for (let at = 1; at <= count; at += 1) {
      const nodeId = `m${at}`
      const manager = new TestManager(group, nodeId, await group.credentials(nodeId, 'manager'), systemClock(), options)
      group.#log.attach(manager.store)
      group.managers.push(manager)
      await manager.server.start()
    }
    group.lead(group.manager(1))
    await group.write((view) => {
      view.create(
        'cluster',
        Cluster.fromPartial({ id: CLUSTER_ID, spec: { annotations: { name: 'default' } }, dataPathPort: 4789 }),
      )
      for (const [at, manager] of group.managers.entries()) {
        view.create(
          'node',
          Node.fromPartial({
            id: manager.nodeId,
            ordinal: at + 1,
            role: 1,
            manager: { raftId: at + 1, address: manager.address },
          }),
        )
      }
    })
    for (const manager of group.managers) await manager.dispatcher.start()
    for (const manager of group.managers) await manager.broker.start()
    return group
  }

  /** Returns a manager by its number, counted from 1. */
  manager(number: number): TestManager {
    const manager = this.managers[number - 1]
    if (manager === undefined) throw new Error(`there is no manager ${number}`)
    return manager
  }

  get leader(): TestManager {
    if (this.#leader === undefined) throw new Error('there is no leader')
    return this.#leader
  }

  lead(leader: TestManager | undefined): void {
    this.#leader = leader
    for (const manager of this.managers) {
      if (leader === undefined) manager.follow(undefined)
      else
        manager.follow(
          manager === leader ? { here: true } : { here: false, nodeId: leader.nodeId, address: leader.address },
        )
    }
  }

  proposerOf(manager: TestManager): Proposer {
    return {
      propose: (data) => {
        if (this.#leader !== manager) return Promise.reject(unavailable('not-leader', 'this manager is not the leader'))
        return this.#log.propose(data)
      },
    }
  }

  write(change: (view: Parameters<Parameters<Store['update']>[0]>[0]) => void): Promise<void> {
    return this.leader.store.update((view) => {
      change(view)
    })
  }

  async credentials(nodeId: string, role: 'worker' | 'manager'): Promise<AgentCredentials> {
    const { privateKeyPem, csrPem } = await createRequest()
    const certificate = await this.#signer.sign(csrPem, { nodeId, role, clusterId: CLUSTER_ID }, 3_600_000)
    return { ca: this.#root.certificatePem, certificate, privateKey: privateKeyPem }
  }

  addNode(nodeId: string, role: NodeRole = 0): Promise<void> {
    return this.write((view) => {
      view.create('node', Node.fromPartial({ id: nodeId, role, ordinal: 100 + view.count('node') }))
    })
  }

  addTask(task: Parameters<typeof Task.fromPartial>[0]): Promise<void> {
    return this.write((view) => {
      view.create('task', assignedTask(task))
    })
  }

  /** Resolves with the task once `condition` holds at the leader. */
  task(taskId: string, condition: (task: Task | undefined) => boolean): Promise<Task | undefined> {
    return until(this.leader.store, (view) => view.get('task', taskId), condition)
  }

  node(nodeId: string, condition: (node: Node | undefined) => boolean): Promise<Node | undefined> {
    return until(this.leader.store, (view) => view.get('node', nodeId), condition)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const manager of this.managers) await manager.stop()
  }
}

/** Returns a busybox task as the scheduler leaves it. */
export function assignedTask(partial: Parameters<typeof Task.fromPartial>[0]): Task {
  return Task.fromPartial({
    serviceId: 'web',
    slot: 1,
    serviceAnnotations: { name: 'web' },
    desiredState: TaskState.RUNNING,
    status: { state: TaskState.ASSIGNED, message: 'scheduler assigned task to node' },
    spec: { runtime: { $case: 'container', value: { image: 'busybox' } } },
    ...partial,
  })
}

type View = Parameters<Parameters<Store['view']>[0]>[0]

/** Waits until a value in the store meets the condition. Only the test's own timeout applies. */
export function until<T>(store: Store, read: (view: View) => T, condition: (value: T) => boolean): Promise<T> {
  return new Promise((resolve) => {
    const check = (): boolean => {
      const value = store.view((view) => read(view))
      if (!condition(value)) return false
      resolve(value)
      return true
    }
    if (check()) return
    const unsubscribe = store.onCommit(() => {
      if (check()) unsubscribe()
    })
  })
}
