/** The functions that templates can call: those of Go, and those that Docker adds. */
import { templateError } from './lexer.ts'

export type TemplateFunction = (...parameters: readonly unknown[]) => unknown

/**
 * Returns false for the values that Go's templates treat as empty: false, 0, nil, and empty strings, lists and maps.
 */
export function isTruthy(value: unknown): boolean {
  if (Array.isArray(value)) return value.length > 0
  if (typeof value === 'object' && value !== null) return Object.keys(value).length > 0
  return Boolean(value)
}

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

/** Formats a value like `%v` of Go's fmt. */
export function formatText(value: unknown): string {
  if (value === undefined || value === null) return '<no value>'
  if (value instanceof Stringer) return value.text
  if (Array.isArray(value)) return `[${value.map(formatText).join(' ')}]`
  if (typeof value === 'object') {
    const entries = Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1))
    return `map[${entries.map(([key, each]) => `${key}:${formatText(each)}`).join(' ')}]`
  }
  return String(value)
}

/** Formats a value as JSON. Like Go's encoding/json, escapes the characters that are special in HTML. */
export function formatJson(value: unknown): string {
  return JSON.stringify(value ?? null).replace(
    /[<>&\u2028\u2029]/g,
    (char) => `\\u${char.charCodeAt(0).toString(16).padStart(4, '0')}`,
  )
}

function compare(a: unknown, b: unknown): number {
  if (typeof a === 'number' && typeof b === 'number') return a - b
  const [left, right] = [formatText(a), formatText(b)]
  return left < right ? -1 : left > right ? 1 : 0
}

function indexOf(value: unknown, ...keys: readonly unknown[]): unknown {
  return keys.reduce((inner, key) => {
    if (Array.isArray(inner)) {
      if (typeof key !== 'number' || key < 0 || key >= inner.length)
        throw templateError(`error calling index: index out of range: ${formatText(key)}`)
      return inner[key] as unknown
    }
    return typeof inner === 'object' && inner !== null ? (inner as Record<string, unknown>)[formatText(key)] : undefined
  }, value)
}

function lengthOf(value: unknown): number {
  if (typeof value === 'string') return Buffer.byteLength(value)
  if (Array.isArray(value)) return value.length
  if (typeof value === 'object' && value !== null) return Object.keys(value).length
  throw templateError(`error calling len: len of type ${typeof value}`)
}

/** Implements Go's printf for %s %d %v %q %x %t %f, with width and flags. */
function formatted(format: unknown, ...values: readonly unknown[]): string {
  let at = 0
  return formatText(format).replace(
    /%(-?)(0?)(\d*)(?:\.(\d+))?([sdvqxtf%])/g,
    (_whole, left: string, zero: string, width: string, precision: string | undefined, verb: string) => {
      if (verb === '%') return '%'
      const value = values[at++]
      const text =
        verb === 'q'
          ? JSON.stringify(formatText(value))
          : verb === 'x'
            ? Number(value).toString(16)
            : verb === 'f'
              ? Number(value).toFixed(Number(precision ?? 6))
              : formatText(value)
      return left === '-' ? text.padEnd(Number(width)) : text.padStart(Number(width), zero === '0' ? '0' : ' ')
    },
  )
}

export const FUNCTIONS: Readonly<Record<string, TemplateFunction>> = {
  json: formatJson,
  js: (value) => JSON.stringify(formatText(value)).slice(1, -1),
  join: (list, separator) =>
    Array.isArray(list) ? list.map(formatText).join(formatText(separator)) : formatText(list),
  split: (text, separator) => formatText(text).split(formatText(separator)),
  lower: (text) => formatText(text).toLowerCase(),
  upper: (text) => formatText(text).toUpperCase(),
  title: (text) => formatText(text).replace(/(^|\s)\S/g, (char) => char.toUpperCase()),
  pad: (text, before, after) => ' '.repeat(Number(before)) + formatText(text) + ' '.repeat(Number(after)),
  truncate: (text, length) => formatText(text).slice(0, Number(length)),
  println: (...values) => `${values.map(formatText).join(' ')}\n`,
  print: (...values) => values.map(formatText).join(''),
  printf: formatted,
  len: lengthOf,
  index: indexOf,
  slice: (value, from, to) =>
    Array.isArray(value)
      ? value.slice(Number(from ?? 0), to === undefined ? undefined : Number(to))
      : formatText(value).slice(Number(from ?? 0), to === undefined ? undefined : Number(to)),
  not: (value) => !isTruthy(value),
  and: (...values) => values.at(values.findIndex((value) => !isTruthy(value))),
  or: (...values) => values.find(isTruthy) ?? values.at(-1),
  eq: (first, ...others) => others.some((other) => compare(first, other) === 0),
  ne: (a, b) => compare(a, b) !== 0,
  lt: (a, b) => compare(a, b) < 0,
  le: (a, b) => compare(a, b) <= 0,
  gt: (a, b) => compare(a, b) > 0,
  ge: (a, b) => compare(a, b) >= 0,
  html: (text) => formatText(text).replace(/[&<>"']/g, (char) => `&#${char.charCodeAt(0)};`),
  urlquery: (text) => encodeURIComponent(formatText(text)),
  // Only returns the text. The list's formatter prints the table's header.
  table: (text) => formatText(text),
}
