/**
 * The key `x-essaim` of a service: fields of the Engine API's ServiceSpec that override the values from the other keys.
 */
import { isRecord } from './shapes.ts'
import { tree, type Tree } from './values.ts'

export const PATCH_KEY = 'x-essaim'

/** Applies a JSON merge patch (RFC 7396): maps are merged, lists are replaced, and null removes a field. */
export function withPatch(target: unknown, patch: unknown): Tree {
  const merged = new Map(Object.entries(tree(target)))
  for (const [key, value] of Object.entries(tree(patch))) {
    if (value === null) merged.delete(key)
    else merged.set(key, isRecord(value) ? withPatch(merged.get(key), value) : value)
  }
  return Object.fromEntries(merged)
}
