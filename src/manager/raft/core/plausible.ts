/**
 * Rejects messages that no correct member sends. The core would treat them as its own bug and throw, or accept them and
 * corrupt its state. The driver then closes the sender's connection.
 *
 * This does not protect against a malicious manager: Raft trusts its members (paper, section 1: non-Byzantine
 * conditions). A manager with a valid certificate can depose leaders, become leader itself and replace uncommitted
 * entries. But it must not crash another manager, nor make it lose or miscount stored entries.
 */
import { unlessMalformed } from '../../../shared/base/errors.ts'
import { decodeChange } from './configuration.ts'
import type { Entry, Message, SnapshotMeta } from './types.ts'
import type { RaftCore } from './core.ts'

/**
 * Largest accepted step in the term. An election adds 1, and pre-vote prevents isolated members from adding any. So a
 * step of a million means another cluster's term or a corrupt message. A member that has no term yet accepts any.
 * Numbers near the largest safe integer would leave no room for further elections.
 */
const MAX_TERM_STEP = 1_000_000
const MAX_NUMBER = 2 ** 52

const NEEDS_TERM: ReadonlySet<string> = new Set(['append', 'heartbeat', 'snapshot', 'vote', 'pre-vote', 'timeout-now'])

const LEADERS_ONLY: ReadonlySet<string> = new Set(['append', 'heartbeat', 'snapshot', 'timeout-now'])

/**
 * These messages may name a higher term even if this member is the only voter. A removed member that does not know of
 * its removal keeps sending pre-votes, but never begins the term that it asks for.
 */
const PRE_VOTES: ReadonlySet<string> = new Set(['pre-vote', 'pre-vote-response'])

/**
 * Returns why a message is impossible, or undefined if it is acceptable. The caller has already checked that
 * `incoming.from` is the sender's id.
 */
export function implausible(core: RaftCore, incoming: Message): string | undefined {
  const { term } = incoming
  if (incoming.from === core.id) return "the sender uses this member's own id"
  if (incoming.to !== core.id) return `the message is addressed to member ${incoming.to}`
  if (
    [term, incoming.logTerm, incoming.index, incoming.commit, incoming.rejectHint, incoming.context].some(
      (number) => number > MAX_NUMBER,
    )
  )
    return 'a number in the message is too large'
  if (term === 0 && NEEDS_TERM.has(incoming.type)) return 'the message has no term'
  if (core.term > 0 && term > core.term + MAX_TERM_STEP) return `its term ${term} is far ahead of ${core.term}`
  // Messages of an old term get a response or are dropped, whatever they contain.
  if (term < core.term) return undefined
  if (isAlone(core)) {
    const mayStand = mayHaveMadeVoters(core)
    // A leader that has just removed itself may still have messages on their way.
    const mayLead = core.leader === incoming.from || (mayStand && core.vote === incoming.from)
    if (LEADERS_ONLY.has(incoming.type) && !(mayLead && term === core.term))
      return 'the sender claims to be the leader, but cannot have been elected'
    if (term > core.term && !mayStand && !PRE_VOTES.has(incoming.type))
      return `only this member can start a term, and its last term is ${core.term}`
  }
  return (
    implausibleEntries(incoming) ??
    implausibleSnapshot(incoming) ??
    (term === core.term ? implausibleNow(core, incoming) : undefined)
  )
}

/**
 * Returns true if this member is the only voter. Another member can lead only with the votes of a majority. It can
 * become a voter only by an entry that this member committed.
 */
function isAlone(core: RaftCore): boolean {
  return core.voters.length === 1 && core.isVoter() && core.log.applied === core.log.committed
}

/**
 * Returns true if this member may have committed an entry that adds voters. After a restart the commit index may be
 * older than the log.
 */
function mayHaveMadeVoters({ log }: RaftCore): boolean {
  return log.slice(log.committed + 1, log.lastIndex, Infinity).some(({ type }) => type === 'membership')
}

function implausibleEntries({ type, term, index, logTerm, entries }: Message): string | undefined {
  if (entries.length === 0) return undefined
  if (type !== 'append') return `a message of type ${type} must not contain entries`
  let before: Pick<Entry, 'index' | 'term'> = { index, term: logTerm }
  for (const entry of entries) {
    if (entry.index !== before.index + 1) return `entry ${entry.index} follows ${before.index}`
    if (entry.term < before.term || entry.term > term || entry.term === 0)
      return `entry ${entry.index} of term ${entry.term} follows one of term ${before.term}, in a message of term ${term}`
    if (entry.type === 'membership' && !isReadable(entry))
      return `entry ${entry.index} is a membership change that this version cannot read`
    before = entry
  }
  return undefined
}

/**
 * Returns false for a membership change that this version cannot read. Once committed, it could neither be applied nor
 * skipped, and the process would exit at every start. So it is refused, and this member falls behind.
 */
function isReadable({ data }: Entry): boolean {
  return unlessMalformed(() => decodeChange(data)) !== undefined
}

function implausibleSnapshot({ type, term, snapshot }: Message): string | undefined {
  if (type !== 'snapshot')
    return snapshot === undefined ? undefined : `a message of type ${type} must not contain a snapshot`
  if (snapshot === undefined) return 'the snapshot has no metadata'
  if (snapshot.index === 0 || snapshot.index > MAX_NUMBER || snapshot.term === 0 || snapshot.term > term)
    return `a snapshot of index ${snapshot.index} and term ${snapshot.term} in a message of term ${term}`
  return isConfiguration(snapshot.members) ? undefined : 'the snapshot has an invalid list of members'
}

/** Returns true if the ids are in ascending order without duplicates and at least one member votes. */
function isConfiguration(members: SnapshotMeta['members']): boolean {
  let last = 0
  for (const { raftId } of members) {
    if (raftId <= last || raftId > MAX_NUMBER) return false
    last = raftId
  }
  return members.some(({ learner }) => !learner)
}

/** Checks a message of this member's current term. */
function implausibleNow(core: RaftCore, incoming: Message): string | undefined {
  const { type, from } = incoming
  switch (type) {
    case 'append':
    case 'heartbeat':
    case 'snapshot':
      return core.leader === 0 || core.leader === from
        ? undefined
        : `there are two leaders in term ${core.term}: ${core.leader} and ${from}`
    case 'timeout-now':
    case 'read-index-response':
      // Index 0 reports a failed read. Any member that received the request may send it.
      if (type === 'read-index-response' && incoming.index === 0) return undefined
      return core.leader === 0 || core.leader === from
        ? undefined
        : `the sender claims to be the leader, but the leader is ${core.leader}`
    case 'append-response':
      if (core.role !== 'leader' || incoming.reject || incoming.index <= core.log.lastIndex) return undefined
      return `it acknowledges entry ${incoming.index}, which is beyond the end of the log at ${core.log.lastIndex}`
    case 'heartbeat-response':
      return core.role === 'leader' && incoming.context > core.reads.lastRound
        ? `the message responds to read round ${incoming.context}, which was never started`
        : undefined
    case 'vote':
    case 'vote-response':
    case 'pre-vote':
    case 'pre-vote-response':
    case 'read-index':
    case 'transfer-leader':
      return undefined
  }
}
