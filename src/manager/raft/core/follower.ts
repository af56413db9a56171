/**
 * Followers store what the leader sends, respond to it, and forward read requests to it. Candidates follow a leader
 * that they hear.
 */
import { campaign, onVoteResponse } from './election.ts'
import { becomeFollower, type CoreState } from './state.ts'
import { message, type Message } from './types.ts'

export function stepFollower(core: CoreState, incoming: Message): void {
  switch (incoming.type) {
    case 'append':
      heardLeader(core, incoming.from)
      onAppend(core, incoming)
      break
    case 'heartbeat':
      heardLeader(core, incoming.from)
      onHeartbeat(core, incoming)
      break
    case 'snapshot':
      heardLeader(core, incoming.from)
      onSnapshot(core, incoming)
      break
    case 'read-index':
      // Only this member's own requests are forwarded. A forwarded request that finds no leader here fails, so that it
      // cannot circulate for ever.
      if (core.leader !== 0 && incoming.from === core.id)
        core.send(message('read-index', core.leader, { context: incoming.context }))
      else core.respondToRead(incoming.from, incoming.context, 0)
      break
    case 'read-index-response':
      core.respondToRead(core.id, incoming.context, incoming.index)
      break
    case 'timeout-now':
      campaign(core, 'transfer')
      break
    case 'transfer-leader':
    case 'append-response':
    case 'heartbeat-response':
    case 'pre-vote':
    case 'pre-vote-response':
    case 'vote':
    case 'vote-response':
      break
  }
}

function heardLeader(core: CoreState, leader: number): void {
  core.leader = leader
  core.suspicionTicks = -1
  core.electionElapsed = 0
}

/** Asks the leader to reset its record of this member's log (catch-up.ts). Returns true if that was necessary. */
function maybeRequestReset(core: CoreState, incoming: Message): boolean {
  if (!core.catchUp.needed) return false
  if (incoming.type === 'append' && incoming.context > 0) core.catchUp.setTarget(incoming.term, incoming.context)
  if (core.catchUp.hasTarget(incoming.term)) return false
  const { lastIndex, lastTerm } = core.log
  core.send(
    message('append-response', incoming.from, { reject: true, rejectHint: lastIndex, logTerm: lastTerm, context: 1 }),
  )
  return true
}

function onAppend(core: CoreState, incoming: Message): void {
  if (core.diskFull || maybeRequestReset(core, incoming)) return
  const { log } = core
  if (incoming.index < log.committed) {
    core.send(message('append-response', incoming.from, { index: log.committed }))
    return
  }
  const agreed = log.maybeAppend(incoming.index, incoming.logTerm, incoming.entries)
  if (agreed !== undefined) {
    log.commitTo(Math.min(incoming.commit, agreed))
    core.catchUp.noteAgreed(incoming.term, agreed)
    core.send(message('append-response', incoming.from, { index: agreed }))
    return
  }
  const hint = log.findConflict(incoming.index, incoming.logTerm)
  core.send(
    message('append-response', incoming.from, {
      index: incoming.index,
      reject: true,
      rejectHint: hint.index,
      logTerm: hint.term,
    }),
  )
}

function onHeartbeat(core: CoreState, incoming: Message): void {
  const { log } = core
  const { commit, logTerm } = incoming
  // This member has acknowledged the entry at `commit`. If it lacks that entry, its disk has returned to an older
  // state.
  const isHeld = commit <= log.committed || (logTerm === 0 ? commit <= log.lastIndex : log.matches(commit, logTerm))
  if (isHeld) log.commitTo(commit)
  else core.catchUp.begin()
  maybeRequestReset(core, incoming)
  core.send(message('heartbeat-response', incoming.from, { context: incoming.context }))
}

/** Handles a received snapshot. The driver calls this only when the snapshot's bytes are on disk (paper, figure 13). */
function onSnapshot(core: CoreState, incoming: Message): void {
  const { snapshot } = incoming
  if (snapshot === undefined || core.diskFull) return
  const { log } = core
  if (snapshot.index <= log.committed) {
    core.send(message('append-response', incoming.from, { index: log.committed }))
  } else if (log.matches(snapshot.index, snapshot.term)) {
    // The log already contains these entries. Only the commit index is new.
    log.commitTo(snapshot.index)
    core.send(message('append-response', incoming.from, { index: log.committed }))
  } else {
    core.restoreSnapshot(snapshot)
    core.catchUp.noteAgreed(incoming.term, snapshot.index)
    core.send(message('append-response', incoming.from, { index: log.lastIndex }))
  }
}

export function stepCandidate(core: CoreState, incoming: Message): void {
  switch (incoming.type) {
    case 'append':
      becomeFollower(core, incoming.term, incoming.from)
      onAppend(core, incoming)
      break
    case 'heartbeat':
      becomeFollower(core, incoming.term, incoming.from)
      onHeartbeat(core, incoming)
      break
    case 'snapshot':
      becomeFollower(core, incoming.term, incoming.from)
      onSnapshot(core, incoming)
      break
    case 'pre-vote-response':
    case 'vote-response':
      onVoteResponse(core, incoming)
      break
    case 'read-index':
      core.respondToRead(incoming.from, incoming.context, 0)
      break
    case 'timeout-now':
      campaign(core, 'transfer')
      break
    case 'append-response':
    case 'heartbeat-response':
    case 'read-index-response':
    case 'transfer-leader':
    case 'pre-vote':
    case 'vote':
      break
  }
}
