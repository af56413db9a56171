/** The plaintext of one record in a segment: everything that was written together. */
import type { Entry, HardState } from '../core/index.ts'
import { paddedLength, readSafe, writeSafe } from './records.ts'

export interface WriteGroup {
  /**
   * The segment was durable up to this offset when the group was written. Corruption below it is not an incomplete
   * write.
   */
  readonly syncedTo: number
  /**
   * Only in a segment's first group: the offset at which the previous segment's records end. All of them are durable.
   */
  readonly previousEnd: number | undefined
  readonly hardState: HardState | undefined
  /** The log restarts after this index, because of a received snapshot or a rewrite with a new key. */
  readonly base: { readonly index: number; readonly term: number } | undefined
  readonly entries: readonly Entry[]
}

/** Format version, raised with each change. Readers refuse later versions. */
const FORM = 1
const HAS_PREVIOUS = 1
const HAS_STATE = 2
const HAS_BASE = 4
const CATCHING_UP = 8
const ENTRY_HEAD = 21

export function groupBytes(group: WriteGroup): number {
  let bytes = 2 + 8 + 4
  if (group.previousEnd !== undefined) bytes += 8
  if (group.hardState !== undefined) bytes += 24
  if (group.base !== undefined) bytes += 16
  for (const entry of group.entries) bytes += ENTRY_HEAD + entry.data.length
  return paddedLength(bytes)
}

export function encodeGroup(group: WriteGroup): Uint8Array {
  const bytes = Buffer.alloc(groupBytes(group))
  let at = 2
  const safe = (value: number): void => {
    writeSafe(bytes, at, value)
    at += 8
  }
  let flags = 0
  safe(group.syncedTo)
  if (group.previousEnd !== undefined) {
    flags |= HAS_PREVIOUS
    safe(group.previousEnd)
  }
  if (group.hardState !== undefined) {
    flags |= HAS_STATE | (group.hardState.catchingUp ? CATCHING_UP : 0)
    safe(group.hardState.term)
    safe(group.hardState.vote)
    safe(group.hardState.commit)
  }
  if (group.base !== undefined) {
    flags |= HAS_BASE
    safe(group.base.index)
    safe(group.base.term)
  }
  bytes.writeUInt8(FORM, 0)
  bytes.writeUInt8(flags, 1)
  bytes.writeUInt32LE(group.entries.length, at)
  at += 4
  for (const entry of group.entries) {
    safe(entry.index)
    safe(entry.term)
    bytes.writeUInt8(entry.type === 'normal' ? 0 : 1, at)
    bytes.writeUInt32LE(entry.data.length, at + 1)
    bytes.set(entry.data, at + 5)
    at += 5 + entry.data.length
  }
  return bytes
}

/**
 * Decodes a group.
 *
 * @throws if a later version wrote it
 */
export function decodeGroup(plaintext: Uint8Array): WriteGroup {
  const bytes = Buffer.from(plaintext.buffer, plaintext.byteOffset, plaintext.length)
  const form = bytes.readUInt8(0)
  if (form !== FORM)
    throw new Error(`the log was written by a later version (format ${form}; this version supports ${FORM})`)
  const flags = bytes.readUInt8(1)
  let at = 2
  const safe = (): number => {
    at += 8
    return readSafe(bytes, at - 8)
  }
  const syncedTo = safe()
  const previousEnd = flags & HAS_PREVIOUS ? safe() : undefined
  const hardState =
    flags & HAS_STATE
      ? { term: safe(), vote: safe(), commit: safe(), catchingUp: (flags & CATCHING_UP) !== 0 }
      : undefined
  const base = flags & HAS_BASE ? { index: safe(), term: safe() } : undefined
  const count = bytes.readUInt32LE(at)
  at += 4
  const entries: Entry[] = []
  for (let n = 0; n < count; n += 1) {
    const index = safe()
    const term = safe()
    const type = bytes.readUInt8(at) === 0 ? 'normal' : 'membership'
    const length = bytes.readUInt32LE(at + 1)
    at += 5
    entries.push({ index, term, type, data: new Uint8Array(bytes.subarray(at, at + length)) })
    at += length
  }
  return { syncedTo, previousEnd, hardState, base, entries }
}
