/**
 * Compares the drivers in a service's mounts with the drivers of the existing volumes. A deployment changes only the
 * options of a replicated volume or of a device, and gives a device to an empty volume of a stack that has never
 * worked. Any other mismatch causes a warning or an error. Pure.
 */
import { MountType } from '../../../proto/gen/objects.ts'
import type { Driver, Mount, Service, ServiceSpec, Volume } from '../../../proto/gen/objects.ts'
import { failedPrecondition } from '../../shared/base/errors.ts'
import { STACK_LABEL } from '../../shared/base/stack-labels.ts'
import { nameOf } from '../../shared/service-spec/lookups.ts'
import { isInFirstReleases } from '../facts/release-state.ts'
import { containerOf } from '../facts/service-state.ts'
import { volumeKeys, type ReadView } from '../store/index.ts'
import { traitsOf } from './drivers.ts'
import { toVolumeReference } from './find.ts'
import { driverOfMount, expandFor, isVolumeOf, servicesUsing, slotsClaiming, toUser } from './mounts.ts'

export const listNamedMounts = (service: Pick<Service, 'spec'> | undefined): readonly Mount[] =>
  (containerOf(service?.spec)?.mounts ?? []).filter(({ type, source }) => type === MountType.VOLUME && source !== '')
const toFlags = ({ options }: Driver): readonly string[] =>
  Object.entries(options).map(([key, value]) => `--opt ${key}=${value}`)
const formatDriver = (driver: Driver): string => [`--driver ${driver.name}`, ...toFlags(driver).toSorted()].join(' ')

/**
 * Checks the drivers of the service's mounts, and returns warnings about settings that have no effect.
 *
 * @param service the service after the update; the view still contains the previous version
 * @throws failed-precondition `volume-driver-differs` if a new or changed mount specifies a different driver than its
 *   volume has
 */
export function checkMountDrivers(view: ReadView, service: Service): readonly string[] {
  const earlier = listNamedMounts(view.get('service', service.id))
  const warnings = listNamedMounts(service).flatMap((mount) => {
    const before = earlier.find(({ source }) => source === mount.source)
    const volumes = findMountedVolumes(view, service, mount)
    return volumes.length === 0
      ? warnOfUntracked(mount, before)
      : volumes.flatMap((volume) => (mayGetDevice(view, volume, mount) ? [] : compare(view, volume, mount, before)))
  })
  return [...new Set(warnings)].map((text) => `${service.spec?.annotations?.name ?? ''}: ${text}`)
}

export function findMountedVolumes(view: ReadView, service: Service, { source }: Mount): readonly Volume[] {
  const name = service.spec?.annotations?.name ?? ''
  const claimed = view
    .byName('volume', volumeKeys.service(name))
    .filter((volume) => slotsClaiming(volume, name).some((slot) => isVolumeOf(source, toUser(service, slot), volume)))
  const named = view.byName('volume', expandFor(source, toUser(service, 1), { nodeId: '', hostname: '' }))
  return (claimed.length > 0 ? claimed : named).filter(({ removing }) => !removing)
}

/** Only the node knows whether the volume is still empty when its last container has stopped, so it checks that. */
function mayGetDevice(view: ReadView, { driver, labels, operation }: Volume, mount: Mount): boolean {
  const stack = labels[STACK_LABEL]
  const isOwn = stack !== undefined && stack === mount.volume?.labels[STACK_LABEL]
  const isPlain = driver?.name === 'local' && operation === undefined
  return isOwn && isPlain && isDeviceOfStack(mount) && isInFirstReleases(view, stack)
}

function compare(view: ReadView, volume: Volume, mount: Mount, before: Mount | undefined): readonly string[] {
  const requested = driverOfMount(mount)
  const present = volume.operation?.driver ?? volume.driver
  const isChanged = before !== undefined && formatDriver(driverOfMount(before)) !== formatDriver(requested)
  const isTracked = traitsOf(requested) !== undefined
  const fix = `"essaim volume update ${formatDriver(requested)} ${toVolumeReference(view, volume)}"`
  if (isTracked && requested.name === present?.name)
    return Object.entries(requested.options).some(([key, value]) => present.options[key] !== value)
      ? [`volume ${volume.name} keeps its options; to change them, run ${fix}`]
      : []
  // A mount that specifies no driver accepts the volume's current driver.
  if (isTracked && (mount.volume?.driverName ?? '') === '')
    return isChanged ? [`volume ${volume.name} keeps the driver ${present?.name ?? ''}; to change it, run ${fix}`] : []
  const text =
    `volume ${volume.name} exists on node ${volume.hostname} with the driver ${present?.name ?? ''}, and a deployment does not ` +
    (isTracked
      ? `convert it; to keep its data, first run ${fix}`
      : `change its driver or options; take another name, or give its data up with ${formatRemoval(view, volume)}`)
  // Only warn if the volume was converted after the service was deployed, or if it is an unclaimed leftover that the
  // tasks may never use.
  if (before === undefined ? !isTracked && volume.claims.length === 0 : !isChanged) return [text]
  throw failedPrecondition('volume-driver-differs', text, { facts: { field: 'TaskTemplate.ContainerSpec.Mounts' } })
}

/** A service that mounts the volume would create it again, even while it is down. */
function formatRemoval(view: ReadView, volume: Volume): string {
  const names = servicesUsing(view, volume).map(nameOf)
  const removal = `"essaim volume rm ${toVolumeReference(view, volume)}"`
  return names.length === 0 ? removal : `"essaim service rm ${names.join(' ')}" and then ${removal}`
}

/** The nodes give such a volume the options of each task's own mount. */
function isDeviceOfStack(mount: Mount): boolean {
  const driver = driverOfMount(mount)
  return driver.name === 'local' && traitsOf(driver) === undefined && STACK_LABEL in (mount.volume?.labels ?? {})
}

/** Returns the names of the volumes that would lead to other files with the spec `next`. */
export function listChangedDevices(service: Service, next: ServiceSpec): readonly string[] {
  const locate = (mount: Mount): string => {
    const { device = '', o = '' } = driverOfMount(mount).options
    return `${/(?:^|,)addr=([^,]*)/.exec(o)?.[1] ?? ''} ${device}`
  }
  const later = listNamedMounts({ spec: next }).filter(isDeviceOfStack)
  const changed = listNamedMounts(service)
    .filter((mount) => isDeviceOfStack(mount) && driverOfMount(mount).options['type'] !== 'tmpfs')
    .filter((mount) => later.some((each) => each.source === mount.source && locate(each) !== locate(mount)))
  return [...new Set(changed.map(({ source }) => source))]
}

/**
 * Warns if the driver or the options of an untracked volume change. This is not an error: only the nodes know the
 * volumes of plugins and file servers, and the user may already have removed the old volume.
 */
function warnOfUntracked(mount: Mount, before: Mount | undefined): readonly string[] {
  const old = before && driverOfMount(before)
  if (old === undefined || traitsOf(old) !== undefined || formatDriver(old) === formatDriver(driverOfMount(mount)))
    return []
  if (before !== undefined && isDeviceOfStack(before) && isDeviceOfStack(mount)) return []
  // A mistyped driver or device has left nothing to remove, and the volume under that name will hold the new data.
  return [
    `the driver or the options of volume ${mount.source} have changed; if the old ones have ever worked, ` +
      'the volume keeps them on that node, so take another name',
  ]
}
