/** The parts of a plan that depend on whether its stack is contained. */
import type { ReleaseService, Service, ServiceSpec, TaskSpec } from '../../../../../proto/gen/objects.ts'
import {
  findHostUse,
  findTaskContainment,
  isContained,
  nameOf,
  namesHostGateway,
} from '../../../../shared/access/index.ts'
import { ownerOf } from '../../../../shared/base/stack-labels.ts'
import { containerOf } from '../../../service-state.ts'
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
 * Returns warnings about exceptions to the stack's containment. Omits warnings that already applied before the release,
 * so that they do not repeat with every deployment.
 */
export function listContainmentWarnings(
  view: ReadView,
  existing: readonly Service[],
  planned: readonly ReleaseService[],
): readonly string[] {
  const known = new Set(existing.flatMap(({ spec }) => describeService(view, spec)))
  return planned
    .filter(({ preStartOf }) => preStartOf === '')
    .flatMap(({ spec }) => describeService(view, spec))
    .filter((warning) => !known.has(warning))
}

/** Returns the external volumes that no node has reported. Nodes never report those with a device or a plugin. */
function listUnknownVolumes(view: ReadView, task: TaskSpec | undefined): readonly string[] {
  const external = trackedMounts(task).filter(({ volume }) => ownerOf(volume?.labels) === '')
  const names = new Set(external.map(({ source }) => source))
  return [...names].filter((name) => view.byName('volume', name).every(({ dataId }) => dataId === ''))
}

function describeService(view: ReadView, spec: ServiceSpec | undefined): readonly string[] {
  const containment = findTaskContainment(view, spec)
  if (containment === undefined) return []
  const name = nameOf({ spec })
  const warnings: string[] = []
  const hostUse = findHostUse(view, spec?.task)
  if (hostUse !== undefined) warnings.push(`${name} keeps the host's user ids, because it ${hostUse}`)
  for (const volume of containment.ownIds ? listUnknownVolumes(view, spec?.task) : [])
    warnings.push(`${name} keeps the host's user ids if its external volume ${volume} has a device or a plugin`)
  if (containment.blocksNodePorts && namesHostGateway(spec?.task)) {
    const isPreview = view.byName('gitSource', containment.stack).length > 0
    const grant = `; an admin can open the others with "essaim stack grant ${containment.stack} --reach node-ports"`
    warnings.push(`${name} reaches only published ports at host-gateway${isPreview ? '' : grant}`)
  }
  return warnings
}
