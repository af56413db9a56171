/**
 * Simulates a database on two replicated volumes, with the product's protocol (src/shared/replication).
 *
 * It checks that two nodes never serve the volumes, that a task starts on older data only after a takeover and lacks
 * no more than was reported, and that the task serves and has a standby again when the faults have ended. Every fifth
 * seed has only faults that must cause no pause at all.
 */
import { seededRandom } from '../../src/shared/base/random.ts'
import { wouldTakeOver, parseOptions, type ReplicationOptions } from '../../src/shared/replication/index.ts'
import type { RunResult } from './raft-run.ts'
import { NO_MAJORITY, SimLeader, type SimStore } from './replication-leader.ts'
import { SimNode, type SimScene } from './replication-node.ts'
import { SimUsers } from './replication-users.ts'
import { SimWorld, type SimProcess } from './replication-world.ts'

const TICK_MS = 1_000
/** After the faults have ended, stopped processes continue and long leases end within this time. */
const HEALING_MS = 200_000

export async function runReplicationSeed(seed: number, minutes: number): Promise<RunResult> {
  const run = new ReplicationRun(seed)
  run.go(minutes * 60_000)
  const { violations, covered, nowMs } = run.world
  return { seed, violations: violations.slice(0, 3), covered, simulatedMs: nowMs }
}

class ReplicationRun implements SimScene {
  readonly world: SimWorld
  readonly machines: readonly SimNode[]
  readonly managers: readonly SimNode[]
  readonly options: ReplicationOptions
  readonly users: SimUsers
  store: SimStore
  leader: SimLeader | undefined
  deposed: SimLeader | undefined
  readonly #isGentle: boolean
  #lastId = 0
  #isWriting = true
  #wasServed = false
  #backup: SimStore | undefined

  constructor(seed: number) {
    const world = (this.world = new SimWorld(seededRandom(seed)))
    this.#isGentle = seed % 5 === 0
    this.options = parseOptions({
      copies: world.pick(['2', '2', '3']),
      every: '5s',
      wait: world.pick(['15s', '30s']),
      'max-lag': world.pick(['20s', '60s']),
    })
    this.machines = Array.from({ length: 3 + world.random.below(3) }, (_, index) => new SimNode(this, `n${index}`))
    this.managers = this.machines.slice(0, world.pick([1, 2, 3, 3, 3]))
    const owner = world.pick(this.machines)
    const first = { atMs: 0, earlier: undefined }
    owner.data.set(0, { head: first, origin: undefined })
    this.users = new SimUsers(world, first)
    const empty = { records: new Map(), operation: undefined, drained: '', recoveredAtMs: 0 }
    this.store = { ...empty, ownerId: owner.id, epoch: 0, dataId: 0 }
  }

  nextId(): number {
    return (this.#lastId += 1)
  }

  isHeard(nodeId: string, leader: SimNode): boolean {
    const node = this.#node(nodeId)
    return node.daemon?.isRunning === true && this.world.reaches(node, leader)
  }

  announce(from: SimProcess): void {
    for (const { daemon } of this.machines) this.world.send(from, daemon, () => daemon!.askLeader())
  }

  go(durationMs: number): void {
    const { world } = this
    world.slowPercent = this.#isGentle ? 0 : world.pick([0, 0, 1, 3])
    this.leader = new SimLeader(this, this.managers[0]!)
    for (const node of this.machines) node.start()
    world.clock.every(TICK_MS, () => this.#tick())
    // Some faults come before the first copy exists.
    this.#runFor(this.#isGentle ? 30_000 : world.random.below(30_000))
    while (world.nowMs < durationMs && world.violations.length === 0) {
      const faults = this.#isGentle ? this.#gentleFaults : this.#faults
      const name = world.pick(Object.keys(faults))
      world.count(name)
      faults[name]!(world.chance(60) ? this.#node(this.store.ownerId) : world.pick(this.machines))
      this.#runFor(this.#isGentle ? 60_000 : world.random.below(world.chance(50) ? 4_000 : 50_000))
    }
    this.#heal()
  }

  #runFor(ms: number, isDone = (): boolean => false): void {
    const untilMs = this.world.nowMs + ms
    while (this.world.violations.length === 0 && !isDone() && this.world.clock.step(untilMs));
  }

  #node(nodeId: string): SimNode {
    return this.machines.find(({ id }) => id === nodeId)!
  }

  #tick(): void {
    const { world } = this
    if (world.chance(2)) this.#isWriting = !this.#isWriting
    const server = this.machines.find((node) => node.isServing())
    if (server && this.#isWriting && !server.isReadOnly)
      server.container!.head = this.users.write(server.container!.head)
    if (!server && this.#wasServed) {
      world.count('pauses')
      world.check(!this.#isGentle, () => 'the owner pauses without need')
    }
    this.#wasServed = server !== undefined
    if (!(this.leader?.isRunning && this.leader.hasMajority()) && world.chance(50)) this.#elect()
  }

  #elect(): void {
    const { world, managers } = this
    const candidate = world.pick(managers)
    const voters = managers.filter((each) => world.reaches(candidate, each) && world.reaches(each, candidate))
    if (voters.length <= managers.length / 2) return
    if (this.deposed) this.deposed.isAlive = false
    const deposed = (this.deposed = this.leader)
    this.leader = new SimLeader(this, candidate)
    world.clock.after(world.random.below(this.#isGentle ? 1_000 : 90_000), () => deposed && (deposed.isAlive = false))
    world.count('elections')
  }

  /** Cuts the network between two sets of nodes for a while. */
  #cut(side: readonly SimNode[], other: readonly SimNode[], forMs = this.#outageMs()): void {
    const isOneWay = this.world.chance(15)
    const cuts = side.flatMap(({ id }) =>
      other
        .filter((each) => !side.includes(each))
        .flatMap((to) => [`${id}>${to.id}`, ...(isOneWay ? [] : [`${to.id}>${id}`])]),
    )
    for (const cut of cuts) this.world.cuts.add(cut)
    this.world.clock.after(forMs, () => cuts.forEach((cut) => this.world.cuts.delete(cut)))
  }

  #outageMs(): number {
    return this.world.random.below(this.world.chance(40) ? 20_000 : 150_000)
  }

  #replicas(): readonly SimNode[] {
    return this.store.records.get('data')?.copies.map(({ nodeId }) => this.#node(nodeId)) ?? []
  }

  #restartLater(node: SimNode, afterMs: number): void {
    this.world.clock.after(afterMs, () => node.start())
  }

  #update(change: (store: SimStore) => SimStore): void {
    this.leader?.run(() => this.leader?.update(change))
  }

  readonly #gentleFaults: Record<string, (node: SimNode) => void> = {
    announcedRestart: (node) => {
      node.daemon?.run(() => node.daemon?.announceRestart())
      this.#restartLater(node, 3_000 + this.world.random.below(25_000))
    },
    leaderStopped: () => this.leader?.stop(this.world.random.below(50_000)),
    replicasCutOff: () =>
      this.#cut(
        [this.#node(this.store.ownerId)],
        this.#replicas().filter((node) => !this.managers.includes(node)),
        50_000,
      ),
    clockSet: (node) => {
      node.wallErrorMs += this.world.random.below(600_000) - 300_000
    },
  }

  readonly #faults: Record<string, (node: SimNode) => void> = {
    ...this.#gentleFaults,
    isolated: (node) => this.#cut([node], this.machines),
    partition: () =>
      this.#cut(
        this.machines.filter(() => this.world.chance(50)),
        this.machines,
      ),
    cutOffWithReplica: (node) =>
      this.#cut([node, ...this.#replicas().filter(() => this.world.chance(60))], this.machines),
    cutOffWithLeader: (node) => this.#cut([node, this.#node(this.leader?.machine.id ?? node.id)], this.machines),
    cutFromLeader: (node) => this.#cut([node], this.managers),
    cutFromReplicas: (node) => this.#cut([node], this.#replicas()),
    daemonStopped: (node) => node.daemon?.stop(this.#outageMs()),
    daemonKilled: (node) => {
      node.kill()
      this.#restartLater(node, this.#outageMs())
    },
    // The granters restart while the owner holds a long lease.
    grantersRestarted: (node) => {
      node.daemon?.run(() => node.daemon?.announceRestart())
      this.#restartLater(node, this.#outageMs())
      this.world.clock.after(2_500, () => {
        for (const replica of this.#replicas().filter(({ isOn }) => isOn)) {
          replica.kill()
          replica.start()
        }
        if (this.leader) this.leader.isAlive = false
      })
    },
    powerCut: (node) => {
      node.cutPower()
      this.#restartLater(node, this.#outageMs())
    },
    shutdown: (node) => {
      node.daemon?.run(() => node.daemon?.shutDown())
      this.#restartLater(node, 5_000 + this.#outageMs())
    },
    readOnlyDisk: (node) => {
      node.readOnlySinceMs ??= node.protocolMs()
      this.world.clock.after(2 * this.#outageMs(), () => (node.readOnlySinceMs = undefined))
    },
    slowTransfers: (node) => {
      node.transferMs = this.world.random.below(100_000)
      this.world.clock.after(2 * this.#outageMs(), () => (node.transferMs = 0))
    },
    replicaDrained: () =>
      this.#update((store) => ({ ...store, drained: this.world.pick([...this.#replicas(), undefined])?.id ?? '' })),
    move: () => {
      const operation = {
        id: this.nextId(),
        nodeId: this.world.pick(this.machines).id,
        origin: undefined,
        snapshots: [],
      }
      this.#update((store) => (store.operation || store.ownerId === operation.nodeId ? store : { ...store, operation }))
    },
    // The first time takes a backup, and a later time returns to it.
    recovery: () => {
      if (this.store.records.size === 0) return
      if (this.#backup === undefined || this.world.chance(50)) this.#backup ??= this.store
      else {
        for (const leader of [this.leader, this.deposed]) if (leader) leader.isAlive = false
        this.store = { ...this.#backup, recoveredAtMs: this.world.clock.wallMs() }
        this.#backup = undefined
      }
    },
  }

  #heal(): void {
    const { world } = this
    world.slowPercent = 0
    world.cuts.clear()
    for (const node of this.machines) node.readOnlySinceMs = undefined
    world.clock.every(TICK_MS, () => this.machines.forEach((node) => node.start()))
    this.#expect('a node serves the volume', () => this.machines.some((node) => node.isServing()))
    // Transfers that began before the healing, and slow ones, may take this long.
    this.#runFor(HEALING_MS)
    this.#expect('each volume has a standby', () =>
      [...this.store.records.values()].every(
        ({ copies, notice }) => copies.some(wouldTakeOver) || notice.includes(NO_MAJORITY),
      ),
    )
  }

  #expect(what: string, holds: () => boolean): void {
    this.#runFor(HEALING_MS, holds)
    // A recovered cluster that has missed a takeover waits for the user.
    const isWaiting = [...this.store.records.values()].some(({ notice }) => notice.includes('was recovered'))
    if (this.world.violations.length > 0 || isWaiting) return
    const state = (): string => JSON.stringify({ ...this.store, records: [...this.store.records] })
    this.world.check(holds(), () => `it never happens that ${what}: ${state()}`)
  }
}
