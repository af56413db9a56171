/** The response of `/containers/{id}/logs`. Lines are encoded and sent in batches, as fast as the client reads. */
import type { ContainerEngine, LogEntry, LogOptions } from '../../engine/contract.ts'
import { MAX_LINE_BYTES, MAX_MESSAGE_BYTES, wholeLines } from '../../runtime/log/index.ts'
import type { RouteContext } from '../route.ts'
import { parseInstantNs } from './instant.ts'
import { flushed, HEAD_BYTES, streamType, writeHead } from './stdio-stream.ts'

function parseTail(text: string | undefined): number | undefined {
  if (text === undefined || text === '' || text === 'all') return undefined
  const count = Number(text)
  return /^\d+$/.test(text) ? count : undefined
}

function logOptions({ query }: RouteContext, nowMs: number): LogOptions {
  const tail = parseTail(query.text('tail'))
  const sinceNs = parseInstantNs('since', query.text('since'), nowMs)
  return {
    stdout: query.flag('stdout'),
    stderr: query.flag('stderr'),
    follow: query.flag('follow'),
    ...(tail === undefined ? {} : { tail }),
    ...(sinceNs === undefined ? {} : { sinceNs }),
  }
}

/**
 * Sends one line in each frame, because clients take a frame for a line.
 *
 * @throws invalid-argument `bad-parameter` if `since` or `until` is malformed
 */
export async function logs(ctx: RouteContext, engine: ContainerEngine, nowMs: number): Promise<void> {
  const options = logOptions(ctx, nowMs)
  const untilNs = parseInstantNs('until', ctx.query.text('until'), nowMs)
  const { tty, attributes, batches } = await engine.logs(ctx.params['id'] ?? '', options, ctx.signal)
  const out = ctx.stream(200, streamType(tty, ctx.version))
  const form = {
    framed: !tty,
    timestamps: ctx.query.flag('timestamps'),
    details: ctx.query.flag('details') ? `${formatDetails(attributes)} ` : '',
  }
  const encoder = new LogEncoder(form)
  for await (const batch of wholeLines(batches, maxHeldBytes(form, options), untilNs)) {
    if (!(await flushed(out, encoder.encode(batch), ctx.signal))) return
  }
  out.end()
}

/** Returns how much of a line may wait for its end. */
function maxHeldBytes({ framed, timestamps }: LogForm, { follow }: LogOptions): number {
  if (!framed) return 0
  // A progress bar writes no newline. Its follower waits no longer than with Docker.
  return follow && !timestamps ? MAX_MESSAGE_BYTES : MAX_LINE_BYTES
}

interface LogForm {
  readonly framed: boolean
  readonly timestamps: boolean
  /** Text before each line, after its timestamp. */
  readonly details: string
}

/** Length of `2026-01-01T00:00:00.000000000Z `. */
const STAMP_BYTES = 31
const NEWLINE = 0x0a
const FIRST_BUFFER_BYTES = 48 * 1024

/** Encodes batches of lines. All batches use the same buffer. */
class LogEncoder {
  readonly #form: LogForm
  readonly #details: Buffer
  #buffer = Buffer.allocUnsafeSlow(FIRST_BUFFER_BYTES)
  #second = -1n
  #secondText = ''
  /** Whether a stream's last entry had no newline. Its next entry continues the line, and gets no timestamp. */
  readonly #inLine = { stdout: false, stderr: false }

  constructor(form: LogForm) {
    this.#form = form
    this.#details = Buffer.from(form.details)
  }

  /** Returns an encoded batch, which is valid until the next call. */
  encode(batch: readonly LogEntry[]): Buffer {
    const { framed, timestamps } = this.#form
    const before = (timestamps ? STAMP_BYTES : 0) + this.#details.length
    const needed = batch.reduce((sum, { line }) => sum + (framed ? HEAD_BYTES : 0) + before + line.length, 0)
    if (needed > this.#buffer.length) this.#buffer = Buffer.allocUnsafeSlow(needed)
    const buffer = this.#buffer
    let at = 0
    for (const { stream, timestampNs, line } of batch) {
      const begins = !this.#inLine[stream]
      this.#inLine[stream] = line.at(-1) !== NEWLINE
      if (framed) at = writeHead(buffer, at, stream, (begins ? before : 0) + line.length)
      if (begins && timestamps) at += buffer.write(this.#stamp(timestampNs), at, 'latin1')
      if (begins) at += this.#details.copy(buffer, at)
      at += line.copy(buffer, at)
    }
    return buffer.subarray(0, at)
  }

  #stamp(ns: bigint): string {
    const second = ns / 1_000_000_000n
    if (second !== this.#second) {
      this.#second = second
      this.#secondText = new Date(Number(second) * 1_000).toISOString().slice(0, 19)
    }
    return `${this.#secondText}.${String(ns % 1_000_000_000n).padStart(9, '0')}Z `
  }
}

/** Formats attributes as `key=value,…`, sorted by key and escaped as in a URL query. */
function formatDetails(attributes: Readonly<Record<string, string>>): string {
  const escape = (text: string): string => new URLSearchParams([['', text]]).toString().slice(1)
  return Object.keys(attributes)
    .toSorted()
    .map((key) => `${escape(key)}=${escape(attributes[key] ?? '')}`)
    .join(',')
}
