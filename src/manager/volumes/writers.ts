/** Inspects the services that write to a volume, to find out whether a restore gives them complete data. Pure. */
import type { Service, Volume } from '../../../proto/gen/objects.ts'
import { nameOf } from '../../shared/service-spec/lookups.ts'
import { findServiceDatabase } from '../../shared/service-spec/databases.ts'
import { containerOf, isJobMode } from '../facts/service-state.ts'
import { volumeKeys, type ReadView } from '../store/index.ts'
import { isVolumeOf, servicesUsing, slotsClaiming, toUser, writableMounts } from './mounts.ts'
import { isDatabasePlace, listPlaces } from './places.ts'

export const UNSAVED = 'Redis may not have saved its data by that time, unless it has "appendonly yes"'

function listWritingSlots(service: Service, volume: Volume): readonly number[] {
  const mounts = writableMounts(service.spec?.task)
  return slotsClaiming(volume, nameOf(service)).filter((slot) =>
    mounts.some(({ source }) => isVolumeOf(source, toUser(service, slot), volume)),
  )
}

export const listWriters = (view: ReadView, volume: Volume): readonly Service[] =>
  servicesUsing(view, volume).filter((service) => listWritingSlots(service, volume).length > 0)

/**
 * Returns the other volumes to which the volume's tasks write. Jobs do not count, because a restore does not restart
 * them.
 */
export function listCompanions(view: ReadView, volume: Volume): readonly Volume[] {
  const services = listWriters(view, volume).filter(({ spec }) => !isJobMode(spec))
  const companions = services.flatMap((service) => {
    const slots = listWritingSlots(service, volume)
    return view
      .byName('volume', volumeKeys.service(nameOf(service)))
      .filter(({ id, nodeId, dataId }) => id !== volume.id && nodeId === volume.nodeId && dataId !== '')
      .filter((other) => listWritingSlots(service, other).some((slot) => slots.includes(slot)))
  })
  return [...new Set(companions)]
}

/**
 * Returns true if the volume's files may lack data that a running task holds in memory. This applies to Redis, which by
 * default waits up to an hour before it saves.
 */
export function mayBeUnsaved(view: ReadView, volume: Volume): boolean {
  const writers = listWriters(view, volume)
  return writers.length > 0 && writers.every((service) => runsRedis(view, service) && !hasAppendOnlyFile(view, service))
}

function runsRedis(view: ReadView, { id, spec }: Service): boolean {
  if (findServiceDatabase(spec?.task)?.database.kind === 'redis') return true
  return [...view.tasks({ serviceId: id })].some(({ status }) => status?.container?.database === 'redis')
}

/** The spec shows that immediately, but only the nodes know the effect of a configuration file. */
function hasAppendOnlyFile(view: ReadView, service: Service): boolean {
  const places = listPlaces(view, service).filter(isDatabasePlace)
  if (places.length > 0 && places.every(({ isAppendOnly }) => isAppendOnly)) return true
  const { command = [], args = [], env = [] } = containerOf(service.spec) ?? {}
  return /--appendonly ["']?yes/.test([...command, ...args, ...env].join(' '))
}
