/**
 * Building blocks for tables that convert between the Engine API's JSON and stored objects.
 *
 * A row has the field's name in JSON, its name in the stored object, its type, and its effect:
 *
 *     ['ShmSize', 'shmSizeBytes', integer, 'size of /dev/shm', { own: true }]
 *
 * That is enough to check the field's type in requests, convert it in both directions, list it in docs/engine-api.md
 * and test its round trip. The compiler checks the row against the stored type.
 */
import { invalidArgument } from '../../base/errors.ts'
import type { Field, FieldKind, FieldLine } from './field.ts'
import { isEmpty } from './json.ts'

/** Converts one JSON value to a stored value of type `V` and back. */
export interface Codec<V> {
  readonly kind: FieldKind
  /** The fields inside an object, with relative paths. */
  readonly fields: readonly Field[]
  readonly ignoresZero?: true
  /** `FieldTree` has already checked the type of `json`. `path` names the field in errors. */
  readonly read: (json: unknown, path: string) => V
  /** Returns undefined to omit the field. */
  readonly write: (value: V) => unknown
}

/** A row of a table for the stored type `M`. Without a stored name, the codec converts any fields of `M`. */
export type Row<M> =
  { [K in keyof M]-?: RowOf<K, Codec<NonNullable<M[K]>>> }[keyof M] | RowOf<undefined, Codec<Partial<M>>>

type RowOf<K, C> = readonly [name: string, stored: K, codec: C, effect: string, more?: FieldLine[3]]
type Values = Record<string, unknown>

/** A value that is stored as it is. Like Go's `omitempty`, responses omit it when it is zero or empty. */
function plain<V>(kind: FieldKind): Codec<V> {
  return { kind, fields: [], read: (json) => json as V, write: (value) => (isEmpty(value) ? undefined : value) }
}

export const text = plain<string>('text')
export const flag = plain<boolean>('flag')
export const integer = plain<number>('integer')
export const decimal = plain<number>('number')
export const texts = plain<readonly string[]>('texts')
export const lists = plain<readonly (readonly string[])[]>('lists')
export const labels = plain<Record<string, string>>('labels')

/** Shows a plain value even when it is zero or empty. */
export function always<V>(codec: Codec<V>): Codec<V> {
  return { ...codec, write: (value) => value }
}

/** Reads a zero or empty value as an omitted one. Go's clients cannot omit some fields. */
export function zeroAsOmitted<V>(codec: Codec<V>): Codec<V> {
  return { ...codec, ignoresZero: true }
}

/** Stores a value in another shape than JSON has. `show` returns undefined to omit the field. */
export function reshaped<J, V>(
  codec: Codec<J>,
  store: (value: J, path: string) => V,
  show: (value: V) => NoInfer<J> | undefined,
): Codec<V> {
  return {
    ...codec,
    read: (json, path) => store(codec.read(json, path), path),
    write(value) {
      const shown = show(value)
      return shown === undefined ? undefined : codec.write(shown)
    },
  }
}

/** Refuses a value with the error `code` if `problemOf` returns a message. */
export function checked<V>(codec: Codec<V>, code: string, problemOf: (value: V) => string | false): Codec<V> {
  const read = (json: unknown, path: string): V => {
    const value = codec.read(json, path)
    const problem = problemOf(value)
    if (problem !== false) throw fieldError(code, path, problem)
    return value
  }
  return { ...codec, read }
}

export function fieldError(code: string, field: string, message: string): Error {
  return invalidArgument(code, message, { facts: { field } })
}

/** A name for a value of an enum. Responses show the first name of a value. */
export function choice<V>(
  names: Readonly<Record<string, V>>,
  options: { readonly code: string; readonly message: (name: string) => string; readonly ignoreCase?: true },
): Codec<V> {
  const entries = Object.entries(names)
  const store = (name: string, path: string): V => {
    const found = entries.find(([known]) => known === (options.ignoreCase ? name.toLowerCase() : name))
    if (found === undefined) throw fieldError(options.code, path, options.message(name))
    return found[1]
  }
  return reshaped(text, store, (value) => entries.find(([, known]) => known === value)?.[0] ?? '')
}

/** A list of objects. */
export function listOf<V>(item: Codec<V>): Codec<readonly V[]> {
  return {
    kind: 'objects',
    fields: item.fields,
    read: (json, path) => (json as unknown[]).map((each) => item.read(each, `${path}[]`)),
    write: (values) => (values.length === 0 ? undefined : values.map(item.write)),
  }
}

/** An object. Omitted fields have their value from `defaults`. Responses show the fields in the order of the rows. */
export function table<M extends object>(defaults: M, typedRows: readonly Row<NoInfer<M>>[]): Codec<M> {
  const rows = typedRows as readonly RowOf<string | undefined, Codec<unknown>>[]
  return {
    kind: 'object',
    fields: rows.flatMap(fieldsOf),
    read(json, path) {
      const object = { ...defaults }
      for (const [name, stored, codec] of rows) {
        const sent = (json as Values)[name]
        if (sent === undefined || (codec.ignoresZero && isEmpty(sent))) continue
        const value = codec.read(sent, path === '' ? name : `${path}.${name}`)
        Object.assign(object, stored === undefined ? value : { [stored]: value })
      }
      return object
    },
    write(object) {
      const json: Values = {}
      for (const [name, stored, codec] of rows) {
        const value = stored === undefined ? object : (object as Values)[stored]
        const shown = value === undefined ? undefined : codec.write(value)
        if (shown !== undefined) json[name] = shown
      }
      return json
    },
  }
}

function fieldsOf([name, , { kind, fields }, effect, more]: RowOf<unknown, Codec<unknown>>): readonly Field[] {
  const prefix = kind === 'objects' ? `${name}[]` : name
  const inherited = more?.since === undefined ? {} : { since: more.since }
  return [
    { path: name, kind, effect, ...more },
    ...fields.map((field) => ({ ...inherited, ...field, path: `${prefix}.${field.path}` })),
  ]
}

/** Returns the row of a JSON object whose fields are stored directly in `M`. Responses omit it when it is empty. */
export function group<M extends object>(
  name: string,
  effect: string,
  rows: readonly Row<NoInfer<Partial<M>>>[],
  more: FieldLine[3] = {},
): Row<M> {
  const codec = table<Partial<M>>({}, rows)
  const write = (object: Partial<M>): unknown => {
    const json = codec.write(object)
    return isEmpty(json) ? undefined : json
  }
  return [name, undefined, { ...codec, write }, effect, more]
}

/** Returns the row of a field that requests must not set. */
export function refused(name: string, kind: FieldKind, reason: string): RowOf<undefined, Codec<object>> {
  return [name, undefined, { kind, fields: [], read: () => ({}), write: () => undefined }, '', { refused: reason }]
}
