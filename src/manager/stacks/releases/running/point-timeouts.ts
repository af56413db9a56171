/** Decides how long a release waits for a best-effort restore point. See docs/design/releases.md#restore-points. */
import { PointGoal, type ReleasePoint, type ReleaseService } from '../../../../../proto/gen/objects.ts'
import { hasData } from '../../../../shared/service-spec/service-data.ts'
import { digestIn, isClusterImage } from '../../../../shared/syntax/image-reference.ts'
import { MAX_AWAITED_PAUSE_MS } from '../../../../shared/volumes/volume-limits.ts'
import { imageOf } from '../model/databases.ts'
import { contentOf, listReleases } from '../model/records.ts'
import type { Run } from '../run.ts'

const MINUTE_MS = 60_000
/** Almost every release takes these points, without the user asking for them. */
const USUAL_PAUSE_MS = 2_000
/** An older point is no way back that a user would take. */
const MAX_SUBSTITUTE_AGE_MS = 24 * 60 * MINUTE_MS

/** `copyMs` and `totalMs` count from the moment at which the release began to wait. */
const LIMITS = {
  usual: { copyMs: 5_000, totalMs: 10_000, maxPauseMs: USUAL_PAUSE_MS },
  upgrade: { copyMs: 2 * MINUTE_MS, totalMs: 4 * MINUTE_MS, maxPauseMs: USUAL_PAUSE_MS },
  first: { copyMs: 3.5 * MINUTE_MS, totalMs: 4 * MINUTE_MS, maxPauseMs: MAX_AWAITED_PAUSE_MS },
  required: { copyMs: 10 * MINUTE_MS, totalMs: 20 * MINUTE_MS, maxPauseMs: MAX_AWAITED_PAUSE_MS },
}

export interface PointTimeout {
  readonly kind: keyof typeof LIMITS
  readonly limitMs: number
}

export function chooseTimeout(run: Run, planned: ReleasePoint): PointTimeout {
  const kind = classify(run, planned)
  if (planned.goal !== PointGoal.TAKE) return { kind, limitMs: LIMITS[kind].copyMs }
  // The points are taken together, so the wait for another volume may have used up the limit of this one.
  const kinds = run.release.points.filter(({ bestEffort }) => bestEffort).map((each) => classify(run, each))
  const limits = [...kinds, ...(bringsUpgrade(run) ? (['upgrade'] as const) : [])].map((each) => LIMITS[each].totalMs)
  return { kind, limitMs: Math.max(...limits) }
}

/** Returns how long a best-effort point may pause its containers. */
export const choosePauseMs = (run: Run, planned: ReleasePoint): number => LIMITS[classify(run, planned)].maxPauseMs

function classify(run: Run, planned: ReleasePoint): PointTimeout['kind'] {
  if (planned.required) return 'required'
  // Volumes with the same id are copied in turn, and a rollback needs one moment for all of them.
  if (run.release.points.some((each) => each.id === planned.id && lacksSubstitute(run, each))) return 'first'
  return bringsUpgrade(run) && !hasTimedOutBefore(run, planned) ? 'upgrade' : 'usual'
}

/** Returns false until the node has reported its points, so that a node that hangs delays no urgent release. */
function lacksSubstitute({ context }: Run, { bestEffort }: ReleasePoint): boolean {
  const newestMs = bestEffort?.newestPointMs
  return newestMs !== undefined && (newestMs === 0 || context.dateMs - newestMs > MAX_SUBSTITUTE_AGE_MS)
}

const bringsUpgrade = ({ view, release }: Run): boolean => contentOf(view, release).services.some(isUpgrade)

/** Returns whether a service with data gets another pulled image, which often migrates as it starts. */
function isUpgrade({ spec, before }: ReleaseService): boolean {
  if (spec === undefined || before === undefined || isClusterImage(imageOf(spec))) return false
  return digestIn(imageOf(spec)) !== digestIn(imageOf(before)) && hasData({ spec })
}

/** Returns whether an upgrade has waited for this volume in vain, and no later release has got a point of it. */
function hasTimedOutBefore({ view, release }: Run, { volumeId }: ReleasePoint): boolean {
  const earlier = listReleases(view, release.stack).filter(({ number }) => number < release.number)
  const attempts = earlier.flatMap(({ points }) => points).filter((each) => each.volumeId === volumeId)
  const decisive = attempts.find(({ point, bestEffort }) => point !== undefined || bestEffort?.wasTooSlow === true)
  return decisive !== undefined && decisive.point === undefined
}
