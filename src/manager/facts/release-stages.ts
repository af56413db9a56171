/**
 * Divides the life of a stack into stages, such as `7 changing` and `7 changed` for release 7. The proxies count the
 * requests of each stage separately. So a release can compare a route before and after, even if its tasks stay. Pure.
 */
import { ReleaseOrigin, ReleaseState, StepKind, StepState } from '../../../proto/gen/objects.ts'
import type { Release, ReleaseStep } from '../../../proto/gen/objects.ts'

type Phase = 'changing' | 'changed' | 'reverting' | 'reverted'

/** The steps that visitors can notice. */
const CHANGES: readonly StepKind[] = [StepKind.JOB, StepKind.UPDATE, StepKind.REMOVE, StepKind.STOP]
/** The steps that end when new tasks run. */
const STARTS: readonly StepKind[] = [StepKind.UPDATE, StepKind.START, StepKind.REVERT]

const isOpen = ({ state }: ReleaseStep): boolean => state === StepState.PENDING || state === StepState.RUNNING

/** Returns the steps that start tasks of services. Without any, the routes are verified after the jobs. */
export const listWatchedUpdates = (steps: readonly ReleaseStep[]): readonly ReleaseStep[] =>
  steps.filter(({ kind, watched }) => kind === StepKind.UPDATE && watched)

/** Returns the removals that come before the watch. */
export function listWatchedRemovals(steps: readonly ReleaseStep[]): readonly ReleaseStep[] {
  const watchAt = steps.findIndex(({ kind }) => kind === StepKind.WATCH)
  return steps.filter(({ kind }, at) => kind === StepKind.REMOVE && at < watchAt)
}

/** Returns undefined if the release has changed nothing. */
export function findPhase({ steps, state, origin }: Release): Phase | undefined {
  if (!steps.some(({ kind, startedAtMs }) => CHANGES.includes(kind) && startedAtMs > 0)) return undefined
  const awaited = listWatchedUpdates(steps).length > 0 ? STARTS : [...STARTS, StepKind.JOB]
  const isStarting =
    steps.some((step) => awaited.includes(step.kind) && isOpen(step)) || listWatchedRemovals(steps).some(isOpen)
  const hasFailed = state !== ReleaseState.RUNNING && state !== ReleaseState.COMPLETE
  if (hasFailed && origin !== ReleaseOrigin.SERVICES) return isStarting ? 'reverting' : 'reverted'
  return isStarting ? 'changing' : 'changed'
}

/** Returns the stage to which these releases have brought their stack. */
export function findStage(releases: readonly Release[]): string {
  for (const release of releases.toSorted((a, b) => b.number - a.number)) {
    const phase = findPhase(release)
    if (phase !== undefined) return `${release.number} ${phase}`
  }
  return 'initial'
}
