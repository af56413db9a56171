/** Decides whether a release has a working version of its stack to return to. Pure. */
import type { Service } from '../../../../../proto/gen/objects.ts'
import type { DesiredStack } from '../../../../../proto/gen/releases.ts'
import { nameOf } from '../../../../shared/service-spec/lookups.ts'
import { listServices } from '../../../facts/stack-index.ts'
import type { ReadView } from '../../../store/index.ts'
import { isDead } from '../../../task-rules/task-life.ts'
import { lackedWorkingVersion, readEarlierState } from '../model/unverified.ts'
import type { Draft } from './draft.ts'

/**
 * Returns true for a first release, for one after `down` or `stop`, and for their repetitions until one completes.
 * Call this before any service is written to the draft.
 */
export function skipsRollback(draft: Draft, { services, prune }: DesiredStack): boolean {
  const { view, stack } = draft.writer
  // A rollback with data that fails must restore the code that fits the data.
  if (draft.restored.length > 0) return false
  const lacksWorkingVersion = (service: Service): boolean => lackedWorkingVersion(readEarlierState(view, service))
  const existing = listServices(view, stack)
  if (existing.every(lacksWorkingVersion)) return true

  const isIncluded = (name: string): boolean =>
    services.some((entry) => entry.name === name) || (prune && !draft.omitted.has(name))
  const included = existing.filter((service) => isIncluded(nameOf(service)))
  const others = included.filter((service) => !lacksWorkingVersion(service))
  return others.length < included.length && others.every((service) => hasNothingToStop(view, service))
}

/** A stop does not mark jobs, or services that have ended by themselves. */
function hasNothingToStop(view: ReadView, { id, jobStatus }: Service): boolean {
  const tasks = [...view.tasks({ serviceId: id })]
  return jobStatus !== undefined || (tasks.length > 0 && tasks.every(isDead))
}
