/** Tracks the intended members of a run: which were added, removed or corrupted, and which must be replaced. */
import { hasCode, systemErrorCode } from '../../src/shared/base/errors.ts'
import type { Random } from '../../src/shared/base/random.ts'
import { memberNumber, type SimCluster } from './cluster.ts'

export class Membership {
  readonly members = new Set<number>()
  /** Removed members whose disks are intact. */
  readonly removed = new Set<number>()
  readonly violations: string[] = []
  readonly #cluster: SimCluster
  readonly #random: Random
  readonly #count: (what: string) => void
  #nextId = 1
  /** At most one member is corrupted at a time, because corruption on a majority would lose data. */
  #corruptMember = 0
  /** The corrupt member, if it refused to start. */
  #refused = 0

  constructor(cluster: SimCluster, random: Random, count: (what: string) => void) {
    this.#cluster = cluster
    this.#random = random
    this.#count = count
  }

  get refused(): number {
    return this.#refused
  }

  /** Registers the initial members of the cluster. */
  found(size: number): void {
    for (let founder = 0; founder < size; founder += 1) this.members.add(this.newId())
  }

  newId(): number {
    this.#nextId += 1
    return this.#nextId - 1
  }

  async restart(raftId: number): Promise<void> {
    if (this.#cluster.nodes.get(raftId)?.alive !== false || raftId === this.#refused) return
    try {
      const node = await this.#cluster.restart(raftId)
      if (node.driver.status().catchingUp) this.#count('tailCut')
    } catch (error) {
      // The member cannot start without space for a segment. It is tried again later.
      if (systemErrorCode(error) === 'ENOSPC') return
      if (!hasCode(error, 'raft-log-corrupt') || raftId !== this.#corruptMember) {
        this.violations.push(`member ${raftId} does not start: ${String(error)}`)
        return
      }
      this.#count('corruptionRefused')
      this.#refused = raftId
    }
  }

  async restartAll(): Promise<void> {
    for (const raftId of [...this.members]) await this.restart(raftId)
  }

  /** Replaces the member that refused to start, as its error message advises. This needs a leader. */
  async replaceRefused(): Promise<void> {
    const raftId = this.#refused
    const leader = this.#cluster.leader()
    if (raftId === 0 || leader === undefined) return
    if (!(await this.drive(leader.driver.removeMember(raftId)))) return
    this.members.delete(raftId)
    this.#cluster.nodes.delete(raftId)
    this.#refused = 0
    this.#corruptMember = 0
    await this.addOne()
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
    await this.#cluster.clock.runUntil(() => outcome !== undefined, 40_000)
    return outcome === true
  }

  async removeOne(fewest = 3): Promise<string | undefined> {
    const leader = this.#cluster.leader()
    if (leader === undefined || this.members.size <= fewest) return undefined
    const raftId = this.pick([...this.members].filter((id) => id !== leader.member.raftId))
    if (raftId === undefined || !(await this.drive(leader.driver.removeMember(raftId)))) return undefined
    this.members.delete(raftId)
    if (this.#corruptMember !== raftId && this.#refused !== raftId) this.removed.add(raftId)
    if (this.#corruptMember === raftId) this.#corruptMember = 0
    if (this.#refused === raftId) this.#refused = 0
    return 'removed'
  }

  async addOne(): Promise<string | undefined> {
    const leader = this.#cluster.leader()
    if (leader === undefined || this.members.size >= 7) return undefined
    const raftId = this.newId()
    await this.#cluster.start(raftId, { mode: 'join', peers: [leader.member] })
    if (!(await this.drive(leader.driver.addLearner(memberNumber(raftId))))) return 'addFailed'
    this.members.add(raftId)
    return (await this.drive(leader.driver.promote(raftId))) ? 'added' : 'promoteFailed'
  }

  /**
   * Changes a group of two or four members to three. When the change is acknowledged, the leader is lost permanently,
   * with its disk and its messages in flight. The other two must continue, whatever they had received.
   */
  async loseLeaderAfterChange(): Promise<string | undefined> {
    if (
      this.members.size > 4 ||
      this.#corruptMember !== 0 ||
      ![...this.members].every((raftId) => this.isWhole(raftId))
    )
      return undefined
    const wasThree = this.members.size === 3
    if ((await this.removeOne(2)) === undefined) return undefined
    if (wasThree && (await this.addOne()) !== 'added') return 'changeFailed'
    const leader = this.#cluster.leader()
    if (leader?.driver.core.voters.length !== 3) return 'changeFailed'
    const { raftId } = leader.member
    this.#cluster.crash(raftId, true, true)
    this.#corruptMember = raftId
    this.#refused = raftId
    return 'leaderLostPermanently'
  }

  /** Restarts a removed member with its old log. It may have been down when it was removed. */
  async returnRemoved(): Promise<string | undefined> {
    const raftId = this.pick([...this.removed])
    if (raftId === undefined) return undefined
    this.#cluster.crash(raftId, false)
    await this.restart(raftId)
    return 'removedCameBack'
  }

  /** Flips a bit on the disk of a stopped node, while all other nodes are running and intact. */
  async corrupt(): Promise<string | undefined> {
    const whole = [...this.members].every((id) => this.isWhole(id))
    const alive = this.#cluster.alive().filter((item) => this.members.has(item.member.raftId))
    // Learners do not count. With two voters, neither may be lost. A third voter only helps members that know of its
    // promotion.
    const voters = Math.min(...alive.map(({ driver }) => driver.core.voters.length))
    if (!whole || this.#corruptMember !== 0 || voters < 3) return undefined
    const node = this.pick(alive)
    if (node === undefined) return undefined
    this.#cluster.crash(node.member.raftId, false)
    const name = this.pick(node.disk.names().filter((file) => !file.endsWith('.tmp')))
    if (name === undefined) return undefined
    node.disk.flip(name, this.#random.below(node.disk.bytes(name).length))
    this.#corruptMember = node.member.raftId
    await this.restart(node.member.raftId)
    return 'corrupted'
  }

  isWhole(raftId: number): boolean {
    const node = this.#cluster.nodes.get(raftId)
    const isWhole = node?.alive === true && !node.driver.status().catchingUp
    if (isWhole && this.#corruptMember === raftId) this.#corruptMember = 0
    return isWhole
  }

  pick<T>(items: readonly T[]): T | undefined {
    return items[this.#random.below(Math.max(1, items.length))]
  }
}
