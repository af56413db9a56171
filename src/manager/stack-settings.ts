/** Records which stacks are contained. `src/shared/access/containment.ts` says what follows from that. */
import type { Service } from '../../proto/gen/objects.ts'
import { CONTAINMENT_LEVEL } from '../shared/base/feature-level.ts'
import { ownerOf } from '../shared/base/stack-labels.ts'
import type { ReadView, WriteView } from './store/contract.ts'

/** Includes the services that a deployer has created outside a stack file. */
export function listOwnedServices(view: ReadView, stack: string): readonly Service[] {
  return [...view.list('service')].filter(({ spec }) => ownerOf(spec?.annotations?.labels) === stack)
}

/**
 * Applies the default: a new stack is contained. Releases call this, and so does each service that a deployer creates.
 * An admin's Docker client does neither, so its stacks stay as in Docker.
 */
export function containIfNew(view: WriteView, stack: string): void {
  if ((view.cluster()?.featureLevel ?? 0) < CONTAINMENT_LEVEL) return
  if (isNewStack(view, stack)) setContained(view, stack, true)
}

/** Returns whether a stack has no settings, releases or services. */
export function isNewStack(view: ReadView, stack: string): boolean {
  if (view.get('stackSettings', stack) !== undefined || view.byName('release', stack).length > 0) return false
  return listOwnedServices(view, stack).length === 0
}

export function setContained(view: WriteView, stack: string, contained: boolean): void {
  const stored = view.get('stackSettings', stack)
  if (stored === undefined)
    view.create('stackSettings', { id: stack, meta: undefined, contained, outdatedServiceIds: [] })
  else view.update('stackSettings', { ...stored, contained })
}
