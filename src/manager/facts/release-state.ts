/** Tells whether a stack has had a working version. Pure. */
import { ReleaseOrigin, ReleaseState, type Release } from '../../../proto/gen/objects.ts'
import { defineIndex, type ReadView } from '../store/index.ts'

/** A deployer's view hides releases from lookups by name, but not from those by key while it writes. */
const RELEASES_BY_STACK = defineIndex('release', ({ stack }) => [stack])

/** Returns true for a release that only builds images or prepares a command. It is no version of the application. */
export const isPreparatory = ({ origin }: Release): boolean =>
  origin === ReleaseOrigin.BUILD || origin === ReleaseOrigin.RUN

/** Returns true for a complete release, unless it is preparatory and so says nothing about the services. */
export const isVerified = (release: Release): boolean =>
  release.state === ReleaseState.COMPLETE && !isPreparatory(release)

/** Returns true if releases have created the stack, and none of them has completed. */
export function isInFirstReleases(view: ReadView, stack: string): boolean {
  const releases = view.byKey(RELEASES_BY_STACK, stack)
  return releases.some(({ skipsRollback }) => skipsRollback) && !releases.some(isVerified)
}
