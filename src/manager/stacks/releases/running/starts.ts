/** Carries out a deployment that only starts replicas. It needs no release, because there is nothing to roll back. */
import { nameOf } from '../../../../shared/service-spec/lookups.ts'
import { listServices } from '../../../facts/stack-index.ts'
import { recordStart } from '../../stops/commands.ts'
import { readDependencies } from '../../stops/selection.ts'
import { actorOf, type Writer } from '../model/writes.ts'
import type { PlannedRelease } from '../planning/plan.ts'

/**
 * Records the plan's starts, as `stack start` does.
 * @throws the errors of `actorOf`
 */
export function recordStarts(writer: Writer, { shown: { OnlyStarts = [] }, content }: PlannedRelease): void {
  const { view, stack, user } = writer
  if (OnlyStarts.length === 0) return
  // The user may have lost the grant since the plan.
  actorOf(writer)
  const names = content.services.filter(({ isLeftover }) => !isLeftover).map(({ name }) => name)
  const command = { user, names, dependencies: readDependencies(view, stack) }
  for (const service of listServices(view, stack))
    if (OnlyStarts.includes(nameOf(service))) recordStart(view, command, service)
}
