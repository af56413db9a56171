/**
 * Decides how HAProxy finds the route of a request.
 *
 * Almost every rule is a host with an optional path. These rules are entries of one table, in which HAProxy finds the
 * longest prefix of `<scheme>:<host>:<path>?`. The lookup does not get slower with more routes, and the table can change
 * while HAProxy runs:
 *
 *     https:example.org:             b0:19       Host(`example.org`)
 *     https:example.org:/shop        b1:42       Host(`example.org`) && PathPrefix(`/shop`)
 *     https:example.org:/robots.txt? b2:42       Host(`example.org`) && Path(`/robots.txt`)
 *
 * The value is the backend and the route's priority. All other rules become conditions in the configuration. They
 * replace the result of the table if their priority is higher.
 */
import { isExactHost, PRIORITY_LIMIT, type Condition, type Route, type Scheme, type Term } from '../routes/index.ts'
import { waitsForTasks } from './profile.ts'
import { bounded, fingerprint, matches, word } from './syntax.ts'

export const TABLE_FILE = '../routes.map'

export interface PlacedRoute {
  readonly route: Route
  readonly backend: string
}

const METHODS = { equals: 'str', prefix: 'beg', regexp: 'reg', within: 'ip' } as const

/** One way to read the path of a request. `key` and `result` are the variables for its lookup in the table. */
interface Reading {
  readonly path: string
  readonly key: string
  readonly result: string
  /** The requests to which it applies. '' for all. */
  readonly condition: string
}

const LITERAL: Reading = { path: 'path', key: 'txn.key', result: 'txn.route', condition: '' }
/** As some applications see it: `%2F` and a backslash are slashes, and `;` starts a parameter that does not count. */
const LOOSE: Reading = {
  path: 'var(txn.loose)',
  key: 'txn.loose_key',
  result: 'txn.loose_route',
  condition: '{ var(txn.loose) -m found }',
}

const ENCODED_SLASH = String.raw`%2F|%5C|\x5C`
const ANY_SLASH = `(/|${ENCODED_SLASH})`

/** A rule whose path has such a sign wants its literal meaning. */
const isLiteral = ({ router }: Route): boolean =>
  router.terms
    .flat()
    .some(
      ({ subject, test, value, negated }) =>
        subject === 'path' && test !== 'regexp' && !negated && /;|%2F|%5C/i.test(value),
    )

const valueOf = ({ route, backend }: PlacedRoute): string =>
  `${backend}:${route.router.priority}${isLiteral(route) ? ':literal' : ''}${waitsForTasks(route) ? ':waits' : ''}`

/** Returns the host and the path's part of the key, or undefined if the term does not fit into the table. */
function tableKey(term: Term): { readonly host: string; readonly path: string } | undefined {
  const host = term.find(isExactHost)
  const [path, more] = term.filter((condition) => condition !== host)
  if (host === undefined || more !== undefined) return undefined
  if (path === undefined) return { host: host.value, path: '' }
  if (path.subject !== 'path' || path.test === 'regexp' || path.negated) return undefined
  return { host: host.value, path: path.test === 'equals' ? `${path.value}?` : path.value }
}

export function routeTable(routes: readonly PlacedRoute[]): Map<string, string> {
  const table = new Map<string, string>()
  const pathsOfSite = new Map<string, string[]>()
  for (const placed of routes.toSorted((a, b) => b.route.router.priority - a.route.router.priority)) {
    const { terms, schemes } = placed.route.router
    if (terms.length === 0) table.set(`internal:${fingerprint(placed.route.id)}`, placed.backend)
    for (const { host, path } of terms.flatMap((term) => tableKey(term) ?? [])) {
      for (const site of schemes.map((scheme) => `${scheme}:${host}:`)) {
        const paths = pathsOfSite.get(site) ?? []
        // The longest prefix wins the lookup. So a path is left out if a route with a higher priority covers it.
        if (paths.some((earlier) => path.startsWith(earlier))) continue
        paths.push(path)
        pathsOfSite.set(site, paths)
        table.set(site + path, valueOf(placed))
      }
    }
  }
  return table
}

/** A condition in HAProxy's words. */
interface ProxyCondition {
  readonly holds: string
  /** For a regular expression: is true if PCRE gives up on it, which `holds` cannot tell from "no match". */
  readonly isUndecided?: string
}

/** Returns the conditions for the terms of a route that do not fit into the table. */
export function conditionsOf({ router }: Route, { path } = LITERAL): readonly (readonly ProxyCondition[])[] {
  const others = router.terms.filter((term) => tableKey(term) === undefined)
  // Patterns come last, so that they see only the requests that the other conditions accept.
  const ordered = others.map((term) =>
    term.toSorted((a, b) => Number(a.test === 'regexp') - Number(b.test === 'regexp')),
  )
  return ordered.map((term) => term.map((condition) => proxyCondition(condition, path)))
}

function proxyCondition({ subject, name, test, value, negated }: Condition, path: string): ProxyCondition {
  const sample = {
    host: 'var(txn.host) -i',
    path,
    method: 'capture.req.method',
    header: `req.fhdr(${name})`,
    query: `url_param(${name}),url_dec(1)`,
    client: 'src',
  }[subject]
  const holds = `${negated ? '!' : ''}${matches(sample, METHODS[test], test === 'regexp' ? bounded(value) : value)}`
  if (test !== 'regexp') return { holds }
  // With its second alternative, this pattern matches every text.
  return { holds, isUndecided: `{ ${sample} -m found } !${matches(sample, 'reg', bounded(`(?:${value})|$`))}` }
}

/** Returns the rules that set `txn.route`. Without a match, it names the backend `unrouted-<scheme>`. */
export function matchingRules(routes: readonly PlacedRoute[], scheme: Scheme): readonly string[] {
  return [
    // The host has no colon, so it cannot pose as the start of a path.
    'http-request set-var(txn.host) req.fhdr(host),field(1,:),lower,rtrim(.)',
    ...readingRules(routes, scheme, LITERAL),
  ]
}

/**
 * Returns rules that refuse a request whose route depends on how its path is read. Otherwise `/x/..;/admin` or
 * `/%2Fadmin` would pass an open router, and reach `/admin` without its password. They follow `matchingRules`.
 */
export function ambiguityRules(routes: readonly PlacedRoute[], scheme: Scheme): readonly string[] {
  // No pattern here repeats a group: a long path would exhaust PCRE's stack, which HAProxy takes for "no match".
  const loosen = word(`path,regsub(";[^/]*",,g),regsub("${ENCODED_SLASH}",/,g),regsub(//+,/,g)`)
  const dotSegment = `${ANY_SLASH}[.][.]?(${ANY_SLASH}|;|$)`
  const slashInParameter = `;[^/;]*(${ENCODED_SLASH})`
  const refuse = `http-request deny deny_status 400 if ${LOOSE.condition}`
  return [
    `http-request set-var(txn.loose) ${loosen} if { path -m sub ; %2F %5C ${word('\\')} }`,
    ...readingRules(routes, scheme, LOOSE),
    `${refuse} ${matches('path', 'reg', `${dotSegment}|${slashInParameter}`)}`,
    `${refuse} { var(txn.route),strcmp(${LOOSE.result}) -m bool } !{ var(txn.route) -m sub :literal }`,
  ]
}

function readingRules(routes: readonly PlacedRoute[], scheme: Scheme, reading: Reading): readonly string[] {
  const { path, result, key, condition } = reading
  const suffix = condition && ` if ${condition}`
  const unrouted = `unrouted-${scheme}:${-PRIORITY_LIMIT - 1}`
  const others = routes.filter(({ route }) => route.router.schemes.includes(scheme))
  return [
    `http-request set-var-fmt(${key}) ${scheme}:%[var(txn.host)]:%[${path}]?${suffix}`,
    `http-request set-var(${result}) var(${key}),map_beg(${TABLE_FILE},${unrouted})${suffix}`,
    ...others.flatMap((placed) =>
      conditionsOf(placed.route, reading).flatMap((term) => termRules(placed, term, result)),
    ),
  ]
}

/** One rule for each condition, because a line can have only 64 words. Does nothing while `result` is not set. */
function termRules(placed: PlacedRoute, conditions: readonly ProxyCondition[], result: string): readonly string[] {
  const isCandidate = '{ var(txn.candidate) -m found }'
  const isBetter = `{ var(${result}),field(2,:) -m int lt ${placed.route.router.priority} }`
  return [
    `http-request set-var(txn.candidate) bool(1) if ${isBetter}`,
    ...conditions.flatMap(({ holds, isUndecided }) => [
      ...(isUndecided === undefined ? [] : [`http-request deny deny_status 400 if ${isCandidate} ${isUndecided}`]),
      `http-request unset-var(txn.candidate) unless ${isCandidate} ${holds}`,
    ]),
    `http-request set-var(${result}) str(${valueOf(placed)}) if ${isCandidate}`,
    'http-request unset-var(txn.candidate)',
  ]
}
