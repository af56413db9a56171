/**
 * Ends a release that its user has left, in favour of a later command. See
 * docs/design/releases.md#replacing-a-release.
 */
import { ReleaseState, StepKind, StepState, type Release } from '../../../../../proto/gen/objects.ts'
import type { ReadView } from '../../../store/index.ts'
import { isAwaited } from '../../../volumes/index.ts'
import { findLiveTask } from '../model/observe.ts'
import { contentOf, hasEnded, isDrivenByLeader } from '../model/records.ts'
import type { Run } from '../run.ts'
import { rollBack, stopWaiting } from './ending.ts'
import { isOpen } from './point-steps.ts'

/** Returns the work of a release that could leave data half changed if it were interrupted, or undefined. */
export function findUninterruptibleWork(view: ReadView, release: Release): string | undefined {
  const { steps, points, restored, state } = release
  if (!isDrivenByLeader(release)) return undefined
  if (restored.length > 0) return 'the rollback with data'
  const open = steps.filter((step) => !hasEnded(step))
  if (state === ReleaseState.REVERTING)
    return open.some((step) => step.state === StepState.PENDING) ? 'the rollback' : undefined

  const { services } = contentOf(view, release)
  for (const { kind, name, state: stepState, serviceId, upgradeId } of open) {
    if (upgradeId !== undefined) return `the upgrade of the database ${name}`
    if (stepState !== StepState.RUNNING) continue
    if (kind === StepKind.COPY) return 'the copy of the data'
    // The node takes this point between the old and the new server, and only for a release that is in progress.
    if (points.some((point) => point.database === name && isOpen(point))) return `the upgrade of the database ${name}`
    const isMigration = services.some((entry) => entry.name === name && isAwaited(entry, services))
    if (kind === StepKind.JOB && isMigration && findLiveTask(view, serviceId, false)) return `the migration ${name}`
  }
  return undefined
}

/** Ends the release, and leaves its services as they are. Does nothing while it has uninterruptible work. */
export function replace(run: Run): void {
  if (findUninterruptibleWork(run.view, run.release) !== undefined) return
  if (run.release.state === ReleaseState.REVERTING) {
    stopWaiting(run)
    return
  }
  run.change({ skipsRollback: true })
  rollBack(run, { cause: { code: 'superseded' }, service: '' })
}
