/** Keeps the requests that version 0.4 would misread away from it. Both the client and essaimd check this. */
import type { SentRelease } from '../api-types/releases.ts'
import { PARTIAL_RELEASES_LEVEL, requireLevel } from '../base/feature-level.ts'

export function needsPartialReleases(request: SentRelease): boolean {
  const { Services = [], Unselected, Inactive = [], Prune, BuildOnly, Rebuild, StopTimeout } = request
  const leavesServices = Unselected !== undefined || BuildOnly === true || (Prune === true && Inactive.length > 0)
  const avoidsBuilds = Rebuild === 'missing' || Rebuild === 'never'
  const changesReplacement = StopTimeout !== undefined || Services.some(({ Recreate }) => Recreate)
  return leavesServices || avoidsBuilds || changesReplacement
}

/** @throws failed-precondition `feature-level` */
export function requirePartialReleases(featureLevel: number): void {
  requireLevel(
    featureLevel,
    PARTIAL_RELEASES_LEVEL,
    '"compose build", "compose run", and the service names and options of "compose up", work',
  )
}
