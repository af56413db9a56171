/** One run of a Raft cluster under faults, from a seed. */
import { seededRandom, type Random } from '../../src/shared/base/random.ts'
import { SafetyCheckers } from './checkers.ts'
import { SimCluster } from './cluster.ts'
import type { Plant } from './plants.ts'
import { RaftClients } from './raft-clients.ts'
import { recoverFromOne } from './raft-endings.ts'
import { RaftFaults } from './raft-faults.ts'
import { Membership } from './raft-members.ts'
import { Environment } from './environment.ts'

export interface RunResult {
  readonly seed: number
  readonly violations: readonly string[]
  readonly covered: Readonly<Record<string, number>>
  readonly simulatedMs: number
}

const LONGEST_QUIET_MS = 10_000
/**
 * Three seeds in four use these slower timings. They see as many faults and elections, but fewer heartbeats, which take
 * most of a seed's time.
 */
const SLOWER = { tickMs: 125, heartbeatMs: 250, electionMs: 1500 }
const HEALING_LIMIT_MS = 60_000

/** @param plant a bug that the run should find */
export async function runRaftSeed(seed: number, minutes: number, plant?: Plant): Promise<RunResult> {
  const run = new RaftRun(seed, plant)
  try {
    await run.go(minutes * 60_000)
  } catch (error) {
    return {
      ...run.result(),
      violations: [...run.result().violations, `the run broke off: ${String((error as Error).stack)}`],
    }
  }
  return run.result()
}

class RaftRun {
  readonly #seed: number
  readonly #random: Random
  readonly #cluster: SimCluster
  readonly #checkers = new SafetyCheckers()
  readonly #covered: Record<string, number> = {}
  readonly #violations: string[] = []
  readonly #environment = new Environment()
  readonly #membership: Membership
  readonly #clients: RaftClients
  readonly #faults: RaftFaults
  #served = false

  constructor(seed: number, plant: Plant | undefined) {
    this.#seed = seed
    this.#random = seededRandom(seed)
    const rates = new Map<number, number>()
    const network = seededRandom(seed ^ 0x5eed)
    this.#cluster = new SimCluster({
      seed,
      conditions: (from, to) => this.#environment.conditions(network, from, to),
      diskLatencyMs: (random, raftId) => this.#environment.diskLatencyMs(random, raftId),
      clockRate: (raftId) => {
        const rate = rates.get(raftId) ?? 0.9 + this.#random.below(21) / 100
        rates.set(raftId, rate)
        return rate
      },
      tuning: { snapshotEntries: 20 + this.#random.below(200), keptEntries: this.#random.below(30) },
      segmentBytes: 4096 << this.#random.below(4),
      ...(seed % 4 === 0 ? {} : { timings: SLOWER }),
      // Small messages split a follower's backlog into many parts, as a large backlog would.
      maxMessageBytes: (raftId) => ((seed + raftId) % 3 === 0 ? 16 : undefined),
      ...(plant === undefined ? {} : { plant }),
    })
    this.#membership = new Membership(this.#cluster, this.#random, (what) => this.#count(what))
    this.#membership.found(this.#random.below(4) === 0 ? 5 : 3)
    this.#clients = new RaftClients(this.#cluster, seed)
    this.#faults = new RaftFaults(
      {
        cluster: this.#cluster,
        environment: this.#environment,
        membership: this.#membership,
        clients: this.#clients,
      },
      this.#random,
    )
  }

  #count(what: string): void {
    this.#covered[what] = (this.#covered[what] ?? 0) + 1
  }

  result(): RunResult {
    return {
      seed: this.#seed,
      violations: [...this.#violations, ...this.#membership.violations, ...this.#checkers.violations],
      covered: {
        ...this.#covered,
        elections: this.#checkers.elections,
        writes: this.#clients.history.acknowledged,
        reads: this.#clients.history.reads,
      },
      simulatedMs: this.#cluster.clock.monotonicMs(),
    }
  }

  async go(durationMs: number): Promise<void> {
    const { clock } = this.#cluster
    await this.#cluster.form(this.#membership.members.size)
    clock.watch(() => this.#checkers.look(this.#cluster))
    const comparing = clock.every(1000, () => this.#checkers.compareLogs(this.#cluster))
    this.#clients.start()
    const endMs = clock.monotonicMs() + durationMs
    while (clock.monotonicMs() < endMs && this.result().violations.length === 0) {
      await clock.run(1000 + this.#random.below(LONGEST_QUIET_MS))
      await this.#membership.replaceRefused()
      const fault = await this.#faults.next()
      if (fault !== undefined) this.#count(fault)
      this.#checkFatal()
    }
    if (this.result().violations.length === 0) await this.#heal()
    if (this.result().violations.length > 0) return
    // From here on, there are two groups with separate terms and logs.
    comparing.clear()
    clock.watch(() => undefined)
    this.#violations.push(...(await recoverFromOne(this.#cluster, this.#random)))
  }

  #checkFatal(): void {
    for (const node of this.#cluster.nodes.values()) {
      if (node.fatal !== undefined && node.alive)
        this.#violations.push(`member ${node.member.raftId} failed: ${String(node.fatal.stack)}`)
    }
  }

  /** Ends all faults. The cluster must then serve again and agree on its state. */
  async #heal(): Promise<void> {
    await this.#faults.healNetwork()
    await this.#membership.restartAll()
    const { clock } = this.#cluster
    await clock.run(5000)
    const limitMs = clock.monotonicMs() + HEALING_LIMIT_MS
    while (!this.#served && clock.monotonicMs() < limitMs) {
      const leader = this.#cluster.leader()
      if (leader !== undefined) {
        const appended = this.#clients.append(leader).then((ok) => {
          this.#served = ok
        })
        await this.#membership.drive(appended)
      }
      await clock.run(1000)
    }
    await this.#membership.replaceRefused()
    this.#clients.stop()
    await clock.run(15_000)
    if (!this.#served)
      this.#violations.push(
        `no leader served within ${HEALING_LIMIT_MS} ms after all faults were healed: ${this.#picture()}`,
      )
    this.#checkFatal()
    this.#checkAgreement()
  }

  #checkAgreement(): void {
    const leader = this.#cluster.leader()
    if (leader === undefined) return
    for (const { raftId } of leader.driver.status().members) {
      const node = this.#cluster.nodes.get(raftId)
      if (node?.alive === true && node.machine.lastIndex !== leader.machine.lastIndex) {
        this.#violations.push(
          `member ${raftId} has applied ${node.machine.lastIndex}, the leader ${leader.machine.lastIndex}: ${this.#picture()}`,
        )
      }
    }
    for (const raftId of this.#membership.removed) {
      const node = this.#cluster.nodes.get(raftId)
      if (node?.alive !== true || node.removed) continue
      // A member cannot find the group if all members that it knew were replaced while it was down. A real manager
      // would then use the addresses that its node knows.
      const isThere = (raftId: number): boolean =>
        this.#cluster.nodes.get(raftId)?.alive === true &&
        leader.driver.status().members.some((member) => member.raftId === raftId)
      const knowsSomebody = node.driver.core.configuration.some((known) => isThere(known.raftId))
      if (knowsSomebody) this.#violations.push(`member ${raftId} was removed and does not know it: ${this.#picture()}`)
    }
    this.#violations.push(...this.#clients.history.check(leader.machine.values))
  }

  #picture(): string {
    const nodes = [...this.#cluster.nodes.values()].map((node) => {
      if (!node.alive)
        return `${node.member.raftId}: ${node.member.raftId === this.#membership.refused ? 'refused for corruption' : 'down'}`
      const { role, term, commitIndex, lastIndex, catchingUp, members, removed } = node.driver.status()
      const voters = members.map((member) => `${member.raftId}${member.voter ? '' : 'l'}`).join(',')
      return `${node.member.raftId}: ${role} t${term} c${commitIndex} l${lastIndex}${catchingUp ? ' catching up' : ''}${removed ? ' removed' : ''} of ${voters}`
    })
    return nodes.join('; ')
  }
}
