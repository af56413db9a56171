/** Merges streams of lines that are sorted by time. The streams come from a node's files, or from a cluster's nodes. */
import TinyQueue from 'tinyqueue'

/** A merged batch ends at either limit. */
const BATCH_LINES = 1_000
const BATCH_CHARACTERS = 256 * 1_024

interface Line {
  readonly Time: string
  readonly Text: string
}

export interface LineSource<T> {
  /** No line comes before this time. The source is not read until the merge gets there. */
  readonly startsAt: string
  readonly batches: AsyncIterator<readonly T[]>
}

interface Cursor<T> {
  readonly rank: number
  readonly batches: AsyncIterator<readonly T[]>
  time: string
  lines: readonly T[]
  index: number
}

/** Yields non-empty batches. The lines of one source keep their order, even if its clock was set back. */
export async function* mergeByTime<T extends Line>(
  sources: readonly LineSource<T>[],
  newestFirst: boolean,
): AsyncGenerator<readonly T[]> {
  const cursors = new TinyQueue<Cursor<T>>(
    sources.map(({ startsAt, batches }, rank) => ({ rank, batches, time: startsAt, lines: [], index: 0 })),
    (a, b) => (a.time === b.time ? a.rank - b.rank : a.time < b.time ? -1 : 1) * (newestFirst ? -1 : 1),
  )
  let merged = [] as T[]
  let characters = 0
  for (let cursor = cursors.pop(); cursor !== undefined; cursor = cursors.pop()) {
    const line = cursor.lines[cursor.index++]
    if (line !== undefined) {
      merged.push(line)
      characters += line.Text.length
    }
    const isUsedUp = cursor.index >= cursor.lines.length
    if (merged.length > 0 && (isUsedUp || merged.length >= BATCH_LINES || characters >= BATCH_CHARACTERS)) {
      yield merged
      merged = []
      characters = 0
    }
    if (isUsedUp) {
      const next = await cursor.batches.next()
      if (next.done === true) continue
      cursor.lines = next.value
      cursor.index = 0
    }
    cursor.time = cursor.lines[cursor.index]?.Time ?? cursor.time
    cursors.push(cursor)
  }
}

/** Yields the first `count` lines, and reads no further. */
export async function* takeLines<T>(batches: AsyncIterable<readonly T[]>, count: number): AsyncGenerator<readonly T[]> {
  let missing = count
  if (missing === 0) return
  for await (const batch of batches) {
    yield batch.slice(0, missing)
    missing -= batch.length
    if (missing <= 0) return
  }
}

/** Formats milliseconds since the epoch as `LogLineJson.Time`. */
export const formatTime = (ms: number): string => new Date(ms).toISOString().replace('Z', '000000Z')
