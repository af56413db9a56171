/** Encodes messages (proto/raft.proto) in frames. Each frame begins with its length in four bytes, big-endian. */
import { invalidArgument } from '../../../shared/base/errors.ts'
import * as wire from '../../../../proto/gen/raft.ts'
import {
  NO_ENTRIES,
  type RaftConfiguration,
  type CoreMember,
  type Message,
  type MessageType,
  type SnapshotMeta,
} from '../core/index.ts'

/** Limit for a frame. An append message with one entry of 8 MiB fits. */
export const MAX_FRAME_BYTES = 16 << 20
/** Messages are combined into one frame up to this size. Larger frames would block the receiver for too long. */
const FRAME_TARGET_BYTES = 2 << 20

const TO_WIRE: Readonly<Record<MessageType, wire.MessageType>> = {
  append: wire.MessageType.APPEND,
  'append-response': wire.MessageType.APPEND_RESPONSE,
  heartbeat: wire.MessageType.HEARTBEAT,
  'heartbeat-response': wire.MessageType.HEARTBEAT_RESPONSE,
  'pre-vote': wire.MessageType.PRE_VOTE,
  'pre-vote-response': wire.MessageType.PRE_VOTE_RESPONSE,
  vote: wire.MessageType.VOTE,
  'vote-response': wire.MessageType.VOTE_RESPONSE,
  snapshot: wire.MessageType.SNAPSHOT,
  'read-index': wire.MessageType.READ_INDEX,
  'read-index-response': wire.MessageType.READ_INDEX_RESPONSE,
  'timeout-now': wire.MessageType.TIMEOUT_NOW,
  'transfer-leader': wire.MessageType.TRANSFER_LEADER,
}

const FROM_WIRE = new Map<number, MessageType>(
  (Object.entries(TO_WIRE) as [MessageType, number][]).map(([name, code]) => [code, name]),
)

export function toWire(message: Message): wire.RaftMessage {
  return {
    ...message,
    type: TO_WIRE[message.type],
    entries: message.entries.map((entry) => ({
      ...entry,
      type: entry.type === 'normal' ? wire.EntryType.NORMAL : wire.EntryType.MEMBERSHIP,
      data: asBuffer(entry.data),
    })),
    snapshot: message.snapshot,
  }
}

/**
 * Decodes a message.
 *
 * @throws on a type that this version does not know: ignoring the message could be unsafe
 */
export function fromWire(message: wire.RaftMessage): Message {
  const type = FROM_WIRE.get(message.type)
  if (type === undefined)
    throw invalidArgument('raft-message-unknown', `raft message of the unknown type ${message.type}`)
  return {
    type,
    from: message.from,
    to: message.to,
    term: message.term,
    logTerm: message.logTerm,
    index: message.index,
    commit: message.commit,
    reject: message.reject,
    rejectHint: message.rejectHint,
    context: message.context,
    entries: message.entries.length === 0 ? NO_ENTRIES : message.entries.map(entryFromWire),
    snapshot: message.snapshot === undefined ? undefined : snapshotFromWire(message.snapshot),
  }
}

/** Returns a buffer over the same bytes, without a copy. */
export function asBuffer(bytes: Uint8Array): Buffer {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength)
}

function entryFromWire(entry: wire.Entry): Message['entries'][number] {
  // Copied, because otherwise each entry would keep the whole received frame in memory.
  return {
    index: entry.index,
    term: entry.term,
    type: entry.type === wire.EntryType.MEMBERSHIP ? 'membership' : 'normal',
    data: new Uint8Array(entry.data),
  }
}

function snapshotFromWire({ index, term, members }: wire.SnapshotMeta): SnapshotMeta {
  const configuration: RaftConfiguration = members.map(memberFromWire)
  return { index, term, members: configuration }
}

function memberFromWire({ raftId, nodeId, address, raftPort, learner }: wire.RaftMember): CoreMember {
  return { raftId, nodeId, address, raftPort, learner }
}

export function framed(body: Uint8Array): Uint8Array {
  const frame = Buffer.allocUnsafe(4 + body.length)
  frame.writeUInt32BE(body.length, 0)
  frame.set(body, 4)
  return frame
}

/** Encodes the messages in as few frames as their sizes allow. */
export function encodeFrames(messages: readonly Message[]): readonly Uint8Array[] {
  const frames: Uint8Array[] = []
  let group: wire.RaftMessage[] = []
  let bytes = 0
  const flush = (): void => {
    if (group.length > 0) frames.push(framed(wire.RaftFrame.encode({ messages: group, removed: false }).finish()))
    group = []
    bytes = 0
  }
  for (const message of messages) {
    const size = message.entries.reduce((sum, entry) => sum + entry.data.length + 32, 128)
    if (bytes + size > FRAME_TARGET_BYTES) flush()
    group.push(toWire(message))
    bytes += size
  }
  flush()
  return frames
}

/** Splits a byte stream into the bodies of its frames. Throws on a frame that is too large. */
export class FrameReader {
  readonly #limit: number
  #chunks: Buffer[] = []
  #bytes = 0

  constructor(limit = MAX_FRAME_BYTES) {
    this.#limit = limit
  }

  /** @throws invalid-argument `raft-frame-too-large` */
  push(chunk: Buffer): readonly Buffer[] {
    this.#chunks.push(chunk)
    this.#bytes += chunk.length
    const bodies: Buffer[] = []
    for (
      let length = this.#peekLength();
      length !== undefined && this.#bytes >= 4 + length;
      length = this.#peekLength()
    ) {
      const all = this.#joined()
      bodies.push(all.subarray(4, 4 + length))
      this.#replace(all.subarray(4 + length))
    }
    return bodies
  }

  /**
   * Returns the first body and the unread bytes after it, or undefined if the body is incomplete. The size limit
   * applies only to the first body.
   *
   * @throws invalid-argument `raft-frame-too-large`
   */
  takeFirst(chunk: Buffer): { readonly first: Buffer; readonly rest: Buffer } | undefined {
    this.#chunks.push(chunk)
    this.#bytes += chunk.length
    const length = this.#peekLength()
    if (length === undefined || this.#bytes < 4 + length) return undefined
    const all = this.#joined()
    return { first: all.subarray(4, 4 + length), rest: all.subarray(4 + length) }
  }

  #peekLength(): number | undefined {
    if (this.#bytes < 4) return undefined
    const first = this.#chunks[0]
    const length = (first !== undefined && first.length >= 4 ? first : this.#joined()).readUInt32BE(0)
    if (length > this.#limit)
      throw invalidArgument('raft-frame-too-large', `a frame of ${length} bytes is larger than ${this.#limit}`)
    return length
  }

  #joined(): Buffer {
    const [only] = this.#chunks
    if (only !== undefined && this.#chunks.length === 1) return only
    const all = Buffer.concat(this.#chunks)
    this.#replace(all)
    return all
  }

  #replace(rest: Buffer): void {
    this.#chunks = rest.length > 0 ? [rest] : []
    this.#bytes = rest.length
  }
}
