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
import { isExactHost, PRIORITY_LIMIT } from '../routes/index.ts'
import type { Condition, Route, Router, Scheme, Term } from '../routes/index.ts'
import { bounded, fingerprint, matches, word } from './syntax.ts'

export const TABLE_FILE = '../routes.map'
export const SCHEMES = ['http', 'https'] as const

export interface PlacedRoute {
  readonly route: Route
  readonly backend: string
}

/** The host is cut at its first colon. Otherwise `Host: example.org:/shop` would put a false path into the key. */
const HOST = 'req.fhdr(host),field(1,:),lower,rtrim(.)'
/** The host for which the route was chosen. A middleware may have changed the header since. */
export const ROUTED_HOST = 'var(txn.key),field(2,:)'

export const waitsForTasks = (route: Route): boolean => route.targets.some((target) => target.scalesToZero)

const METHODS = { equals: 'str', prefix: 'beg', regexp: 'reg', within: 'ip' } as const

/** One way to read the path of a request. `key` and `result` are the variables for its lookup in the table. */
interface Reading {
  readonly path: string
  readonly key: string
  readonly result: string
  /** Selects the requests that are read this way. '' selects all. */
  readonly condition: string
}

const LITERAL: Reading = { path: 'path', key: 'txn.key', result: 'txn.route', condition: '' }
/** Some applications read `%2F` and a backslash as slashes, and ignore a parameter that starts with `;`. */
const LOOSE: Reading = {
  path: 'var(txn.loose)',
  key: 'txn.loose_key',
  result: 'txn.loose_route',
  condition: '{ var(txn.loose) -m found }',
}

const ENCODED_SLASH = String.raw`%2F|%5C|\x5C`
const ANY_SLASH = `(/|${ENCODED_SLASH})`

/** A router's rule, divided between the table and the configuration. */
interface DividedRule {
  /** `site` is `<scheme>:<host>:`, and `key` is the site followed by the path. */
  readonly entries: readonly { readonly site: string; readonly key: string }[]
  /** The terms that do not fit into the table. */
  readonly others: readonly Term[]
  /**
   * Whether a path in the rule contains `;`, `%2F` or `%5C`. Requests for such a route are not refused merely because
   * the `LOOSE` reading finds another route.
   */
  readonly isLiteral: boolean
}

const dividedRules = new WeakMap<Router, DividedRule>()

/** The result is cached, because every change needs it for all routes. */
function divide(router: Router): DividedRule {
  const known = dividedRules.get(router)
  if (known !== undefined) return known
  const { terms, schemes } = router
  const hasTwoReadings = ({ subject, test, value, negated }: Condition): boolean =>
    subject === 'path' && test !== 'regexp' && !negated && /;|%2F|%5C/i.test(value)
  const divided = {
    entries: terms
      .flatMap((term) => tableKey(term) ?? [])
      .flatMap(({ host, path }) => schemes.map((scheme) => tableEntry(scheme, host, path))),
    others: terms.filter((term) => tableKey(term) === undefined),
    isLiteral: terms.flat().some(hasTwoReadings),
  }
  dividedRules.set(router, divided)
  return divided
}

const tableEntry = (scheme: Scheme, host: string, path: string) => ({
  site: `${scheme}:${host}:`,
  key: `${scheme}:${host}:${path}`,
})

function valueOf({ route, backend }: PlacedRoute): string {
  const flags = `${divide(route.router).isLiteral ? ':literal' : ''}${waitsForTasks(route) ? ':waits' : ''}`
  return `${backend}:${route.router.priority}${flags}`
}

export const fitsTable = (term: Term): boolean => tableKey(term) !== undefined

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
  const keysOfSite = new Map<string, string[]>()
  const add = ({ site, key }: DividedRule['entries'][number], value: string): void => {
    const keys = keysOfSite.get(site)
    // The longest prefix wins the lookup. So a path is left out if a route with a higher priority covers it.
    if (keys?.some((earlier) => key.startsWith(earlier)) === true) return
    if (keys === undefined) keysOfSite.set(site, [key])
    else keys.push(key)
    table.set(key, value)
  }
  for (const placed of routes.toSorted((a, b) => b.route.router.priority - a.route.router.priority)) {
    const { id, router } = placed.route
    if (router.terms.length === 0) table.set(`internal:${fingerprint(id)}`, placed.backend)
    const value = valueOf(placed)
    for (const entry of divide(router).entries) add(entry, value)
  }
  return table
}

/** Returns a text that changes whenever the route's conditions in the configuration do. '' if it has none. */
export function conditionsKey(route: Route): string {
  const { others } = divide(route.router)
  return others.length === 0 ? '' : JSON.stringify([others, route.router.schemes, valueOf({ route, backend: '' })])
}

/** A condition in HAProxy's syntax. */
interface ProxyCondition {
  readonly holds: string
  /** True if PCRE gives up on the regular expression. `holds` cannot tell that from "no match". */
  readonly isUndecided?: string
}

/** Returns the conditions for the terms of a route that do not fit into the table. */
export function conditionsOf({ router }: Route, { path } = LITERAL): readonly (readonly ProxyCondition[])[] {
  const { others } = divide(router)
  // Patterns come last, so that they see only the requests that the other conditions accept.
  const ordered = others.map((term) =>
    term.toSorted((a, b) => Number(a.test === 'regexp') - Number(b.test === 'regexp')),
  )
  return ordered.map((term) => term.map((condition) => proxyCondition(condition, path)))
}

function proxyCondition({ subject, name, test, value, negated }: Condition, path: string): ProxyCondition {
  const sample = {
    host: `${ROUTED_HOST} -i`,
    path,
    method: 'capture.req.method',
    header: `req.fhdr(${name})`,
    query: `url_param(${name}),url_dec(1)`,
    client: 'src',
  }[subject]
  const holds = `${negated ? '!' : ''}${matches(sample, METHODS[test], test === 'regexp' ? bounded(value) : value)}`
  if (test !== 'regexp') return { holds }
  // With `|$` added, the pattern matches every text. So it can only fail if PCRE has given up.
  return { holds, isUndecided: `{ ${sample} -m found } !${matches(sample, 'reg', bounded(`(?:${value})|$`))}` }
}

/** Returns the rules that set `txn.route`. Without a match, it names the backend `unrouted-<scheme>`. */
export function matchingRules(routes: readonly PlacedRoute[], scheme: Scheme): readonly string[] {
  return readingRules(routes, scheme, LITERAL)
}

/**
 * Returns rules that refuse a request whose route depends on how its path is read. Otherwise `/x/..;/admin` or
 * `/%2Fadmin` would pass an open router, and reach `/admin` without its password. These rules must come after
 * `matchingRules`.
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
    `http-request set-var-fmt(${key}) ${scheme}:%[${HOST}]:%[${path}]?${suffix}`,
    `http-request set-var(${result}) var(${key}),map_beg(${TABLE_FILE},${unrouted})${suffix}`,
    ...others.flatMap((placed) =>
      conditionsOf(placed.route, reading).flatMap((term) => termRules(placed, term, result)),
    ),
  ]
}

/** Returns one rule for each condition, because a line can have only 64 words. They do nothing if `result` is unset. */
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
