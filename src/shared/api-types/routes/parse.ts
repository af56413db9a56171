/** Checks what a client has sent against a schema. An error names the first wrong field, and never its value. */
import * as z from 'zod/mini'
// As a value, `z.core` would bring all of zod into the daemon's bundle.
import { toDotPath } from 'zod/v4/core'
import { invalidArgument } from '../../base/errors.ts'
import type { Infer } from './declaration.ts'

type Schema = z.core.$ZodType
type Path = readonly PropertyKey[]

/** The keys of a record are the client's text. */
const MAX_FIELD_LENGTH = 200
const TYPE_NAMES: Readonly<Record<string, string>> = {
  array: 'a list',
  int: 'an integer',
  object: 'an object',
  record: 'an object',
}

/**
 * Reads a JSON body by the rules of Docker's routes: names are case-insensitive, and a field that is null is absent.
 *
 * @throws invalid-argument `bad-field`; the fact `field` names it
 */
export function parseBody<Body extends Schema>(schema: Body, json: unknown): Infer<Body> {
  return checkField(schema, normalize(schema, json, []), []) as Infer<Body>
}

/** Checks one parameter of a path or a query. @throws invalid-argument `bad-parameter` */
export function parseParameter(name: string, schema: Schema, value: unknown): unknown {
  const { success, data, error } = z.safeParse(schema, value, { error: describeIssue })
  if (success) return data
  const message = `invalid value for parameter "${name}": it ${error.issues[0]?.message ?? ''}`
  throw invalidArgument('bad-parameter', message, { facts: { field: name } })
}

/** Returns what a schema describes, without `optional`, `nullable` and a default around it. */
export function definitionOf(schema: Schema): z.core.$ZodTypes['_zod']['def'] {
  const { def } = (schema as z.core.$ZodTypes)._zod
  return 'innerType' in def ? definitionOf(def.innerType) : def
}

function checkField(schema: Schema, value: unknown, path: Path): unknown {
  const { success, data, error } = z.safeParse(schema, value, { error: describeIssue })
  if (success) return data
  const [issue] = error.issues
  throw badField([...path, ...(issue?.path ?? [])], issue?.message ?? '')
}

function badField(path: Path, problem: string): Error {
  const field = toDotPath(path).slice(0, MAX_FIELD_LENGTH) || 'the body'
  return invalidArgument('bad-field', `invalid JSON: ${field} ${problem}`, { facts: { field } })
}

/** Gives fields their declared names, and leaves out nulls. A value of the wrong type stays, for zod to refuse. */
function normalize(schema: Schema, value: unknown, path: Path): unknown {
  if (typeof value !== 'object' || value === null) return value
  const definition = definitionOf(schema)
  if (Array.isArray(value)) {
    if (definition.type !== 'array') return value
    return value.map((item, index) => normalizeItem(definition.element, item, [...path, index]))
  }
  if (definition.type === 'object') return normalizeFields(definition, value, path)
  if (definition.type !== 'record') return value
  return Object.fromEntries(
    Object.entries(value).map(([key, item]) => [key, normalizeItem(definition.valueType, item, [...path, key])]),
  )
}

/** Stops at a wrong item. Otherwise zod would keep an error for each of the millions of items in a hostile body. */
function normalizeItem(schema: Schema, item: unknown, path: Path): unknown {
  const normalized = normalize(schema, item, path)
  checkField(schema, normalized, path)
  return normalized
}

function normalizeFields({ shape, catchall }: z.core.$ZodObjectDef, sent: object, path: Path): object {
  const isStrict = catchall?._zod.def.type === 'never'
  const declared = new Map(Object.entries(shape).map(([name, schema]) => [name.toLowerCase(), { name, schema }]))
  const fields: Record<string, unknown> = {}
  for (const [key, value] of Object.entries(sent)) {
    const field = declared.get(key.toLowerCase())
    if (value === null || value === undefined) continue
    if (field !== undefined) fields[field.name] = normalize(field.schema, value, [...path, field.name])
    else if (isStrict) throw badField([...path, key], `is unknown; use ${formatChoices(Object.keys(shape))}`)
  }
  return fields
}

/** Returns the rest of a sentence that begins with the field. A check's own message has the same form. */
function describeIssue(issue: z.core.$ZodRawIssue): string {
  switch (issue.code) {
    case 'invalid_type':
      return issue.input === undefined
        ? 'is required'
        : `must be ${TYPE_NAMES[issue.expected] ?? `a ${issue.expected}`}`
    case 'invalid_value':
      return `must be ${formatChoices(issue.values.map(String))}`
    case 'too_small':
      return describeLimit(issue.origin, 'at least', Number(issue.minimum))
    case 'too_big':
      return describeLimit(issue.origin, 'at most', Number(issue.maximum))
    default:
      return 'is invalid'
  }
}

function describeLimit(type: string, side: 'at least' | 'at most', limit: number): string {
  if (type !== 'string' && type !== 'array') return `must be ${side} ${limit}`
  if (side === 'at least' && limit === 1) return 'must not be empty'
  return `must have ${side} ${limit} ${type === 'string' ? 'characters' : 'entries'}`
}

/** Returns `a, b or c`. */
const formatChoices = (choices: readonly string[]): string => choices.join(', ').replace(/, (?=[^,]*$)/, ' or ')
