/** Finds the data of a service that has got a new name and other constraints in one edit of its stack. Pure. */
import type { Service, Volume } from '../../../proto/gen/objects.ts'
import { STACK_LABEL } from '../../shared/base/stack-labels.ts'
import type { ReadView } from '../store/index.ts'
import { listDataDirectories, runsDatabase } from './databases.ts'
import { servicesUsing } from './mounts.ts'

/** The members of a database's own cluster may use one volume name on several nodes. They are deployed together. */
const TOGETHER_MS = 30_000

interface Inheritance {
  readonly volume: Volume
  /** Set while the old service still exists. */
  readonly waitsFor?: string
}

/** @param volumes have a name that the service mounts, and are on nodes that its constraints exclude */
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
