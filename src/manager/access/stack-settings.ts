/** Records which stacks are contained. `src/shared/access/containment.ts` says what follows from that. */
import { listOwned } from '../facts/stack-index.ts'
import type { ReadView, WriteView } from '../store/contract.ts'

/**
 * Applies the default: a new stack is contained. Releases call this, and so does each service that a deployer creates.
 * An admin's Docker client does neither, so its stacks stay as in Docker.
 */
export function containIfNew(view: WriteView, stack: string): void {
  if (isNewStack(view, stack)) setContained(view, stack, true)
}

/** Returns whether a stack has no settings, releases or services. */
export function isNewStack(view: ReadView, stack: string): boolean {
  if (view.get('stackSettings', stack) !== undefined || view.byName('release', stack).length > 0) return false
  return listOwned(view, 'service', stack).length === 0
}

export function setContained(view: WriteView, stack: string, contained: boolean): void {
  const stored = view.get('stackSettings', stack)
  if (stored === undefined)
    view.create('stackSettings', { id: stack, meta: undefined, contained, outdatedServiceIds: [] })
  else view.update('stackSettings', { ...stored, contained })
}
