/** Converts the core's state to the types of contract.ts. */
import type { Member, MemberStatus, RaftStatus } from '../contract.ts'
import { findMember, type RaftCore } from '../core/index.ts'

export function memberFrom({ raftId, nodeId, address, raftPort }: Member): Member {
  return { raftId, nodeId, address, raftPort }
}

export function leaderOf(core: RaftCore, peers: readonly Member[]): Member | undefined {
  if (core.leader === 0) return undefined
  const member = findMember(core.configuration, core.leader)
  // A node that has just joined has no configuration yet, only the peers that it was given.
  return member === undefined ? peers.find((peer) => peer.raftId === core.leader) : memberFrom(member)
}

export function isLeaderReady(core: RaftCore): boolean {
  return core.role === 'leader' && core.log.termAt(core.log.applied) === core.term
}

export function toStatus(
  core: RaftCore,
  facts: { readonly peers: readonly Member[]; readonly removed: boolean; isReachable(raftId: number): boolean },
): RaftStatus {
  const members = core.configuration.map((member): MemberStatus => ({
    ...memberFrom(member),
    voter: !member.learner,
    leader: member.raftId === core.leader,
    reachable: member.raftId === core.id || facts.isReachable(member.raftId),
    matchIndex: core.progress.get(member.raftId)?.match ?? 0,
  }))
  return {
    raftId: core.id,
    role: core.role,
    leaderReady: isLeaderReady(core),
    term: core.term,
    leader: leaderOf(core, facts.peers),
    members,
    commitIndex: core.log.committed,
    appliedIndex: core.log.applied,
    lastIndex: core.log.lastIndex,
    snapshotIndex: core.snapshot.index,
    diskFull: core.diskFull,
    catchingUp: core.catchUp.needed,
    removed: facts.removed,
  }
}

/**
 * Detects changes that must be reported to the listeners. It runs after each round, so it allocates no objects unless
 * something changed.
 */
export class Watcher {
  #core: Pick<RaftCore, 'role' | 'term' | 'leader' | 'configuration' | 'diskFull'> | undefined
  #leaderReady = false
  #catchingUp = false
  #removed = false
  readonly #reachable: boolean[] = []

  /** Returns true if anything differs from the last call. */
  sawChange(core: RaftCore, removed: boolean, isReachable: (raftId: number) => boolean): boolean {
    const { role, term, leader, configuration, diskFull } = core
    const seen = this.#core
    const leaderReady = isLeaderReady(core)
    const catchingUp = core.catchUp.needed
    let changed =
      seen?.role !== role ||
      seen.term !== term ||
      seen.leader !== leader ||
      seen.configuration !== configuration ||
      seen.diskFull !== diskFull ||
      leaderReady !== this.#leaderReady ||
      catchingUp !== this.#catchingUp ||
      removed !== this.#removed
    for (const [at, member] of configuration.entries()) {
      const reachable = member.raftId === core.id || isReachable(member.raftId)
      if (this.#reachable[at] === reachable) continue
      this.#reachable[at] = reachable
      changed = true
    }
    if (!changed) return false
    this.#core = { role, term, leader, configuration, diskFull }
    this.#leaderReady = leaderReady
    this.#catchingUp = catchingUp
    this.#removed = removed
    return true
  }
}
