/**
 * The values and the built-in functions of Go's templates. A `Map` stands for Go's `map[string]string`, in which a
 * missing key has the empty string.
 */
import { templateError } from './lexer.ts'

/** Its `length` is the least number of arguments. */
export type TemplateFunction = (...parameters: readonly unknown[]) => unknown

/**
 * A value that a template prints as `text`, while `json` prints its fields, like a Go struct with a `String` method.
 */
export class Stringer {
  readonly text: string
  readonly toJSON: () => object

  constructor(text: string, fields: object) {
    this.text = text
    this.toJSON = () => fields
  }
}

/** Returns the number of items of a list or a map. */
export function sizeOf(value: unknown): number {
  if (Array.isArray(value)) return value.length
  return value instanceof Map ? value.size : Object.keys(value ?? {}).length
}

/** Returns false for the values that Go treats as empty: false, 0, nil, and empty strings, lists and maps. */
export const isTruthy = (value: unknown): boolean => (typeof value === 'object' ? sizeOf(value) > 0 : Boolean(value))

/** Returns the keys and values in the order of `range`. A number stands for the numbers below it. */
export function listEntries(value: unknown): readonly (readonly [unknown, unknown])[] {
  if (typeof value === 'number') return Array.from({ length: value }, (_, index) => [index, index])
  if (Array.isArray(value)) return [...value.entries()]
  const entries = value instanceof Map ? [...(value as Map<string, unknown>)] : Object.entries(value ?? {})
  return entries.sort(([a], [b]) => (a < b ? -1 : 1))
}

/** Formats a value like `%v` of Go's fmt. */
export function formatText(value: unknown): string {
  if (value === undefined || value === null) return '<no value>'
  if (value instanceof Stringer) return value.text
  if (Array.isArray(value)) return `[${value.map(formatText).join(' ')}]`
  if (typeof value !== 'object') return String(value)
  return `map[${listEntries(value)
    .map(([key, each]) => `${String(key)}:${formatText(each)}`)
    .join(' ')}]`
}

/** No function builds a longer string. It fails before it takes the memory. */
const MAX_STRING = 8 << 20

/** @throws invalid-argument `template` */
export function checkLength(characters: number): void {
  if (characters > MAX_STRING) throw templateError('too large', '1', { limit: 'gives a result larger than the limit' })
}

const bytesOf = (text: string): Uint8Array => new TextEncoder().encode(text)
const toHex = (byte: number): string => byte.toString(16).padStart(2, '0')
const isBasic = (value: unknown): boolean => ['string', 'number', 'boolean'].includes(typeof value)

function compare(a: unknown, b: unknown, isOrdered = true): number {
  if (isBasic(a) && isBasic(b) && (typeof a !== typeof b || (isOrdered && typeof a === 'boolean')))
    throw templateError('incompatible types for comparison', '1', { problem: 'compares values of different types' })
  if (typeof a === 'number' && typeof b === 'number') return a - b
  const left = formatText(a)
  const right = formatText(b)
  return left < right ? -1 : left > right ? 1 : 0
}

function indexOf(value: unknown, ...keys: readonly unknown[]): unknown {
  return keys.reduce((inner, key) => {
    if (inner instanceof Map) return (inner as Map<unknown, unknown>).get(key) ?? ''
    const items = typeof inner === 'string' ? bytesOf(inner) : inner
    if (Array.isArray(items) || items instanceof Uint8Array) {
      if (typeof key !== 'number' || !(key in items))
        throw templateError(`error calling index: index out of range: ${formatText(key)}`)
      return items[key] as unknown
    }
    if (isBasic(inner)) throw templateError(`error calling index: can't index item of type ${typeof inner}`)
    const name = formatText(key)
    return inner && Object.hasOwn(inner, name) ? (inner as Record<string, unknown>)[name] : undefined
  }, value)
}

function lengthOf(value: unknown): number {
  if (typeof value === 'string') return bytesOf(value).length
  if (typeof value === 'object' && value !== null) return sizeOf(value)
  throw templateError(`error calling len: len of type ${typeof value}`)
}

function slice(value: unknown, ...bounds: readonly unknown[]): unknown {
  const items = Array.isArray(value) ? (value as unknown[]) : bytesOf(formatText(value))
  const [from = 0, to = items.length] = bounds
  if (typeof value === 'number' || typeof value === 'boolean')
    throw templateError("error calling slice: can't slice this item")
  if (typeof from !== 'number' || typeof to !== 'number' || from < 0 || from > to || to > items.length)
    throw templateError('error calling slice: index out of range')
  return Array.isArray(items) ? items.slice(from, to) : new TextDecoder().decode(items.subarray(from, to))
}

const quote = (text: string): string =>
  JSON.stringify(text).replaceAll(/\\u00(..)|\\./g, (whole, code?: string) => (code ? `\\x${code}` : whole))
const BASES: Readonly<Record<string, number>> = { b: 2, o: 8, d: 10, x: 16, X: 16 }

function typeOf(value: unknown): string {
  if (typeof value === 'number') return Number.isInteger(value) ? 'int' : 'float64'
  return typeof value === 'boolean' ? 'bool' : 'string'
}

/** Returns undefined if the verb does not fit the value. */
function formatVerb(verb: string, value: unknown, precision: number | undefined): string | undefined {
  if (typeof value === 'boolean') return verb === 'v' || verb === 't' ? String(value) : undefined
  if (typeof value === 'number') {
    if (verb === 'f') return value.toFixed(Math.min(precision ?? 6, 100))
    if (verb === 'c' && value >= 0 && value < 0x110000) return String.fromCodePoint(Math.floor(value))
    const base = BASES[verb === 'v' ? 'd' : verb]
    const digits =
      base === undefined
        ? undefined
        : Math.abs(value)
            .toString(base)
            .padStart(precision ?? 0, '0')
    return digits && (value < 0 ? '-' : '') + digits
  }
  const text = formatText(value).slice(0, precision)
  if (verb === 'x' || verb === 'X') return Array.from(bytesOf(text), toHex).join('')
  return verb === 'q' ? quote(text) : verb === 's' || verb === 'v' ? text : undefined
}

function pad(text: string, flags: string, width: number): string {
  const missing = Math.max(0, width - Array.from(text).length)
  if (flags.includes('-')) return text + ' '.repeat(missing)
  return flags.includes('0') ? text.replace(/^(-(?=\d))?/, `$1${'0'.repeat(missing)}`) : ' '.repeat(missing) + text
}

/** Implements the verbs `%v %s %q %d %b %o %x %X %c %f %t`, with width, precision and the flags `-`, `0` and `+`. */
function printf(format: unknown, ...values: readonly unknown[]): string {
  let used = 0
  let length = 0
  const describe = (value: unknown): string => `${typeOf(value)}=${formatText(value)}`
  const replace = (
    _whole: string,
    flags: string,
    width: string,
    precision: string | undefined,
    verb: string,
  ): string => {
    checkLength((length += Number(width) + Number(precision ?? 0) + 16))
    if (verb === '%') return '%'
    if (verb === '') return '%!(NOVERB)'
    if (used >= values.length) return `%!${verb}(MISSING)`
    const value = values[used++]
    const formatAs = (letter: string) =>
      formatVerb(letter, value, precision === undefined ? undefined : Number(precision))
    const text = formatAs(verb)
    if (text === undefined) return `%!${verb}(${typeOf(value)}=${pad(formatAs('v') ?? '', flags, Number(width))})`
    const sign = flags.includes('+') && verb !== 'v' && typeof value === 'number' && value >= 0 ? '+' : ''
    return pad(sign + (verb === 'X' ? text.toUpperCase() : text), flags, Number(width))
  }
  const text = formatText(format).replaceAll(/%([-+0]{0,3})(\d{0,7})(?:\.(\d{0,7}))?(.?)/gs, replace)
  return used < values.length ? `${text}%!(EXTRA ${values.slice(used).map(describe).join(', ')})` : text
}

/** Adds a space between two values of which neither is a string. */
const print = (...values: readonly unknown[]): string =>
  values
    .map(
      (each, at) =>
        (at > 0 && typeof each !== 'string' && typeof values[at - 1] !== 'string' ? ' ' : '') + formatText(each),
    )
    .join('')

const ENTITIES: Readonly<Record<string, string>> = {
  '&': '&amp;',
  '<': '&lt;',
  '>': '&gt;',
  '"': '&#34;',
  "'": '&#39;',
}
const upperHex = (byte: number): string => toHex(byte).toUpperCase()
const escapeInUrl = (letter: string): string =>
  letter === ' ' ? '+' : Array.from(bytesOf(letter), (byte) => `%${upperHex(byte)}`).join('')

/** These take no more arguments than their `length`. */
export const FIXED_ARGUMENTS: readonly string[] = ['len', 'not', 'ne', 'lt', 'le', 'gt', 'ge']

/** Without `and` and `or`, which are part of the execution. */
export const GO_FUNCTIONS: Readonly<Record<string, TemplateFunction>> = {
  print,
  printf,
  println: (...values) => `${values.map(formatText).join(' ')}\n`,
  len: lengthOf,
  index: indexOf,
  slice,
  not: (value) => !isTruthy(value),
  eq: (first, second, ...others) => [second, ...others].some((other) => compare(first, other, false) === 0),
  ne: (a, b) => compare(a, b, false) !== 0,
  lt: (a, b) => compare(a, b) < 0,
  le: (a, b) => compare(a, b) <= 0,
  gt: (a, b) => compare(a, b) > 0,
  ge: (a, b) => compare(a, b) >= 0,
  html: (...values) => print(...values).replaceAll(/[&<>"']/g, (letter) => ENTITIES[letter] ?? letter),
  js: (...values) =>
    print(...values)
      .replaceAll(/[\\'"]/g, '\\$&')
      .replaceAll(/[<>&=\p{Cc}]/gu, (letter) => `\\u00${upperHex(letter.charCodeAt(0))}`),
  urlquery: (...values) => print(...values).replaceAll(/[^\w.~-]/gu, escapeInUrl),
}
