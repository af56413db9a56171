/** Whatever a malicious or faulty member sends, the core does not throw and keeps the committed entries. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import * as fc from 'fast-check'
import {
  RaftCore,
  encodeChange,
  implausible,
  message,
  type Entry,
  type Message,
  type MessageType,
} from '../../../../src/manager/raft/core/index.ts'
import { coreOfThree, member, text } from './builders.ts'

const TYPES: readonly MessageType[] = [
  'append',
  'append-response',
  'heartbeat',
  'heartbeat-response',
  'pre-vote',
  'pre-vote-response',
  'vote',
  'vote-response',
  'snapshot',
  'read-index',
  'read-index-response',
  'timeout-now',
  'transfer-leader',
]

/** Executes the core's requests with a disk that never fails. Messages are discarded. */
function settle(core: RaftCore, seen: Entry[]): void {
  for (let round = 0; core.hasReady(); round += 1) {
    assert.ok(round < 100, 'the core is never done')
    const { write } = core.ready()
    if (write !== undefined) core.written(write.sequence)
    seen.push(...core.takeCommitted(1 << 20))
  }
  seen.push(...core.takeCommitted(1 << 20))
}

function leading(seed = 1): RaftCore {
  const core = coreOfThree(seed)
  core.campaign()
  settle(core, [])
  core.step(message('pre-vote-response', 1, { from: 2, term: 3 }))
  settle(core, [])
  core.step(message('vote-response', 1, { from: 2, term: 3 }))
  settle(core, [])
  assert.equal(core.role, 'leader')
  return core
}

function following(): RaftCore {
  const core = coreOfThree(1)
  core.step(message('heartbeat', 1, { from: 2, term: 3 }))
  settle(core, [])
  return core
}

/** The only voter, beside a learner. */
function alone(): RaftCore {
  const core = new RaftCore(coreOfThree(1).options, {
    hardState: { term: 2, vote: 0, commit: 3, catchingUp: false },
    snapshot: { index: 3, term: 1, members: [member(1), { ...member(2), learner: true }] },
    entries: [],
  })
  core.campaign()
  settle(core, [])
  return core
}

const entry = (index: number, term: number): Entry => ({ index, term, type: 'normal', data: text('x') })
const meta = (index: number, term: number, members = [1, 2, 3].map(member)): Message['snapshot'] => ({
  index,
  term,
  members,
})

const LIES: readonly {
  readonly name: string
  readonly core: () => RaftCore
  readonly said: Message
  readonly says: RegExp
}[] = [
  {
    name: 'Raft refuses this impossible message: in the name of this member',
    core: following,
    said: message('heartbeat', 1, { from: 1, term: 3 }),
    says: /own id/,
  },
  {
    name: 'for another member',
    core: following,
    said: message('heartbeat', 4, { from: 2, term: 3 }),
    says: /to member 4/,
  },
  {
    name: 'Raft refuses this impossible message: a term that jumps',
    core: following,
    said: message('vote', 1, { from: 3, term: 2 ** 51, context: 1 }),
    says: /far ahead/,
  },
  {
    name: 'Raft refuses this impossible message: a term beyond counting',
    core: following,
    said: message('vote', 1, { from: 3, term: Number.MAX_SAFE_INTEGER }),
    says: /too large/,
  },
  {
    name: 'Raft refuses this impossible message: an index beyond counting',
    core: following,
    said: message('append', 1, { from: 2, term: 3, index: Number.MAX_SAFE_INTEGER }),
    says: /too large/,
  },
  {
    name: 'Raft refuses this impossible message: a leader without a term',
    core: following,
    said: message('append', 1, { from: 2 }),
    says: /no term/,
  },
  {
    name: 'Raft refuses this impossible message: a second leader of a term, to a follower',
    core: following,
    said: message('append', 1, { from: 3, term: 3 }),
    says: /two leaders/,
  },
  {
    name: 'Raft refuses this impossible message: a second leader of a term, to the first',
    core: leading,
    said: message('heartbeat', 1, { from: 2, term: 3 }),
    says: /two leaders/,
  },
  {
    name: 'Raft refuses this impossible message: a leader beside the only voter',
    core: alone,
    said: message('heartbeat', 1, { from: 2, term: 9 }),
    says: /cannot have been elected/,
  },
  {
    name: 'Raft refuses this impossible message: a campaign asked for by one that does not lead',
    core: following,
    said: message('timeout-now', 1, { from: 3, term: 3 }),
    says: /but the leader is/,
  },
  {
    name: 'Raft refuses this impossible message: a read confirmed by one that does not lead',
    core: following,
    said: message('read-index-response', 1, { from: 3, term: 3, context: 1, index: 1 }),
    says: /but the leader is/,
  },
  {
    name: 'Raft refuses this impossible message: entries with a gap',
    core: following,
    said: message('append', 1, { from: 2, term: 3, index: 7, logTerm: 2, entries: [entry(9, 3)] }),
    says: /entry 9 follows 7/,
  },
  {
    name: 'Raft refuses this impossible message: entries that go back below what is committed',
    core: following,
    said: message('append', 1, { from: 2, term: 3, index: 7, logTerm: 2, entries: [entry(4, 3)] }),
    says: /entry 4 follows 7/,
  },
  {
    name: 'Raft refuses this impossible message: entries of a term to come',
    core: following,
    said: message('append', 1, { from: 2, term: 3, index: 7, logTerm: 2, entries: [entry(8, 9)] }),
    says: /term 9/,
  },
  {
    name: 'Raft refuses this impossible message: a membership change that nobody can read',
    core: following,
    said: message('append', 1, {
      from: 2,
      term: 3,
      index: 7,
      logTerm: 2,
      entries: [{ ...entry(8, 3), type: 'membership' }],
    }),
    says: /cannot read/,
  },
  {
    name: 'Raft refuses this impossible message: entries in a response',
    core: leading,
    said: message('append-response', 1, { from: 2, term: 3, entries: [entry(8, 3)] }),
    says: /must not contain entries/,
  },
  {
    name: 'Raft refuses this impossible message: an acknowledgement of what was never sent',
    core: leading,
    said: message('append-response', 1, { from: 2, term: 3, index: 2 ** 40 }),
    says: /beyond the end/,
  },
  {
    name: 'Raft refuses this impossible message: a response to a round that was never begun',
    core: leading,
    said: message('heartbeat-response', 1, { from: 2, term: 3, context: 99 }),
    says: /never started/,
  },
  {
    name: 'Raft refuses this impossible message: a snapshot that is none',
    core: following,
    said: message('snapshot', 1, { from: 2, term: 3 }),
    says: /no metadata/,
  },
  {
    name: 'Raft refuses this impossible message: a snapshot of a term to come',
    core: following,
    said: message('snapshot', 1, { from: 2, term: 3, snapshot: meta(90, 4) }),
    says: /index 90 and term 4/,
  },
  {
    name: 'Raft refuses this impossible message: a snapshot without anybody to vote',
    core: following,
    said: message('snapshot', 1, { from: 2, term: 3, snapshot: meta(90, 3, []) }),
    says: /invalid list of members/,
  },
  {
    name: 'Raft refuses this impossible message: a snapshot with a member twice',
    core: following,
    said: message('snapshot', 1, { from: 2, term: 3, snapshot: meta(90, 3, [member(1), member(1)]) }),
    says: /invalid list of members/,
  },
]

describe('impossible messages are refused:', () => {
  for (const { name, core, said, says } of LIES)
    test(name, () => assert.match(implausible(core(), said) ?? 'it was believed', says))
})

test('a member accepts the leader that it voted for, even if its configuration lists only itself', () => {
  // The node promoted the other member, and crashed before it stored that this was committed.
  const promotion: Entry = { index: 4, term: 2, type: 'membership', data: encodeChange({ kind: 'promote', raftId: 2 }) }
  const core = new RaftCore(coreOfThree(1).options, {
    hardState: { term: 3, vote: 2, commit: 3, catchingUp: false },
    snapshot: { index: 3, term: 1, members: [member(1), { ...member(2), learner: true }] },
    entries: [promotion],
  })
  const append = (from: number): Message => message('append', 1, { from, term: 3, index: 4, logTerm: 2, commit: 4 })
  assert.equal(implausible(core, append(2)), undefined)
  assert.match(implausible(core, append(3)) ?? '', /cannot have been elected/)
})

test('the vote of a single-member cluster does not create a leader', () => {
  const core = new RaftCore(coreOfThree(1).options, {
    hardState: { term: 3, vote: 2, commit: 3, catchingUp: false },
    snapshot: { index: 3, term: 1, members: [member(1)] },
    entries: [{ index: 4, term: 2, type: 'normal', data: new Uint8Array() }],
  })
  for (const type of ['append', 'heartbeat', 'snapshot', 'timeout-now'] as const) {
    assert.match(
      implausible(core, message(type, 1, { from: 2, term: 3, index: 4, logTerm: 2, commit: 4 })) ?? 'it was believed',
      /cannot have been elected/,
    )
  }
})

test('the leader of a single-member cluster cannot be deposed', () => {
  for (const type of ['vote', 'vote-response', 'append-response', 'heartbeat-response'] as const) {
    assert.match(
      implausible(alone(), message(type, 1, { from: 2, term: 9, context: type === 'vote' ? 1 : 0 })) ??
        'it was believed',
      /only this member/,
    )
  }
  // A removed member that missed its removal is notified.
  assert.equal(implausible(alone(), message('pre-vote', 1, { from: 2, term: 9 })), undefined)
})

test('valid messages are accepted: a high term for a new member, a newer leader, stale messages', () => {
  const fresh = new RaftCore(
    { ...coreOfThree(1).options },
    {
      hardState: { term: 0, vote: 0, commit: 0, catchingUp: false },
      snapshot: { index: 0, term: 0, members: [] },
      entries: [],
    },
  )
  assert.equal(implausible(fresh, message('heartbeat', 1, { from: 2, term: 2 ** 40 })), undefined)
  assert.equal(
    implausible(following(), message('append', 1, { from: 3, term: 4, index: 7, logTerm: 2, entries: [entry(8, 4)] })),
    undefined,
  )
  assert.equal(implausible(leading(), message('append', 1, { from: 2, term: 2, index: 7, logTerm: 2 })), undefined)
})

const LARGE = [2 ** 31, 2 ** 32, 2 ** 40, 2 ** 52, Number.MAX_SAFE_INTEGER]
const number = fc.oneof({ weight: 5, arbitrary: fc.nat(12) }, { weight: 1, arbitrary: fc.constantFrom(...LARGE) })
const data = fc.oneof(
  fc.uint8Array({ maxLength: 8 }),
  fc
    .constantFrom(
      '{"version":9}',
      '{"version":1,"kind":"add-learner"}',
      '{"version":1,"kind":"update","member":{"raftId":"x"}}',
      'null',
    )
    .map(text),
  fc.constant(encodeChange({ kind: 'remove', raftId: 3 })),
)
/** Consecutive entries pass the checks more often than random ones. */
const entries = fc.oneof(
  fc.array(
    fc.record({ index: number, term: number, type: fc.constantFrom('normal' as const, 'membership' as const), data }),
    { maxLength: 3 },
  ),
  fc
    .tuple(fc.nat(9), fc.nat(5), fc.nat(3))
    .map(([index, term, count]) => Array.from({ length: count }, (_, at) => entry(index + at, term))),
  fc
    .tuple(fc.nat(9), fc.nat(5), data)
    .map(([index, term, bytes]) => [{ index, term, type: 'membership' as const, data: bytes }]),
)
const members = fc
  .array(fc.tuple(number, fc.boolean()), { maxLength: 4 })
  .map((list) => list.map(([raftId, learner]) => ({ ...member(raftId), learner })))
const snapshot = fc.option(fc.record({ index: number, term: number, members }), { nil: undefined })
const anyMessage = fc
  .record({
    type: fc.constantFrom(...TYPES),
    from: fc.constantFrom(1, 2, 3, 9),
    to: fc.constantFrom(1, 1, 1, 2),
    term: number,
    logTerm: number,
    index: number,
    commit: number,
    reject: fc.boolean(),
    rejectHint: number,
    context: number,
    entries,
    snapshot,
  })
  .map((said): Message => said)
/** Other events: ticks and proposals. */
const step = fc.oneof(
  { weight: 8, arbitrary: anyMessage },
  { weight: 1, arbitrary: fc.constant('tick' as const) },
  { weight: 1, arbitrary: fc.constant('propose' as const) },
)

for (const [role, make] of Object.entries({
  'a leader': leading,
  'a follower': following,
  'a member that stands for election': () => coreOfThree(1),
})) {
  test(`${role} survives arbitrary messages and keeps all committed entries`, async () => {
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 40 }), (steps) => {
        const core = make()
        const seen: Entry[] = []
        if (role.includes('election')) core.campaign()
        settle(core, seen)
        for (const each of steps) {
          const { committed } = core.log
          if (each === 'tick') core.tick()
          else if (each === 'propose') core.propose([text('p')])
          else if (implausible(core, each) === undefined) core.step(each)
          settle(core, seen)
          assert.ok(core.log.committed >= committed, 'the commit index went back')
          assert.ok(Number.isSafeInteger(core.term + 1) && core.log.lastIndex >= core.log.committed)
        }
        for (let at = 1; at < seen.length; at += 1)
          assert.ok((seen[at]?.index ?? 0) > (seen[at - 1]?.index ?? 0), 'an entry was applied twice')
      }),
      { numRuns: 1_500, seed: 20_261_122 },
    )
  })
}
