/** Keeps the requests that version 0.4 would misread away from it. Both the client and essaimd check this. */
import type { SentRelease } from '../api-types/releases.ts'
import { PARTIAL_RELEASES_LEVEL, requireLevel } from '../base/feature-level.ts'

export function needsPartialReleases(request: SentRelease): boolean {
  const { Services = [], Unselected, Inactive = [], Prune, BuildOnly, Rebuild } = request
  const leavesServices = Unselected !== undefined || BuildOnly === true || (Prune === true && Inactive.length > 0)
  return leavesServices || Rebuild === 'missing' || Rebuild === 'never' || Services.some(({ Recreate }) => Recreate)
}

/** @throws failed-precondition `feature-level` */
export function requirePartialReleases(featureLevel: number): void {
  requireLevel(featureLevel, PARTIAL_RELEASES_LEVEL, 'services can be deployed, built or recreated separately')
}
