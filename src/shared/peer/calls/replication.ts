/** The calls between the owner of a replicated volume and its replicas. */
import * as z from 'zod/mini'
import { SNAPSHOT_NAME } from '../../volumes/volume-limits.ts'
import { listOf, NODES, type CallTable, type MessageOf } from './declaration.ts'

const SNAPSHOT = z.string().check(z.regex(SNAPSHOT_NAME))

/** A `PromiseRequest` of src/shared/replication, with its volume. */
const PROMISE_ASKED = z.object({
  volumeId: z.string(),
  epoch: z.number(),
  version: z.number(),
  isRestarting: z.boolean(),
  isClosed: z.boolean(),
  unwritableMs: z.exactOptional(z.number()),
  snapshot: z.union([z.literal(''), SNAPSHOT]),
  equal: z.exactOptional(z.object({ run: z.string(), atMs: z.number() })),
})

/** A `PromiseReply`, with the snapshots that the replica has. */
const PROMISE_GIVEN = z.object({
  promiseMs: z.number(),
  run: z.string().check(z.maxLength(32)),
  nowMs: z.number(),
  snapshots: listOf(SNAPSHOT),
})
export type PromiseGiven = MessageOf<typeof PROMISE_GIVEN>

const OFFER = z.object({
  volumeId: z.string(),
  snapshot: SNAPSHOT,
  /** The space that a full copy needs. 0 for a difference. */
  bytes: z.number(),
})
export type SnapshotOffer = MessageOf<typeof OFFER>

/** `error` is '' if the snapshot is on the replica's disk. */
export const RECEIPT = z.object({ error: z.string(), code: z.optional(z.string()) })
export type Receipt = MessageOf<typeof RECEIPT>

export const REPLICATION_CALLS = {
  /** The reply has null for a volume that the node does not know. */
  'replication.promise': { callers: NODES, request: listOf(PROMISE_ASKED), reply: listOf(z.nullable(PROMISE_GIVEN)) },
  /** The output of `btrfs send` follows. The replica responds with a `Receipt` and ends. */
  'replication.receive': { callers: NODES, request: OFFER, reply: 'stream' },
  /** Makes the owner send its newest data to the caller, and returns the snapshot's name. */
  'replication.flush': {
    callers: NODES,
    request: z.object({
      volumeId: z.string(),
      /** The volume must be locked for this operation, so that nothing follows. '' if it need not be. */
      lockedFor: z.string(),
    }),
    reply: SNAPSHOT,
  },
} as const satisfies CallTable
