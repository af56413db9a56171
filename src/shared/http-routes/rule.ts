/**
 * Parses the rule of a router, such as ``Host(`example.org`) && !PathPrefix(`/admin`)``.
 *
 * The result is in disjunctive normal form: a request matches if it meets all conditions of at least one term.
 * Source: https://doc.traefik.io/traefik/routing/routers/#rule.
 *
 * The syntax of Traefik 2 works too. It needs to be declared only where the same text means something else in Traefik
 * 3: for a `HostRegexp` without a template.
 */
import { badLabel, HEADER_NAME, isAddressRange } from './label-tree.ts'
import { escapePattern, parsePattern } from './pattern.ts'

export interface Condition {
  readonly subject: 'host' | 'path' | 'method' | 'header' | 'query' | 'client'
  /** Name of the header or the query parameter. '' for other subjects. */
  readonly name: string
  readonly test: 'equals' | 'prefix' | 'regexp' | 'within'
  readonly value: string
  readonly negated: boolean
  /** For a pattern that stands for a wildcard host: that host, such as `*.example.org`. */
  readonly wildcard?: string
}

export type RuleSyntax = 'v2' | 'v3'

export type Term = readonly Condition[]

/** The normal form can grow exponentially. Rules beyond these limits are refused. */
const TERM_LIMIT = 256
const CONDITION_LIMIT = 32
const DEPTH_LIMIT = 32

const TOKEN = /&&|\|\||`[^`]*`|"(?:[^"\\]|\\.)*"|\w+|\S/g

/** @throws invalid-argument `http-label` */
export function parseRule(rule: string, syntax: RuleSyntax = 'v3'): readonly Term[] {
  const parser = new RuleParser(rule.match(TOKEN) ?? [], syntax)
  const terms = parser.alternatives(false, 0)
  parser.expect(undefined)
  return terms
}

/** Returns the exact host names in a rule. */
export function hostsOf(terms: readonly Term[]): readonly string[] {
  return [...new Set(terms.flatMap((term) => term.filter(isExactHost).map(({ value }) => value)))]
}

/** Returns the exact and the wildcard host names in a rule. */
export function certifiedHosts(terms: readonly Term[]): readonly string[] {
  const wildcards = terms.flat().flatMap(({ wildcard, negated }) => (negated ? [] : (wildcard ?? [])))
  return [...hostsOf(terms), ...new Set(wildcards)]
}

export const isExactHost = ({ subject, test, negated }: Condition): boolean =>
  subject === 'host' && test === 'equals' && !negated

/** Returns the host, or the wildcard, to which a term is limited. */
export const hostOf = (term: Term): string | undefined =>
  term.find(isExactHost)?.value ?? term.find(({ wildcard, negated }) => wildcard !== undefined && !negated)?.wildcard

/** Returns the wildcard that matches a host: `*.example.org` for `shop.example.org`. */
export const wildcardFor = (host: string): string => host.replace(/^[^.]*/, '*')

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

/**
 * Parses by recursive descent. A negation is passed down to the matchers, and exchanges "and" with "or" (De Morgan).
 */
class RuleParser {
  readonly #tokens: readonly string[]
  readonly #syntax: RuleSyntax
  #at = 0

  constructor(tokens: readonly string[], syntax: RuleSyntax) {
    this.#syntax = syntax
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
    const name = this.#tokens[this.#at]
      ?.toLowerCase()
      .replace(/^headers/, 'header')
      .replace('hostheader', 'host')
    const [, matcher] = Object.entries(MATCHERS).find(([known]) => known.toLowerCase() === name) ?? []
    if (matcher === undefined) throw this.#unexpected(`one of ${Object.keys(MATCHERS).join(', ')}`)
    this.#at += 1
    this.expect('(')
    const values = [this.#text()]
    while (this.#take(',')) values.push(this.#text())
    // Traefik 2 has Query(`a=1`, `b=2`), which needs all pairs. Other matchers need one of their values.
    const hasPairs = name === 'query' && values.every((value) => value.includes('='))
    const conditions = hasPairs ? values.map(queryPair) : matcher(values, this.#syntax)
    return conditions
      .map((each) => (each.test === 'regexp' ? { ...each, value: parsePattern(each.value).source } : each))
      .map((condition): readonly Term[] => [[{ ...condition, negated }]])
      .reduce(negated === hasPairs ? or : and)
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

  #unexpected(expected: string): Error {
    const found = this.#tokens[this.#at]
    return badLabel(`expected ${expected}, but found ${found === undefined ? 'the end' : JSON.stringify(found)}`)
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
type Matcher = (values: readonly string[], syntax: RuleSyntax) => readonly Test[]
type Test = Omit<Condition, 'negated'>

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

const pattern = (subject: Condition['subject'], value: string): Test => ({ subject, name: '', test: 'regexp', value })

/** `*` stands for one label of the name. */
function host(value: string): Test {
  if (!value.startsWith('*.')) return { subject: 'host', name: '', test: 'equals', value: hostName(value) }
  const parent = hostName(value.slice(2))
  return { ...pattern('host', `^[^.]+\\.${escapePattern(parent)}$`), wildcard: `*.${parent}` }
}

const pathMatcher =
  (test: 'equals' | 'prefix'): Matcher =>
  (values) =>
    values.map((value) => {
      if (!TEMPLATE.test(value)) return { subject: 'path', name: '', test, value: path(value) }
      checked(value, value.startsWith('/'), 'a path that starts with "/"')
      return pattern('path', `^${pathPattern(fromTemplate(value, '[^/]+'))}${test === 'equals' ? '$' : ''}`)
    })

function queryPair(pair: string): Test {
  const [name = '', value = ''] = pair.split(/=(.*)/s)
  const condition = { subject: 'query', name: checked(name, HEADER_NAME.test(name), 'a name of a parameter') } as const
  // An empty value asks only for the parameter.
  if (value === '') return { ...condition, test: 'regexp', value: '^' }
  if (!TEMPLATE.test(value)) return { ...condition, test: 'equals', value }
  return { ...condition, test: 'regexp', value: `^${fromTemplate(value, '.*')}$` }
}

const MATCHERS: Readonly<Record<string, Matcher>> = {
  Host: (values) => values.map(host),
  HostRegexp: (values, syntax) => values.map((value) => pattern('host', hostPattern(value, syntax))),
  Path: pathMatcher('equals'),
  PathPrefix: pathMatcher('prefix'),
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

/** Returns the name as a browser sends it: `Bücher.test` becomes `xn--bcher-kva.test`. */
function hostName(value: string): string {
  const isInternational = /\P{ASCII}/u.test(value) && /^[\w.\P{ASCII}-]+$/u.test(value)
  const encoded = isInternational ? URL.parse(`http://${value}`)?.hostname : undefined
  // A look-alike such as `ｅxample.org` would become the name in plain ASCII.
  const name = encoded?.includes('xn--') ? encoded : value
  checked(value, name.length <= 253 && /^[\w-]+(\.[\w-]+)*\.?$/.test(name), 'a host name without a port')
  return name.toLowerCase().replace(/\.$/, '')
}

/**
 * Rules see the decoded path of a request. These escapes stay, because `/`, `?` and a line feed would change its
 * meaning.
 */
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

function hostPattern(value: string, syntax: RuleSyntax): string {
  return syntax === 'v2' || TEMPLATE.test(value) ? `^${fromTemplate(value, '[^.]+')}$` : value
}

/** A variable in a template of Traefik 2: `{name}` or `{name:[a-z]+}`. `\p{Greek}` belongs to a regular expression. */
const TEMPLATE = /(?<!\\[px])\{[a-z_][\w-]*(:(?:[^{}]|\{[\d,]+\})*|)\}/i

/** Converts a template to a regular expression. `usual` is the pattern of a variable that has none. */
function fromTemplate(template: string, usual: string): string {
  const parts = template.split(TEMPLATE)
  return parts.map((part, at) => (at % 2 === 0 ? escapePattern(part) : `(?:${part.slice(1) || usual})`)).join('')
}
