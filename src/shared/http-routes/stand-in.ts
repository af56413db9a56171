/**
 * Says what labels are about without the full parser, for a source on which that parser has failed because of a bug.
 * Each guess errs on the side of refusing requests.
 */
import { unlessMalformed } from '../base/errors.ts'
import type { Invalid, Labels } from './label-tree.ts'
import type { Declarations, Router } from './labels.ts'
import { MATCHES_NOTHING } from './link.ts'
import { parseRule, type Term } from './rule.ts'

/**
 * Returns declarations that only occupy the labels' rules and names. Otherwise the requests would go to another route,
 * and a reference to a middleware would find one of another stack.
 */
export function guessDeclarations(labels: Labels, problem: string): Declarations {
  const values = new Map(Object.entries(labels).map(([key, value]) => [key.toLowerCase(), value]))
  const listNames = (section: string): readonly string[] => {
    const pattern = new RegExp(`^traefik\\.http\\.${section}\\.([^.]+)`)
    return [...new Set(values.keys().flatMap((key) => pattern.exec(key)?.slice(1) ?? []))]
  }
  const occupy = (section: string): Map<string, Invalid> =>
    new Map(listNames(section).map((name) => [name, { problem }]))
  const toRouter = (name: string): Router => {
    const rule = values.get(`traefik.http.routers.${name}.rule`) ?? ''
    const priority = Math.trunc(Number(values.get(`traefik.http.routers.${name}.priority`)))
    return {
      ...MATCHES_NOTHING,
      name,
      rule: rule.replaceAll(/\s+/g, ' '),
      terms: guessTerms(rule),
      priority: Number.isSafeInteger(priority) && priority !== 0 ? priority : rule.length,
      schemes: ['http', 'https'],
      problem,
    }
  }
  return {
    routers: listNames('routers')
      .map(toRouter)
      .filter(({ terms }) => terms.length > 0),
    unreadable: [],
    balancers: occupy('services'),
    middlewares: occupy('middlewares'),
    warnings: [],
  }
}

/** If the parser of rules fails too, the rule counts for all requests to its hosts. */
function guessTerms(rule: string): readonly Term[] {
  const hosts = rule.toLowerCase().matchAll(/(?<=\bhost\([`"])[\w.-]+/g)
  const toTerm = ([value]: RegExpExecArray): Term => [
    { subject: 'host', name: '', test: 'equals', value, negated: false },
  ]
  return unlessMalformed(() => parseRule(rule)) ?? hosts.map(toTerm).toArray()
}

/** Returns the labels that may restrict who gets through. With a middleware, a rule says which requests it covers. */
export function listProtectingLabels(labels: Labels): Labels {
  const guards = /middlewares|auth|whitelist/i
  const hasGuards = Object.keys(labels).some((key) => guards.test(key))
  const isProtecting = (key: string): boolean =>
    guards.test(key) || /enable|entrypoints|tls/i.test(key) || (hasGuards && /\.(rule|priority|service)$/i.test(key))
  return Object.fromEntries(Object.entries(labels).filter(([key]) => isProtecting(key)))
}
