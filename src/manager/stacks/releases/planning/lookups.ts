/** Decides whether a release continues although it may lack the newest version of a tag. See docs/design/tags.md. */
import type { FailedLookup, ReleaseRequest } from '../../../../../proto/gen/releases.ts'
import { isEdit } from '../../../../shared/api-types/release-texts.ts'
import { failedPrecondition, permissionDenied } from '../../../../shared/base/errors.ts'
import { PULL } from '../../../../shared/releases/choices.ts'
import type { Draft } from './draft.ts'

/**
 * Warns about each failed lookup. Call this when the draft has the changes of the services.
 * @throws permission-denied `registry-refused`, failed-precondition `image-unavailable` if the new image may have been
 * the purpose of the release: the user has asked for it, nothing else changes, or the refused service itself changes
 */
export function checkFailedLookups(draft: Draft, { failedLookups, confirmed }: ReleaseRequest): void {
  const edited = draft.changes.filter(isEdit).map(({ Name }) => Name)
  const isOnlyForImages = confirmed.includes(PULL) || edited.length === 0
  for (const lookup of failedLookups) {
    if (isOnlyForImages || (lookup.isRefused && edited.includes(lookup.service))) throw toError(lookup)
    draft.report({ kind: 'failed-lookup', service: lookup.service, problem: lookup.problem })
  }
}

/**
 * Keeps a CI job that has pushed to a tag from passing without a deployment. Call this when the draft has the changes
 * of the services.
 * @throws failed-precondition `newer-images`
 */
export function checkMissedImages(draft: Draft, { missedImages }: ReleaseRequest): void {
  if (missedImages.length === 0 || draft.changes.some(isEdit)) return
  const lines = [
    `nothing was deployed, because ${draft.writer.stack} is unchanged, and keeps its images until they are pulled:`,
    ...missedImages.map((clause) => `  ${clause}`),
    'To deploy the newest image of a service every time, give it "pull_policy: always".',
    'To update all images once, including those of databases, add --pull.',
    'To keep the present image, set "pull_policy: missing", or add --resolve-image changed.',
  ]
  throw failedPrecondition('newer-images', lines.join('\n'))
}

function toError({ service, problem, isRefused }: FailedLookup): Error {
  const message = `service ${service}: ${problem}`
  if (isRefused) return permissionDenied('registry-refused', message)
  return failedPrecondition('image-unavailable', `${message}; try again later, or deploy with --resolve-image changed`)
}
