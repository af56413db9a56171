/** The routes `/logs`, which Docker does not have. */
import { visibleStacks } from '../../../shared/access/index.ts'
import type { LogQuery, LogSearchMessage } from '../../../shared/api-types/logs.ts'
import { invalidArgument, messageOf } from '../../../shared/base/errors.ts'
import type { ClusterLogs, LogSearch } from '../../../monitoring/history/logs/index.ts'
import { formatTimestampNs } from '../../../runtime/log/index.ts'
import type { ApiRoute } from '../../route.ts'
import { ownRoute, type RouteCall } from '../../own-route.ts'
import { parseInstantNs } from '../instant.ts'

export interface LogRouteDeps {
  /** Loads the code at the first call. */
  logs(): Promise<ClusterLogs>
  nowMs(): number
}

export function logRoutes(deps: LogRouteDeps): readonly ApiRoute[] {
  return [
    ownRoute('GET /logs', (ctx) => search(ctx, deps)),
    ownRoute('GET /logs/services', async ({ user, signal }) =>
      (await deps.logs()).services(visibleStacks(user), signal),
    ),
  ]
}

async function* search(ctx: RouteCall<'GET /logs'>, deps: LogRouteDeps): AsyncGenerator<LogSearchMessage> {
  const request = parseSearch(ctx.query, deps.nowMs())
  const ended = new AbortController()
  try {
    const signal = AbortSignal.any([ctx.signal, ended.signal])
    const messages = await (await deps.logs()).search(request, visibleStacks(ctx.user), signal)
    yield* messages
  } finally {
    ended.abort()
  }
}

function refuse(parameter: string, expected: string): never {
  throw invalidArgument('bad-parameter', `invalid value for parameter "${parameter}": ${expected}`)
}

function parseSearch(query: LogQuery, nowMs: number): LogSearch {
  const { tail, stream, follow = false } = query
  const until = parseTime(query, 'until', nowMs)
  if (follow && until !== undefined) refuse('until', 'it cannot be combined with follow')
  return {
    services: query.service ?? [],
    stacks: query.stack ?? [],
    task: query.task,
    since: parseTime(query, 'since', nowMs),
    until,
    grep: parsePattern(query.grep ?? ''),
    ignoreCase: query.ignoreCase ?? false,
    stream,
    tail,
    follow,
  }
}

function parseTime(query: LogQuery, name: 'since' | 'until', nowMs: number): string | undefined {
  const ns = parseInstantNs(name, query[name], nowMs)
  return ns === undefined ? undefined : formatTimestampNs(ns)
}

function parsePattern(text: string): string {
  try {
    // This only parses the pattern. It runs in other processes.
    new RegExp(text)
  } catch (error) {
    refuse('grep', `${messageOf(error)}; to find one of ()[]*+? itself, put \\ before it`)
  }
  return text
}
