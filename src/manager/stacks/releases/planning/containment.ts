/** The parts of a plan that depend on whether its stack is contained. */
import type { ReleaseService, Service, ServiceSpec, TaskSpec } from '../../../../../proto/gen/objects.ts'
import { findHostUse, findTaskContainment, isContained, namesHostGateway } from '../../../../shared/access/index.ts'
import { nameOf } from '../../../../shared/service-spec/lookups.ts'
import { ownerOf } from '../../../../shared/base/stack-labels.ts'
import type { ReleaseEffect } from '../../../../shared/risks/index.ts'
import { isPreview } from '../../../facts/previews.ts'
import { containerOf } from '../../../facts/service-state.ts'
import type { ReadView } from '../../../store/index.ts'
import { trackedMounts } from '../../../volumes/index.ts'

/**
 * Drops a newly added `userns_mode` in a stack that is not contained, as Docker's client does. Its only effect there
 * would be to replace the tasks.
 */
export function withoutNeedlessUserns(
  { view, stack }: { readonly view: ReadView; readonly stack: string },
  task: TaskSpec,
  current: Service | undefined,
): TaskSpec {
  if (task.runtime?.$case !== 'container' || task.runtime.value.usernsMode === undefined) return task
  if (isContained(view, stack) || containerOf(current?.spec)?.usernsMode !== undefined) return task
  return { ...task, runtime: { $case: 'container', value: { ...task.runtime.value, usernsMode: undefined } } }
}

/**
 * Returns the exceptions to the stack's containment. Omits those that already applied before the release,
 * so that they do not repeat with every deployment.
 */
export function listContainmentEffects(
  view: ReadView,
  existing: readonly Service[],
  planned: readonly ReleaseService[],
): readonly ReleaseEffect[] {
  const before = existing.flatMap(({ spec }) => listExceptions(view, spec))
  const known = new Set(before.map((effect) => JSON.stringify(effect)))
  return planned
    .filter(({ preStartOf }) => preStartOf === '')
    .flatMap(({ spec }) => listExceptions(view, spec))
    .filter((effect) => !known.has(JSON.stringify(effect)))
}

/** Returns the external volumes that no node has reported. Nodes never report those with a device or a plugin. */
function listUnknownVolumes(view: ReadView, task: TaskSpec | undefined): readonly string[] {
  const external = trackedMounts(task).filter(({ volume }) => ownerOf(volume?.labels) === '')
  const names = new Set(external.map(({ source }) => source))
  return [...names].filter((name) => view.byName('volume', name).every(({ dataId }) => dataId === ''))
}

function listExceptions(view: ReadView, spec: ServiceSpec | undefined): readonly ReleaseEffect[] {
  const containment = findTaskContainment(view, spec)
  if (containment === undefined) return []
  const service = nameOf({ spec })
  const effects: ReleaseEffect[] = []
  const hostUse = findHostUse(view, spec?.task)
  if (hostUse !== undefined) effects.push({ kind: 'host-user-ids', service, hostUse })
  for (const volume of containment.ownIds ? listUnknownVolumes(view, spec?.task) : [])
    effects.push({ kind: 'possible-host-user-ids', service, volume })
  if (containment.blocksNodePorts && namesHostGateway(spec?.task)) {
    const { stack } = containment
    effects.push({ kind: 'blocked-node-ports', stack, service, isPreview: isPreview(view, stack) })
  }
  return effects
}
