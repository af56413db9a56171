/**
 * The managers in the simulation of replicated volumes. Raft is reduced to what it promises (the part `raft` checks
 * that): one history, which only a leader with a majority can extend. A deposed leader does not know that it is.
 */
import type { Replication } from '../../proto/gen/objects.ts'
import type { RenewRequest, Renewal } from '../../proto/gen/replication.ts'
import { Arbiter, type Group, type ReplicationOptions } from '../../src/shared/replication/index.ts'
import type { Origin } from './replication-users.ts'
import { SimProcess, type SimMachine, type SimWorld } from './replication-world.ts'

/** The task uses these volumes. */
export const VOLUME_IDS = ['data', 'log']

/** Why no replica can take over from a manager that the others need for their majority. */
export const NO_MAJORITY = 'there is no majority'

/** The managers' store. */
export interface SimStore {
  readonly ownerId: string
  readonly epoch: number
  /** Stands for the secret that identifies the owner's data. */
  readonly dataId: number
  readonly records: ReadonlyMap<string, Replication>
  readonly operation: SimOperation | undefined
  readonly drained: string
  readonly recoveredAtMs: number
}

export interface SimOperation {
  readonly id: number
  readonly nodeId: string
  /** Undefined for a planned move. */
  readonly origin: Origin | undefined
  readonly snapshots: readonly string[]
}

export interface SimCluster {
  readonly world: SimWorld
  readonly machines: readonly SimMachine[]
  readonly managers: readonly SimMachine[]
  readonly options: ReplicationOptions
  store: SimStore
  leader: SimLeader | undefined
  /** Leaders of earlier terms that still run. */
  deposed: SimLeader | undefined
  nextId(): number
  /** Returns whether the node's heartbeats reach this machine. */
  isHeard(nodeId: string, leader: SimMachine): boolean
  /** Tells the nodes that the store has changed, as the dispatcher does. */
  announce(from: SimProcess): void
}

export interface LeaderResponse {
  readonly renewals: readonly Pick<Renewal, 'volumeId' | 'record' | 'leaseMs'>[]
  readonly store: SimStore
}

const ROUND_MS = 2_000

export class SimLeader extends SimProcess {
  readonly #cluster: SimCluster
  readonly #arbiter: Arbiter
  /** The store as this manager has applied it. */
  #view: SimStore
  readonly #queue: (() => void)[] = []
  readonly #down = new Map<string, { readonly ownMs: number; readonly trueMs: number }>()

  constructor(cluster: SimCluster, machine: SimMachine) {
    super(machine)
    this.#cluster = cluster
    this.#view = cluster.store
    this.#arbiter = new Arbiter(machine.protocolMs(), cluster.store.recoveredAtMs)
    this.#round()
  }

  hasMajority(): boolean {
    const { world, managers } = this.#cluster
    const voters = managers.filter((each) => world.reaches(this.machine, each) && world.reaches(each, this.machine))
    return this.#cluster.leader === this && voters.length > managers.length / 2
  }

  renew(nodeId: string, request: RenewRequest, reply: (response: LeaderResponse) => void): void {
    const requestedLeases = this.#arbiter.hear(
      nodeId,
      request,
      (id) => this.#view.records.get(id),
      this.machine.protocolMs(),
    )
    this.update(
      (store) => this.#review(store),
      () =>
        this.#confirm(() => {
          const store = this.#view
          reply({
            store,
            renewals: [...store.records].map(([id, record]) => ({
              volumeId: id,
              record,
              leaseMs: this.#arbiter.grant(requestedLeases, id, record),
            })),
          })
        }),
    )
  }

  #confirm(then: () => void): void {
    if (this.hasMajority()) this.after(this.#cluster.world.delayMs(), then)
  }

  /** Runs transactions one after another. One that changes nothing needs no majority. */
  update(change: (store: SimStore) => SimStore, then?: () => void): void {
    const finish = (): void => {
      this.#queue.shift()
      const next = this.#queue[0]
      then?.()
      next?.()
    }
    const run = (): void => {
      const next = change(this.#view)
      if (next === this.#view) finish()
      else this.after(this.#cluster.world.delayMs(), () => this.#commit(next, finish))
    }
    if (this.#queue.push(run) === 1) run()
  }

  #commit(store: SimStore, then: () => void): void {
    // A leader that cannot commit steps down.
    this.isAlive = this.hasMajority()
    if (!this.isAlive) return
    const replicasOf = ({ records }: SimStore): string[] =>
      records.get('data')?.copies.map(({ nodeId }) => nodeId) ?? []
    if (store.epoch === this.#view.epoch && replicasOf(this.#view).some((id) => !replicasOf(store).includes(id)))
      this.#cluster.world.count('replicasReplaced')
    this.#view = this.#cluster.store = store
    this.#cluster.announce(this)
    then()
  }

  #round(): void {
    for (const { id } of this.#cluster.machines) {
      if (this.#cluster.isHeard(id, this.machine)) this.#down.delete(id)
      else if (!this.#down.has(id))
        this.#down.set(id, { ownMs: this.machine.protocolMs(), trueMs: this.#cluster.world.nowMs })
    }
    if (this.#queue.length === 0) this.update((store) => this.#review(this.#abortLost(store)))
    this.after(ROUND_MS, () => this.#round())
  }

  /** The loop of all volumes ends an operation whose node is lost. */
  #abortLost(store: SimStore): SimStore {
    const { operation, ownerId } = store
    const isLost = operation && (this.#down.has(operation.nodeId) || (!operation.origin && this.#down.has(ownerId)))
    return isLost ? { ...store, operation: undefined } : store
  }

  #review(store: SimStore): SimStore {
    const { records, start } = this.#arbiter.review(this.#group(store), this.machine.protocolMs())
    if (records.size === 0 && start === undefined) return store
    const { options, world } = this.#cluster
    const operation = start && {
      id: this.#cluster.nextId(),
      nodeId: start.nodeId,
      snapshots: start.takeovers.map(({ snapshot }) => snapshot),
      origin: {
        takeover: start.takeovers[0]!,
        allowedMs: options.maxLagMs + 60_000,
        downAtMs: this.#down.get(store.ownerId)?.trueMs ?? world.nowMs,
      },
    }
    return { ...store, records: new Map([...store.records, ...records]), operation: operation ?? store.operation }
  }

  #group({ ownerId, epoch, records, operation, drained }: SimStore): Group {
    const { machines, managers, options } = this.#cluster
    const nowMs = this.machine.protocolMs()
    const facts = ({ id }: SimMachine) => {
      const down = this.#down.get(id)
      return [id, { hostname: id, zone: '', load: 0, downForMs: down && nowMs - down.ownMs }] as const
    }
    return {
      volumes: VOLUME_IDS.map((id) => ({ id, epoch, sizeBytes: 0, record: records.get(id) })),
      ownerId,
      options,
      nodes: new Map(machines.map(facts)),
      suits: (nodeId) => nodeId !== drained,
      excludes: () => false,
      isRemoved: () => false,
      lacks: () => '',
      hasFailed: () => false,
      awaitsStart: () => false,
      obstacle: managers.length < 3 && managers.some(({ id }) => id === ownerId) ? NO_MAJORITY : '',
      operation: operation && { nodeId: operation.nodeId, isTakeover: operation.origin !== undefined },
    }
  }
}
