/**
 * Finds the releases whose code a stack has run. These are not only the complete ones: while a side service crashes,
 * each release fails, but leaves its changes in place. Pure.
 */
import { ReleaseState, type Release } from '../../../proto/gen/objects.ts'
import type { ReadView } from '../store/contract.ts'

/** Returns true if the release has ended, and has left its code in place. */
export const isEffective = ({ state, skipsRollback }: Release): boolean =>
  state === ReleaseState.COMPLETE || (state === ReleaseState.FAILED && skipsRollback === true)

/** Returns the stack's effective releases. The newest comes first. */
export function listEffectiveReleases(view: ReadView, stack: string): readonly Release[] {
  return view
    .byName('release', stack)
    .filter(isEffective)
    .sort((a, b) => b.number - a.number)
}
