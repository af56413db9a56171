/** Rules that only a rare order of events needs, so that a short simulation does not notice their absence. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { CatchUp } from '../../../../src/manager/raft/core/catch-up.ts'
import { applyChange, decodeChange } from '../../../../src/manager/raft/core/configuration.ts'
import {
  encodeChange,
  message,
  type Entry,
  type Message,
  type RaftCore,
} from '../../../../src/manager/raft/core/index.ts'
import { RaftLog } from '../../../../src/manager/raft/core/log.ts'
import { COMMITTED, coreOfThree, LAST, member, text } from './builders.ts'

const entry = (index: number, term: number): Entry => ({ index, term, type: 'normal', data: text('x') })

/** Completes all writes, and returns the messages that the core sends. */
function flush(core: RaftCore): readonly Message[] {
  const sent: Message[] = []
  while (core.hasReady()) {
    const { messages, write, messagesAfterWrite } = core.ready()
    if (write !== undefined) core.written(write.sequence)
    sent.push(...messages, ...messagesAfterWrite)
  }
  return sent
}

function receive(core: RaftCore, type: Message['type'], fields: Partial<Message>): readonly Message[] {
  core.step(message(type, 1, { from: 2, term: core.term, ...fields }))
  return flush(core)
}

/** Returns the leader of term 3. Its first entry is not committed yet. */
function elect(): RaftCore {
  const core = coreOfThree(1)
  core.campaign()
  flush(core)
  receive(core, 'pre-vote-response', { term: 3 })
  receive(core, 'vote-response', {})
  assert.equal(core.role, 'leader')
  return core
}

function electAndCommit(): RaftCore {
  const core = elect()
  receive(core, 'append-response', { index: LAST + 1 })
  core.takeCommitted(Infinity)
  return core
}

test('a member votes once in a term, repeats its vote, and a pre-vote binds it to nothing', () => {
  const core = coreOfThree(1)
  const asks = (type: 'vote' | 'pre-vote', from: number): boolean =>
    receive(core, type, { from, term: 3, index: LAST, logTerm: 2 })[0]?.reject === false
  assert.deepEqual([asks('pre-vote', 3), core.term, core.vote], [true, 2, 0])
  assert.deepEqual([asks('vote', 2), asks('vote', 3), asks('pre-vote', 3), asks('vote', 2)], [true, false, false, true])
})

test('a vote leaves only after its write, also when it is repeated meanwhile', () => {
  const core = coreOfThree(1)
  for (const hasState of [true, false]) {
    core.step(message('vote', 1, { from: 2, term: 3, index: LAST, logTerm: 2 }))
    const { messages, write, messagesAfterWrite } = core.ready()
    assert.deepEqual([messages.length, messagesAfterWrite.length, write?.hardState?.vote === 2], [0, 1, hasState])
  }
})

test('a vote in the current term is written too', () => {
  const core = coreOfThree(1)
  core.step(message('vote', 1, { from: 2, term: 2, index: LAST, logTerm: 2 }))
  assert.equal(core.ready().write?.hardState?.vote, 2)
})

test('a candidate counts neither a pre-vote as a vote, nor a pre-vote of an earlier round', () => {
  const core = coreOfThree(1)
  core.campaign()
  flush(core)
  receive(core, 'pre-vote-response', { term: 2 })
  receive(core, 'vote-response', { term: 2 })
  assert.equal(core.role, 'pre-candidate')
  receive(core, 'pre-vote-response', { term: 3 })
  receive(core, 'pre-vote-response', { from: 3, term: 3 })
  assert.equal(core.role, 'candidate')
})

test('a member starts no election before it has applied a committed membership change', () => {
  const core = coreOfThree(1)
  const data = encodeChange({ kind: 'add-learner', member: member(4) })
  const entries = [{ ...entry(LAST + 1, 2), type: 'membership', data } as const]
  receive(core, 'append', { index: LAST, logTerm: 2, entries, commit: LAST + 1 })
  core.campaign()
  assert.equal(core.role, 'follower')
  core.takeCommitted(Infinity)
  core.campaign()
  assert.equal(core.role, 'pre-candidate')
})

test("a follower commits only the entries that it has compared with the leader's log", () => {
  const core = coreOfThree(1)
  receive(core, 'append', { term: 3, index: COMMITTED + 1, logTerm: 2, commit: LAST })
  assert.equal(core.log.committed, COMMITTED + 1)
})

test('a follower with a full disk acknowledges neither entries nor a snapshot', () => {
  const core = coreOfThree(1)
  core.setDiskFull(true)
  assert.deepEqual(receive(core, 'append', { index: LAST, logTerm: 2, entries: [entry(LAST + 1, 2)] }), [])
  assert.deepEqual(receive(core, 'snapshot', { snapshot: { ...core.snapshot, index: 20, term: 2 } }), [])
})

test('a snapshot that the log contains does not discard the entries after it', () => {
  const core = coreOfThree(1)
  for (const [index, committed] of [
    [COMMITTED - 3, COMMITTED],
    [COMMITTED + 1, COMMITTED + 1],
  ] as const) {
    const [response] = receive(core, 'snapshot', { snapshot: { ...core.snapshot, index, term: 2 } })
    assert.deepEqual([response?.index, core.log.committed, core.log.lastIndex], [committed, committed, LAST])
  }
})

test('a new leader neither commits, reads nor changes members before an entry of its term has a majority', () => {
  const core = elect()
  core.readIndex(7)
  receive(core, 'append-response', { index: LAST })
  core.step(message('heartbeat-response', 1, { from: 2, term: 3, context: core.reads.lastRound }))
  assert.deepEqual([core.log.committed, core.ready().readStates], [COMMITTED, []])
  assert.equal(core.proposeChange({ kind: 'remove', raftId: 3 }), 'change-pending')
  receive(core, 'append-response', { index: LAST + 1 })
  core.step(message('heartbeat-response', 1, { from: 2, term: 3, context: core.reads.lastRound }))
  assert.deepEqual(core.ready().readStates, [{ context: 7, index: LAST + 1 }])
})

test('a leader limits its uncommitted bytes, but accepts one large proposal', () => {
  const core = electAndCommit()
  const propose = (bytes: number) => core.propose([new Uint8Array(bytes)])
  assert.deepEqual([propose(2 << 20), propose(1)], [{ index: LAST + 2, term: 3 }, 'too-much-uncommitted'])
  flush(core)
  receive(core, 'append-response', { index: LAST + 2 })
  assert.deepEqual(
    [1, (1 << 20) - 1, 1].map((bytes) => typeof propose(bytes)),
    ['object', 'object', 'string'],
  )
})

test('a leader refuses proposals during a transfer, and gives the transfer up after an election timeout', () => {
  const core = electAndCommit()
  core.transferLeadership(3)
  assert.equal(core.propose([text('a')]), 'transferring')
  assert.ok(
    flush(core).every(({ type }) => type !== 'timeout-now'),
    'the target lacks an entry',
  )
  for (let tick = 0; tick < core.options.electionTicks; tick += 1) core.tick()
  assert.equal(typeof core.propose([text('a')]), 'object')
})

test('a write does not make the entries durable that have replaced its own', () => {
  const log = new RaftLog({ index: 0, term: 0 }, [entry(1, 1), entry(2, 1)], 1)
  const write = (sequence: number, ...entries: readonly Entry[]): void => {
    log.append(entries)
    assert.deepEqual(log.takeUnwritten(), entries)
    log.noteWrite(sequence)
  }
  write(1, entry(3, 1))
  write(2, entry(2, 2), entry(3, 2))
  log.commitTo(3)
  log.noteWritten(1)
  assert.deepEqual(log.nextCommitted(Infinity), [entry(1, 1)])
  log.noteWritten(2)
  assert.equal(log.stable, 3)
  assert.throws(() => log.append([entry(3, 3)]), /is committed/)
  assert.throws(() => log.commitTo(4), /entries were lost/)
})

test('a received snapshot is durable only with its own write', () => {
  const log = new RaftLog({ index: 0, term: 0 }, [entry(1, 1), entry(2, 1)], 1)
  log.noteWrite(1)
  log.restore({ index: 5, term: 2, members: [] })
  log.noteWrite(2)
  log.noteWritten(1)
  assert.equal(log.stable, 1)
  log.noteWritten(2)
  assert.equal(log.stable, 5)
})

test('a log keeps the entries that are not applied, and a slice has at least one entry', () => {
  const log = new RaftLog(
    { index: 0, term: 0 },
    [1, 2, 3].map((index) => entry(index, 1)),
    3,
  )
  assert.deepEqual(
    [0, 2, 9].map((maxBytes) => log.slice(1, 9, maxBytes).length),
    [1, 2, 3],
  )
  log.applied = 2
  log.compact(3)
  assert.equal(log.offset, 0)
  log.compact(2)
  assert.deepEqual([log.offset, log.termAt(2), log.lastIndex], [2, 1, 3])
})

test('a member that has lost entries recovers only at the target of the current leader', () => {
  const catchUp = new CatchUp(true)
  const isNeededAt = (term: number, index: number): boolean => {
    catchUp.noteAgreed(term, index)
    return catchUp.needed
  }
  assert.ok(isNeededAt(0, 9))
  catchUp.setTarget(2, 5)
  catchUp.begin()
  assert.deepEqual([isNeededAt(3, 9), isNeededAt(2, 4), isNeededAt(2, 5)], [true, true, false])
  catchUp.begin()
  assert.ok(isNeededAt(2, 9), 'the target of the last recovery does not count')
})

/** Returns a follower of member 3. */
function follow(): RaftCore {
  const core = coreOfThree(1)
  receive(core, 'heartbeat', { from: 3 })
  return core
}

test("a follower does not forward another member's read, which could circulate", () => {
  const sent = receive(follow(), 'read-index', { context: 7 })
  assert.partialDeepStrictEqual(sent, [{ type: 'read-index-response', to: 2, index: 0 }])
})

test('a follower starts an early election only if it loses its leader, and not another member', () => {
  const core = follow()
  core.unreachable(2)
  assert.equal(core.role, 'follower')
  core.unreachable(3)
  assert.equal(core.role, 'pre-candidate')
})

test('a follower whose log ends before an index that it has acknowledged does not commit it, and asks for a reset', () => {
  const core = follow()
  const sent = receive(core, 'heartbeat', { from: 3, commit: LAST + 1 })
  assert.partialDeepStrictEqual(sent, [{ type: 'append-response', reject: true, context: 1 }])
  assert.equal(core.log.committed, COMMITTED)
})

test('a leader hands over once, and only after the target has every entry', () => {
  const core = electAndCommit()
  const countOrders = (sent: readonly Message[]): number => sent.filter(({ type }) => type === 'timeout-now').length
  core.propose([text('a')])
  core.transferLeadership(3)
  assert.equal(countOrders(flush(core)), 0)
  const acknowledge = (from: number): number => countOrders(receive(core, 'append-response', { from, index: LAST + 2 }))
  assert.deepEqual([acknowledge(3), acknowledge(2)], [1, 0])
})

test('an old acknowledgement does not end a probe', () => {
  const core = electAndCommit()
  core.unreachable(2)
  receive(core, 'append-response', { index: LAST })
  assert.equal(core.progress.get(2)?.state, 'probe')
})

test('a deposed leader learns the new term from the response to its heartbeat or its append', () => {
  for (const type of ['heartbeat', 'append'] as const)
    assert.partialDeepStrictEqual(receive(coreOfThree(1), type, { term: 1 }), [
      { type: 'append-response', to: 2, term: 2 },
    ])
  assert.deepEqual(receive(coreOfThree(1), 'append-response', { term: 1 }), [])
})

test('a leader whose disk is full steps down, and stays the leader when it is told of room', () => {
  const core = electAndCommit()
  core.setDiskFull(false)
  assert.equal(core.role, 'leader')
  core.setDiskFull(true)
  assert.partialDeepStrictEqual([core.role, flush(core)], ['follower', [{ type: 'timeout-now', to: 2 }]])
})

test('a leader starts no election', () => {
  const core = electAndCommit()
  core.campaign()
  assert.equal(core.role, 'leader')
})

test('compaction keeps the entries that the snapshot does not cover', () => {
  const core = electAndCommit()
  core.compact({ index: 4, term: 2, members: [1, 2, 3].map(member) }, LAST)
  assert.equal(core.log.offset, 4)
})

test("an update changes only its member's address, and a change of an unknown format is refused", () => {
  const moved = { ...member(2), address: '10.0.0.9:2377' }
  assert.deepEqual(applyChange([1, 2].map(member), { kind: 'update', member: moved }), [member(1), moved])
  assert.throws(() => decodeChange(text('{"version":2,"kind":"remove","raftId":1}')), /unknown format/)
})

test("a candidate follows a leader of its term as soon as it gets that leader's snapshot", () => {
  const core = coreOfThree(1)
  core.campaign()
  flush(core)
  receive(core, 'snapshot', { snapshot: { index: 20, term: 2, members: [1, 2, 3].map(member) } })
  assert.deepEqual([core.role, core.leader], ['follower', 2])
})
