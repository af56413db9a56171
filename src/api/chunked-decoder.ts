/** Removes the framing of `Transfer-Encoding: chunked`. Source: RFC 9112, section 7.1. */
import { invalidArgument } from '../base/errors.ts'

const LINE_FEED = 10
/** A longer line is refused. Node's parser has the same limit for extensions and trailers. */
const MAX_LINE_BYTES = 16 << 10
/** 13 digits fit into a safe integer. Extensions are ignored. */
const SIZE_LINE = /^0*([\da-f]{1,13})(?:[ \t]*;[^\r]*)?\r\n$/i

export class ChunkedDecoder {
  #expected: 'size' | 'end-of-data' | 'trailer' | 'nothing' = 'size'
  /** Bytes of the current chunk that have not arrived yet. */
  #missing = 0
  #line = ''

  get isComplete(): boolean {
    return this.#expected === 'nothing'
  }

  /**
   * Decodes the bytes from `start` to `end` in place, and returns where the data now ends. Ignores what follows the
   * body.
   *
   * @throws invalid-argument `bad-chunk`
   */
  decode(buffer: Buffer, start: number, end: number): number {
    let dataEnd = start
    for (let at = start; at < end && !this.isComplete;) {
      if (this.#missing === 0) at = this.#readLine(buffer, at, end)
      else {
        const length = Math.min(this.#missing, end - at)
        if (at !== dataEnd) buffer.copyWithin(dataEnd, at, at + length)
        at += length
        dataEnd += length
        this.#missing -= length
      }
    }
    return dataEnd
  }

  /** Reads a line, or as much of it as has arrived. Returns the position after that. */
  #readLine(buffer: Buffer, start: number, end: number): number {
    let at = start
    while (at < end) {
      const byte = buffer[at++] ?? 0
      this.#line += String.fromCharCode(byte)
      if (this.#line.length > MAX_LINE_BYTES) throw badChunk('a line is too long')
      if (byte !== LINE_FEED) continue
      this.#takeLine(this.#line)
      this.#line = ''
      break
    }
    return at
  }

  #takeLine(line: string): void {
    if (this.#expected === 'size') {
      const digits = SIZE_LINE.exec(line)?.[1]
      if (digits === undefined) throw badChunk('the size of a chunk is not a number')
      this.#missing = Number.parseInt(digits, 16)
      this.#expected = this.#missing === 0 ? 'trailer' : 'end-of-data'
    } else if (line === '\r\n') this.#expected = this.#expected === 'trailer' ? 'nothing' : 'size'
    else if (this.#expected === 'end-of-data') throw badChunk('a chunk is longer than its size')
  }
}

function badChunk(why: string): Error {
  return invalidArgument('bad-chunk', `malformed chunked encoding: ${why}`)
}
