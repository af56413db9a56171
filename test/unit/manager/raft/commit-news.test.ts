/** Followers learn the commit index with the entries of the same round, or else in a separate message. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { message, RaftCore, type Message } from '../../../../src/manager/raft/core/index.ts'

const LIMITS = {
  electionTicks: 10,
  heartbeatTicks: 2,
  maxMessageBytes: 1_000,
  maxInflight: 4,
  maxUncommittedBytes: 100_000,
}

/** Returns member 1 as the leader of 1, 2 and 3. All members know that its first entry is committed. */
function leader(): RaftCore {
  const members = [1, 2, 3].map((raftId) => ({
    raftId,
    nodeId: `n${raftId}`,
    address: '',
    raftPort: 0,
    learner: false,
  }))
  const hardState = { term: 1, vote: 0, commit: 1, catchingUp: false }
  const core = new RaftCore(
    { raftId: 1, ...LIMITS, random: () => 0 },
    { hardState, snapshot: { index: 1, term: 1, members }, entries: [] },
  )
  core.campaign()
  round(core)
  core.step(message('pre-vote-response', 2, { from: 2, term: 2 }))
  round(core)
  core.step(message('vote-response', 2, { from: 2, term: 2 }))
  round(core)
  assert.equal(core.role, 'leader')
  acknowledge(core)
  return core
}

/** Returns the messages of the core. Its writes are durable immediately. */
function round(core: RaftCore): readonly Message[] {
  const sent: Message[] = []
  while (core.hasReady()) {
    const { messages, messagesAfterWrite, write } = core.ready()
    sent.push(...messages, ...messagesAfterWrite)
    if (write !== undefined) core.written(write.sequence)
  }
  return sent
}

function acknowledge(core: RaftCore): readonly Message[] {
  respond(core)
  return round(core)
}

function respond(core: RaftCore): void {
  for (const from of [2, 3])
    core.step(message('append-response', 1, { from, term: core.term, index: core.log.lastIndex }))
}

/** Announces the commit index, as the driver does a few milliseconds after a commit. */
function tell(core: RaftCore): readonly Message[] {
  if (core.hasUnannouncedCommit) core.announceCommit(core.log.committed)
  return round(core)
}

const text = (word: string): Uint8Array => new TextEncoder().encode(word)
const appends = (sent: readonly Message[]): readonly (readonly [number, number, number])[] =>
  sent.filter(({ type }) => type === 'append').map(({ to, entries, commit }) => [to, entries.length, commit] as const)

test('an idle leader sends a commit in one message to each follower', () => {
  const core = leader()
  core.propose([text('a')])
  round(core)
  const index = core.log.lastIndex
  assert.deepEqual(appends(acknowledge(core)), [])
  assert.deepEqual(appends(tell(core)), [
    [2, 0, index],
    [3, 0, index],
  ])
  assert.deepEqual(appends(tell(core)), [])
})

test('a commit is sent together with pending entries', () => {
  const core = leader()
  core.propose([text('a')])
  round(core)
  const index = core.log.lastIndex
  acknowledge(core)
  core.propose([text('b')])
  assert.deepEqual(appends(round(core)), [
    [2, 1, index],
    [3, 1, index],
  ])
  assert.deepEqual(appends(tell(core)), [])
})
