/**
 * Joins partial lines into messages. conmon splits lines into parts of 8 KiB, while Docker's drivers send up to 16 KiB
 * at a time. Pure.
 */
import type { OutputStream } from '../container/attach-socket.ts'
import type { LogLine } from './format.ts'
import type { LogMessage } from './targets/contract.ts'

const NEWLINE = 0x0a
const MAX_MESSAGE_BYTES = 16 * 1024
/** A longer line of a task is divided. Each reader of a log may hold this much for each stream. */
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
 * Yields the lines of a log with their parts joined. They are copies, and stay valid. Each ends with a newline, because
 * a line of another task may follow it. Each has the time of its end, so that a reader can continue at a time.
 */
export async function* joinedLines(batches: AsyncIterable<readonly LogLine[]>): AsyncGenerator<LogLine> {
  const assembly = new MessageAssembly(MAX_LINE_BYTES)
  let timestampNs = 0n
  const toLine = ({ stream, text }: LogMessage): LogLine => ({
    stream,
    timestampNs,
    line: Buffer.concat([text, Buffer.of(NEWLINE)]),
  })
  const add = (part: LogLine): LogLine | [] => {
    timestampNs = part.timestampNs
    const message = assembly.add(part)
    return message ? toLine(message) : []
  }
  for await (const batch of batches) yield* batch.flatMap(add)
  yield* assembly.rest().map(toLine)
}
