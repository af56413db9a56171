/** Finds failed releases, and stacks that compete for a route. */
import { ReleaseOrigin, ReleaseState, type Release } from '../../../proto/gen/objects.ts'
import { findReleaseCause, findRootCode, formatPublicCause } from '../causes/releases.ts'
import type { RouteConflict, StatusFacts } from './facts.ts'
import { createFinding, type ProblemFinding } from './finding.ts'

/** The stack runs its earlier version, so the problem only has to last until people have heard of it. */
const REPORT_FOR_MS = 3_600_000
/** By cause: what to do if the new version itself may be sound. */
const FIXES: Readonly<Record<string, string>> = {
  'disk-full': 'free space on the node or make its disk larger; "essaim system df" there shows what uses the space',
  evicted:
    'free memory. If the new version fits only without the old one, set "deploy.update_config.order: stop-first"',
}

export function findReleaseProblems({ releases, routeConflicts, nowMs }: StatusFacts): readonly ProblemFinding[] {
  // A failed change of single services does not roll back, so the services have problems of their own.
  // A failed `compose build` was not meant to change anything.
  const failed = releases.filter(
    ({ state, origin, cancelled, meta }) =>
      (state === ReleaseState.FAILED || (state === ReleaseState.REVERTING && !cancelled)) &&
      origin !== ReleaseOrigin.SERVICES &&
      origin !== ReleaseOrigin.BUILD &&
      nowMs - (meta?.updatedAtMs ?? 0) < REPORT_FOR_MS,
  )
  return [...failed.map(toFailedRelease), ...routeConflicts.flatMap(toConflicts)]
}

function toFailedRelease(release: Release): ProblemFinding {
  const { id, stack, number, user, notes, meta } = release
  const cause = findReleaseCause(release)
  const fix = (cause && FIXES[findRootCode(cause)]) ?? 'deploy a version that works'
  return createFinding('release-failed', `release/${id}`, {
    subject: { type: 'stack', id: '', name: stack, stack },
    message: `Release ${number} of ${stack}${user && ` by ${user}`} has failed`,
    detail: [cause ? formatPublicCause(cause) : release.error, ...notes].join('; '),
    causeCode: cause?.code,
    advice: `See "essaim stack history ${stack} ${number}", and ${fix}`,
    sinceMs: meta?.createdAtMs ?? 0,
  })
}

/** Each stack gets a problem of its own, which does not name the other one: its users may not see that. */
function toConflicts({ services }: RouteConflict): readonly ProblemFinding[] {
  // The problem `route-lost` reports this.
  if (services.some(({ hasLost }) => hasLost)) return []
  return services.map(({ id, name, stack, rule }) =>
    createFinding('route-conflict', `route-conflict/${id}`, {
      subject: { type: 'service', id, name, stack },
      message: `Service ${name} competes with another stack for the requests of ${rule}`,
      advice: 'Change one of the rules, or add the label essaim.http.shared=true if that is intended',
    }),
  )
}

/** A leak of memory or a rare page can take this long to show. */
const ATTRIBUTION_WINDOW_MS = 30 * 60_000
/** The problems that a new version can cause. */
const ATTRIBUTABLE_KINDS: readonly string[] = [
  'crash-loop',
  'unhealthy',
  'evicted',
  'out-of-memory',
  'replicas-missing',
  'job-failed',
  'route-errors',
]
/** An earlier version would fail in the same way. */
const MACHINE_CAUSES: readonly string[] = ['node-down', 'node-fault', 'disk-full', 'volume-unavailable']

/** If the finding's stack has had a release shortly before, adds that release and the way back to the advice. */
export function withRecentRelease({ releases, services, nowMs }: StatusFacts, finding: ProblemFinding): ProblemFinding {
  if (!ATTRIBUTABLE_KINDS.includes(finding.kind) || MACHINE_CAUSES.includes(finding.causeCode ?? '')) return finding
  // No release has changed a setup that fails when it is repeated, and a rollback would not run it.
  const isRepeated = services.some(({ service }) => service.id === finding.subject?.id && service.isRepeated === true)
  if (finding.kind === 'job-failed' && isRepeated) return finding
  const release = releases.find(({ stack }) => stack === finding.subject?.stack)
  if (release?.state !== ReleaseState.COMPLETE) return finding
  const { stack, number, user, origin, meta, createdAtMs, endedAtMs } = release
  const isPreparatory = origin === ReleaseOrigin.BUILD || origin === ReleaseOrigin.RUN
  if (number === 1 || origin === ReleaseOrigin.ROLLBACK || isPreparatory) return finding

  const afterStartMs = (finding.sinceMs || nowMs) - (meta?.createdAtMs ?? 0)
  if (afterStartMs < 0 || afterStartMs > endedAtMs - createdAtMs + ATTRIBUTION_WINDOW_MS) return finding
  const name = `Release ${number}${user && ` by ${user}`}`
  const flag = origin === ReleaseOrigin.VARIABLES ? ' --old-variables' : ''
  const withData = release.points.some(({ point }) => point) ? ', and --data also undoes all writes since then' : ''
  return {
    ...finding,
    advice: `${finding.advice}. ${name} came shortly before; "essaim stack rollback${flag} ${stack}" takes it back${withData}`,
  }
}
