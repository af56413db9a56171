/**
 * Describes one field of a request. `api/convert/read.ts` parses requests with tables of these fields, and
 * docs/reference/engine-api.md lists them.
 */

export type FieldKind =
  | 'text'
  | 'flag'
  | 'integer'
  | 'number'
  | 'texts'
  | 'integers'
  | 'lists'
  | 'labels'
  | 'object'
  | 'objects'
  /** An object with any keys, whose values are objects. */
  | 'named objects'
  /** An object with any keys, whose values are lists of objects. */
  | 'named lists'
  /** A string or a list of strings, as used for commands. */
  | 'command'
  /** Any JSON value. The code that uses it checks it. */
  | 'any'

export interface Field {
  /** For example `TaskTemplate.ContainerSpec.Mounts[].Type`. */
  readonly path: string
  readonly kind: FieldKind
  /** What the field does. '' for a field that is refused. */
  readonly effect: string
  /**
   * Minor number of the first API version with this field. As in dockerd, the field is ignored in requests of older
   * clients.
   */
  readonly since?: number
  /**
   * True for fields that only Essaim has. Docker's clients do not know them, so an update that omits one keeps its
   * value.
   */
  readonly own?: true
  /** The value of the field if its object lacks it. It is Go's zero value, for fields that the code requires. */
  readonly absent?: '' | 0
  /** Why the field is refused when it is set. */
  readonly refused?: string
  /** The test that checks the field's effect, as `file: name of the test`. Defaults to the table's test. */
  readonly test?: string
  /** A value for tests, if the field does not accept every value of its kind. */
  readonly example?: unknown
}

export type FieldLine = readonly [
  path: string,
  kind: FieldKind,
  effect: string,
  more?: Pick<Field, 'since' | 'own' | 'absent' | 'refused' | 'test'>,
]

/** Returns fields with `prefix` before their paths. */
export const fieldsUnder = (prefix: string, lines: readonly FieldLine[]): readonly Field[] =>
  lines.map(([path, kind, effect, more]) => ({
    path: prefix === '' ? path : `${prefix}.${path}`,
    kind,
    effect,
    ...more,
  }))

/** Returns true for the values that Go's `omitempty` omits. */
export function isEmpty(value: unknown): boolean {
  if (value === undefined || value === '' || value === 0 || value === false) return true
  if (Array.isArray(value)) return value.length === 0
  return typeof value === 'object' && value !== null && Object.keys(value).length === 0
}
