/** Reads the segments at the start. Removes an incomplete write at the end and refuses any other corruption. */
import type { Entry, HardState } from '../core/index.ts'
import type { RaftKeys } from '../contract.ts'
import type { Disk } from './disk.ts'
import { corruptLog, wrongKey } from './errors.ts'
import { decodeGroup, type WriteGroup } from './groups.ts'
import { ALIGNMENT, HEADER_BYTES, RecordCipher, decodeHeader, keyFor } from './records.ts'

export interface SegmentSummary {
  readonly sequence: number
  readonly name: string
  /** Highest index of its entries; 0 if it has none. */
  readonly maxIndex: number
}

export interface TailCut {
  readonly file: string
  readonly offset: number
  /** Number of bytes from `offset` to the last non-zero byte. */
  readonly bytes: number
}

export interface RecoveredLog {
  readonly hardState: HardState | undefined
  /** The index after which the log restarts, if it does. */
  readonly base: { readonly index: number; readonly term: number } | undefined
  readonly entries: readonly Entry[]
  readonly segments: readonly SegmentSummary[]
  /** The offset at which the last segment's records end. */
  readonly lastEnd: number
  readonly cut: TailCut | undefined
}

const SEGMENT_NAME = /^log-(\d{12})\.seg$/

export function segmentName(sequence: number): string {
  return `log-${String(sequence).padStart(12, '0')}.seg`
}

export function segmentSequences(names: readonly string[]): readonly number[] {
  return names.flatMap((name) => {
    const match = SEGMENT_NAME.exec(name)
    return match?.[1] === undefined ? [] : [Number(match[1])]
  })
}

interface ScannedSegment {
  readonly sequence: number
  readonly name: string
  readonly groups: readonly WriteGroup[]
  readonly end: number
  readonly cutBytes: number
}

/** @throws data-loss `raft-log-corrupt`; failed-precondition `raft-key-wrong` if no key decrypts a segment */
export async function recoverLog(disk: Disk, keys: RaftKeys): Promise<RecoveredLog> {
  const scanned: ScannedSegment[] = []
  for (const sequence of segmentSequences(await disk.list())) {
    const last = scanned.at(-1)
    if (last !== undefined && sequence !== last.sequence + 1) {
      throw corruptLog(segmentName(last.sequence + 1), 0, 'the file is missing')
    }
    scanned.push(await scanSegment(disk, keys, sequence))
  }
  // A segment without groups was prepared but not used, or its first write was incomplete.
  const isUsed = (segment: ScannedSegment): boolean => segment.groups.length > 0
  const lastUsed = scanned.findLastIndex(isUsed)
  const used = scanned.slice(0, lastUsed + 1)
  used.forEach((segment, at) => checkAgainstNext(segment, used[at + 1]))
  const tornLater = scanned.slice(lastUsed + 1).find((segment) => segment.cutBytes > 0)
  const torn = tornLater ?? used.at(-1)
  return {
    ...replay(used),
    segments: used.map(({ sequence, name, groups }) => ({ sequence, name, maxIndex: maxIndexOf(groups) })),
    lastEnd: used.at(-1)?.end ?? HEADER_BYTES,
    cut:
      torn !== undefined && torn.cutBytes > 0 ? { file: torn.name, offset: torn.end, bytes: torn.cutBytes } : undefined,
  }
}

async function scanSegment(disk: Disk, keys: RaftKeys, sequence: number): Promise<ScannedSegment> {
  const name = segmentName(sequence)
  const file = await disk.open(name)
  try {
    const bytes = await file.read(0, await file.size())
    const header = decodeHeader('segment', bytes)
    if (header?.sequence !== sequence) throw corruptLog(name, 0, 'its header is not valid')
    const key = keyFor(keys, header.keyId)
    if (key === undefined) throw wrongKey(name)
    return scanRecords(name, sequence, bytes, new RecordCipher(key, header.salt))
  } finally {
    await file.close()
  }
}

function scanRecords(name: string, sequence: number, bytes: Uint8Array, cipher: RecordCipher): ScannedSegment {
  const groups: WriteGroup[] = []
  let end = HEADER_BYTES
  for (let record = cipher.open(bytes, end); record !== undefined; record = cipher.open(bytes, end)) {
    groups.push(decodeGroup(record.plaintext))
    end = record.end
  }
  const cutBytes = endOfData(bytes, end) - end
  if (cutBytes <= 0) return { sequence, name, groups, end, cutBytes: 0 }
  // The data at `end` is corrupt. A later record written after a sync past `end` proves that this is not an incomplete
  // write.
  for (let at = end + ALIGNMENT; at < end + cutBytes; at += ALIGNMENT) {
    const later = cipher.open(bytes, at)
    if (later !== undefined && decodeGroup(later.plaintext).syncedTo > end) {
      throw corruptLog(name, end, `a record that was synced is not valid, and a valid one follows at ${at}`)
    }
  }
  return { sequence, name, groups, end, cutBytes }
}

/** Compares the segment's end with the end that the next segment recorded when all of it was durable. */
function checkAgainstNext(segment: ScannedSegment, next: ScannedSegment | undefined): void {
  if (next === undefined) return
  const ended = next.groups[0]?.previousEnd
  if (ended === undefined)
    throw corruptLog(next.name, HEADER_BYTES, 'its first record does not match the end of the previous segment')
  if (segment.end < ended)
    throw corruptLog(segment.name, segment.end, `records up to ${ended} were synced and are not valid`)
}

/** Most of a segment after its records is zeros, so they are compared in blocks. */
const ZEROS = new Uint8Array(4096)

/** Returns the offset after the last byte that is not zero, at least `from`. */
function endOfData(bytes: Uint8Array, from: number): number {
  let end = bytes.length
  while (end - ZEROS.length > from && Buffer.compare(bytes.subarray(end - ZEROS.length, end), ZEROS) === 0)
    end -= ZEROS.length
  while (end > from && bytes[end - 1] === 0) end -= 1
  return end
}

function maxIndexOf(groups: readonly WriteGroup[]): number {
  return groups.reduce((max, group) => Math.max(max, group.entries.at(-1)?.index ?? 0), 0)
}

/** Combines all groups. Later groups replace earlier entries from their first index on. */
function replay(segments: readonly ScannedSegment[]): Pick<RecoveredLog, 'hardState' | 'base' | 'entries'> {
  let hardState: HardState | undefined
  let base: { readonly index: number; readonly term: number } | undefined
  let entries: Entry[] = []
  for (const segment of segments) {
    for (const group of segment.groups) {
      if (group.hardState !== undefined) hardState = group.hardState
      if (group.base !== undefined) {
        base = group.base
        entries = []
      }
      const first = group.entries[0]
      if (first === undefined) continue
      const start = entries[0]?.index ?? first.index
      const keep = first.index - start
      if (keep > entries.length)
        throw corruptLog(segment.name, 0, `entries ${start + entries.length} to ${first.index - 1} are missing`)
      if (keep <= 0) entries = []
      else entries.length = keep
      for (const entry of group.entries) entries.push(entry)
    }
  }
  return { hardState, base, entries }
}
