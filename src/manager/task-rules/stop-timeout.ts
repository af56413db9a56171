/** How long a task may take to stop. Pure. */
import type { Task } from '../../../proto/gen/objects.ts'
import { stackOf } from '../../shared/base/stack-labels.ts'
import type { ReadView } from '../store/index.ts'
import { nsToMs } from './task-life.ts'

/** Docker's default. */
export const DEFAULT_STOP_GRACE_NS = 10_000_000_000

/** Returns the seconds of `compose up --timeout`, if such a release is changing the task's service. */
export function findStopTimeout(view: ReadView, { serviceAnnotations, serviceId }: Task): number | undefined {
  const releases = view.byName('release', stackOf(serviceAnnotations?.labels))
  const running = releases.find(({ endedAtMs }) => endedAtMs === 0)
  const isChanged = serviceId !== '' && running?.steps.some((step) => step.serviceId === serviceId) === true
  return isChanged ? running.stopTimeoutSeconds : undefined
}

/** Returns the time after which the task's node kills it. The node chooses among the same values. */
export function findGraceMs(view: ReadView, task: Task): number {
  const seconds = task.stop?.timeoutSeconds ?? task.stopTimeoutSeconds ?? findStopTimeout(view, task)
  if (seconds !== undefined) return seconds < 0 ? Infinity : seconds * 1_000
  return findOwnGraceMs(task)
}

/** Returns the grace period of the task's spec. */
export function findOwnGraceMs({ spec }: Task): number {
  const runtime = spec?.runtime
  return nsToMs((runtime?.$case === 'container' ? runtime.value.stopGracePeriodNs : undefined) ?? DEFAULT_STOP_GRACE_NS)
}
