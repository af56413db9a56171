/** Decides which anonymous volumes of a service become slot volumes, with what only the store knows. Pure. */
import type { Service, ServiceSpec } from '../../../../../proto/gen/objects.ts'
import { DATA_LABEL } from '../../../../shared/api-types/slot-volumes.ts'
import { REPLICATED } from '../../../../shared/volumes/drivers.ts'
import { classifyPaths, listLabelledPaths, listSlotPaths } from '../../../../shared/service-spec/slot-volumes.ts'
import type { AnonymousPaths } from '../../../../shared/service-spec/slot-volumes.ts'
import { keepMigratedData } from '../../../control/migrated-data.ts'
import { volumeKeys, type ReadView } from '../../../store/index.ts'
import { driverOfMount, trackedMounts } from '../../../volumes/mounts.ts'
import { writesTo } from './stack-data.ts'

/**
 * Divides the anonymous volumes of `spec` into data and scratch space.
 * @param current the service that has or gets this spec
 */
export function choosePaths(
  view: ReadView,
  current: Service | undefined,
  spec: ServiceSpec,
  imageVolumes: readonly string[],
): AnonymousPaths {
  // A volume that an earlier `essaim migrate` has named covers its path, although the file does not have it.
  const { data, scratch } = classifyPaths(keepMigratedData(current?.spec, spec).spec, imageVolumes)
  if (data.length === 0 || !failsOver(view, spec)) return { data, scratch }
  // A new volume on one node would silently end the failover that the user has set up.
  const kept = [...listSlotPaths(current?.spec), ...listLabelledPaths(spec, DATA_LABEL)]
  return {
    data: data.filter((path) => kept.includes(path)),
    scratch: [...scratch, ...data.filter((path) => !kept.includes(path))],
  }
}

/** A mount need not name the driver of a volume that was converted later. */
function failsOver(view: ReadView, spec: ServiceSpec): boolean {
  const claimed = view.byName('volume', volumeKeys.service(spec.annotations?.name ?? ''))
  const drivers = [
    ...trackedMounts(spec.task).map(driverOfMount),
    ...claimed.filter((volume) => writesTo(spec, volume)).map(({ driver }) => driver),
  ]
  return drivers.some((driver) => driver?.name === REPLICATED)
}
