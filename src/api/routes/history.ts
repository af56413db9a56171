/** The route `/history`, which Docker does not have. See `api-types/history.ts`. */
import { hasRole, visibleStacks } from '../../shared/access/index.ts'
import { HISTORY_LEVELS } from '../../shared/api-types/history.ts'
import { invalidArgument } from '../../shared/base/errors.ts'
import { MAX_QUERY_RECORDS } from '../../monitoring/history/contract.ts'
import { readHistory, type HistoryQuery } from '../../monitoring/history/entries.ts'
import type { HistoryStore } from '../../monitoring/history/index.ts'
import type { ApiRoute, Query, RouteContext } from '../route.ts'
import { parseInstant } from './system.ts'

const DEFAULT_RANGE_MS = 24 * 3_600_000
const DEFAULT_ENTRIES = 200

export function historyRoutes(deps: { readonly historyStore: HistoryStore; now(): number }): readonly ApiRoute[] {
  const handle = async (ctx: RouteContext): Promise<void> =>
    ctx.json(200, await readHistory(deps.historyStore, parseQuery(ctx, deps.now())))
  return [{ method: 'GET', path: '/history', role: 'viewer', handle }]
}

const badParameter = (message: string): Error => invalidArgument('bad-parameter', message)

function parseQuery({ query, user }: RouteContext, nowMs: number): HistoryQuery {
  const tail = query.integer('tail') ?? DEFAULT_ENTRIES
  if (tail < 1 || tail > MAX_QUERY_RECORDS)
    throw badParameter(`parameter "tail" must be from 1 to ${MAX_QUERY_RECORDS}`)
  const level = HISTORY_LEVELS.find((known) => known === (query.text('level') || 'info'))
  if (level === undefined) throw badParameter(`parameter "level" must be one of ${HISTORY_LEVELS.join(', ')}`)
  const [since, untilMs] = ['since', 'until'].map((name) => {
    const instantNs = parseInstant(name, query.text(name), nowMs)
    return instantNs && instantNs / 1e6
  })
  const sinceMs = query.text('since') ? (since ?? 0) : (untilMs ?? nowMs) - DEFAULT_RANGE_MS
  if (untilMs !== undefined && untilMs < sinceMs) throw badParameter('`since` time must be before `until` time')
  const isAdmin = user === undefined || hasRole(user, 'admin')
  return { about: parseAbout(query), sinceMs, untilMs, level, tail, isAdmin, visibleStacks: visibleStacks(user) }
}

function parseAbout(query: Query): HistoryQuery['about'] {
  const [key, another] = ['service', 'stack', 'node', 'name'].filter((each) => query.text(each))
  if (another !== undefined) throw badParameter('use only one of the parameters "service", "stack", "node" and "name"')
  if (key === undefined) return {}
  const name = query.text(key) ?? ''
  return key === 'name' ? { service: name, stack: name, node: name, volume: name } : { [key]: name }
}
