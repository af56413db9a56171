/** The routes `/logs`, which Docker does not have. `src/shared/api-types/logs.ts` describes them. */
import { visibleStacks } from '../../shared/access/index.ts'
import { MAX_LOG_TAIL } from '../../shared/api-types/logs.ts'
import { invalidArgument, messageOf } from '../../shared/base/errors.ts'
import { instantMs } from '../../shared/base/units.ts'
import type { ClusterLogs, LogSearch } from '../../monitoring/history/logs/index.ts'
import { formatTimestampNs, parseTimestampNs } from '../../runtime/log/index.ts'
import type { ApiRoute, Query, RouteContext } from '../route.ts'

/** Compiling a pattern takes time in this process. */
const MAX_PATTERN_LENGTH = 1_000
/** The year 9999. */
export const MAX_TIME_MS = 253e12

export interface LogRouteDeps {
  /** Loads the code at the first call. */
  logs(): Promise<ClusterLogs>
  nowMs(): number
}

export function logRoutes(deps: LogRouteDeps): readonly ApiRoute[] {
  return [
    { method: 'GET', path: '/logs', role: 'viewer', long: true, handle: (ctx) => search(ctx, deps) },
    {
      method: 'GET',
      path: '/logs/services',
      role: 'viewer',
      async handle(ctx) {
        ctx.json(200, await (await deps.logs()).services(visibleStacks(ctx.user), ctx.signal))
      },
    },
  ]
}

async function search(ctx: RouteContext, deps: LogRouteDeps): Promise<void> {
  const request = parseSearch(ctx.query, deps.nowMs())
  const ended = new AbortController()
  try {
    const signal = AbortSignal.any([ctx.signal, ended.signal])
    const messages = await (await deps.logs()).search(request, visibleStacks(ctx.user), signal)
    const output = ctx.jsonStream()
    for await (const message of messages) await output.write(message)
    output.end()
  } finally {
    ended.abort()
  }
}

function refuse(parameter: string, expected: string): never {
  throw invalidArgument('bad-parameter', `invalid value for parameter "${parameter}": ${expected}`)
}

function parseSearch(query: Query, nowMs: number): LogSearch {
  const tail = query.integer('tail')
  const follow = query.flag('follow')
  const stream = query.text('stream') || undefined
  if (tail !== undefined && (tail < 0 || tail > MAX_LOG_TAIL)) refuse('tail', `0 to ${MAX_LOG_TAIL} is expected`)
  if (stream !== undefined && stream !== 'stdout' && stream !== 'stderr')
    refuse('stream', 'stdout or stderr is expected')
  if (follow && query.text('until')) refuse('until', 'it cannot be combined with follow')
  return {
    services: query.all('service'),
    stacks: query.all('stack'),
    task: query.text('task'),
    since: parseTime(query, 'since', nowMs),
    until: parseTime(query, 'until', nowMs),
    grep: parsePattern(query.text('grep') ?? ''),
    ignoreCase: query.flag('ignoreCase'),
    stream,
    tail,
    follow,
  }
}

function parseTime(query: Query, name: string, nowMs: number): string | undefined {
  const text = query.text(name)
  if (!text) return undefined
  const ms = instantMs(text, nowMs)
  if (ms === undefined || ms > MAX_TIME_MS)
    refuse(name, 'seconds since 1970, a time in RFC 3339 or a duration is expected')
  return formatTimestampNs((ms > 0 ? parseTimestampNs(text) : 0n) ?? BigInt(Math.round(ms * 1_000)) * 1_000n)
}

function parsePattern(text: string): string {
  if (text.length > MAX_PATTERN_LENGTH) refuse('grep', `at most ${MAX_PATTERN_LENGTH} characters are expected`)
  try {
    // This only parses the pattern. It runs in other processes.
    new RegExp(text)
  } catch (error) {
    refuse('grep', `${messageOf(error)}; to find one of ()[]*+? itself, put \\ before it`)
  }
  return text
}
