/** Lists the releases and rollbacks that targets of alerts can hear of. Pure. */
import { ReleaseOrigin, ReleaseState, StepKind, StepState, type Release } from '../../../../proto/gen/objects.ts'
import type { EndedRelease } from '../../../../proto/gen/status.ts'
import type { ReleaseNotice } from '../../../shared/api-types/status.ts'
import { toSafeText } from '../../../shared/base/safe-text.ts'
import { isPreview } from '../../facts/previews.ts'
import type { ReadView } from '../../store/contract.ts'

/** Older releases are left out. The leader asks several times a minute, so it has seen them before. */
const MAX_RELEASES = 500
/** A deployer chooses the commit and its subject. */
const MAX_TEXT_LENGTH = 120

const toText = (text = ''): string => toSafeText(text).slice(0, MAX_TEXT_LENGTH).toWellFormed()

/** Returns the oldest first. */
export function listEndedReleases(view: ReadView): readonly EndedRelease[] {
  const releases = [...view.list('release')].sort((a, b) => a.endedAtMs - b.endedAtMs)
  const ended = releases.flatMap((release) => {
    const { stack, number, rollbackTo, user, createdAtMs, endedAtMs } = release
    const outcome = findOutcome(release)
    if (outcome === undefined || isPreview(view, stack)) return []
    const commit = { commit: toText(release.commit), commitSubject: toText(release.commitSubject) }
    return { stack, number, outcome, rollbackTo, user, ...commit, createdAtMs, endedAtMs }
  })
  return ended.slice(-MAX_RELEASES)
}

/** Returns undefined for a release that still runs, only prepares something, or has failed without a rollback. */
function findOutcome({ origin, state, steps, endedAtMs }: Release): ReleaseNotice['Outcome'] | undefined {
  if (endedAtMs === 0 || origin === ReleaseOrigin.BUILD || origin === ReleaseOrigin.RUN) return undefined
  if (state === ReleaseState.COMPLETE) return origin === ReleaseOrigin.ROLLBACK ? 'rollback' : 'deployed'
  return steps.some((step) => step.kind === StepKind.REVERT && step.state === StepState.DONE) ? 'reverted' : undefined
}
