/** The building blocks of the table: rows, and the types of their values. `index.ts` explains the table. */
import { invalidArgument } from '../base/errors.ts'
import type { ContainerConfig, ContainerCreateRequest, HostConfig, Sent } from '../api-types/containers.ts'
import { isEmpty, type Field, type FieldKind } from '../api-types/field.ts'

/** The type of a field: converts one JSON value to a stored value of type `V` and back. */
export interface Codec<V> {
  readonly kind: FieldKind
  /** The fields inside an object, with relative paths. */
  readonly fields: readonly Field[]
  readonly ignoresZero?: true
  /** `FieldTree` has already checked the type of `json`. `path` names the field in errors. */
  readonly read: (json: unknown, path: string) => V
  /** Returns undefined to omit the field. */
  readonly write: (value: V) => unknown
  /** Lists the fields inside `value` at all depths, except the undefined ones. */
  readonly entries: (value: V, path: string) => readonly RowValue[]
}

/** The optional columns of a row. */
export interface RowRules<V> extends Pick<Field, 'since' | 'own' | 'refused' | 'example'> {
  /** The feature level that the cluster needs for a value that is not empty. Older managers would drop the field. */
  readonly level?: number
  /**
   * Returns why the manager refuses the value, or false. It also gets the empty value of a field that is not set. Users
   * see only this text, so it must name the field.
   */
  readonly validate?: (value: V) => string | false
  /** The values that a deployer may set. Without this column, only admins may set the field. See `safeRow`. */
  readonly deployer?: (value: V) => boolean
  /** Returns what the value sets in the request for the task's container. See `config` and `host`. */
  readonly apply?: (value: V, expand: Expand) => ContainerCreateRequest
}

/** Replaces placeholders such as `{{.Task.Slot}}` with their values for one task. */
export type Expand = (template: string) => string

/** The value of one field in one spec, with the rules of its row. */
export interface RowValue extends RowRules<unknown> {
  readonly path: string
  readonly value: unknown
}

/**
 * A row of a table for the stored type `M`. If `stored` is undefined, the codec gets the whole of `M`, and may read and
 * write several of its fields.
 */
export type Row<M> = { [K in keyof M]-?: RowOf<K, NonNullable<M[K]>> }[keyof M] | RowOf<undefined, Partial<M>>

interface RowOf<K, V> {
  readonly name: string
  readonly stored: K
  readonly codec: Codec<V>
  readonly effect: string
  readonly rules: RowRules<V>
}

type Values = Record<string, unknown>

/**
 * Describes one field.
 *
 * @param name its name in JSON
 * @param stored its name in the stored object
 * @param effect what it does, for docs/reference/engine-api.md
 */
export function row<K extends string | undefined, V>(
  name: string,
  stored: K,
  codec: Codec<V>,
  effect: string,
  rules: RowRules<NoInfer<V>> = {},
): RowOf<K, V> {
  return { name, stored, codec, effect, rules }
}

/**
 * Describes a field that deployers may set too. No value may reach the host or another stack, or else
 * `src/shared/access` must check it. The fields inside an object decide for themselves.
 */
export const safeRow: typeof row = (name, stored, codec, effect, rules) =>
  row(name, stored, codec, effect, { deployer: () => true, ...rules })

/** Returns an `apply` that copies the value to a field of the container's `Config`. */
export function config<K extends keyof ContainerConfig>(name: K) {
  return (value: Sent<ContainerConfig>[K]): ContainerCreateRequest => ({ [name]: value })
}

/** Returns an `apply` that copies the value to a field of the container's `HostConfig`. */
export function host<K extends keyof HostConfig>(name: K) {
  return (value: Sent<HostConfig>[K]): ContainerCreateRequest => ({ HostConfig: { [name]: value } })
}

/** Returns a `validate` that refuses negative numbers with this message. */
export const notNegative = (message: string) => (value: number) => value < 0 && message

/** A value that is stored as it is. Like Go's `omitempty`, responses omit it when it is zero or empty. */
function plain<V>(kind: FieldKind): Codec<V> {
  const write = (value: V): unknown => (isEmpty(value) ? undefined : value)
  return { kind, fields: [], read: (json) => json as V, write, entries: () => [] }
}

export const text = plain<string>('text')
export const flag = plain<boolean>('flag')
export const anyInteger = plain<number>('integer')
/** The managers store 53 bits. */
export const integer = reshaped(
  anyInteger,
  (value, path) => {
    if (Number.isSafeInteger(value)) return value
    const limit = `${Number.MAX_SAFE_INTEGER}, or 104 days for a duration`
    throw fieldError('limit-exceeded', path, `${path} is too large; the limit is ${limit}`)
  },
  (value) => value,
)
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
    entries(value, path) {
      const shown = show(value)
      return shown === undefined ? [] : codec.entries(shown, path)
    },
  }
}

/** Refuses a value that cannot be stored, with the error `code`, if `problemOf` returns a message. */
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

/** An enum that has names in JSON. If several names mean the same value, responses show the first. */
export function choice<V>(
  names: Readonly<Record<string, V>>,
  options: { readonly code: string; readonly message: (name: string) => string; readonly ignoreCase?: true },
): Codec<V> {
  const entries = Object.entries(names)
  const store = (name: string, path: string): V => {
    const found = entries.find(([known]) => known === (options.ignoreCase ? name.toLowerCase() : name))
    const allowed = (): string => Object.keys(names).filter(Boolean).join(', ')
    if (found === undefined) throw fieldError(options.code, path, `${options.message(name)} (allowed: ${allowed()})`)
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
    entries: (values, path) => values.flatMap((each) => item.entries(each, `${path}[]`)),
  }
}

/** An object. Omitted fields have their value from `defaults`. Responses show the fields in the order of the rows. */
export function table<M extends object>(defaults: M, typedRows: readonly Row<NoInfer<M>>[]): Codec<M> {
  const rows = typedRows as readonly RowOf<string | undefined, unknown>[]
  const valueIn = (object: M, stored?: string): unknown => (stored === undefined ? object : (object as Values)[stored])
  return {
    kind: 'object',
    fields: rows.flatMap(fieldsOf),
    read(json, path) {
      const object = { ...defaults }
      for (const { name, stored, codec } of rows) {
        const sent = (json as Values)[name]
        if (sent === undefined || (codec.ignoresZero && isEmpty(sent))) continue
        const value = codec.read(sent, below(path, name))
        Object.assign(object, stored === undefined ? value : { [stored]: value })
      }
      return object
    },
    write(object) {
      const json: Values = {}
      for (const { name, stored, codec } of rows) {
        const value = valueIn(object, stored)
        const shown = value === undefined ? undefined : codec.write(value)
        if (shown !== undefined) json[name] = shown
      }
      return json
    },
    entries: (object, parent) =>
      rows.flatMap(({ name, stored, codec, rules }) => {
        const path = below(parent, name)
        const value = valueIn(object, stored)
        return value === undefined ? [] : [{ ...rules, path, value }, ...codec.entries(value, path)]
      }),
  }
}

const below = (parent: string, name: string): string => (parent === '' ? name : `${parent}.${name}`)

function fieldsOf({ name, codec: { kind, fields }, effect, rules }: RowOf<unknown, unknown>): readonly Field[] {
  const prefix = kind === 'objects' ? `${name}[]` : name
  const inherited = rules.since === undefined ? {} : { since: rules.since }
  return [
    { path: name, kind, effect, ...rules },
    ...fields.map((field) => ({ ...inherited, ...field, path: `${prefix}.${field.path}` })),
  ]
}

/** Returns the row of a JSON object whose fields are stored directly in `M`. Responses omit it when it is empty. */
export function group<M extends object>(
  name: string,
  effect: string,
  rows: readonly Row<NoInfer<Partial<M>>>[],
  rules: RowRules<Partial<M>> = {},
): Row<M> {
  const codec = table<Partial<M>>({}, rows)
  const write = (object: Partial<M>): unknown => {
    const json = codec.write(object)
    return isEmpty(json) ? undefined : json
  }
  return safeRow(name, undefined, { ...codec, write }, effect, rules)
}

/** Returns the row of a field that requests must not set. */
export function refused<M extends object>(name: string, kind: FieldKind, reason: string): Row<M> {
  return row(name, undefined, { ...plain<Partial<M>>(kind), write: () => undefined }, '', { refused: reason })
}
