/** The faults of the Raft simulation, applied one at a time. Each returns its name if it had an effect. */
import type { Random } from '../../src/shared/base/random.ts'
import { memberNumber, type SimCluster, type SimNode } from './cluster.ts'
import type { RaftClients } from './raft-clients.ts'
import { endInSnapshot } from './raft-endings.ts'
import type { Membership } from './raft-members.ts'
import type { Environment } from './environment.ts'

export interface Scene {
  readonly cluster: SimCluster
  readonly environment: Environment
  readonly membership: Membership
  readonly clients: RaftClients
}

export class RaftFaults {
  readonly #random: Random
  readonly #cluster: SimCluster
  readonly #environment: Environment
  readonly #membership: Membership
  readonly #clients: RaftClients
  readonly #members: ReadonlySet<number>

  constructor({ cluster, environment, membership, clients }: Scene, random: Random) {
    this.#random = random
    this.#cluster = cluster
    this.#environment = environment
    this.#membership = membership
    this.#clients = clients
    this.#members = membership.members
  }

  /** Applies a random fault. Returns its name if it had an effect. */
  async next(): Promise<string | undefined> {
    const faults: readonly (() => Promise<string | undefined>)[] = [
      () => this.#crash(false),
      () => this.#crash(true),
      () => this.#restartSome(),
      () => this.#restartSome(),
      () => this.#partition(),
      () => this.#oneWay(),
      () => this.healNetwork(),
      () => this.healNetwork(),
      () => this.#lossy(),
      () => this.#slow(),
      () => this.#transfer(),
      () => this.#membership.removeOne(),
      () => this.#membership.addOne(),
      () => this.#membership.corrupt(),
      () => this.#fillDisk(),
      () => this.#powerCut(),
      () => this.#pause(),
      () => this.#pause(),
      () => this.#voteCut(),
      () => this.#youngLeaders(),
      () => this.#youngLeaders(),
      () => this.#growAndSplit(),
      () => this.#cutInSnapshot(),
      () => this.#membership.returnRemoved(),
      () => this.#membership.loseLeaderAfterChange(),
    ]
    return faults[this.#random.below(faults.length)]?.()
  }

  async #crash(power: boolean): Promise<string | undefined> {
    const leader = this.#cluster.leader()
    const node =
      this.#random.below(2) === 0 && leader !== undefined ? leader : this.#membership.pick(this.#cluster.alive())
    if (node === undefined) return undefined
    this.#cluster.crash(node.member.raftId, power)
    return power ? 'powerLost' : 'killed'
  }

  /**
   * Cuts the power of all members, if possible just when a write is acknowledged. Only some return at first, so
   * acknowledged writes must be on enough disks.
   */
  async #powerCut(): Promise<string> {
    const { clock } = this.#cluster
    const before = this.#clients.acknowledged
    if (this.#random.below(4) > 0) await clock.runUntil(() => this.#clients.acknowledged > before, 3000)
    for (const node of this.#cluster.alive()) this.#cluster.crash(node.member.raftId, true)
    await clock.run(500)
    const order = [...this.#members]
      .map((raftId) => ({ raftId, key: this.#random.below(1000) }))
      .sort((a, b) => a.key - b.key)
    const first = Math.floor(order.length / 2) + 1
    for (const { raftId } of order.slice(0, first)) await this.#membership.restart(raftId)
    await clock.run(this.#random.below(8000))
    for (const { raftId } of order.slice(first)) await this.#membership.restart(raftId)
    return 'powerCutEverywhere'
  }

  /**
   * Restarts all members at the same time with slow links, so that elections collide. A member loses its power when it
   * votes for another.
   */
  async #voteCut(): Promise<string> {
    const { clock } = this.#cluster
    for (const from of this.#members)
      for (const to of this.#members) this.#environment.slowLinks.set(`${from}>${to}`, this.#random.below(120))
    for (let round = 0; round < 3; round += 1) {
      for (const node of this.#cluster.alive()) this.#cluster.crash(node.member.raftId, true)
      await this.#membership.restartAll()
      const voted = (): SimNode | undefined =>
        this.#cluster
          .alive()
          .find(({ driver: { core }, member }) => core.vote !== 0 && core.vote !== member.raftId && core.leader === 0)
      if (!(await clock.runUntil(() => voted() !== undefined, 3000))) continue
      await clock.run(this.#random.below(20))
      const voter = voted()
      if (voter === undefined) continue
      this.#cluster.crash(voter.member.raftId, true)
      await this.#membership.restart(voter.member.raftId)
      await clock.run(2000)
    }
    this.#environment.slowLinks.clear()
    return 'voterLosesPower'
  }

  /** Kills leaders right after their election, while entries of earlier terms are spread unevenly (paper, figure 8). */
  async #youngLeaders(): Promise<string | undefined> {
    const { clock } = this.#cluster
    for (let round = 0; round < 5; round += 1) {
      const old = this.#cluster.leader()
      if (old !== undefined) {
        // The entries that the leader accepts now reach no other member.
        for (const to of this.#members)
          if (to !== old.member.raftId && this.#random.below(3) > 0)
            this.#environment.cut.add(`${old.member.raftId}>${to}`)
        for (let count = this.#random.below(4); count >= 0; count -= 1) void this.#clients.append(old)
        await clock.run(this.#random.below(60))
        this.#cluster.crash(old.member.raftId, false)
      }
      this.#environment.cut.clear()
      const leads = (): SimNode | undefined => this.#cluster.alive().find((node) => node.driver.core.role === 'leader')
      await clock.runUntil(() => leads() !== undefined, 4000)
      await clock.run(this.#random.below(12))
      const young = leads()
      if (young !== undefined && this.#random.below(3) > 0) this.#cluster.crash(young.member.raftId, false)
      await this.#membership.restartAll()
    }
    return 'youngLeadersKilled'
  }

  /**
   * Promotes two learners at the same time, and splits the network while only the leader knows the new configuration.
   * When three voters become five, the two isolated ones are a majority of the old configuration. The leader and the
   * new voters are a majority of the new one. No other fault may be active.
   */
  async #growAndSplit(): Promise<string | undefined> {
    const { clock } = this.#cluster
    await this.healNetwork()
    await this.#membership.restartAll()
    await clock.run(3000)
    const leader = this.#cluster.leader()
    if (
      leader === undefined ||
      this.#members.size !== 3 ||
      ![...this.#members].every((raftId) => this.#membership.isWhole(raftId))
    )
      return undefined
    const { driver } = leader
    if (!leader.alive) return undefined
    const added = [this.#membership.newId(), this.#membership.newId()]
    for (const raftId of added) {
      await this.#cluster.start(raftId, { mode: 'join', peers: [leader.member] })
      if (!(await this.#membership.drive(driver.addLearner(memberNumber(raftId))))) return 'addFailed'
      this.#membership.members.add(raftId)
    }
    // Both are caught up, so that neither promotion waits.
    await clock.run(3000)
    if (!leader.alive || driver.core.role !== 'leader') return 'leaderLostBeforeSplit'
    const others = [...this.#members].filter((raftId) => raftId !== leader.member.raftId && !added.includes(raftId))
    const lastIndex = driver.core.log.lastIndex + added.length
    for (const from of others) this.#environment.slowLinks.set(`${from}>${leader.member.raftId}`, 80)
    const promoted = Promise.allSettled(added.map((raftId) => driver.promote(raftId)))
    const isStored = (): boolean =>
      this.#cluster
        .alive()
        .some(({ member, driver: { core } }) => others.includes(member.raftId) && core.log.lastIndex >= lastIndex)
    await clock.runUntil(isStored, 300)
    // Responses in flight still arrive, but the new commit index does not.
    for (const to of others) this.#environment.cut.add(`${leader.member.raftId}>${to}`)
    await clock.run(120)
    for (const from of others) this.#environment.slowLinks.delete(`${from}>${leader.member.raftId}`)
    const side = new Set([leader.member.raftId, ...added])
    this.#environment.part(this.#members, side)
    for (let count = 0; count < 3; count += 1) void this.#clients.append(leader)
    const isLed = (): boolean =>
      this.#cluster
        .alive()
        .some(({ member, driver: { core } }) => others.includes(member.raftId) && core.role === 'leader')
    await clock.runUntil(isLed, 2000 + this.#random.below(4000))
    await clock.run(this.#random.below(1000))
    this.#environment.cut.clear()
    await this.#membership.drive(promoted)
    return 'grownAndSplit'
  }

  async #cutInSnapshot(): Promise<string | undefined> {
    const leader = this.#cluster.leader()
    const node = this.#membership.pick(
      this.#cluster.alive().filter((item) => item !== leader && this.#members.has(item.member.raftId)),
    )
    if (node === undefined) return undefined
    const { raftId } = node.member
    return (await endInSnapshot(this.#cluster, this.#random, raftId, () => this.#membership.restart(raftId)))
      ? 'endedInSnapshot'
      : 'leftBehind'
  }

  async #restartSome(): Promise<string | undefined> {
    const down = [...this.#members].filter((raftId) => this.#cluster.nodes.get(raftId)?.alive === false)
    const raftId = this.#membership.pick(down)
    if (raftId === undefined) return undefined
    await this.#membership.restart(raftId)
    return 'restarted'
  }

  /** Pauses a member for longer than an election. When it resumes, it does not know that time has passed. */
  async #pause(): Promise<string | undefined> {
    const node = this.#random.below(4) > 0 ? this.#cluster.leader() : this.#membership.pick(this.#cluster.alive())
    if (node === undefined) return undefined
    node.machineState.stop()
    await this.#cluster.clock.run(500 + this.#random.below(4000))
    node.machineState.goOn()
    return 'paused'
  }

  async #partition(): Promise<string> {
    this.#environment.cut.clear()
    const ids = [...this.#cluster.nodes.keys()]
    const side = new Set(ids.filter(() => this.#random.below(2) === 0))
    this.#environment.part(ids, side)
    return 'partitioned'
  }

  async #oneWay(): Promise<string | undefined> {
    const from = this.#membership.pick([...this.#members])
    if (from === undefined) return undefined
    for (const to of this.#members)
      if (to !== from && this.#random.below(2) === 0) this.#environment.cut.add(`${from}>${to}`)
    return 'cutOneWay'
  }

  async healNetwork(): Promise<string> {
    this.#environment.heal()
    for (const node of this.#cluster.nodes.values()) node.disk.full = false
    return 'healed'
  }

  async #lossy(): Promise<string> {
    this.#environment.lossPercent = 5 + this.#random.below(25)
    return 'lossy'
  }

  async #slow(): Promise<string> {
    for (const raftId of this.#members) if (this.#random.below(2) === 0) this.#environment.slowDisks.add(raftId)
    return 'slowDisk'
  }

  async #fillDisk(): Promise<string | undefined> {
    const node = this.#membership.pick(this.#cluster.alive())
    if (node === undefined) return undefined
    node.disk.full = true
    return 'diskFull'
  }

  async #transfer(): Promise<string | undefined> {
    const leader = this.#cluster.leader()
    if (leader === undefined) return undefined
    await this.#membership.drive(leader.driver.transferLeadership())
    return 'transferred'
  }
}
