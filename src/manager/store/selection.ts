/** An index with a single key, for objects that are looked up by a condition. */
import type { ObjectKind, ObjectKinds, ReadView, StoreIndex } from './contract.ts'

/**
 * Returns a function that lists the matching objects, ordered by id. Call this once, at the top level of a module.
 *
 * @param matches follows the rules of `StoreIndex.keysOf`
 */
export function defineSelection<K extends ObjectKind>(
  kind: K,
  matches: (object: ObjectKinds[K]) => boolean,
): (view: ReadView) => readonly ObjectKinds[K][] {
  const index: StoreIndex<K> = { kind, keysOf: (object) => (matches(object) ? [''] : []) }
  return (view) => view.byKey(index, '')
}
