/** Finds lines in a block of conmon's log (`runtime/log/format.ts`). Pure. */
import type { LineFilter, StoredLine } from './contract.ts'

export type LineOrigin = Pick<StoredLine, 'ServiceID' | 'TaskID' | 'Slot' | 'Attributes'>

const HEADER = /(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)(?:\.(\d{1,9}))?(Z|[+-]\d\d:\d\d) (stdout|stderr) ([FP]) /y
const ESCAPE = '\u001b'
/** `grep` and `ls` also erase to the end of the line after each colour. */
const COLOUR_CODE = new RegExp(`${ESCAPE}\\[[\\d;:]*[mK]`, 'g')
/** With these, a pattern can depend on what is around a line's text, or run across many lines. */
const NEEDS_SINGLE_LINES = /\^|\(\?<?[=!]|\\s\\S|\\S\\s/

/** With the flag `m`, `$` also matches before the carriage return that a terminal adds. @throws SyntaxError */
function createPattern({ grep = '', ignoreCase }: LineFilter, flags = ''): RegExp {
  return new RegExp(grep, `m${ignoreCase ? 'i' : ''}${flags}`)
}

export const withoutColours = (text: string): string => text.replaceAll(COLOUR_CODE, '')

/** Returns a test for the text of a line. A pattern matches what the user sees, which has no colour codes. */
export function createMatcher(filter: LineFilter): (text: string) => boolean {
  const pattern = createPattern(filter)
  return (text) => pattern.test(text) || (text.includes(ESCAPE) && pattern.test(withoutColours(text)))
}

export function parseHeader(block: string, start: number): RegExpExecArray | null {
  HEADER.lastIndex = start
  return HEADER.exec(block)
}

export class BlockScanner {
  readonly #filter: LineFilter
  readonly #matches: ((text: string) => boolean) | undefined
  /** Finds lines that may match. One search in a whole block is many times faster than one in each line. */
  readonly #candidates: RegExp | undefined
  #second = { local: '', zone: '', utc: '' }

  constructor(filter: LineFilter) {
    this.#filter = filter
    if (!filter.grep) return
    this.#matches = createMatcher(filter)
    const grep = filter.grep.replace(/^\^/, '')
    // The empty lookahead makes V8 compile a plain word too, which it then finds three times faster.
    if (!NEEDS_SINGLE_LINES.test(grep)) this.#candidates = createPattern({ ...filter, grep: `(?:${grep})(?=)` }, 'g')
  }

  /** Returns the lines that pass the filter. Skips invalid lines, which a power failure can leave. */
  scan(block: string, origin: LineOrigin): StoredLine[] {
    const lines: StoredLine[] = []
    const hasColours = block.includes(ESCAPE)
    const findNext = (from: number): number => (hasColours ? from : this.#nextCandidate(block, from))
    for (let start = findNext(0); start < block.length;) {
      const end = block.indexOf('\n', start)
      if (end < 0) break
      const line = this.#parse(block, start, end, origin)
      if (line) lines.push(line)
      start = findNext(end + 1)
    }
    return lines
  }

  #nextCandidate(block: string, from: number): number {
    if (this.#candidates === undefined) return from
    this.#candidates.lastIndex = from
    const found = this.#candidates.exec(block)
    return found ? Math.max(from, block.lastIndexOf('\n', found.index - 1) + 1) : block.length
  }

  #parse(block: string, start: number, end: number, origin: LineOrigin): StoredLine | undefined {
    const { since, until, stream } = this.#filter
    const header = parseHeader(block, start)
    if (header === null) return undefined
    const [whole, local = '', fraction = '', zone = ''] = header
    const Stream = header[4] as StoredLine['Stream']
    const Text = block.slice(start + whole.length, end)
    if ((stream && stream !== Stream) || this.#matches?.(Text) === false) return undefined
    const Time = `${this.#toUtc(local, zone)}.${fraction.padEnd(9, '0')}Z`
    if (Time.startsWith('.') || (since && Time < since) || (until && Time >= until)) return undefined
    const { ServiceID, TaskID, Slot, Attributes } = origin
    const line = { Time, ServiceID, TaskID, Slot, Stream, Text, Attributes }
    return this.#filter.exact === true && header[5] === 'P' ? { ...line, LacksNewline: true } : line
  }

  /** Returns '' for an impossible date. Most lines have the same second as the one before. */
  #toUtc(local: string, zone: string): string {
    if (local !== this.#second.local || zone !== this.#second.zone) {
      const date = new Date(`${local}${zone}`)
      this.#second = { local, zone, utc: Number.isNaN(date.getTime()) ? '' : date.toISOString().slice(0, 19) }
    }
    return this.#second.utc
  }
}
