/** Finds the data that the services of a release write, and who else depends on it. Pure. */
import {
  Service,
  type Mount,
  type ReleaseService,
  type ServiceSpec,
  type Volume,
} from '../../../../../proto/gen/objects.ts'
import { findServiceDatabase, needsPeers } from '../../../../shared/service-spec/databases.ts'
import { NO_DATA } from '../../../backup/coverage.ts'
import { volumeKeys, type ReadView } from '../../../store/index.ts'
import { hasSeveralTasks, listDataDirectories, runsDatabase } from '../../../volumes/databases.ts'
import {
  isVolumeOf,
  servicesUsing,
  slotsClaiming,
  toUser,
  trackedMounts,
  writableMounts,
} from '../../../volumes/mounts.ts'
import { stackOfSpec } from './records.ts'
import { runsOnce } from './specs.ts'

export function isDatabase(view: ReadView, { name, spec, wasDatabase }: ReleaseService): boolean {
  if (runsOnce(spec)) return false
  return wasDatabase || view.byName('service', name).some((service) => runsDatabase(view, service))
}

/** Returns true for a member of a database's own cluster, as far as its spec shows that. */
export function hasPeers(view: ReadView, entry: ReleaseService): boolean {
  const { spec } = entry
  if (needsPeers(findServiceDatabase(spec?.task)?.database.kind ?? '', spec?.task)) return !runsOnce(spec)
  return isDatabase(view, entry) && hasSeveralTasks({ ...Service.create(), spec })
}

/** Returns the mounts through which a service with this spec would get the volume. */
export function listMountsOf(spec: ServiceSpec | undefined, volume: Volume): readonly Mount[] {
  const service = { ...Service.create(), spec }
  const slots = [1, ...slotsClaiming(volume, spec?.annotations?.name ?? '')]
  return trackedMounts(spec?.task).filter(({ source }) =>
    slots.some((slot) => isVolumeOf(source, toUser(service, slot), volume)),
  )
}

export const writesTo = (spec: ServiceSpec | undefined, volume: Volume): boolean =>
  listMountsOf(spec, volume).some(({ readOnly }) => !readOnly)

/**
 * Returns the volumes with data that the service would write to. Until the service has claimed a volume for a mount,
 * every volume with that name counts.
 */
export function listWrittenVolumes(view: ReadView, { name, spec }: ReleaseService): readonly Volume[] {
  const claimed = view.byName('volume', volumeKeys.service(name))
  const sources = trackedMounts(spec?.task).map(({ source }) => source)
  const unclaimed = sources
    .filter((source) => claimed.every((volume) => volume.name !== source))
    .flatMap((source) => view.byName('volume', source))
  return [...new Set([...claimed, ...unclaimed])].filter(
    (volume) => volume.dataId !== '' && !volume.removing && writesTo(spec, volume),
  )
}

/** Returns the mounts with a database's files. If the spec does not show them, they may be in any writable mount. */
export function listMainMounts(spec: ServiceSpec | undefined): readonly Mount[] {
  const known = listDataDirectories(spec?.task).map(({ mount }) => mount)
  return known.length > 0 ? known : writableMounts(spec?.task).filter(({ source }) => !NO_DATA.test(source))
}

/** Returns the data mounts that the cluster does not manage: bind mounts, and volumes of file servers and plugins. */
export function listUnmanagedData(spec: ServiceSpec | undefined): readonly Mount[] {
  const managed = trackedMounts(spec?.task)
  return listMainMounts(spec).filter((mount) => !managed.includes(mount))
}

/** Returns a service outside the stack that uses the volume. */
export function findForeignUser(view: ReadView, stack: string, volume: Volume): Service | undefined {
  return servicesUsing(view, volume).find(({ spec }) => stackOfSpec(spec) !== stack)
}
