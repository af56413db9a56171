/**
 * The schema of stored records, as text. Each line has a path and its possible values:
 *
 *     volume.labels{}: string                         the values of a map
 *     image.forms[].target.size: number               a field of an array's items
 *     task-cause(code=evicted).reason?: "grown"       an optional field of one variant of a union
 */
import ts from 'typescript'

export interface SchemaField {
  readonly isOptional: boolean
  readonly values: ReadonlySet<string>
}

/** By path. */
export type RecordSchema = ReadonlyMap<string, SchemaField>

const ABSENT = ts.TypeFlags.Undefined | ts.TypeFlags.Void | ts.TypeFlags.Never
const listMembers = (type: ts.Type): readonly ts.Type[] => (type.isUnion() ? type.types : [type])
const isObject = (type: ts.Type): boolean =>
  type.isIntersection() ? type.types.every(isObject) : (type.flags & ts.TypeFlags.Object) !== 0

/** Collects the fields of types, as `JSON.stringify` writes them. */
export class SchemaBuilder {
  readonly schema = new Map<string, SchemaField>()
  readonly #checker: ts.TypeChecker

  constructor(checker: ts.TypeChecker) {
    this.#checker = checker
  }

  /** @throws if a type has methods, such as a Map, or could not be resolved */
  add(path: string, type: ts.Type): void {
    this.#add(path, [type], [])
  }

  /** @param types one for each variant of the parent; undefined for a variant without this field */
  #add(path: string, types: readonly (ts.Type | undefined)[], ancestors: readonly ts.Type[]): void {
    const all = types.flatMap((type) => (type ? listMembers(type) : []))
    const present = [...new Set(all.filter(({ flags }) => (flags & ABSENT) === 0))]
    if (present.length === 0) return
    const isOptional = types.includes(undefined) || all.some(({ flags }) => (flags & ABSENT) !== 0)
    const isRecursive = present.some(isObject) && present.filter(isObject).every((type) => ancestors.includes(type))
    const values = present.map((type) => (isRecursive && isObject(type) ? 'recursive' : this.#formatValue(path, type)))
    this.schema.set(path, { isOptional, values: new Set(values) })
    if (isRecursive) return
    const below = [...ancestors, ...present]
    const arrays = present.filter((type) => this.#isArray(type))
    for (const [step, items] of this.#listItems(arrays)) this.#add(path + step, items, below)
    const objects = present.filter((type) => isObject(type) && !arrays.includes(type))
    const tag = this.#findTag(objects)
    for (const [step, variants] of tag === undefined ? [['', objects] as const] : this.#splitVariants(objects, tag)) {
      if (step !== '') this.schema.set(path + step, { isOptional: true, values: new Set(['object']) })
      for (const [field, types] of this.#listFields(variants, tag)) this.#add(path + step + field, types, below)
    }
  }

  #isArray(type: ts.Type): boolean {
    return this.#checker.isArrayType(type) || this.#checker.isTupleType(type)
  }

  #formatValue(path: string, type: ts.Type): string {
    if (type.flags & ts.TypeFlags.Any || type.getCallSignatures().length > 0) throw new Error(`${path} is not JSON`)
    if (isObject(type)) return this.#isArray(type) ? 'array' : 'object'
    // A branded id is stored as its primitive.
    const primitive = type.isIntersection() ? type.types.find((part) => !isObject(part)) : undefined
    return this.#checker.typeToString(primitive ?? type)
  }

  #listItems(arrays: readonly ts.Type[]): ReadonlyMap<string, readonly ts.Type[]> {
    const items = arrays.flatMap((array) =>
      this.#checker
        .getTypeArguments(array as ts.TypeReference)
        .map((type, index) => ({ step: this.#checker.isTupleType(array) ? `[${index}]` : '[]', type })),
    )
    return groupTypes(items)
  }

  /** Returns the first field that has only literal strings in all variants of a union. Without one, they are merged. */
  #findTag(objects: readonly ts.Type[]): string | undefined {
    const isTag = (name: string): boolean =>
      objects.every((object) =>
        listMembers(this.#typeOf(object, name) ?? object).every((type) => type.isStringLiteral()),
      )
    return objects.length > 1 ? objects[0]?.getProperties().find(({ name }) => isTag(name))?.name : undefined
  }

  #splitVariants(objects: readonly ts.Type[], tag: string): ReadonlyMap<string, readonly ts.Type[]> {
    const toVariants = (type: ts.Type) => {
      const literals = listMembers(this.#typeOf(type, tag)!) as readonly ts.StringLiteralType[]
      return literals.map(({ value }) => ({ step: `(${tag}=${value})`, type }))
    }
    return groupTypes(objects.flatMap(toVariants))
  }

  #listFields(objects: readonly ts.Type[], tag?: string): ReadonlyMap<string, readonly (ts.Type | undefined)[]> {
    const names = objects.flatMap((object) => object.getProperties().map(({ name }) => name))
    // The compiler's names for symbols begin with `__@`. JSON leaves these fields out.
    const fields = names
      .filter((name) => name !== tag && !name.startsWith('__@'))
      .map((name) => [`.${name}`, objects.map((object) => this.#typeOf(object, name))] as const)
    const entries = objects.flatMap((object) => this.#checker.getIndexInfosOfType(object).map(({ type }) => type))
    return new Map([...fields, ['{}', entries]])
  }

  #typeOf(object: ts.Type, name: string): ts.Type | undefined {
    const property = object.getProperty(name)
    return property && this.#checker.getTypeOfSymbol(property)
  }
}

function groupTypes(items: readonly { step: string; type: ts.Type }[]): ReadonlyMap<string, readonly ts.Type[]> {
  const groups = Map.groupBy(items, ({ step }) => step)
  return new Map([...groups].map(([step, group]) => [step, group.map(({ type }) => type)]))
}

export function formatSchema(schema: RecordSchema): string {
  const lines = [...schema.keys()].sort().map((path) => {
    const { isOptional, values } = schema.get(path)!
    return `${path}${isOptional ? '?' : ''}: ${[...values].sort().join(' | ')}\n`
  })
  return lines.join('')
}

/** Reads the text of `formatSchema`, and ignores comments. */
export function parseSchema(text: string): RecordSchema {
  const lines = [...text.matchAll(/^([^#\n].*?)(\??): (.+)$/gm)]
  return new Map(
    lines.map(([, path = '', mark, values = '']) => [
      path,
      { isOptional: mark === '?', values: new Set(values.split(' | ')) },
    ]),
  )
}

/** Returns a sentence for each field in which data that was written with `released` does not fit `current`. */
export function findBreaks(released: RecordSchema, current: RecordSchema): readonly string[] {
  const breaks: string[] = []
  for (const [path, { values }] of released) {
    const now = current.get(path)?.values
    const lost = [...values].filter((value) => !now?.has(value) && !(value.startsWith('"') && now?.has('string')))
    if (now && lost.length > 0) breaks.push(`${path} can no longer be ${lost.join(' or ')}`)
    // The fields below a missing one need no lines of their own.
    if (!now && (current.has(toParent(path)) || toParent(path) === path)) breaks.push(`${path} is gone`)
  }
  for (const [path, { isOptional }] of current) {
    const mayBeMissing = released.get(path)?.isOptional ?? released.get(toParent(path))?.values.has('object')
    if (mayBeMissing && !isOptional && !path.endsWith('{}')) breaks.push(`${path} is now required`)
  }
  return breaks
}

const toParent = (path: string): string => path.replace(/(\.[^.([{)]+|\([^(]+\)|\[\d*\]|\{\})$/, '')
