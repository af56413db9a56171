/**
 * Joins partial lines into messages. conmon splits lines into parts of 8 KiB, while Docker's drivers send up to 16 KiB
 * at a time. Pure.
 */
import type { OutputStream } from '../container/attach-socket.ts'
import type { LogLine } from './format.ts'
import type { LogMessage } from './targets/contract.ts'

const NEWLINE = 0x0a
/** Docker divides longer lines. */
export const MAX_MESSAGE_BYTES = 16 * 1024
/** A longer line is divided. Each reader of a log may hold this much for each stream. */
export const MAX_LINE_BYTES = 256 * 1024
/** A reader that starts in the middle of a log goes back this far for the beginning of its first lines. */
export const LOOK_BACK_BYTES = MAX_LINE_BYTES + 64 * 1024

export class MessageAssembly {
  readonly #unfinished = new Map<
    OutputStream,
    { readonly timestampNs: bigint; readonly parts: Buffer[]; readonly bytes: number }
  >()
  readonly #maxBytes: number

  constructor(maxBytes = MAX_MESSAGE_BYTES) {
    this.#maxBytes = maxBytes
  }

  /** False while a partial line waits for its next part. */
  get empty(): boolean {
    return this.#unfinished.size === 0
  }

  /** Adds a line. Returns a message when the line completes one. */
  add({ stream, timestampNs, line }: LogLine): LogMessage | undefined {
    const whole = line.at(-1) === NEWLINE
    const text = whole ? line.subarray(0, -1) : line
    const before = this.#unfinished.get(stream)
    const bytes = (before?.bytes ?? 0) + text.length
    const parts = before?.parts ?? []
    // The part is copied, because the line is a view of the reader's memory.
    parts.push(whole ? text : Buffer.from(text))
    if (!whole && bytes < this.#maxBytes) {
      this.#unfinished.set(stream, { timestampNs: before?.timestampNs ?? timestampNs, parts, bytes })
      return undefined
    }
    this.#unfinished.delete(stream)
    return {
      stream,
      timestampNs: before?.timestampNs ?? timestampNs,
      text: parts.length === 1 ? text : Buffer.concat(parts),
      partial: !whole,
    }
  }

  /** Removes and returns the beginning of a stream's line. */
  take(stream: OutputStream): LogLine | undefined {
    const begun = this.#unfinished.get(stream)
    this.#unfinished.delete(stream)
    return begun && { stream, timestampNs: begun.timestampNs, line: Buffer.concat(begun.parts) }
  }

  /** Returns the last output of the container that did not end with a newline. */
  rest(): readonly LogMessage[] {
    const all = [...this.#unfinished].map(([stream, { timestampNs, parts }]) => ({
      stream,
      timestampNs,
      text: Buffer.concat(parts),
      partial: false,
    }))
    this.#unfinished.clear()
    return all
  }
}

/**
 * Yields non-empty batches of lines with their parts joined, and neither adds nor drops a byte. A batch is valid until
 * the next one is requested. Each line has the time of its end, so that a reader can continue at a time. Lines that
 * have not ended come last.
 *
 * @param maxBytes a line that reaches this length is divided
 * @param untilNs lines that end after this time are left out, with their beginnings
 */
export async function* wholeLines(
  batches: AsyncIterable<readonly LogLine[]>,
  maxBytes: number,
  untilNs?: bigint,
): AsyncGenerator<readonly LogLine[]> {
  const assembly = new MessageAssembly(maxBytes)
  let timestampNs = 0n
  const add = (part: LogLine): LogLine | [] => {
    timestampNs = part.timestampNs
    if (assembly.empty && part.line.at(-1) === NEWLINE) return part
    const message = assembly.add(part)
    if (message === undefined) return []
    return { stream: part.stream, timestampNs, line: message.partial ? message.text : withNewline(message.text) }
  }
  for await (const batch of batches) {
    const firstTooLate = untilNs === undefined ? -1 : batch.findIndex((part) => part.timestampNs > untilNs)
    const lines = (firstTooLate < 0 ? batch : batch.slice(0, firstTooLate)).flatMap(add)
    if (lines.length > 0) yield lines
    if (firstTooLate >= 0) return
  }
  if (!assembly.empty) yield assembly.rest().map(({ stream, text }) => ({ stream, timestampNs, line: text }))
}

/** Yields the lines of `wholeLines` as copies, which stay valid. */
export async function* joinedLines(batches: AsyncIterable<readonly LogLine[]>): AsyncGenerator<LogLine> {
  for await (const lines of wholeLines(batches, MAX_LINE_BYTES))
    yield* lines.map(({ line, ...rest }) => ({ ...rest, line: Buffer.from(line) }))
}

const withNewline = (text: Buffer): Buffer => Buffer.concat([text, Buffer.of(NEWLINE)])
