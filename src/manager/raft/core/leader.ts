/** Leaders replicate and commit entries, confirm reads, and step down without a majority. */
import { findMember } from './configuration.ts'
import { Progress } from './progress.ts'
import { committedIndex } from './quorum.ts'
import { becomeFollower, type CoreState } from './state.ts'
import { message, type Entry, type EntryType, type Message } from './types.ts'

export function becomeLeader(core: CoreState): void {
  core.role = 'leader'
  core.leader = core.id
  core.votes.clear()
  core.electionElapsed = 0
  core.heartbeatElapsed = 0
  core.progress.clear()
  for (const member of core.configuration) {
    const progress = new Progress(core.log.lastIndex + 1)
    progress.recentlyActive = true
    core.progress.set(member.raftId, progress)
  }
  core.progress.get(core.id)?.becomeReplicate()
  core.progress.get(core.id)?.acknowledge(core.log.stable)
  // The log may contain an unapplied membership change. It must be applied before the next one is accepted.
  core.pendingChangeIndex = core.log.lastIndex
  // A leader commits earlier entries only together with an entry of its own term (paper 5.4.2).
  appendAsLeader(core, [{ type: 'normal', data: new Uint8Array(0) }])
  broadcastAppend(core)
}

export function appendAsLeader(
  core: CoreState,
  items: readonly { readonly type: EntryType; readonly data: Uint8Array }[],
): void {
  let index = core.log.lastIndex
  const entries = items.map((item): Entry => {
    index += 1
    core.uncommittedBytes += item.data.length
    return { index, term: core.term, type: item.type, data: item.data }
  })
  core.log.append(entries)
}

/**
 * Commits the entries that a majority stores, if the last one is of this term (paper 5.4.2, figure 8). Returns true if
 * the commit index advanced.
 */
export function maybeCommit(core: CoreState): boolean {
  const index = committedIndex(core.voters, (raftId) => core.progress.get(raftId)?.match ?? 0)
  if (index <= core.log.committed || core.log.termAt(index) !== core.term) return false
  const committed = core.log.slice(core.log.committed + 1, index, Infinity)
  for (const entry of committed) core.uncommittedBytes -= entry.data.length
  core.uncommittedBytes = Math.max(0, core.uncommittedBytes)
  core.log.commitTo(index)
  core.hasUnannouncedCommit = true
  // Sent immediately, while members that this change removes are still in the configuration.
  if (committed.some(({ type }) => type === 'membership')) announceCommit(core, index)
  for (const request of core.reads.takeDeferred()) openRead(core, request.from, request.context)
  return true
}

export function tickLeader(core: CoreState): void {
  core.heartbeatElapsed += 1
  core.electionElapsed += 1
  if (core.electionElapsed >= core.options.electionTicks) {
    core.electionElapsed = 0
    core.transferee = 0
    if (!checkQuorum(core)) return
  }
  if (core.heartbeatElapsed >= core.options.heartbeatTicks) {
    core.heartbeatElapsed = 0
    broadcastHeartbeat(core)
  }
}

/**
 * Steps down if no majority responded within an election timeout (thesis 6.2). Returns true if this member stays
 * leader.
 */
function checkQuorum(core: CoreState): boolean {
  const isActive = core.isQuorum((raftId) => core.progress.get(raftId)?.recentlyActive === true)
  for (const progress of core.progress.values()) progress.recentlyActive = false
  if (!isActive) becomeFollower(core, core.term, 0)
  return isActive
}

function broadcastHeartbeat(core: CoreState): void {
  for (const [raftId, progress] of core.progress) {
    if (raftId === core.id) continue
    progress.missedHeartbeats += 1
    const commit = Math.min(progress.match, core.log.committed)
    const logTerm = core.log.termAt(commit) ?? 0
    core.send(message('heartbeat', raftId, { commit, logTerm, context: core.reads.lastRound }))
  }
}

export function broadcastAppend(core: CoreState): void {
  for (const raftId of core.progress.keys()) if (raftId !== core.id) sendAppend(core, raftId, true)
}

/** Sends the commit index to the followers that have not received `index` or a later one with an append. */
export function announceCommit(core: CoreState, index: number): void {
  for (const [raftId, progress] of core.progress) {
    if (raftId !== core.id && progress.commitSent < index) sendAppend(core, raftId, true)
  }
}

/**
 * Sends the entries that the follower is missing. Without new entries it sends an empty append only if `sendIfEmpty`,
 * to carry the commit index. Returns true if something was sent.
 */
export function sendAppend(core: CoreState, raftId: number, sendIfEmpty: boolean, catchUpTarget = 0): boolean {
  const progress = core.progress.get(raftId)
  if (progress === undefined || raftId === core.id || progress.isPaused(core.options.maxInflight)) return false
  const previous = progress.next - 1
  const previousTerm = core.log.termAt(previous)
  if (previousTerm === undefined) return sendSnapshot(core, raftId, progress)
  const entries = core.log.slice(progress.next, core.log.lastIndex, core.options.maxMessageBytes)
  if (entries.length === 0 && !sendIfEmpty) return false
  const { committed } = core.log
  core.send(
    message('append', raftId, {
      index: previous,
      logTerm: previousTerm,
      entries,
      commit: committed,
      context: catchUpTarget,
    }),
  )
  progress.sent(entries.length, previous + entries.length)
  progress.commitSent = committed
  return true
}

function sendSnapshot(core: CoreState, raftId: number, progress: Progress): boolean {
  // A snapshot to an unreachable member would be lost. It is sent after the member's next response.
  if (!progress.recentlyActive) return false
  progress.becomeSnapshot(core.snapshot.index)
  core.send(message('snapshot', raftId, { snapshot: core.snapshot }))
  return true
}

/** @throws Error if the term has a second leader */
export function stepLeader(core: CoreState, incoming: Message): void {
  const progress = core.progress.get(incoming.from)
  if (progress !== undefined) progress.missedHeartbeats = 0
  switch (incoming.type) {
    case 'append-response':
      if (progress !== undefined) onAppendResponse(core, progress, incoming)
      break
    case 'heartbeat-response':
      if (progress !== undefined) onHeartbeatResponse(core, progress, incoming)
      break
    case 'read-index':
      onReadIndex(core, incoming)
      break
    case 'transfer-leader':
      onTransfer(core, incoming.from)
      break
    case 'append':
    case 'heartbeat':
    case 'snapshot':
      if (incoming.from !== core.id)
        throw new Error(`two leaders in term ${core.term}: ${core.id} and ${incoming.from}`)
      break
    case 'pre-vote':
    case 'pre-vote-response':
    case 'vote':
    case 'vote-response':
    case 'read-index-response':
    case 'timeout-now':
      break
  }
}

function onAppendResponse(core: CoreState, progress: Progress, response: Message): void {
  progress.recentlyActive = true
  if (response.reject) {
    onRefusal(core, progress, response)
    return
  }
  const wasPaused = progress.isPaused(core.options.maxInflight)
  const isNew = progress.acknowledge(response.index)
  if (!isNew && !(progress.state === 'probe' && progress.match === response.index)) return
  if (progress.state === 'probe') progress.becomeReplicate()
  else if (progress.state === 'snapshot' && progress.match >= core.log.offset) {
    progress.becomeProbe()
    progress.becomeReplicate()
  }
  maybeCommit(core)
  // While the window was full, the follower did not receive the commit index either.
  if (wasPaused) core.hasUnannouncedCommit = true
  while (sendAppend(core, response.from, false));
  maybeHandOver(core)
}

function onRefusal(core: CoreState, progress: Progress, response: Message): void {
  if (response.context === 1) {
    // The follower lost the end of its log: see catch-up.ts.
    progress.match = 0
    progress.becomeProbe()
    progress.next = Math.min(response.rejectHint, core.log.lastIndex) + 1
    sendAppend(core, response.from, true, core.log.lastIndex)
    return
  }
  const hint = core.log.findConflict(response.rejectHint, response.logTerm)
  if (!progress.refuse(response.index, hint.index)) return
  if (progress.state === 'replicate') progress.becomeProbe()
  sendAppend(core, response.from, true)
}

function onHeartbeatResponse(core: CoreState, progress: Progress, response: Message): void {
  progress.recentlyActive = true
  progress.probeSent = false
  // If the responses to a full window were lost, nothing would ever be sent again.
  if (progress.state === 'replicate' && progress.inflight.length >= core.options.maxInflight) progress.inflight.shift()
  if (progress.match < core.log.lastIndex || progress.state === 'probe') sendAppend(core, response.from, true)
  const confirmed = core.reads.recordResponse(response.from, response.context, (hasResponded) =>
    core.isQuorum(hasResponded),
  )
  for (const round of confirmed) core.respondToRead(round.from, round.context, round.index)
}

function onReadIndex(core: CoreState, request: Message): void {
  if (core.reads.isFull) core.respondToRead(request.from, request.context, 0)
  else if (!core.hasCommittedInTerm()) core.reads.defer({ from: request.from, context: request.context })
  else openRead(core, request.from, request.context)
}

function openRead(core: CoreState, from: number, context: number): void {
  core.reads.open({ from, context }, core.log.committed)
  const confirmed = core.reads.confirmed((hasResponded) => core.isQuorum(hasResponded))
  for (const round of confirmed) core.respondToRead(round.from, round.context, round.index)
  if (core.voters.length > 1 || !core.isVoter()) broadcastHeartbeat(core)
}

/**
 * Starts a leadership transfer: brings the target up to date, then tells it to start an election immediately (thesis
 * 3.10).
 */
function onTransfer(core: CoreState, to: number): void {
  const target = findMember(core.configuration, to)
  if (to === core.id || target === undefined || target.learner || core.transferee === to) return
  core.transferee = to
  core.hasHandedOver = false
  core.electionElapsed = 0
  sendAppend(core, to, false)
  maybeHandOver(core)
}

/**
 * Completes a leadership transfer once the target has all entries and all are committed. So no caller gets an unknown
 * outcome for its proposal.
 */
export function maybeHandOver(core: CoreState): void {
  const { transferee, log } = core
  if (
    transferee === 0 ||
    core.hasHandedOver ||
    log.committed < log.lastIndex ||
    core.progress.get(transferee)?.match !== log.lastIndex
  )
    return
  core.hasHandedOver = true
  core.send(message('timeout-now', transferee))
}
