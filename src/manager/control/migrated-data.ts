/**
 * Keeps the settings that `essaim migrate` has added to a service to protect its data. The user's Compose file knows
 * nothing of them.
 *
 * Labels of the service list the additions. A spec without such a label was written without knowing them, so it gets
 * them back. `service update` keeps labels, so a user who removes an addition that way gives it up. Pure.
 */
import { MountType, Placement, type Mount, type Service, type ServiceSpec } from '../../../proto/gen/objects.ts'
import {
  ADDED_CONSTRAINTS_LABEL,
  ADDED_VOLUMES_LABEL,
  formatAddedVolume,
  HOSTNAMES_LABEL,
  toAdditionLabels,
} from '../../shared/api-types/migration-labels.ts'
import { containerOf } from '../facts/service-state.ts'
import { withFileRules } from '../task-rules/exit-marks.ts'

/** Gives a new service the traits of a release's service, if it was a service of a Compose project. */
export function withMigratedTraits(service: Service): Service {
  const isFromCompose = service.spec?.annotations?.labels[HOSTNAMES_LABEL] !== undefined
  if (!isFromCompose) return service
  return withFileRules({ ...service, behavesAsInCompose: true })
}

/** Returns `next` with the additions of `current` that it would drop unknowingly. */
export function keepMigratedData(current: ServiceSpec | undefined, next: ServiceSpec): ServiceSpec {
  const { annotations, task } = next
  const container = containerOf(next)
  if (!current || !annotations || !task || !container) return next
  const constraints = listDroppedConstraints(current, next)
  const volumes = listDroppedVolumes(current, next)
  if (constraints.length + volumes.length === 0) return next

  const volumeEntries = volumes.map(({ source, target }) => formatAddedVolume(source, target))
  const labels = { ...annotations.labels, ...toAdditionLabels(constraints, volumeEntries) }
  const placement = Placement.create({ ...task.placement, constraints: [...constraintsOf(next), ...constraints] })
  const otherMounts = container.mounts.filter((mount) => !volumes.some((volume) => hasSameTarget(mount, volume)))
  const runtime = { $case: 'container', value: { ...container, mounts: [...otherMounts, ...volumes] } } as const
  return { ...next, annotations: { ...annotations, labels }, task: { ...task, placement, runtime } }
}

const constraintsOf = (spec: ServiceSpec): readonly string[] => spec.task?.placement?.constraints ?? []
const mountsOf = (spec: ServiceSpec): readonly Mount[] => containerOf(spec)?.mounts ?? []
const hasSameTarget = (a: Mount, b: Mount): boolean => a.target.replace(/\/+$/, '') === b.target.replace(/\/+$/, '')

/** Returns the entries of the label, unless `next` has the label too. */
function listUnknown(label: string, current: ServiceSpec, next: ServiceSpec): readonly string[] {
  if (next.annotations?.labels[label] !== undefined) return []
  return current.annotations?.labels[label]?.split(',') ?? []
}

function listDroppedConstraints(current: ServiceSpec, next: ServiceSpec): readonly string[] {
  const added = listUnknown(ADDED_CONSTRAINTS_LABEL, current, next)
  return constraintsOf(current).filter((each) => added.includes(each) && !constraintsOf(next).includes(each))
}

function listDroppedVolumes(current: ServiceSpec, next: ServiceSpec): readonly Mount[] {
  const added = listUnknown(ADDED_VOLUMES_LABEL, current, next)
  // The file may still have the volume without a name. Any other mount in that place is the user's choice.
  const chosen = mountsOf(next).filter(({ type, source }) => type !== MountType.VOLUME || source !== '')
  return mountsOf(current)
    .filter(
      ({ type, source, target }) => type === MountType.VOLUME && added.includes(formatAddedVolume(source, target)),
    )
    .filter((volume) => !chosen.some((mount) => hasSameTarget(mount, volume) || mount.source === volume.source))
}
