/** The route `/history`, which Docker does not have. */
import type { StoredUser } from '../../../../proto/gen/objects.ts'
import { hasRole, mayDeploy, visibleStacks } from '../../../shared/access/index.ts'
import type { HistoryEntry } from '../../../shared/api-types/history.ts'
import { invalidArgument } from '../../../shared/base/errors.ts'
import { readHistory, withoutOutput, type HistoryQuery } from '../../../monitoring/history/entries.ts'
import type { HistoryStore } from '../../../monitoring/history/index.ts'
import type { ApiRoute } from '../../route.ts'
import { ownRoute, type RouteCall } from '../../own-route.ts'
import { parseInstantMs } from '../instant.ts'

const DEFAULT_RANGE_MS = 24 * 3_600_000

export function historyRoutes(deps: { readonly historyStore: HistoryStore; now(): number }): readonly ApiRoute[] {
  return [
    ownRoute('GET /history', async (ctx) => {
      const history = await readHistory(deps.historyStore, parseQuery(ctx, deps.now()))
      return { ...history, Entries: history.Entries.map((entry) => toVisibleEntry(ctx.user, entry)) }
    }),
  ]
}

export function toVisibleEntry(user: StoredUser | undefined, entry: HistoryEntry): HistoryEntry {
  const mayRead = user === undefined || hasRole(user, 'admin') || mayDeploy(user, entry.Stack ?? '')
  if (!mayRead) return withoutOutput(entry)
  return entry.Quote === undefined ? entry : { ...entry, Text: `${entry.Text}: ${entry.Quote}` }
}

const badParameter = (message: string): Error => invalidArgument('bad-parameter', message)

function parseQuery({ query, user }: RouteCall<'GET /history'>, nowMs: number): HistoryQuery {
  const { tail, level } = query
  const since = parseInstantMs('since', query.since, nowMs)
  const untilMs = parseInstantMs('until', query.until, nowMs)
  const sinceMs = query.since ? (since ?? 0) : (untilMs ?? nowMs) - DEFAULT_RANGE_MS
  if (untilMs !== undefined && untilMs < sinceMs) throw badParameter('`since` time must be before `until` time')
  const isAdmin = user === undefined || hasRole(user, 'admin')
  return { about: parseAbout(query), sinceMs, untilMs, level, tail, isAdmin, visibleStacks: visibleStacks(user) }
}

function parseAbout(query: RouteCall<'GET /history'>['query']): HistoryQuery['about'] {
  const [key, another] = (['service', 'stack', 'node', 'name'] as const).filter((each) => query[each])
  if (another !== undefined) throw badParameter('use only one of the parameters "service", "stack", "node" and "name"')
  if (key === undefined) return {}
  const name = query[key] ?? ''
  return key === 'name' ? { service: name, stack: name, node: name, volume: name } : { [key]: name }
}
