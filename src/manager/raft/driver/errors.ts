/** The errors documented in contract.ts. The texts are Docker's where Docker has such an error. */
import {
  conflict,
  failedPrecondition,
  invalidArgument,
  notFound,
  resourceExhausted,
  unavailable,
  type EssaimError,
} from '../../../shared/base/errors.ts'
import type { Member } from '../contract.ts'
import { implausible, type Message, type RaftCore } from '../core/index.ts'

export function notLeader(leader: Member | undefined): EssaimError {
  const facts = { leaderRaftId: leader?.raftId ?? 0, leaderAddress: leader?.address ?? '' }
  if (leader !== undefined)
    return unavailable('not-leader', `this manager is not the leader; the leader is ${leader.address}`, { facts })
  return unavailable(
    'not-leader',
    "The swarm does not have a leader. It's possible that too few managers are online. Make sure more than half of the managers are online.",
    { facts },
  )
}

export const lostLeadership = (): EssaimError =>
  unavailable(
    'lost-leadership',
    'this manager lost the leadership before the change was confirmed: it may or may not take effect',
  )

export const proposalDropped = (why: string): EssaimError =>
  unavailable('proposal-dropped', `the change was not made: ${why}`)

export const overloaded = (): EssaimError =>
  resourceExhausted('proposal-dropped', 'the change was not made: too many changes are waiting', { retryable: true })

export const tooLarge = (bytes: number, limit: number): EssaimError =>
  invalidArgument('proposal-too-large', `a change of ${bytes} bytes is larger than ${limit}`, {
    facts: { bytes, limit },
  })

export const noQuorum = (what: string): EssaimError =>
  unavailable('no-quorum', `${what}: no majority of the managers responded in time`, {
    hint: 'Make sure more than half of the managers are online.',
  })

export const stopped = (): EssaimError => unavailable('raft-stopped', 'this manager is stopping')

export const diskFull = (): EssaimError =>
  resourceExhausted('disk-full', 'the disk of this manager is full: it cannot make changes', {
    hint: 'Free some space on the file system of the data root; the manager then resumes automatically.',
  })

export const changePending = (): EssaimError =>
  conflict('membership-change-pending', 'another change of the managers is still in progress', { retryable: true })

export const memberExists = (nodeId: string): EssaimError =>
  conflict('member-exists', `node ${nodeId} is a manager already`)

export const memberUnknown = (raftId: number): EssaimError =>
  notFound('member-unknown', `no manager has the raft id ${raftId}`)

export const learnerBehind = (raftId: number): EssaimError =>
  failedPrecondition('learner-behind', `the new manager (raft id ${raftId}) has not caught up`, { retryable: true })

export const lastMember = (): EssaimError =>
  failedPrecondition('last-member', 'attempting to remove the last manager: the swarm would lose its state')

/**
 * Rejects a message that no correct member would send now.
 *
 * @throws invalid-argument `raft-message-refused`
 */
export function refuseImplausible(core: RaftCore, incoming: Message): void {
  const why = implausible(core, incoming)
  if (why !== undefined) throw invalidArgument('raft-message-refused', why)
}
