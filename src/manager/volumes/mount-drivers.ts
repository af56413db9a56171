/** Compares the drivers that a service's mounts ask for with those of the existing volumes. A deployment changes no volume. Pure. */
import { MountType, type Driver, type Mount, type Service, type Volume } from '../../../proto/gen/objects.ts'
import { failedPrecondition } from '../../shared/base/errors.ts'
import { containerOf } from '../service-state.ts'
import { volumeKeys, type ReadView } from '../store/index.ts'
import { traitsOf } from './drivers.ts'
import { driverOfMount, expandFor, isVolumeOf, slotsClaiming, toUser } from './mounts.ts'

const listNamed = (service: Service | undefined): readonly Mount[] =>
  (containerOf(service?.spec)?.mounts ?? []).filter(({ type, source }) => type === MountType.VOLUME && source !== '')
const toFlags = ({ options }: Driver): readonly string[] =>
  Object.entries(options).map(([key, value]) => `--opt ${key}=${value}`)
const formatDriver = (driver: Driver): string => [`--driver ${driver.name}`, ...toFlags(driver).toSorted()].join(' ')

/**
 * Returns warnings about settings that have no effect.
 *
 * @param service the new state; the view still has the old one
 * @throws failed-precondition `volume-driver-differs` if a mount begins to ask for another driver than its volume has
 */
export function checkMountDrivers(view: ReadView, service: Service): readonly string[] {
  const earlier = listNamed(view.get('service', service.id))
  const warnings = listNamed(service).flatMap((mount) => {
    const before = earlier.find(({ source }) => source === mount.source)
    const volumes = findVolumes(view, service, mount)
    return volumes.length === 0
      ? warnOfUntracked(mount, before)
      : volumes.flatMap((volume) => compare(volume, mount, before))
  })
  return [...new Set(warnings)].map((text) => `${service.spec?.annotations?.name ?? ''}: ${text}`)
}

function findVolumes(view: ReadView, service: Service, { source }: Mount): readonly Volume[] {
  const name = service.spec?.annotations?.name ?? ''
  const claimed = view
    .byName('volume', volumeKeys.service(name))
    .filter((volume) => slotsClaiming(volume, name).some((slot) => isVolumeOf(source, toUser(service, slot), volume)))
  const named = view.byName('volume', expandFor(source, toUser(service, 1), { nodeId: '', hostname: '' }))
  return (claimed.length > 0 ? claimed : named).filter(({ removing }) => !removing)
}

function compare(volume: Volume, mount: Mount, before: Mount | undefined): readonly string[] {
  const wanted = driverOfMount(mount)
  const present = volume.operation?.driver ?? volume.driver
  const isChanged = before !== undefined && formatDriver(driverOfMount(before)) !== formatDriver(wanted)
  const isTracked = traitsOf(wanted) !== undefined
  const cure = `"essaim volume update ${formatDriver(wanted)} ${volume.name}@${volume.hostname}"`
  if (isTracked && wanted.name === present?.name)
    return Object.entries(wanted.options).some(([key, value]) => present.options[key] !== value)
      ? [`volume ${volume.name} keeps its options; to change them, run ${cure}`]
      : []
  // A mount without a driver takes the volume as it is.
  if (isTracked && (mount.volume?.driverName ?? '') === '')
    return isChanged ? [`volume ${volume.name} keeps the driver ${present?.name ?? ''}; to change it, run ${cure}`] : []
  const text =
    `volume ${volume.name} exists on node ${volume.hostname} with the driver ${present?.name ?? ''}, and a deployment does not ` +
    (isTracked
      ? `convert it; to keep its data, first run ${cure}`
      : `change its driver or options; take another name, or remove it with "essaim volume rm ${volume.name}@${volume.hostname}"`)
  // The volume was converted after the service was deployed, or is a leftover that the tasks need not meet.
  if (before === undefined ? !isTracked && volume.claims.length === 0 : !isChanged) return [text]
  throw failedPrecondition('volume-driver-differs', text, { facts: { field: 'TaskTemplate.ContainerSpec.Mounts' } })
}

/** Only the nodes know the volumes of plugins and file servers, so the user may have removed them there. */
function warnOfUntracked(mount: Mount, before: Mount | undefined): readonly string[] {
  const old = before && driverOfMount(before)
  if (old === undefined || traitsOf(old) !== undefined || formatDriver(old) === formatDriver(driverOfMount(mount)))
    return []
  return [
    `the driver or the options of volume ${mount.source} have changed, and its data does not follow; remove the old volume ` +
      `with "essaim volume rm ${mount.source}" on each node that has it, or take another name`,
  ]
}
