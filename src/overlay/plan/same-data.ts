/** Compares arrays, plain objects and primitive values by their content. Parts that are one object cost no time. */
export function isSameData(left: unknown, right: unknown): boolean {
  if (left === right) return true
  if (Array.isArray(left) && Array.isArray(right))
    return left.length === right.length && left.every((item, index) => isSameData(item, right[index]))
  if (!isPlainObject(left) || !isPlainObject(right)) return false
  for (const field in left) if (!isSameData(left[field], right[field])) return false
  for (const field in right) if (!(field in left)) return false
  return true
}

/** Other objects, such as maps, hide their content from `for…in`. They count as different. */
const isPlainObject = (value: unknown): value is Readonly<Record<string, unknown>> =>
  typeof value === 'object' && value !== null && Object.getPrototypeOf(value) === Object.prototype

/** Returns the earlier value if the later one equals it, so that results which are cached with it remain in use. */
export const keepIfSame = <T>(earlier: T | undefined, later: T): T =>
  earlier !== undefined && isSameData(earlier, later) ? earlier : later
