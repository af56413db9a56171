/**
 * The building blocks of `schema.ts`. A shape says how a value may be written, and how it is read into its one
 * normalised form. The types of the project are inferred from the shapes, so they cannot differ from what is checked.
 *
 * Checking and reading are separate steps. Each file is checked by itself, so that an error has a line. Only the merged
 * files are read, because a default must not override the value of an earlier file.
 */
import { closest, distance } from 'fastest-levenshtein'
import { errorAt } from './errors.ts'
import { formatPlace, type Path } from './interpolate.ts'

/** The forms in which a value may be written. */
export type ComposeShape =
  | { readonly is: 'text' | 'number' | 'bool' | 'scalar' | 'nothing' | 'any' }
  | { readonly is: 'list'; readonly of: ComposeShape }
  | { readonly is: 'map'; readonly of: ComposeShape }
  | { readonly is: 'object'; readonly keys: Readonly<Record<string, ComposeShape>> }
  | { readonly is: 'either'; readonly of: readonly ComposeShape[]; readonly description: string }

interface Reader<T> {
  /**
   * Returns the normalised form of a value.
   *
   * @param place for errors, such as `services.web.volumes[1]`
   * @throws invalid-argument `compose-file` for a text with a wrong syntax, such as a duration without a unit
   */
  readonly read: (value: unknown, place: string) => T
}

export type TypedShape<T> = ComposeShape & Reader<T>

/** The type into which a shape is read. */
export type Parsed<S extends Reader<unknown>> = ReturnType<S['read']>

type Keys = Readonly<Record<string, TypedShape<unknown>>>

/** An object with these keys. A key that is missing or null in the file is undefined. */
export type ParsedKeys<K extends Keys> = { readonly [Key in keyof K]?: Parsed<K[Key]> | undefined }

export function isRecord(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && !Array.isArray(value)
}

const entriesOf = (value: unknown): readonly [string, unknown][] => (isRecord(value) ? Object.entries(value) : [])

export const text: TypedShape<string> = { is: 'text', read: String }
/** A string, number or boolean, which is read as a string. */
export const scalar: TypedShape<string> = { is: 'scalar', read: String }
/** May be written as a string, because that is what a variable expands to. The same holds for `bool`. */
export const number: TypedShape<number> = { is: 'number', read: Number }
export const bool: TypedShape<boolean> = { is: 'bool', read: (value) => /^(true|yes|on)$/i.test(String(value)) }
export const nothing: TypedShape<undefined> = { is: 'nothing', read: () => undefined }
/** For a key whose content nothing looks at. */
export const any: TypedShape<unknown> = { is: 'any', read: (value) => value }

export function list<T>(item: TypedShape<T>): TypedShape<readonly T[]> {
  const read = (value: unknown, place: string): readonly T[] =>
    Array.isArray(value) ? value.map((each, index) => item.read(each, `${place}[${index}]`)) : []
  return { is: 'list', of: item, read }
}

/** A mapping whose keys the user chooses, such as the names of services. */
export function map<T>(item: TypedShape<T>): TypedShape<ReadonlyMap<string, T>> {
  const read = (value: unknown, place: string): ReadonlyMap<string, T> =>
    new Map(entriesOf(value).map(([key, each]) => [key, item.read(each, `${place}.${key}`)]))
  return { is: 'map', of: item, read }
}

/** A mapping with fixed keys, which are all optional. It may also have extensions, whose keys start with `x-`. */
export function object<K extends Keys>(keys: K): TypedShape<ParsedKeys<K>> {
  const read = (value: unknown, place: string): ParsedKeys<K> => {
    const fields: Record<string, unknown> = {}
    for (const [key, each] of entriesOf(value)) {
      const shape = Object.hasOwn(keys, key) ? keys[key] : undefined
      if (shape === undefined || each === null || each === undefined) continue
      fields[key] = shape.read(each, place === '' ? key : `${place}.${key}`)
    }
    return fields as ParsedKeys<K>
  }
  return { is: 'object', keys, read }
}

/**
 * A value with several forms. It is read by the first form of its kind: list, mapping or single value.
 *
 * @param description completes the error "… must be"
 */
export function either<Forms extends readonly [TypedShape<unknown>, ...TypedShape<unknown>[]]>(
  description: string,
  ...forms: Forms
): TypedShape<Parsed<Forms[number]>> {
  const read = (value: unknown, place: string): Parsed<Forms[number]> => {
    const form = forms.find((each) => isSameKind(value, each)) ?? forms[0]
    return form.read(value, place) as Parsed<Forms[number]>
  }
  return { is: 'either', of: forms, description, read }
}

function isSameKind(value: unknown, shape: ComposeShape): boolean {
  if (shape.is === 'list') return Array.isArray(value)
  if (shape.is === 'map' || shape.is === 'object') return isRecord(value)
  return !Array.isArray(value) && !isRecord(value)
}

/** Returns a shape that accepts the same values, and converts them after they are read. */
export function normalised<Read, T>(
  shape: TypedShape<Read>,
  convert: (value: Read, place: string) => T,
): TypedShape<T> {
  return { ...shape, read: (value, place) => convert(shape.read(value, place), place) }
}

/** Returns a shape that accepts the same values, and hands them to `read` as they were written. */
export const readBy = <T>(shape: ComposeShape, read: Reader<T>['read']): TypedShape<T> => ({ ...shape, read })

/** A string with one of a few values. */
export function oneOf<T extends string>(allowed: readonly T[]): TypedShape<T> {
  return normalised(text, (value, place) => {
    const found = allowed.find((each) => each === value)
    if (found === undefined) throw errorAt(place, `${place} must be one of ${allowed.join(', ')}`)
    return found
  })
}

interface Problem {
  readonly path: Path
  readonly message: string
}

/** Returns what is wrong with a value, or undefined when it is valid. */
export function findProblem(value: unknown, shape: ComposeShape, path: Path): Problem | undefined {
  const must = (what: string): Problem => ({ path, message: `${formatPlace(path)} must be ${what}` })
  switch (shape.is) {
    case 'any':
      return undefined
    case 'nothing':
      return value === null ? undefined : must('empty')
    case 'text':
      return typeof value === 'string' || value === null ? undefined : must('a string')
    case 'scalar':
      return value === null || ['string', 'number', 'boolean'].includes(typeof value)
        ? undefined
        : must('a string, number or boolean')
    case 'bool':
      return typeof value === 'boolean' || (typeof value === 'string' && /^(true|false|yes|no|on|off)$/i.test(value))
        ? undefined
        : must('true or false')
    case 'number':
      return typeof value === 'number' || (typeof value === 'string' && value !== '' && !Number.isNaN(Number(value)))
        ? undefined
        : must('a number')
    case 'list':
      if (!Array.isArray(value)) return must('a list')
      return firstOf(value.map((each, index) => findProblem(each, shape.of, [...path, index])))
    case 'map':
      if (!isRecord(value)) return must('a map')
      return firstOf(Object.entries(value).map(([key, each]) => findProblem(each, shape.of, [...path, key])))
    case 'object':
      return findObjectProblem(value, shape.keys, path)
    case 'either': {
      const problems = shape.of.map((each) => findProblem(value, each, path))
      if (problems.includes(undefined)) return undefined
      // For a map, report the error inside it. That says more than "must be a string or a map".
      const isNested = isRecord(value) || Array.isArray(value)
      const index = isNested ? shape.of.findIndex((each) => isSameKind(value, each)) : -1
      return index < 0 ? must(shape.description) : problems[index]
    }
  }
}

/** A service has a hundred keys, among which nobody finds the one that was meant. */
function suggestKeys(key: string, allowed: readonly string[]): string {
  const meant = closest(key, allowed)
  return allowed.length > 20 && distance(key, meant) <= 2 ? `did you mean ${meant}?` : `allowed: ${allowed.join(', ')}`
}

function findObjectProblem(
  value: unknown,
  keys: Readonly<Record<string, ComposeShape>>,
  path: Path,
): Problem | undefined {
  if (!isRecord(value)) return { path, message: `${formatPlace(path)} must be a map` }
  for (const [key, each] of Object.entries(value)) {
    if (key.startsWith('x-')) continue
    const shape = Object.hasOwn(keys, key) ? keys[key] : undefined
    const inside = [...path, key]
    if (shape === undefined)
      return {
        path: inside,
        message: `${path.length === 0 ? '' : `${formatPlace(path)} `}Additional property ${key} is not allowed (${suggestKeys(key, Object.keys(keys))})`,
      }
    if (each === null) continue
    const found = findProblem(each, shape, inside)
    if (found !== undefined) return found
  }
  return undefined
}

const firstOf = (problems: readonly (Problem | undefined)[]): Problem | undefined =>
  problems.find((each) => each !== undefined)
