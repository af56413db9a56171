/** Decides which anonymous volumes of a service become slot volumes, with what only the store knows. Pure. */
import type { Service, ServiceSpec } from '../../../../../proto/gen/objects.ts'
import { DATA_LABEL } from '../../../../shared/api-types/slot-volumes.ts'
import { listUnusedVolumes } from '../../../../shared/service-spec/database-volumes.ts'
import { findServiceDatabase } from '../../../../shared/service-spec/databases.ts'
import { classifyPaths, listLabelledPaths, listSlotPaths } from '../../../../shared/service-spec/slot-volumes.ts'
import type { AnonymousPaths } from '../../../../shared/service-spec/slot-volumes.ts'
import { listStartedTasks } from '../../../control/lost-databases.ts'
import { keepMigratedData } from '../../../control/migrated-data.ts'
import { containerOf } from '../../../facts/service-state.ts'
import type { ReadView } from '../../../store/index.ts'
import { listDatabaseVolumes, listPathsOf } from '../../../volumes/index.ts'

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
  const whole = keepMigratedData(current?.spec, spec)
  return classifyPaths(whole, correctVolumes(view, current, whole, imageVolumes))
}

/**
 * Returns the image's volumes with those that a database server lacks, and without those that a client does not use.
 * Neither changes the mounts of a running task, because that would replace it.
 */
export function correctVolumes(
  view: ReadView,
  current: Service | undefined,
  spec: ServiceSpec,
  imageVolumes: readonly string[],
): readonly string[] {
  const container = containerOf(spec)
  const wanted = [...listSlotPaths(current?.spec), ...listLabelledPaths(spec, DATA_LABEL)]
  const unused = container ? listUnusedVolumes(container, imageVolumes).filter((path) => !wanted.includes(path)) : []
  // The successor of a task without the volume gets an anonymous one from its node, which is then adopted.
  const isInAllTasks = (path: string): boolean =>
    current === undefined || listStartedTasks(view, current).every((task) => listPathsOf(task).includes(path))
  const missing = listDatabaseVolumes(spec.task, imageVolumes).filter(isInAllTasks)
  const declared = imageVolumes.filter((path) => !unused.includes(path))
  return [...new Set([...declared, ...missing, ...listKeptDatabaseVolumes(current?.spec, spec)])]
}

/** Returns the paths of the slot volumes of `current` that the database server of `next` still needs. */
export function listKeptDatabaseVolumes(current: ServiceSpec | undefined, next: ServiceSpec): readonly string[] {
  const kept = listSlotPaths(current)
  if (kept.length === 0) return []
  const server = findServiceDatabase(next.task)
  // Such a server gets no new volume, but keeps one that its image no longer declares, as that of Redis 8.6.
  const needed = server?.database.mayHaveNoFiles ? server.directories : listDatabaseVolumes(next.task, [], kept)
  return needed.filter((path) => kept.includes(path))
}
