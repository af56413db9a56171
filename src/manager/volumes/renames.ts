/** Finds the data of a service whose name and placement constraints were both changed in one deployment. Pure. */
import type { Service, Volume } from '../../../proto/gen/objects.ts'
import { STACK_LABEL } from '../../shared/base/stack-labels.ts'
import type { ReadView } from '../store/index.ts'
import { listDataDirectories, runsDatabase } from './databases.ts'
import { servicesUsing } from './mounts.ts'

/**
 * A service that is created within this time after the volume is not treated as renamed. The members of a clustered
 * database are deployed together, and may use the same volume name on different nodes.
 */
const TOGETHER_MS = 30_000

interface Inheritance {
  readonly volume: Volume
  /** The reason why the task must wait. Set while the old service still exists. */
  readonly waitsFor?: string
}

/**
 * Returns the volume that the service used under its previous name, if there is exactly one candidate.
 *
 * @param volumes the volumes whose names the service mounts, on nodes that its constraints exclude
 */
export function findInheritance(view: ReadView, service: Service, volumes: readonly Volume[]): Inheritance | undefined {
  const stack = service.spec?.annotations?.labels[STACK_LABEL]
  if (stack === undefined) return undefined
  const [volume, ...others] = volumes.filter(({ claims }) =>
    claims.some(({ serviceName }) => serviceName.startsWith(`${stack}_`)),
  )
  if (volume === undefined || others.length > 0) return undefined
  const old = servicesUsing(view, volume).find((user) => keepsDatabaseIn(view, user, volume))?.spec?.annotations?.name
  if (old === undefined)
    return volume.claims.some(({ serviceName }) => view.byName('service', serviceName).length === 0)
      ? { volume }
      : undefined
  if ((service.meta?.createdAtMs ?? 0) - (volume.meta?.createdAtMs ?? 0) < TOGETHER_MS) return undefined
  const waitsFor =
    `volume ${volume.name} is on node ${volume.hostname}, where ${old} has its database; if you have renamed the service, ` +
    `remove the old one, and the volume follows: essaim service rm ${old}; ` +
    `or, for an empty volume, on the new node: essaim volume create ${volume.name}`
  return { volume, waitsFor }
}

function keepsDatabaseIn(view: ReadView, service: Service, { name }: Volume): boolean {
  const known = listDataDirectories(service.spec?.task)
  return known.length === 0 ? runsDatabase(view, service) : known.some(({ mount }) => mount.source === name)
}
