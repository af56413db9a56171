/** Elections, with pre-vote (thesis 9.6). */
import { becomeLeader } from './leader.ts'
import { decodeChange } from './configuration.ts'
import { voteResult } from './quorum.ts'
import { becomeFollower, type CoreState, resetElectionTimer } from './state.ts'
import { message, type Message } from './types.ts'

export function tickElection(core: CoreState): void {
  core.electionElapsed += 1
  if (core.suspicionTicks > 0) {
    core.suspicionTicks -= 1
    if (core.suspicionTicks === 0 && core.role === 'follower') {
      campaign(core, 'pre-vote')
      return
    }
  }
  if (core.electionElapsed >= core.electionTimeout) {
    core.electionElapsed = 0
    // Forget the leader even if this member cannot start an election.
    if (core.role === 'follower') core.leader = 0
    campaign(core, 'pre-vote')
  }
}

/** Returns false while a committed membership change is not applied: this member would count the wrong majority. */
function mayCampaign(core: CoreState): boolean {
  if (core.role === 'leader' || !core.isVoter() || core.diskFull) return false
  const { applied, committed } = core.log
  if (committed === applied) return true
  return !core.log
    .slice(applied + 1, committed, Infinity)
    .some((entry) => entry.type === 'membership' && decodeChange(entry.data))
}

type CampaignKind = 'pre-vote' | 'election' | 'transfer'

export function campaign(core: CoreState, kind: CampaignKind): void {
  if (!mayCampaign(core)) return
  if (core.voters.length === 1) core.catchUp.endWithoutLeader()
  core.leader = 0
  core.votes.clear()
  resetElectionTimer(core)
  const isPre = kind === 'pre-vote'
  if (isPre) {
    core.role = 'pre-candidate'
  } else {
    core.role = 'candidate'
    core.term += 1
    core.vote = core.id
  }
  const term = isPre ? core.term + 1 : core.term
  const type = isPre ? 'pre-vote' : 'vote'
  for (const voter of core.voters) {
    if (voter === core.id) continue
    const { lastIndex, lastTerm } = core.log
    core.send(message(type, voter, { term, index: lastIndex, logTerm: lastTerm, context: kind === 'transfer' ? 1 : 0 }))
  }
  // Its own vote counts only once it is on disk, like any other vote.
  core.send(message(`${type}-response`, core.id, { term, context: core.catchUp.needed ? 1 : 0 }))
}

/** Responds to a request for a vote or a pre-vote (paper 5.2, 5.4.1; thesis 9.6). */
export function onVoteRequest(core: CoreState, request: Message): void {
  const isPre = request.type === 'pre-vote'
  const isFree =
    core.vote === request.from || (core.vote === 0 && core.leader === 0) || (isPre && request.term > core.term)
  const grants = isFree && core.log.isUpToDate(request.index, request.logTerm)
  const term = isPre && grants ? request.term : core.term
  const context = core.catchUp.needed ? 1 : 0
  core.send(message(isPre ? 'pre-vote-response' : 'vote-response', request.from, { term, reject: !grants, context }))
  if (!grants) return
  // The other member is starting an election, so this member delays its own.
  if (core.suspicionTicks > 0) core.suspicionTicks = Math.min(core.options.electionTicks, core.suspicionTicks + 2)
  if (isPre) return
  core.vote = request.from
  resetElectionTimer(core)
}

export function onVoteResponse(core: CoreState, response: Message): void {
  const isPre = core.role === 'pre-candidate'
  if ((response.type === 'pre-vote-response') !== isPre) return
  // A granted pre-vote carries the term that was asked for. Another term means an earlier round.
  if (isPre && !response.reject && response.term !== core.term + 1) return
  if (!core.votes.has(response.from)) {
    core.votes.set(response.from, response.reject ? 'rejected' : response.context === 1 ? 'weak' : 'granted')
  }
  const result = voteResult(core.voters, core.votes)
  if (result === 'won' && isPre) campaign(core, 'election')
  else if (result === 'won') becomeLeader(core)
  else if (result === 'lost') becomeFollower(core, core.term, 0)
}
