/** Plans which services a release starts or restarts although their specs may be unchanged. */
import type { ReleaseService, Service } from '../../../../../proto/gen/objects.ts'
import { isInCrashLoop } from '../../../../shared/problems/index.ts'
import { toRepeatConsent } from '../../../../shared/releases/repeats.ts'
import { hasEndedReplicas, hasFinished, listEndedServers, needsConsentToRepeat } from '../../../task-rules/ended.ts'
import { hasCrashed } from '../../../task-rules/task-life.ts'
import { hasDisplacedSeeds } from '../model/commands.ts'
import { observe } from '../model/observe.ts'
import { findService } from '../model/records.ts'
import { runsOnce } from '../model/specs.ts'
import { readEarlierState } from '../model/unverified.ts'
import type { Draft } from './draft.ts'
import { findPreviousEntry } from './mentioned.ts'

/**
 * Sets `endsStop`, `startsEnded`, `wasStopped`, `wasUnverified`, `wasCrashing`, `isRecreated` and `followsRestart`. In
 * a rollback, the entry still has the values of the earlier release.
 * @param replaced the services whose tasks the release replaces. It must be complete for this service's dependencies
 */
export function planStart<Entry extends ReleaseService>(
  draft: Draft,
  entry: Entry,
  replaced: ReadonlySet<string>,
): Entry {
  const { view, stack } = draft.writer
  const current = findService(view, stack, entry.name)
  const keepsRunning = current !== undefined && current.jobStatus === undefined && !hasFinished(view, current)
  const hasReplacedDependency = entry.dependsOn.some(
    ({ service, restart }) => restart === true && replaced.has(service),
  )
  const followsRestart = keepsRunning && hasReplacedDependency && !runsOnce(entry.spec)
  const endsStop = current?.stop !== undefined
  const wasDown = current?.stop?.isDown === true
  // Only a new task writes the project's files again, after a command has replaced them.
  const lacksItsFiles = [current?.spec, entry.spec].every((spec) => hasDisplacedSeeds(view, stack, spec))
  const isDeployment = draft.kind === 'desired'
  const restoresFiles = lacksItsFiles && (isDeployment || (draft.isRollback && keepsRunning))
  const needsVerification = draft.isRollback && keepsRunning && current.unverified !== undefined
  if (endsStop || followsRestart || restoresFiles || needsVerification) draft.untouched.delete(entry.name)
  const isRecreated =
    current !== undefined && (wasDown || restoresFiles || (isDeployment && entry.isRecreated === true))
  return {
    ...entry,
    endsStop: endsStop || undefined,
    startsEnded: (current && mayStartEnded(draft, entry.name, current)) || undefined,
    ...readEarlierState(view, current),
    wasCrashing: (keepsRunning && isCrashing(draft, current)) || undefined,
    isRecreated: isRecreated || undefined,
    followsRestart: followsRestart || undefined,
  }
}

/** Returns true if `essaim status` reports a crash loop, or if the restart policy has given a server up. */
function isCrashing({ writer: { view, nowMs } }: Draft, service: Service): boolean {
  const facts = { nowMs, nodes: { get: (id: string) => view.get('node', id) } }
  const { slots } = observe(view, service)
  return isInCrashLoop(facts, { service, slots, isJob: false }) || listEndedServers(view, service).some(hasCrashed)
}

function mayStartEnded({ writer: { view }, userStart }: Draft, name: string, service: Service): boolean {
  if (userStart === undefined || !hasEndedReplicas(view, service)) return false
  return !needsConsentToRepeat(view, service) || userStart.confirmed.includes(toRepeatConsent(name))
}

/** Reports a finished service that a user's deployment does not run, because it lacks the consent. */
export function reportUnrepeated(draft: Draft, { name, startsEnded }: ReleaseService, current: Service): void {
  const { view, stack } = draft.writer
  if (draft.userStart === undefined || startsEnded === true || !needsConsentToRepeat(view, current)) return
  const previous = findPreviousEntry(draft.writer, name)
  const wasSkipped = previous?.hadFinished === true && previous.startsEnded !== true
  if (!wasSkipped) draft.report({ kind: 'unrepeated', stack, service: name })
  draft.unrepeated.push(name)
}

/** Asks before stopped services start. Somebody may be restoring their files. */
export function askAboutStopped(draft: Draft, entries: readonly ReleaseService[]): void {
  const services = entries
    .filter(({ name, endsStop }) => endsStop && !draft.takenDown.has(name))
    .map(({ name }) => name)
  if (services.length > 0) draft.report({ kind: 'start-stopped', services: services.sort() })
}
