/** One run of a whole cluster under faults: managers with their store and loops, agents with their tasks, and users. */
import { NodeAvailability } from '../../proto/gen/objects.ts'
import { seededRandom } from '../../src/shared/base/random.ts'
import { ClusterCheckers } from './cluster-checkers.ts'
import { ClusterFaults } from './cluster-faults.ts'
import { recoverFrom, restoreFrom } from './cluster-recovery.ts'
import { ClusterScene } from './cluster-scene.ts'
import { ClusterUser } from './cluster-user.ts'
import type { Plant } from './plants.ts'
import type { RunResult } from './raft-run.ts'

const LONGEST_QUIET_MS = 16_000
const SETTLING_LIMIT_MS = 240_000

export async function runClusterSeed(seed: number, minutes: number, plant?: Plant): Promise<RunResult> {
  const run = new ClusterRun(seed, plant)
  try {
    await run.go(minutes * 60_000)
  } catch (error) {
    run.checkers.found(`the run broke off: ${String((error as Error).stack)}`)
  }
  return run.result()
}

class ClusterRun {
  readonly checkers = new ClusterCheckers()
  readonly #seed: number
  readonly #scene: ClusterScene
  readonly #faults: ClusterFaults
  readonly #users: readonly ClusterUser[]
  readonly #covered: Record<string, number> = {}

  constructor(seed: number, plant: Plant | undefined) {
    this.#seed = seed
    this.#scene = new ClusterScene(seed, this.checkers, plant)
    this.#faults = new ClusterFaults(this.#scene)
    this.#users = ['web', 'api'].map(
      (prefix, at) =>
        new ClusterUser(
          this.#scene.clock,
          seededRandom(seed * 17 + at),
          prefix,
          () => this.#scene.up(),
          (text) => this.checkers.found(text),
        ),
    )
  }

  result(): RunResult {
    const sum = (of: (user: ClusterUser) => number): number => this.#users.reduce((total, user) => total + of(user), 0)
    const asked = {
      calls: sum((user) => user.calls),
      verbsRefused: sum((user) => user.refused),
      reads: sum((user) => user.reads),
    }
    return {
      seed: this.#seed,
      violations: this.checkers.violations,
      covered: { ...this.#covered, ...this.checkers.counts, ...asked },
      simulatedMs: this.#scene.clock.monotonicMs(),
    }
  }

  async go(durationMs: number): Promise<void> {
    await this.#scene.form()
    this.#scene.clock.watch(() => {
      for (const manager of this.#scene.managers.values())
        if (manager.isStarted && !manager.removed && this.#scene.isInGroup(manager)) this.checkers.leadership(manager)
    })
    this.#scene.clock.every(2_000, () => this.#look())
    this.#scene.clock.every(15_000, () => this.checkers.sameState(this.#scene.up()))
    for (const user of this.#users) void user.live()
    const endMs = this.#scene.clock.monotonicMs() + durationMs
    while (this.#scene.clock.monotonicMs() < endMs && this.checkers.violations.length === 0) {
      await this.#scene.clock.run(1000 + this.#scene.random.below(LONGEST_QUIET_MS))
      const fault = await this.#faults.next()
      if (fault !== undefined) this.#covered[fault] = (this.#covered[fault] ?? 0) + 1
    }
    if (this.checkers.violations.length === 0) await this.#heal()
    if (this.checkers.violations.length === 0) await this.#recover()
  }

  #look(): void {
    const leader = this.#scene.leader()
    if (leader?.manager !== undefined) this.checkers.unique(this.#scene.viewOf(leader))
  }

  /** Ends all faults. The cluster must then serve again, agree on its state, and run the tasks of its services. */
  async #heal(): Promise<void> {
    await this.#scene.healNetwork()
    for (const manager of this.#scene.managers.values()) await this.#scene.restartManager(manager)
    for (const worker of this.#scene.workers) if (!worker.place.isUp) await this.#scene.drive(worker.start())
    for (const user of this.#users) user.over = true
    await this.#scene.clock.run(30_000)
    await this.#activateWorkers()
    await this.#settle('all faults were healed')
    await this.#scene.clock.run(2000)
    this.checkers.sameState(this.#scene.up())
    const leader = this.#scene.leader()
    if (leader === undefined) return
    this.checkers.unique(this.#scene.viewOf(leader))
    for (const user of this.#users) user.checkKept(this.#scene.viewOf(leader))
  }

  async #activateWorkers(): Promise<void> {
    for (const worker of this.#scene.workers) {
      const active = (): Promise<boolean> =>
        this.#scene.respecify(worker.nodeId, { availability: NodeAvailability.ACTIVE })
      if (!(await active())) await active()
    }
  }

  async #settle(since: string): Promise<void> {
    const why = (): string | undefined => {
      const leader = this.#scene.leader()
      return leader === undefined
        ? 'there is no leader'
        : this.checkers.whyUnsettled(this.#scene.viewOf(leader), this.#scene.workers)
    }
    const limitMs = this.#scene.clock.monotonicMs() + SETTLING_LIMIT_MS
    while (why() !== undefined && this.#scene.clock.monotonicMs() < limitMs) await this.#scene.clock.run(1000)
    const unsettled = why()
    if (unsettled !== undefined) this.checkers.found(`not settled ${SETTLING_LIMIT_MS} ms after ${since}: ${unsettled}`)
  }

  /**
   * Cuts the power of all managers. A recovery from one manager must lose nothing. A restore loses only what is newer
   * than the backup.
   */
  async #recover(): Promise<void> {
    const survivor = this.#scene.pick(this.#scene.up())
    if (survivor === undefined) return
    for (const manager of this.#scene.managers.values()) manager.crash(true)
    await this.#scene.clock.run(this.#scene.random.below(20_000))
    this.checkers.resetHistory()
    this.#scene.recoveredAtMs = this.#scene.clock.wallMs()
    const backup = this.#scene.random.below(3) > 0 ? this.#scene.backup : undefined
    if (backup === undefined) {
      await this.#scene.drive(recoverFrom(survivor, this.#scene.recoveredAtMs))
      for (const manager of this.#scene.managers.values())
        if (manager !== survivor) await this.#scene.restartManager(manager)
    } else {
      this.#scene.managers.clear()
      this.#scene.raftNames.set(backup.nextRaftId, 'restored')
      const restored = restoreFrom(backup, this.#scene.around, survivor, this.#scene.recoveredAtMs).then((manager) =>
        this.#scene.managers.set(manager.member.nodeId, manager),
      )
      await this.#scene.drive(restored)
    }
    this.#covered[backup ? 'restored' : 'recovered'] = 1
    await this.#scene.clock.run(30_000)
    // The backup may have the workers' earlier availability.
    await this.#activateWorkers()
    await this.#settle(backup ? 'the cluster was restored from a backup' : 'the cluster was recovered from one manager')
    const leader = this.#scene.leader()
    if (leader === undefined) return
    this.checkers.unique(this.#scene.viewOf(leader))
    if (backup === undefined) for (const user of this.#users) user.checkKept(this.#scene.viewOf(leader))
  }
}
