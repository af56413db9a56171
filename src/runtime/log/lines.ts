/**
 * Reads complete lines of a log file, one block at a time.
 *
 * Each reader uses one block of memory, whatever the size of the log. The returned lines are views of that block. They
 * are valid until the next batch is requested.
 */
import type { FileHandle } from 'node:fs/promises'
import { LogLineParser, type LogLine } from './format.ts'

/**
 * Bytes read at a time. conmon splits output into lines of at most 8 KiB plus a header, so a block holds several lines.
 */
export const BLOCK_BYTES = 32 * 1024
export const NEWLINE = 0x0a

export interface LineBatch {
  /** Lines in file order. The list can be empty. */
  readonly lines: readonly LogLine[]
  /** File offset after the last line. */
  readonly end: number
}

export class LineReader {
  readonly #block = Buffer.allocUnsafeSlow(BLOCK_BYTES)
  readonly #parser = new LogLineParser()

  /**
   * Yields the complete lines from `start` to the end of the file, or to `limit`. Skips lines that are longer than a
   * block, which conmon never writes.
   */
  async *forward(handle: FileHandle, start: number, limit = Number.MAX_SAFE_INTEGER): AsyncGenerator<LineBatch> {
    let offset = start
    let skipsLongLine = false
    for (;;) {
      const { bytesRead } = await handle.read(this.#block, 0, Math.min(BLOCK_BYTES, limit - offset), offset)
      if (bytesRead === 0) return
      const data = this.#block.subarray(0, bytesRead)
      const whole = data.lastIndexOf(NEWLINE) + 1
      if (whole === 0) {
        // A partial block without a newline is a line that is still being written.
        if (bytesRead < BLOCK_BYTES && !skipsLongLine) return
        skipsLongLine = true
        offset += bytesRead
        continue
      }
      const from = skipsLongLine ? data.indexOf(NEWLINE) + 1 : 0
      skipsLongLine = false
      offset += whole
      yield { lines: this.parse(data.subarray(from, whole)), end: offset }
    }
  }

  /** Parses text that consists of complete lines. Skips invalid lines. */
  parse(data: Buffer): readonly LogLine[] {
    const lines: LogLine[] = []
    let from = 0
    for (let newline = data.indexOf(NEWLINE); newline >= 0; newline = data.indexOf(NEWLINE, from)) {
      const line = this.#parser.parse(data.subarray(from, newline + 1))
      from = newline + 1
      if (line) lines.push(line)
    }
    return lines
  }

  /**
   * Searches backwards from `end` for the `count`-th matching line.
   *
   * @returns the offset of that line, or the number of matching lines when there are fewer
   */
  async nthFromEnd(
    handle: FileHandle,
    end: number,
    count: number,
    isSelected: (line: LogLine) => boolean,
    signal: AbortSignal,
  ): Promise<{ readonly offset: number } | { readonly found: number }> {
    let position = end
    let found = 0
    while (position > 0 && !signal.aborted) {
      const size = Math.min(BLOCK_BYTES, position)
      const start = position - size
      await handle.read(this.#block, 0, size, start)
      const data = this.#block.subarray(0, size)
      // Text before the first newline belongs to a line that starts in an earlier block.
      const first = start === 0 ? 0 : data.indexOf(NEWLINE) + 1
      if (first === 0 && start > 0) {
        position = start
        continue
      }
      for (let cut = size; cut > first;) {
        const begin = Math.max(first, cut < 2 ? 0 : data.lastIndexOf(NEWLINE, cut - 2) + 1)
        const line = data[cut - 1] === NEWLINE ? this.#parser.parse(data.subarray(begin, cut)) : undefined
        if (line && isSelected(line)) found += 1
        if (found === count) return { offset: start + begin }
        cut = begin
      }
      // This block holds only the end of one line. The line is longer than a block and therefore invalid.
      position = first === size ? start : start + first
    }
    return { found }
  }
}
