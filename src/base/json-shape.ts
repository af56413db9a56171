/** Checks the types in JSON documents that other programs have written. Pure. */
export type Check = (value: unknown) => boolean

export const isText: Check = (value) => typeof value === 'string'
export const isFlag: Check = (value) => typeof value === 'boolean'
export const isNumber: Check = (value) => typeof value === 'number' && Number.isFinite(value)
export const isObject: Check = (value) => typeof value === 'object' && value !== null && !Array.isArray(value)
/** The kernel ends arguments at a zero byte, so they must not contain one. */
export const isArgument: Check = (value) => typeof value === 'string' && !value.includes('\0')
/** Value of a set member: Go writes an empty object, other programs write null. */
export const isMember: Check = (value) => value === null || isObject(value)
export const listOf =
  (check: Check): Check =>
  (value) =>
    Array.isArray(value) && value.every(check)
export const mapOf =
  (check: Check): Check =>
  (value) =>
    isObject(value) && Object.values(value as object).every(check)
export const shapeOf =
  (fields: Readonly<Record<string, Check>>): Check =>
  (value) =>
    isObject(value) && wrongField(value as Readonly<Record<string, unknown>>, fields) === undefined

/** Returns the first field with a wrong type. Null counts as a missing field, as in documents that Go writes. */
export function wrongField(
  value: Readonly<Record<string, unknown>>,
  fields: Readonly<Record<string, Check>>,
): string | undefined {
  return Object.keys(fields).find(
    (key) => value[key] !== undefined && value[key] !== null && fields[key]?.(value[key]) === false,
  )
}
