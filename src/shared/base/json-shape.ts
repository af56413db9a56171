/** Checks the types in JSON documents that other programs have written. Pure. */
export type TypeCheck = (value: unknown) => boolean

export const isText: TypeCheck = (value) => typeof value === 'string'
export const isFlag: TypeCheck = (value) => typeof value === 'boolean'
export const isNumber: TypeCheck = (value) => typeof value === 'number' && Number.isFinite(value)
export const isObject: TypeCheck = (value) => typeof value === 'object' && value !== null && !Array.isArray(value)
/** The kernel ends arguments at a zero byte, so they must not contain one. */
export const isArgument: TypeCheck = (value) => typeof value === 'string' && !value.includes('\0')
/** Value of a set member: Go writes an empty object, other programs write null. */
export const isMember: TypeCheck = (value) => value === null || isObject(value)
export const listOf =
  (check: TypeCheck): TypeCheck =>
  (value) =>
    Array.isArray(value) && value.every(check)
export const mapOf =
  (check: TypeCheck): TypeCheck =>
  (value) =>
    isObject(value) && Object.values(value as object).every(check)
export const createShape =
  (fields: Readonly<Record<string, TypeCheck>>): TypeCheck =>
  (value) =>
    isObject(value) && wrongField(value as Readonly<Record<string, unknown>>, fields) === undefined

/** Returns the first field with a wrong type. Null counts as a missing field, as in documents that Go writes. */
export function wrongField(
  value: Readonly<Record<string, unknown>>,
  fields: Readonly<Record<string, TypeCheck>>,
): string | undefined {
  return Object.keys(fields).find(
    (key) => value[key] !== undefined && value[key] !== null && fields[key]?.(value[key]) === false,
  )
}
