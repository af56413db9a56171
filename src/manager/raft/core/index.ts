/**
 * The Raft algorithm as a pure state machine: messages, ticks and proposals go in, a `Ready` comes out. It has no
 * clock, disk, network or randomness of its own, so the same inputs always give the same outputs.
 *
 * Sources: the Raft paper (Ongaro and Ousterhout, 2014) and Ongaro's thesis, cited by section; etcd-io/raft where they
 * leave a choice. Implemented: pre-vote, check-quorum, read index, leader transfer, learners, one-at-a-time membership
 * changes, snapshots, flow control, and sending while the disk still writes.
 *
 * Read the files in this order: types, log, quorum, configuration, progress, core.
 *
 * ## Example: a client's change
 *
 * Members 1, 2 and 3; member 1 leads in term 4. `5:4` is the entry at index 5 of term 4, `|` is the commit index.
 *
 *     1  1:1 2:1 3:4 | 4:4          `propose` appended entry 4, and `ready()` returns it twice: as a write for the
 *     2  1:1 2:1 3:4 |              disk and as `append` messages for members 2 and 3. Both can happen at the same time.
 *     3  1:1 2:1 3:4 |
 *
 *     1  1:1 2:1 3:4 | 4:4          Member 2 has written the entry and responds with `append-response` with index 4. Member 1
 *     2  1:1 2:1 3:4 | 4:4          has written it, too (`written`). Two of three have it: that is a majority.
 *     3  1:1 2:1 3:4 |
 *
 *     1  1:1 2:1 3:4 4:4 |          Entry 4 is committed. `takeCommitted` returns it, and the change is acknowledged.
 *     2  1:1 2:1 3:4 | 4:4          The others learn the new commit index with the next append or `announceCommit`.
 *     3  1:1 2:1 3:4 | 4:4
 *
 * ## Example: a leader fails
 *
 *     1  1:1 2:1 3:4 4:4 | 5:4      Member 1 appended entry 5 and lost its power before it could send it.
 *     2  1:1 2:1 3:4 4:4 |
 *     3  1:1 2:1 3:4 | 4:4
 *
 *     2  1:1 2:1 3:4 4:4 | 5:5      Member 2 wins the election of term 5 and appends an empty entry of its own term: a
 *     3  1:1 2:1 3:4 | 4:4          leader commits earlier entries only together with one of its own (paper 5.4.2).
 *
 *     1  1:1 2:1 3:4 4:4 | 5:5      Member 1 returns. Its entry 5 has another term, so it is replaced. Nobody had
 *     2  1:1 2:1 3:4 4:4 5:5 |      acknowledged it.
 *     3  1:1 2:1 3:4 4:4 5:5 |
 *
 * ## What the caller must do after each input
 *
 * 1. Call `ready()` while `hasReady()`.
 * 2. Give its `write` to the log and its `messages` to the network, in any order.
 * 3. Send `messagesAfterWrite` once the write is durable, and call `written(sequence)`, in the order of the sequences.
 * 4. For a `write.snapshot`: restore the state machine from that snapshot before applying anything else.
 * 5. Call `takeCommitted()` and apply the entries, in order, each once.
 * 6. While `hasUnannouncedCommit`, call `announceCommit` within a few milliseconds.
 * 7. Call `tick` once for each tick of time, but never for more than `ticksUntilDue()` of them together.
 * 8. Call `unreachable` when a connection breaks, `snapshotSent` when a snapshot message was sent or failed, and
 *    `compact` when a snapshot of this member is on disk.
 *
 * A candidate asks for votes while its own vote is still being written. If it crashes then, it must not receive the
 * responses after its restart, because its log may have lost entries. So connections end with the process, and messages
 * queued for one connection are never sent over the next.
 *
 * Check each message of another member with `implausible`, and drop it if it is rejected. Pass a `snapshot` message to
 * `step` only when the snapshot's bytes are on the receiver's disk.
 */
export { RaftCore, type Proposed } from './core.ts'
export {
  applyChange,
  decodeChange,
  encodeChange,
  findMember,
  votersOf,
  type ConfigurationChange,
} from './configuration.ts'
export { implausible } from './plausible.ts'
export * from './types.ts'
