/**
 * Joins partial lines into messages. conmon splits lines into parts of 8 KiB, while Docker's drivers send up to 16 KiB
 * at once. Pure.
 */
import type { OutputStream } from '../container/attach-socket.ts'
import type { LogLine } from './format.ts'
import type { LogMessage } from './targets/contract.ts'

const NEWLINE = 0x0a
const MAX_MESSAGE_BYTES = 16 * 1024
/** A longer line of a task is divided. Each reader of a log may hold this much for each stream. */
export const MAX_LINE_BYTES = 256 * 1024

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
 * a line of another task may follow it.
 */
export async function* joinedLines(batches: AsyncIterable<readonly LogLine[]>): AsyncGenerator<LogLine> {
  const assembly = new MessageAssembly(MAX_LINE_BYTES)
  const toLine = ({ stream, timestampNs, text }: LogMessage): LogLine => ({
    stream,
    timestampNs,
    line: Buffer.concat([text, Buffer.of(NEWLINE)]),
  })
  for await (const batch of batches) yield* batch.flatMap((part) => assembly.add(part) ?? []).map(toLine)
  yield* assembly.rest().map(toLine)
}
