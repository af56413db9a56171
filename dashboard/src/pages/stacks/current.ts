/** Says which release the services of a stack run. */
import type { Release } from '../../../../src/shared/api-types/releases.ts'
import type { Service } from '../../../../src/shared/api-types/swarm.ts'
import { formatList } from '../../ui/index.ts'

/** A failed change of single services may have stopped halfway. */
const hasLeftNothing = ({ State, Origin, RunningServices }: Release): boolean =>
  (State === 'failed' || State === 'cancelled') && Origin !== 'services' && RunningServices === undefined

/** Returns the release that all services run, if there is one. @param all the newest first */
export function findCurrent(all: readonly Release[]): Release | undefined {
  const newest = all.find((release) => !hasLeftNothing(release))
  return newest?.State === 'complete' ? newest : undefined
}

/** Says what runs after the newest release has failed or was cancelled. Returns '' for any other release. */
export function describeOutcome(release: Release, all: readonly Release[], services: readonly Service[]): string {
  if (release !== all[0]) return ''
  if (release.RunningServices) return `These services have kept its version: ${formatList(release.RunningServices)}.`
  const current = findCurrent(all)
  if (current === undefined || current === release) return ''
  const serves = services.some(({ ServiceStatus }) => (ServiceStatus?.RunningTasks ?? 0) > 0)
  return serves ? `Release ${current.Number} still serves.` : `Release ${current.Number} is still the current one.`
}
