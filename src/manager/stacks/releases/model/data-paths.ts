/** Decides which anonymous volumes of a service become slot volumes, with what only its current spec knows. Pure. */
import type { Service, ServiceSpec } from '../../../../../proto/gen/objects.ts'
import { classifyPaths, type AnonymousPaths } from '../../../../shared/service-spec/slot-volumes.ts'
import { keepMigratedData } from '../../../control/migrated-data.ts'

/**
 * Divides the anonymous volumes of `spec` into data and scratch space.
 * @param current the service that has or gets this spec
 */
export function choosePaths(
  current: Service | undefined,
  spec: ServiceSpec,
  imageVolumes: readonly string[],
): AnonymousPaths {
  // A volume that an earlier `essaim migrate` has named covers its path, although the file does not have it.
  return classifyPaths(keepMigratedData(current?.spec, spec), imageVolumes)
}
