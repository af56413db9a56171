/** The faults of the cluster simulation, applied one at a time. Each returns its name if it had an effect. */
import { NodeAvailability, NodeRole } from '../../proto/gen/objects.ts'
import type { SimManager } from './cluster-manager.ts'
import { takeBackup } from './cluster-recovery.ts'
import type { ClusterScene } from './cluster-scene.ts'

const GRACE_MS = 30_000
/** Below the grace period of a restart, even though clocks drift by up to a tenth. */
const LONGEST_RESTART_MS = 25_000
const MOST_MANAGERS = 5
const FURTHEST_CLOCK_MS = 1_800_000

export class ClusterFaults {
  readonly #scene: ClusterScene

  constructor(scene: ClusterScene) {
    this.#scene = scene
  }

  /** Applies a random fault. Returns its name if it had an effect. */
  async next(): Promise<string | undefined> {
    const faults: readonly (() => Promise<string | undefined>)[] = [
      () => this.#crashManager(false),
      () => this.#crashManager(true),
      () => this.#pauseManager(),
      () => this.#pauseManager(),
      () => this.#partition(),
      () => this.#partition(),
      () => this.#isolateWorker(),
      () => this.#followAnotherManager(),
      () => this.#followAnotherManager(),
      () => this.#setClock(),
      () => this.#crashWorker(false),
      () => this.#crashWorker(true),
      () => this.#pauseWorker(),
      () => this.#endTasks(),
      () => this.#changeAvailability(),
      () => this.#transfer(),
      () => this.#lossy(),
      () => this.#slow(),
      () => this.#powerCut(),
      () => this.#addManager(),
      () => this.#demoteManager(),
      () => this.#restartAgent(),
      () => this.#takeBackup(),
      () => this.#restart(),
      () => this.#restart(),
      () => this.#scene.healNetwork(),
      () => this.#scene.healNetwork(),
    ]
    return faults[this.#scene.random.below(faults.length)]?.()
  }

  async #crashManager(power: boolean): Promise<string | undefined> {
    const manager = this.#scene.random.below(2) === 0 ? this.#scene.leader() : this.#scene.pick(this.#scene.up())
    manager?.crash(power)
    return manager && (power ? 'managerLostPower' : 'managerKilled')
  }

  async #pauseManager(): Promise<string | undefined> {
    const manager = this.#scene.random.below(3) > 0 ? this.#scene.leader() : this.#scene.pick(this.#scene.up())
    if (manager === undefined) return undefined
    manager.place.machine.stop()
    await this.#scene.clock.run(500 + this.#scene.random.below(4000))
    manager.place.machine.goOn()
    return 'managerPaused'
  }

  /** The offset is limited, because a node with a larger one gets no certificate. */
  async #setClock(): Promise<string | undefined> {
    const anyone = this.#scene.pick([...this.#scene.managers.values(), ...this.#scene.workers])
    const machine = (this.#scene.random.below(2) === 0 ? this.#scene.leader() : anyone)?.place.machine
    machine?.setClock(this.#scene.random.below(2 * FURTHEST_CLOCK_MS) - FURTHEST_CLOCK_MS)
    return 'clockSet'
  }

  #names(): readonly string[] {
    return [...this.#scene.managers.keys(), ...this.#scene.workers.map(({ nodeId }) => nodeId)]
  }

  #separate(side: ReadonlySet<string>): void {
    for (const from of this.#names())
      for (const to of this.#names()) if (side.has(from) !== side.has(to)) this.#scene.cut.add(`${from}>${to}`)
  }

  async #partition(): Promise<string> {
    this.#scene.cut.clear()
    this.#separate(new Set(this.#names().filter(() => this.#scene.random.below(2) === 0)))
    return 'partitioned'
  }

  async #isolateWorker(): Promise<string | undefined> {
    const worker = this.#scene.pick(this.#scene.workers)
    if (worker === undefined) return undefined
    this.#separate(new Set([worker.nodeId]))
    await this.#scene.clock.run(1000 + this.#scene.random.below(12_000))
    this.#scene.cut.clear()
    return 'workerIsolated'
  }

  /** Isolates a manager so that it lags, and disconnects agents from the other managers. */
  async #followAnotherManager(): Promise<string | undefined> {
    const leader = this.#scene.leader()
    const lagging = this.#scene.pick(this.#scene.up().filter((manager) => manager !== leader))
    if (lagging === undefined) return undefined
    const { nodeId } = lagging.member
    for (const other of this.#scene.managers.keys())
      if (other !== nodeId) for (const way of [`${other}>${nodeId}`, `${nodeId}>${other}`]) this.#scene.cut.add(way)
    await this.#scene.clock.run(2000 + this.#scene.random.below(12_000))
    const moved = this.#scene.workers.filter(() => this.#scene.random.below(2) === 0)
    for (const worker of moved)
      for (const other of this.#scene.managers.keys())
        if (other !== nodeId) this.#scene.cut.add(`${worker.nodeId}>${other}`)
    await this.#scene.clock.run(3000 + this.#scene.random.below(6000))
    this.#scene.cut.clear()
    return 'agentsSentToLaggingManager'
  }

  async #crashWorker(power: boolean): Promise<string | undefined> {
    const worker = this.#scene.pick(this.#scene.workers.filter(({ place }) => place.isUp))
    worker?.crash(power)
    return worker && (power ? 'workerLostPower' : 'agentKilled')
  }

  /** Simulates an upgrade: the agent announces a restart, and returns within the grace period. */
  async #restartAgent(): Promise<string | undefined> {
    const worker = this.#scene.pick(this.#scene.workers.filter(({ place }) => place.isUp))
    if (worker?.worker === undefined) return undefined
    const { nodeId } = worker
    await this.#scene.drive(worker.worker.announceRestart(GRACE_MS))
    const isAway = (manager: SimManager): boolean =>
      manager.manager?.store.view((view) => (view.get('node', nodeId)?.status?.restartGraceMs ?? 0) > 0) === true
    const heard = this.#scene.up().some(isAway)
    if (heard) this.#scene.checkers.away.add(nodeId)
    worker.crash(false)
    await this.#scene.clock.run(this.#scene.random.below(LONGEST_RESTART_MS))
    await this.#scene.drive(worker.start())
    this.#scene.checkers.away.delete(nodeId)
    return heard ? 'agentRestarted' : 'agentRestartedUnheard'
  }

  async #pauseWorker(): Promise<string | undefined> {
    const worker = this.#scene.pick(this.#scene.workers.filter(({ place }) => place.isUp))
    if (worker === undefined) return undefined
    worker.place.machine.stop()
    await this.#scene.clock.run(500 + this.#scene.random.below(8000))
    worker.place.machine.goOn()
    return 'workerPaused'
  }

  async #endTasks(): Promise<string | undefined> {
    const worker = this.#scene.pick(this.#scene.workers.filter(({ place }) => place.isUp))
    const tasks = worker?.running() ?? []
    for (const taskId of tasks)
      if (this.#scene.random.below(2) === 0)
        worker?.containers.exit(taskId, { exitCode: this.#scene.random.below(2), error: '' })
    return tasks.length > 0 ? 'tasksEnded' : undefined
  }

  async #changeAvailability(): Promise<string | undefined> {
    const worker = this.#scene.pick(this.#scene.workers)
    const choices = [NodeAvailability.ACTIVE, NodeAvailability.ACTIVE, NodeAvailability.PAUSE, NodeAvailability.DRAIN]
    const availability = this.#scene.pick(choices) ?? NodeAvailability.ACTIVE
    return worker && (await this.#scene.respecify(worker.nodeId, { availability })) ? 'availabilityChanged' : undefined
  }

  async #transfer(): Promise<string | undefined> {
    const leader = this.#scene.leader()?.driver
    if (leader === undefined) return undefined
    await this.#scene.drive(leader.transferLeadership())
    return 'transferred'
  }

  async #takeBackup(): Promise<string | undefined> {
    const manager = this.#scene.pick(this.#scene.up())
    if (manager === undefined) return undefined
    const taken = takeBackup(manager, this.#scene.random).then((backup) => {
      this.#scene.backup = backup
    })
    return (await this.#scene.drive(taken)) ? 'backupTaken' : 'backupFailed'
  }

  async #lossy(): Promise<string> {
    this.#scene.lossPercent = 5 + this.#scene.random.below(20)
    return 'lossy'
  }

  async #slow(): Promise<string> {
    for (const { member } of this.#scene.managers.values())
      if (this.#scene.random.below(2) === 0) this.#scene.slowDisks.add(member.raftId)
    return 'slowDisk'
  }

  async #powerCut(): Promise<string> {
    for (const manager of this.#scene.up()) manager.crash(true)
    await this.#scene.clock.run(500 + this.#scene.random.below(3000))
    for (const manager of this.#scene.managers.values()) await this.#scene.restartManager(manager)
    return 'managersLostPower'
  }

  async #addManager(): Promise<string | undefined> {
    if (this.#scene.managers.size >= MOST_MANAGERS || this.#scene.up().length < this.#scene.managers.size)
      return undefined
    const number = this.#scene.nextManager
    this.#scene.nextManager += 1
    return (await this.#scene.join(number)) ? 'managerJoined' : 'joinFailed'
  }

  async #demoteManager(): Promise<string | undefined> {
    if (this.#scene.managers.size <= 3 || this.#scene.up().length < this.#scene.managers.size) return undefined
    const manager = this.#scene.pick(this.#scene.up())
    if (
      manager === undefined ||
      !(await this.#scene.respecify(manager.member.nodeId, { desiredRole: NodeRole.WORKER }))
    )
      return undefined
    await this.#scene.clock.runUntil(() => manager.removed, 20_000)
    return 'managerDemoted'
  }

  async #restart(): Promise<string | undefined> {
    const manager = this.#scene.pick([...this.#scene.managers.values()].filter(({ place }) => !place.isUp))
    if (manager !== undefined) await this.#scene.restartManager(manager)
    for (const worker of this.#scene.workers) if (!worker.place.isUp) await this.#scene.drive(worker.start())
    return 'restarted'
  }
}
