/**
 * Reads JSON as Go does, because plugins expect that. The case of field names does not matter, and a missing field or
 * null is the empty value.
 */
import { invalidArgument } from '../../shared/base/errors.ts'

/** Checking this many items takes a tenth of a second. */
const MAX_ITEMS = 50_000
/** `JSON.stringify` fails at a depth of a few thousand levels. Such a value would break the API's responses. */
const MAX_DEPTH = 32

/** Checks a JSON value and returns it typed. @throws invalid-argument `bad-plugin-json`, which names the `path` */
export type Shape<T> = (value: unknown, path: string) => T

function checked<T>(expected: string, empty: T, isValid: (value: unknown) => boolean): Shape<T> {
  return (value, path) => {
    if (value === undefined || value === null) return empty
    if (!isValid(value)) throw invalidArgument('bad-plugin-json', `${path} must be ${expected}`)
    return value as T
  }
}

export const text = checked<string>('a string', '', (value) => typeof value === 'string')
export const textOrNull = checked<string | null>('a string', null, (value) => typeof value === 'string')
export const flag = checked<boolean>('true or false', false, (value) => typeof value === 'boolean')
export const count = checked<number>(
  'a number from 0 to 2³² - 1',
  0,
  (value) => typeof value === 'number' && value >>> 0 === value,
)
export const anyObject = checked<Readonly<Record<string, unknown>>>(
  'an object',
  {},
  (value) => typeof value === 'object' && !Array.isArray(value),
)
const anyList = checked<readonly unknown[]>(
  `a list of at most ${MAX_ITEMS} items`,
  [],
  (value) => Array.isArray(value) && value.length <= MAX_ITEMS,
)

/**
 * An object whose content is passed on to clients.
 *
 * @throws invalid-argument `bad-plugin-json` if the value is nested too deeply
 */
export const shownObject: typeof anyObject = (value, path) => {
  if (!isShallow(value, MAX_DEPTH))
    throw invalidArgument('bad-plugin-json', `${path} must have at most ${MAX_DEPTH} levels`)
  return anyObject(value, path)
}

function isShallow(value: unknown, levels: number): boolean {
  if (typeof value !== 'object' || value === null) return true
  return levels > 0 && Object.values(value).every((inner) => isShallow(inner, levels - 1))
}

export function list<T>(item: Shape<T>): Shape<readonly T[]> {
  return (value, path) => anyList(value, path).map((each, at) => item(each, `${path}[${at}]`))
}

/** An object with any names, whose values are strings. */
export const texts: Shape<Readonly<Record<string, string>>> = (value, path) =>
  Object.fromEntries(
    Object.entries(anyObject(value, path)).map(([name, each]) => [name, text(each, `${path}.${name}`)]),
  )

export function object<T>(fields: { readonly [K in keyof T]: Shape<T[K]> }): Shape<T> {
  return (value, path) => {
    const given = new Map(Object.entries(anyObject(value, path)).map(([name, each]) => [name.toLowerCase(), each]))
    const shapes = Object.entries<Shape<unknown>>(fields)
    return Object.fromEntries(
      shapes.map(([name, shape]) => [name, shape(given.get(name.toLowerCase()), `${path}.${name}`)]),
    ) as T
  }
}

export const nothing = object({})

/** @throws invalid-argument `bad-plugin-json` if the text is malformed */
export function parseJson<T>(json: string, shape: Shape<T>, path: string): T {
  let value: unknown
  try {
    value = JSON.parse(json)
  } catch {
    throw invalidArgument('bad-plugin-json', `${path} must be JSON`)
  }
  return shape(value, path)
}
