/** Finds the work on data that a release has not finished. Pure. */
import { ReleaseState, StepKind, StepState } from '../../../../../proto/gen/objects.ts'
import type { PointResult, Release, ReleasePoint } from '../../../../../proto/gen/objects.ts'
import type { ReadView } from '../../../store/index.ts'
import { isAwaited } from '../../../volumes/index.ts'
import { findLiveTask } from './observe.ts'
import { contentOf, hasEnded, isDrivenByLeader } from './records.ts'

export const isOpen = ({ point, failure }: ReleasePoint): boolean => point === undefined && failure === ''

/** Returns what the node has reported about the point, as long as its order lasts. */
export function findResult(view: ReadView, { volumeId, id }: ReleasePoint): PointResult | undefined {
  const order = view.get('volume', volumeId)?.pointOrder
  return order?.id === id ? order.result : undefined
}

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
    // Other points have no database, and steps for the whole stack have no name.
    const awaitsOwnPoint = name !== '' && points.some((point) => point.database === name && isOpen(point))
    if (awaitsOwnPoint) return `the upgrade of the database ${name}`
    const isMigration = services.some((entry) => entry.name === name && isAwaited(entry, services))
    if (kind === StepKind.JOB && isMigration && findLiveTask(view, serviceId, false)) return `the migration ${name}`
  }
  return undefined
}
