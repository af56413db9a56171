/** Applies the options in a service's mounts to the replicated volumes that exist already. */
import type { Driver, Service, Volume } from '../../../proto/gen/objects.ts'
import { conflict } from '../../shared/base/errors.ts'
import { REPLICATED } from '../../shared/volumes/drivers.ts'
import type { WriteView } from '../store/index.ts'
import { findMountedVolumes, listNamedMounts } from '../volumes/mount-drivers.ts'
import { driverOfMount, servicesUsing } from '../volumes/mounts.ts'
import { validateReplicatedOptions } from '../../shared/validation/replicated-mounts.ts'

/**
 * Gives each replicated volume the options that this change of the service sets or removes. Other options stay, because
 * `essaim volume update` may have set them. A new mount decides only for a volume that no other service uses.
 *
 * @param service the service after the update; the view still contains the previous version
 * @throws conflict `volume-busy`; invalid-argument `bad-spec`
 */
export function applyVolumeOptions(view: WriteView, service: Service): void {
  const earlier = listNamedMounts(view.get('service', service.id))
  for (const mount of listNamedMounts(service).filter((each) => driverOfMount(each).name === REPLICATED)) {
    const before = earlier.find(({ source }) => source === mount.source)
    const changes = listOptionChanges(before ? driverOfMount(before).options : {}, driverOfMount(mount).options)
    for (const volume of findMountedVolumes(view, service, mount)) {
      const decides = before !== undefined || servicesUsing(view, volume).length === 0
      if (decides && volume.driver?.name === REPLICATED) changeOptions(view, volume, volume.driver, changes)
    }
  }
}

/** A removed option has an empty value. */
type OptionChange = readonly [key: string, value: string]

function listOptionChanges(before: Driver['options'], after: Driver['options']): readonly OptionChange[] {
  const keys = Object.keys({ ...before, ...after }).filter((key) => before[key] !== after[key])
  return keys.map((key) => [key, after[key] ?? ''])
}

function changeOptions(view: WriteView, volume: Volume, driver: Driver, changes: readonly OptionChange[]): void {
  if (changes.every(([key, value]) => (driver.options[key] ?? '') === value)) return
  if (volume.operation !== undefined)
    throw conflict('volume-busy', `volume ${volume.name} cannot get other options while it is being moved or replaced`)
  const merged = Object.entries({ ...driver.options, ...Object.fromEntries(changes) })
  const options = Object.fromEntries(merged.filter(([, value]) => value !== ''))
  validateReplicatedOptions(volume.name, options)
  view.update('volume', { ...volume, driver: { ...driver, options } })
}
