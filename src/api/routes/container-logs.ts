/** The response of `/containers/{id}/logs`. Lines are encoded and sent in batches, as fast as the client reads. */
import { invalidArgument } from '../../shared/base/errors.ts'
import type { ContainerEngine, LogEntry, LogOptions } from '../../engine/contract.ts'
import type { RouteContext } from '../route.ts'
import { flushed, HEAD_BYTES, streamType, writeHead } from './stdio-stream.ts'

function timeNs(text: string | undefined): bigint | undefined {
  if (text === undefined || text === '' || text === '0') return undefined
  const match = /^(\d+)(?:\.(\d{1,9})\d*)?$/.exec(text)
  if (match) return BigInt(match[1] ?? 0) * 1_000_000_000n + BigInt((match[2] ?? '').padEnd(9, '0'))
  const ms = Date.parse(text)
  if (Number.isNaN(ms)) throw invalidArgument('bad-time', `invalid value for "since" or "until": ${text}`)
  return BigInt(ms) * 1_000_000n
}

function parseTail(text: string | undefined): number | undefined {
  if (text === undefined || text === '' || text === 'all') return undefined
  const count = Number(text)
  return /^\d+$/.test(text) ? count : undefined
}

function logOptions({ query }: RouteContext): LogOptions {
  const tail = parseTail(query.text('tail'))
  const sinceNs = timeNs(query.text('since'))
  const untilNs = timeNs(query.text('until'))
  return {
    stdout: query.flag('stdout'),
    stderr: query.flag('stderr'),
    follow: query.flag('follow'),
    ...(tail === undefined ? {} : { tail }),
    ...(sinceNs === undefined ? {} : { sinceNs }),
    ...(untilNs === undefined ? {} : { untilNs }),
  }
}

/** @throws invalid-argument `bad-time` if `since` or `until` is malformed */
export async function logs(ctx: RouteContext, engine: ContainerEngine): Promise<void> {
  const { tty, attributes, batches } = await engine.logs(ctx.params['id'] ?? '', logOptions(ctx), ctx.signal)
  const out = ctx.stream(200, streamType(tty, ctx.version))
  const encoder = new LogEncoder({
    framed: !tty,
    timestamps: ctx.query.flag('timestamps'),
    details: ctx.query.flag('details') ? `${formatDetails(attributes)} ` : '',
  })
  for await (const batch of batches) {
    if (!(await flushed(out, encoder.encode(batch), ctx.signal))) return
  }
  out.end()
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
