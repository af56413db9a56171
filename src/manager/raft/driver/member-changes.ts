/** Executes membership changes on the leader. */
import { hasCode } from '../../../shared/base/errors.ts'
import type { Member } from '../contract.ts'
import {
  findMember,
  votersOf,
  type ConfigurationChange,
  type Proposed,
  type ProposalRefusal,
  type RaftCore,
} from '../core/index.ts'
import {
  changePending,
  diskFull,
  lastMember,
  learnerBehind,
  memberExists,
  memberUnknown,
  noQuorum,
  notLeader,
} from './errors.ts'
import { CATCH_UP_TIMEOUT_MS, CAUGHT_UP_ENTRIES, MEMBERSHIP_TIMEOUT_MS } from './options.ts'
import { memberFrom } from './status.ts'
import type { Waits } from './waits.ts'

export interface MemberChangesHost {
  readonly core: RaftCore
  readonly waits: Waits
  readonly electionMs: number
  leader(): Member | undefined
  schedule(): void
  /** Resolves when the entry proposed at `at` is applied here. */
  whenApplied(at: Proposed, signal: AbortSignal | undefined): Promise<void>
}

/** Errors after which a change of an address is tried again. */
const TEMPORARY_ERRORS = [
  'not-leader',
  'lost-leadership',
  'no-quorum',
  'membership-change-pending',
  'proposal-dropped',
  'raft-stopped',
  'disk-full',
]

export class MemberChanges {
  readonly #host: MemberChangesHost

  constructor(host: MemberChangesHost) {
    this.#host = host
  }

  /**
   * @throws unavailable `not-leader`
   * @throws conflict `member-exists`, `membership-change-pending`
   * @throws resource-exhausted `disk-full`
   */
  async addLearner(member: Member, signal?: AbortSignal): Promise<void> {
    this.#assertLeader()
    const { configuration } = this.#host.core
    const present = findMember(configuration, member.raftId)
    if (present !== undefined) {
      if (present.nodeId !== member.nodeId) throw memberExists(present.nodeId)
      return this.updateMember(member, signal)
    }
    if (configuration.some((other) => other.nodeId === member.nodeId)) throw memberExists(member.nodeId)
    return this.#change({ kind: 'add-learner', member: memberFrom(member) }, signal)
  }

  /** @throws as `updateMember`; failed-precondition `learner-behind` if the learner does not catch up in time */
  async promote(raftId: number, signal?: AbortSignal): Promise<void> {
    this.#assertLeader()
    const { core, waits } = this.#host
    const member = this.#member(raftId)
    if (!member.learner) return
    const isCaughtUp = (): boolean => {
      const match = core.progress.get(raftId)?.match ?? 0
      return core.role !== 'leader' || (match > 0 && match + CAUGHT_UP_ENTRIES >= core.log.lastIndex)
    }
    if (!(await waits.until(isCaughtUp, CATCH_UP_TIMEOUT_MS, signal))) throw learnerBehind(raftId)
    await this.#change({ kind: 'promote', raftId }, signal)
    await this.#makeKnown(signal)
  }

  /**
   * @throws unavailable `not-leader`
   * @throws conflict `membership-change-pending`
   * @throws resource-exhausted `disk-full`
   * @throws an error for the last voter
   */
  async removeMember(raftId: number, signal?: AbortSignal): Promise<void> {
    this.#assertLeader()
    const { core } = this.#host
    const member = findMember(core.configuration, raftId)
    if (member === undefined) return
    const voters = votersOf(core.configuration)
    if (!member.learner && voters.length === 1) throw lastMember()
    if (raftId === core.id) {
      await this.transferLeadership(undefined, signal)
      throw notLeader(this.#host.leader())
    }
    await this.#change({ kind: 'remove', raftId }, signal)
    if (!member.learner) await this.#makeKnown(signal)
  }

  /**
   * @throws unavailable `not-leader`
   * @throws not-found `member-unknown`
   * @throws conflict `membership-change-pending`
   * @throws resource-exhausted `disk-full`
   */
  async updateMember(member: Member, signal?: AbortSignal): Promise<void> {
    this.#assertLeader()
    const present = this.#member(member.raftId)
    if (present.address === member.address && present.raftPort === member.raftPort) return
    return this.#change({ kind: 'update', member: { ...memberFrom(member), nodeId: present.nodeId } }, signal)
  }

  /**
   * @throws unavailable `not-leader`
   * @throws not-found `member-unknown` unless the target is a voter
   * @throws an error if the transfer times out
   */
  async transferLeadership(to: number | undefined, signal?: AbortSignal): Promise<void> {
    this.#assertLeader()
    const { core, waits, electionMs } = this.#host
    const target = to ?? core.bestSuccessor()
    if (target === undefined || target === core.id) return
    const member = findMember(core.configuration, target)
    if (member === undefined || member.learner) throw memberUnknown(target)
    core.transferLeadership(target)
    this.#host.schedule()
    const isOver = (): boolean => core.role !== 'leader' && core.leader !== 0 && core.leader !== core.id
    if (!(await waits.until(isOver, 2 * electionMs, signal))) throw noQuorum('the leadership was not handed over')
  }

  async #change(change: ConfigurationChange, signal: AbortSignal | undefined): Promise<void> {
    const { core, waits } = this.#host
    let proposed: Proposed | ProposalRefusal = 'change-pending'
    const wasProposed = (): boolean => {
      proposed = core.proposeChange(change)
      return proposed !== 'change-pending' && proposed !== 'too-much-uncommitted' && proposed !== 'transferring'
    }
    const settled = await waits.until(wasProposed, MEMBERSHIP_TIMEOUT_MS, signal)
    this.#host.schedule()
    const outcome = proposed as Proposed | ProposalRefusal
    if (!settled) throw changePending()
    if (outcome === 'disk-full') throw diskFull()
    if (typeof outcome === 'string') throw notLeader(this.#host.leader())
    await this.#host.whenApplied(outcome, signal)
  }

  /**
   * Waits until the voters know that a change of the voters is committed. At first only the leader knows it. If the
   * leader were lost then, the others would still need a majority of the old voters, which may include the leader.
   * Voters that do not respond are not waited for.
   */
  async #makeKnown(signal: AbortSignal | undefined): Promise<void> {
    const { core, waits } = this.#host
    if (core.role !== 'leader') return
    const announced = core.announce()
    this.#host.schedule()
    await this.#host.whenApplied(announced, signal)
    await waits.until(
      () => core.role !== 'leader' || core.isHeldByVoters(announced.index),
      MEMBERSHIP_TIMEOUT_MS,
      signal,
    )
  }

  /** Replicates the new address of a member. If that is not possible now, the next tick tries again. */
  async followAddress(member: Member): Promise<void> {
    try {
      if (findMember(this.#host.core.configuration, member.raftId) !== undefined) await this.updateMember(member)
    } catch (error) {
      if (!TEMPORARY_ERRORS.some((code) => hasCode(error, code))) throw error
    }
  }

  #assertLeader(): void {
    if (this.#host.core.role !== 'leader') throw notLeader(this.#host.leader())
  }

  #member(raftId: number): {
    readonly nodeId: string
    readonly learner: boolean
    readonly address: string
    readonly raftPort: number
  } {
    const member = findMember(this.#host.core.configuration, raftId)
    if (member === undefined) throw memberUnknown(raftId)
    return member
  }
}
