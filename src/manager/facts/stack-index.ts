/** Finds the objects of one stack without reading the objects of other stacks. */
import type { Service } from '../../../proto/gen/objects.ts'
import { ownerOf, STACK_LABEL } from '../../shared/base/stack-labels.ts'
import { defineIndex, type ObjectKinds, type ReadView, type StoreIndex } from '../store/index.ts'

type OwnedKind = 'service' | 'network' | 'secret' | 'config'

function createOwnerIndex<K extends OwnedKind>(kind: K): StoreIndex<K> {
  return defineIndex(kind, ({ spec }) => [ownerOf(spec?.annotations?.labels)])
}

const BY_OWNER: { readonly [K in OwnedKind]: StoreIndex<K> } = {
  service: createOwnerIndex('service'),
  network: createOwnerIndex('network'),
  secret: createOwnerIndex('secret'),
  config: createOwnerIndex('config'),
}

const SERVICES_BY_STACK = defineIndex('service', ({ spec }) => [spec?.annotations?.labels[STACK_LABEL] ?? ''])

/** Returns the objects of a stack, including those that its deployers have created outside a stack file. */
export function listOwned<K extends OwnedKind>(view: ReadView, kind: K, stack: string): readonly ObjectKinds[K][] {
  return view.byKey(BY_OWNER[kind], stack)
}

/** Returns the services that have the stack's label. With '', it returns the services outside all stacks. */
export function listServices(view: ReadView, stack: string): readonly Service[] {
  return view.byKey(SERVICES_BY_STACK, stack)
}
