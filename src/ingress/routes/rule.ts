/**
 * Parses the rule of a router, such as ``Host(`example.org`) && !PathPrefix(`/admin`)``.
 *
 * The result is in disjunctive normal form: a request matches if it meets all conditions of at least one term.
 * Source: https://doc.traefik.io/traefik/routing/routers/#rule. Matchers of Traefik 2 with several values work too.
 */
import { badLabel, HEADER_NAME, isAddressRange } from './label-tree.ts'

export interface Condition {
  readonly subject: 'host' | 'path' | 'method' | 'header' | 'query' | 'client'
  /** Name of the header or the query parameter. '' for other subjects. */
  readonly name: string
  readonly test: 'equals' | 'prefix' | 'regexp' | 'within'
  readonly value: string
  readonly negated: boolean
}

export type Term = readonly Condition[]

/** The normal form can grow exponentially. Rules beyond these limits are refused. */
const TERM_LIMIT = 256
const CONDITION_LIMIT = 32
const DEPTH_LIMIT = 32

const TOKEN = /&&|\|\||`[^`]*`|"(?:[^"\\]|\\.)*"|\w+|\S/g

/** @throws invalid-argument `http-label` */
export function parseRule(rule: string): readonly Term[] {
  const parser = new RuleParser(rule.match(TOKEN) ?? [])
  const terms = parser.alternatives(false, 0)
  parser.expect(undefined)
  return terms
}

/** Returns the exact host names in a rule. */
export function hostsOf(terms: readonly Term[]): readonly string[] {
  return [...new Set(terms.flatMap((term) => term.filter(isExactHost).map(({ value }) => value)))]
}

export const isExactHost = ({ subject, test, negated }: Condition): boolean =>
  subject === 'host' && test === 'equals' && !negated

/** A path in lower case that every application reads alike. */
const PLAIN_PATH = /^(?!.*\/(\/|\.(\/|$)))[a-z\d/._~!$&()*+,=:@-]+$/

/** Returns whether a term is one host, with at most a plain path. The proxy finds such terms in a table. */
export function isPlainTerm(term: Term): boolean {
  const host = term.find(isExactHost)
  const [path, more] = term.filter((condition) => condition !== host)
  if (host === undefined || more !== undefined) return false
  return (
    path === undefined ||
    (path.subject === 'path' && path.test !== 'regexp' && !path.negated && PLAIN_PATH.test(path.value))
  )
}

/** Parses by recursive descent. A negation is passed down to the matchers, and exchanges "and" with "or" (De Morgan). */
class RuleParser {
  readonly #tokens: readonly string[]
  #at = 0

  constructor(tokens: readonly string[]) {
    this.#tokens = tokens
  }

  alternatives(negated: boolean, depth: number): readonly Term[] {
    let terms = this.#conjunction(negated, depth)
    while (this.#take('||')) terms = (negated ? and : or)(terms, this.#conjunction(negated, depth))
    return terms
  }

  #conjunction(negated: boolean, depth: number): readonly Term[] {
    let terms = this.#operand(negated, depth)
    while (this.#take('&&')) terms = (negated ? or : and)(terms, this.#operand(negated, depth))
    return terms
  }

  #operand(negated: boolean, depth: number): readonly Term[] {
    if (depth > DEPTH_LIMIT) throw badLabel(`the rule is nested more than ${DEPTH_LIMIT} times`)
    if (this.#take('!')) return this.#operand(!negated, depth + 1)
    const terms = this.#take('(') ? this.alternatives(negated, depth + 1) : this.#matcher(negated)
    this.expect(')')
    return terms
  }

  #matcher(negated: boolean): readonly Term[] {
    const name = this.#tokens[this.#at]?.toLowerCase().replace(/^headers/, 'header')
    const [, matcher] = Object.entries(MATCHERS).find(([known]) => known.toLowerCase() === name) ?? []
    if (matcher === undefined) throw this.#unexpected(`one of ${Object.keys(MATCHERS).join(', ')}`)
    this.#at += 1
    this.expect('(')
    const values = [this.#text()]
    while (this.#take(',')) values.push(this.#text())
    return matcher(values)
      .map((condition): readonly Term[] => [[{ ...condition, negated }]])
      .reduce(negated ? and : or)
  }

  #text(): string {
    const token = this.#tokens[this.#at] ?? ''
    if (!/^[`"]./s.test(token)) throw this.#unexpected('a value in backticks')
    if (/\p{Cc}/u.test(token)) throw badLabel('a value in the rule contains a control character')
    this.#at += 1
    return token.startsWith('`') ? token.slice(1, -1) : token.slice(1, -1).replaceAll(/\\(["\\])/g, '$1')
  }

  /** Consumes the token. Undefined means the end of the rule. */
  expect(token: string | undefined): void {
    if (!this.#take(token)) throw this.#unexpected(token === undefined ? '"&&" or "||"' : `"${token}"`)
  }

  #take(token: string | undefined): boolean {
    const isNext = this.#tokens[this.#at] === token
    if (isNext) this.#at += 1
    return isNext
  }

  #unexpected(wanted: string): Error {
    const found = this.#tokens[this.#at]
    return badLabel(`expected ${wanted}, but found ${found === undefined ? 'the end' : JSON.stringify(found)}`)
  }
}

const tooComplex = (): Error => badLabel('the rule is too complex; divide it among several routers')

function or(left: readonly Term[], right: readonly Term[]): readonly Term[] {
  if (left.length + right.length > TERM_LIMIT) throw tooComplex()
  return [...left, ...right]
}

function and(left: readonly Term[], right: readonly Term[]): readonly Term[] {
  if (left.length * right.length > TERM_LIMIT) throw tooComplex()
  const terms = left.flatMap((first) => right.map((second) => [...first, ...second]))
  if (terms.some((term) => term.length > CONDITION_LIMIT)) throw tooComplex()
  return terms
}

/** Converts the values of a matcher to conditions. A request must meet one of them. */
type Matcher = (values: readonly string[]) => readonly Omit<Condition, 'negated'>[]

const anyOf =
  (subject: Condition['subject'], test: Condition['test'], check: (value: string) => string): Matcher =>
  (values) =>
    values.map((value) => ({ subject, test, name: '', value: check(value) }))

const named =
  (subject: 'header' | 'query', test: Condition['test']): Matcher =>
  ([name = '', value = '', ...more]) => {
    if (!HEADER_NAME.test(name) || more.length > 0)
      throw badLabel(`a ${subject} matcher takes a name of letters, digits, "-", "_" and ".", and one value`)
    return [value === '' ? { subject, name, test: 'regexp', value: '^$' } : { subject, name, test, value }]
  }

const MATCHERS: Readonly<Record<string, Matcher>> = {
  Host: anyOf('host', 'equals', hostName),
  HostRegexp: anyOf('host', 'regexp', hostPattern),
  Path: anyOf('path', 'equals', path),
  PathPrefix: anyOf('path', 'prefix', path),
  PathRegexp: anyOf('path', 'regexp', pathPattern),
  Method: anyOf('method', 'equals', (value) => checked(value, /^[a-z-]+$/i.test(value), 'a method').toUpperCase()),
  Header: named('header', 'equals'),
  HeaderRegexp: named('header', 'regexp'),
  Query: named('query', 'equals'),
  QueryRegexp: named('query', 'regexp'),
  ClientIP: anyOf('client', 'within', (value) => checked(value, isAddressRange(value), 'an IP address or a subnet')),
}

function checked(value: string, isValid: boolean, what: string): string {
  if (!isValid) throw badLabel(`${JSON.stringify(value)} is not ${what}`)
  return value
}

function hostName(value: string): string {
  const isValid = value.length <= 253 && /^[\w-]+(\.[\w-]+)*\.?$/.test(value)
  return checked(value, isValid, 'a host name in ASCII without a port').toLowerCase().replace(/\.$/, '')
}

/** Rules see the decoded path of a request. These escapes stay, because `/`, `?` and a line feed would change its meaning. */
export const KEPT_ESCAPES = ['%2F', '%3F', '%0A']
const KEPT = KEPT_ESCAPES.join('|')

/** Returns the decoded path. */
function path(value: string): string {
  checked(value, /^\/[^?#{]{0,1023}$/.test(value), 'a path that starts with "/" and has no "?", "#" or "{"')
  const decoded = value.replaceAll(new RegExp(`((?!${KEPT})%[0-9a-f]{2})+`, 'gi'), (escapes) =>
    new TextDecoder().decode(Uint8Array.from(escapes.slice(1).split('%'), (hex) => parseInt(hex, 16))),
  )
  checked(value, !/[\p{Cc}\uFFFD]/u.test(decoded.toWellFormed()), 'a path in UTF-8 without control characters')
  return decoded.replaceAll(new RegExp(KEPT, 'gi'), (escape) => escape.toUpperCase())
}

/** Lets `%20` in a pattern match the space of a decoded path. */
function pathPattern(value: string): string {
  return value.replaceAll(new RegExp(String.raw`(?<!\\)(?!${KEPT})%([\da-f]{2})`, 'gi'), String.raw`\x$1`)
}

/** Converts the templates of Traefik 2, such as `{name:[a-z]+}.example.org`. Other values are patterns already. */
function hostPattern(value: string): string {
  const parts = value.split(/\{[a-z]\w*(:(?:[^{}]|\{[\d,]+\})*|)\}/i)
  if (parts.length === 1) return value
  const patterns = parts.map((part, at) => (at % 2 === 0 ? escapePattern(part) : `(?:${part.slice(1) || '[^.]+'})`))
  return `^${patterns.join('')}$`
}

/** Returns a regular expression that matches the text literally. */
export const escapePattern = (text: string): string => text.replaceAll(/[$()*+.?[\\\]^{|}]/g, '\\$&')
