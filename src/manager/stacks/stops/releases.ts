/** Decides whether a stop, a start or a restart can run beside a release. Pure. */
import { StepKind, type Release } from '../../../../proto/gen/objects.ts'
import { findRunningRelease, requireChangeable } from '../../control/access/containment.ts'
import type { ReadView } from '../../store/index.ts'
import { contentOf, hasEnded } from '../releases/model/records.ts'
import { findUninterruptibleWork } from '../releases/model/open-work.ts'
import type { StackCommand } from './commands.ts'
import { withRelatedServices } from './selection.ts'

/**
 * Refuses a command whose effects the running release would mistake for its own. A command for the whole stack always
 * conflicts, because it also means the services that the release has yet to create.
 *
 * @throws conflict `release-in-progress`
 */
export function requireNoConflict(view: ReadView, stack: string, { names, isWhole }: StackCommand): void {
  const release = findRunningRelease(view, stack)
  if (release === undefined) return
  const involved = listInvolved(view, release)
  const conflicts = isWhole || mayChangeData(view, release) || names.some((name) => involved.has(name))
  if (conflicts) requireChangeable(view, stack)
}

/** A migration may use any service, also one that it does not declare. */
function mayChangeData(view: ReadView, release: Release): boolean {
  const hasJob = release.steps.some((step) => step.kind === StepKind.JOB && !hasEnded(step))
  return hasJob || findUninterruptibleWork(view, release) !== undefined
}

/** Returns the services that the release changes, and those that they may need: their dependencies, and databases. */
function listInvolved(view: ReadView, release: Release): ReadonlySet<string> {
  const { services } = contentOf(view, release)
  const databases = services.filter(({ wasDatabase }) => wasDatabase)
  const names = [...release.steps, ...databases].map(({ name }) => name)
  return withRelatedServices('start', names, new Map(services.map(({ name, dependsOn }) => [name, dependsOn])))
}
