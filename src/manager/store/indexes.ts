/** Defines secondary indexes, and checks that they can handle an object before it is stored. */
import type { Service } from '../../../proto/gen/objects.ts'
import { unlessMalformed } from '../../shared/base/errors.ts'
import type { ObjectKind, ObjectKinds, ReadView, StoreIndex } from './contract.ts'
import { KINDS, KIND_ORDER, type Kind, type StoredObject } from './kinds.ts'
import { taskNetworks } from './task-indexes.ts'

/** See `FaultSite.part`. */
export const INDEXES_PART = 'indexes of the store'

type KeysOf = (object: StoredObject) => readonly string[]

/** All indexes of each kind, also those that no lookup has built yet. Every kind has the index of its names. */
const DEFINED = new Map(
  KIND_ORDER.map((kind): [ObjectKind, KeysOf[]] => [kind, [(KINDS[kind] as Kind<ObjectKind>).names]]),
)

/**
 * Defines an index for `ReadView.byKey`. Call this once, at the top level of a module.
 *
 * @param keysOf runs for each change of an object, and must depend only on that object
 */
export function defineIndex<K extends ObjectKind>(
  kind: K,
  keysOf: (object: ObjectKinds[K]) => readonly string[],
): StoreIndex<K> {
  DEFINED.get(kind)?.push(keysOf as KeysOf)
  return { kind, keysOf }
}

/** Defines an index with a single key. Returns a function that lists the matching objects, ordered by id. */
export function defineSelection<K extends ObjectKind>(
  kind: K,
  matches: (object: ObjectKinds[K]) => boolean,
): (view: ReadView) => readonly ObjectKinds[K][] {
  const index = defineIndex(kind, (object) => (matches(object) ? [''] : []))
  return (view) => view.byKey(index, '')
}

/**
 * Computes the object's keys in all indexes. Once the object was committed, an index that throws for it would fail each
 * lookup on each manager.
 *
 * An index that throws for the stored version too is skipped. Its lookups fail already, and a task must change its
 * state before it can be removed.
 *
 * @throws the error of an index
 */
export function tryIndexes(kind: ObjectKind, object: StoredObject, stored: StoredObject | undefined): void {
  for (const keysOf of DEFINED.get(kind) ?? []) {
    try {
      keysOf(object)
    } catch (error) {
      if (stored === undefined || canIndex(keysOf, stored)) throw error
    }
  }
}

const canIndex = (keysOf: KeysOf, object: StoredObject): boolean => unlessMalformed(() => keysOf(object)) !== undefined

/** Returns the keys of all objects that the current spec uses: `network/<id>`, `secret/<id>`, `config/<id>`. */
function serviceReferences(service: Service): readonly string[] {
  const keys = new Set<string>()
  const spec = service.spec
  for (const network of spec?.task?.networks ?? []) keys.add(`network/${network.target}`)
  for (const network of spec?.networks ?? []) keys.add(`network/${network.target}`)
  if (spec?.task?.runtime?.$case === 'container') {
    for (const secret of spec.task.runtime.value.secrets) keys.add(`secret/${secret.objectId}`)
    for (const config of spec.task.runtime.value.configs) keys.add(`config/${config.objectId}`)
  }
  return [...keys]
}

// `TaskIndexes` holds this index. It is defined here so that `tryIndexes` tries it.
defineIndex('task', taskNetworks)

export const SERVICES_BY_REFERENCE = defineIndex('service', serviceReferences)
