/** A Raft core for tests that pass it messages by hand. */
import { RaftCore, type CoreMember, type Entry } from '../../../../src/manager/raft/core/index.ts'
import { seededRandom } from '../../../../src/shared/base/random.ts'

export const member = (raftId: number): CoreMember => ({
  raftId,
  nodeId: `node${raftId}`,
  address: `10.0.0.${raftId}:2377`,
  raftPort: 7946,
  learner: false,
})
export const text = (value: string): Uint8Array => new TextEncoder().encode(value)
export const COMMITTED = 5
export const LAST = 7

/** Member 1 of three, with seven entries of which five are committed. */
export function coreOfThree(seed: number): RaftCore {
  const random = seededRandom(seed)
  const snapshot = { index: 3, term: 1, members: [1, 2, 3].map(member) }
  const entries = Array.from({ length: LAST - 3 }, (_, at): Entry => ({
    index: 4 + at,
    term: 2,
    type: 'normal',
    data: text(`entry ${4 + at}`),
  }))
  return new RaftCore(
    {
      raftId: 1,
      electionTicks: 10,
      heartbeatTicks: 2,
      maxMessageBytes: 1 << 16,
      maxInflight: 16,
      maxUncommittedBytes: 1 << 20,
      random: (bound) => random.below(bound),
    },
    { hardState: { term: 2, vote: 0, commit: COMMITTED, catchingUp: false }, snapshot, entries },
  )
}
