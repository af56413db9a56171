/** Parses single values of Compose files, and builds objects without undefined fields. */
import { durationNs, sizeBytes } from '../base/units.ts'
import { parsePairs, type Tree } from './merge.ts'
import { errorAt } from './errors.ts'

export type { Tree }

export const tree = (value: unknown): Tree =>
  typeof value === 'object' && value !== null && !Array.isArray(value) ? (value as Tree) : {}

export const parseText = (value: unknown): string | undefined =>
  value === undefined || value === null ? undefined : String(value)

/**
 * Parses file permissions such as `0440`, given as a number or a string.
 *
 * @throws invalid-argument `compose-file` for a malformed value
 */
export function parseMode(value: unknown, place: string): number {
  if (typeof value !== 'string') return Number(value)
  if (!/^(0o)?[0-7]{1,5}$/.test(value)) throw errorAt(place, `${place} must be octal permissions such as 0440`)
  return parseInt(value.replace(/^0o/, ''), 8)
}

/**
 * As in Compose, a string is read like an integer of YAML, so it is octal only if it starts with 0.
 *
 * @throws invalid-argument `compose-file` for a malformed value
 */
export function parseUmask(value: unknown, place: string): number {
  const mask = Number(String(value).replace(/^0(?=\d)/, '0o'))
  if (!Number.isInteger(mask) || mask < 0 || mask > 0o777)
    throw errorAt(place, `${place} must be an octal mask such as 0027`)
  return mask
}

export const formatUmask = (mask: number | undefined): string | undefined => mask?.toString(8).padStart(4, '0')

/** Returns nanoseconds. @throws invalid-argument `compose-file` for a malformed value */
export const parseDuration = (value: unknown, place: string): number => durationNs(String(value)) ?? refuse(place)

/** @throws invalid-argument `compose-file` for a malformed value */
export const parseBytes = (value: unknown, place: string): number => sizeBytes(String(value)) ?? refuse(place)

function refuse(place: string): never {
  throw errorAt(place, `${place} is not valid: use a value such as 64m, 1.5g, 10s or 1m30s`)
}

/** @throws invalid-argument `compose-file` for a malformed value */
export function parseCpus(text: string, place: string): number {
  const cpus = Number(text)
  if (!Number.isFinite(cpus)) throw errorAt(place, `${place} must be a number of CPUs, such as 0.5`)
  return cpus
}

export function parseList(value: unknown): readonly string[] | undefined {
  if (value === undefined || value === null) return undefined
  return Array.isArray(value) ? value.map(String) : [String(value)]
}

/** Converts labels or similar pairs to a map. A missing value becomes the empty string. */
export function parseLabels(value: unknown): Record<string, string> {
  return Object.fromEntries(Object.entries(parsePairs(value)).map(([key, each]) => [key, each ?? '']))
}

/** `T`, whose optional fields may also be set to undefined. */
export type WithUndefined<T> = { readonly [Key in keyof T]: undefined extends T[Key] ? T[Key] | undefined : T[Key] }

/**
 * Removes the fields that are undefined. `T` is the type that the caller needs, and is never inferred from the
 * argument, so that a misspelled field does not compile.
 */
export function given<T extends object = Tree>(fields: WithUndefined<NoInfer<T>>): T {
  return Object.fromEntries(Object.entries(fields).filter(([, value]) => value !== undefined)) as T
}

/** As `given`, but returns undefined if no field is left. */
export function filled<T extends object = Tree>(fields: WithUndefined<NoInfer<T>>): T | undefined {
  const found = given<T>(fields)
  return Object.keys(found).length === 0 ? undefined : found
}

/** As `filled`, but also removes the fields that are null, an empty list or an empty object. */
export function compact<T extends object = Tree>(fields: WithUndefined<NoInfer<T>>): T | undefined {
  const isEmpty = (value: unknown): boolean =>
    value === undefined || value === null || (typeof value === 'object' && Object.keys(value).length === 0)
  const kept = Object.entries(fields).filter(([, value]) => !isEmpty(value))
  return kept.length === 0 ? undefined : (Object.fromEntries(kept) as T)
}

export function mapValues<From, To>(
  values: ReadonlyMap<string, From>,
  change: (value: From, key: string) => To,
): ReadonlyMap<string, To> {
  return new Map([...values].map(([key, value]) => [key, change(value, key)]))
}

/** Sorts by code units, so that every client gets the same order. Items with the same name keep their order. */
export function sortByName<T>(items: Iterable<T>, nameOf: (item: T) => string): readonly T[] {
  return [...items].sort((a, b) => {
    if (nameOf(a) === nameOf(b)) return 0
    return nameOf(a) < nameOf(b) ? -1 : 1
  })
}

export const isSame = (left: unknown, right: unknown): boolean => JSON.stringify(left) === JSON.stringify(right)
