/** Responses of `/services/{id}/logs` and `/tasks/{id}/logs`: the log lines of many tasks in one stream. */
import { once } from 'node:events'
import type { Writable } from 'node:stream'
import type { LogsReply } from '../../../proto/gen/control.ts'
import type { LogLine, LogOptions } from '../../../proto/gen/dispatcher.ts'
import { invalidArgument } from '../../base/errors.ts'
import type { ControlClient } from '../control-client.ts'
import type { RouteContext } from '../route.ts'

export interface LogSelection {
  readonly serviceIds: readonly string[]
  readonly taskIds: readonly string[]
  /** True when the tasks have a terminal. Their output is sent without frames. */
  readonly tty: boolean
  serviceOfTask(taskId: string): string
}

const STDERR = 2
/** First API version with a separate media type for framed streams. */
const FRAMED_TYPE_SINCE = 42

export async function writeClusterLogs(
  ctx: RouteContext,
  control: ControlClient,
  selection: LogSelection,
): Promise<void> {
  const options = logOptions(ctx)
  const { serviceIds, taskIds, tty } = selection
  const replies = control.logs({ serviceIds, taskIds, options }, ctx.signal)
  const type =
    tty || ctx.version < FRAMED_TYPE_SINCE
      ? 'application/vnd.docker.raw-stream'
      : 'application/vnd.docker.multiplexed-stream'
  const output = ctx.stream(200, type)
  const format: Format = { tty, details: ctx.query.flag('details'), timestamps: ctx.query.flag('timestamps') }
  for await (const reply of replies) {
    for (const line of linesOf(reply, selection)) await write(output, frame(line, format), ctx.signal)
  }
  output.end()
}

function logOptions(ctx: RouteContext): LogOptions {
  const stdout = ctx.query.flag('stdout')
  const stderr = ctx.query.flag('stderr')
  if (!stdout && !stderr) throw invalidArgument('bad-parameter', 'Bad parameters: you must choose at least one stream')
  return {
    follow: ctx.query.flag('follow'),
    stdout,
    stderr,
    tail: parseTail(ctx),
    sinceMs: parseSince(ctx),
    untilMs: 0,
  }
}

function parseTail(ctx: RouteContext): number {
  const text = ctx.query.text('tail') ?? ''
  if (text === '' || text === 'all') return -1
  if (/^-\d+$/.test(text)) throw invalidArgument('bad-parameter', 'negative tail values not supported')
  if (!/^\d+$/.test(text)) throw invalidArgument('bad-parameter', 'tail value must be a positive integer or "all"')
  return Number(text)
}

/**
 * Returns the parameter `since` in milliseconds. It is sent in seconds since the Unix epoch, with or without a
 * fraction.
 */
function parseSince(ctx: RouteContext): number {
  const text = ctx.query.text('since') ?? ''
  if (text === '') return 0
  if (!/^\d+(\.\d+)?$/.test(text)) throw invalidArgument('bad-parameter', `invalid value for since: ${text}`)
  return Math.floor(Number(text) * 1_000)
}

/** Returns the log lines. For each task whose logs are missing, adds a line with the reason. */
function linesOf(reply: LogsReply, { serviceOfTask }: LogSelection): readonly LogLine[] {
  const missing = reply.missing.map(({ taskId, nodeId, reason }): LogLine => ({
    taskId,
    nodeId,
    serviceId: serviceOfTask(taskId),
    timestampS: 0,
    timestampNanos: 0,
    stream: STDERR,
    data: Buffer.from(
      `warning: incomplete log stream. some logs could not be retrieved for the following reasons: ${reason}\n`,
    ),
    attributes: {},
  }))
  return [...reply.lines, ...missing]
}

interface Format {
  readonly tty: boolean
  readonly details: boolean
  readonly timestamps: boolean
}

/**
 * Formats a line with its timestamp and details. Adds a frame with stream and length, unless the task has a terminal.
 */
function frame(line: LogLine, { tty, details, timestamps }: Format): Buffer {
  const parts: Uint8Array[] = []
  if (timestamps) parts.push(Buffer.from(`${formatTimestamp(line)} `))
  if (details) parts.push(Buffer.from(`${formatDetails(line)} `))
  parts.push(line.data)
  const payload = Buffer.concat(parts)
  if (tty) return payload
  const head = Buffer.alloc(8)
  head[0] = line.stream === STDERR ? STDERR : 1
  head.writeUInt32BE(payload.length, 4)
  return Buffer.concat([head, payload])
}

/** Formats a timestamp as RFC 3339 with nine decimal places. */
function formatTimestamp({ timestampS, timestampNanos }: LogLine): string {
  return `${new Date(timestampS * 1_000).toISOString().slice(0, 19)}.${String(timestampNanos).padStart(9, '0')}Z`
}

function formatDetails({ nodeId, serviceId, taskId, attributes }: LogLine): string {
  const context = {
    'com.docker.swarm.node.id': nodeId,
    'com.docker.swarm.service.id': serviceId,
    'com.docker.swarm.task.id': taskId,
  }
  // The first `context` puts the ids at the start. The second one keeps a node from forging them in `attributes`.
  return Object.entries({ ...context, ...attributes, ...context })
    .map(([key, value]) => `${encodeURIComponent(key)}=${encodeURIComponent(value)}`)
    .join(',')
}

async function write(output: Writable, data: Buffer, signal: AbortSignal): Promise<void> {
  signal.throwIfAborted()
  if (!output.write(data)) await once(output, 'drain', { signal })
}
