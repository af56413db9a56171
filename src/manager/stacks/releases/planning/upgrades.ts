/** Plans `--upgrade-database`, which takes the files of PostgreSQL to a new major version. */
import { type Service, type ServiceSpec } from '../../../../../proto/gen/objects.ts'
import type { Volume } from '../../../../../proto/gen/objects.ts'
import { nameOf } from '../../../../shared/service-spec/lookups.ts'
import { failedPrecondition } from '../../../../shared/base/errors.ts'
import { needsPeers } from '../../../../shared/service-spec/databases.ts'
import { belongsOn } from '../../../placement/index.ts'
import type { ReadView } from '../../../store/index.ts'
import { hasSeveralTasks } from '../../../volumes/databases.ts'
import { listPlaces } from '../../../volumes/index.ts'
import { servicesUsing } from '../../../volumes/mounts.ts'
import { imageOf } from '../model/databases.ts'
import type { Draft } from './draft.ts'
import { stackOfSpec } from '../model/records.ts'

/**
 * Returns the id of the volume to upgrade; undefined unless a PostgreSQL server gets another image.
 *
 * @throws failed-precondition `no-upgrade`
 */
export function planUpgrade(draft: Draft, current: Service, next: ServiceSpec): string | undefined {
  const { view } = draft.writer
  const name = nameOf(current)
  const place = listPlaces(view, current).find(({ kind }) => kind === 'postgres')
  if (place === undefined || imageOf(current.spec) === imageOf(next)) return undefined
  const volume = view.get('volume', place.volumeId)
  const obstacle = volume
    ? findObstacle(view, current, next, volume)
    : `${place.source} is no volume that the cluster manages`
  if (obstacle !== undefined) throw failedPrecondition('no-upgrade', `cannot upgrade the database ${name}: ${obstacle}`)
  draft.report({ kind: 'database-upgrade', service: name, version: place.version, volume: place.source })
  return place.volumeId
}

function findObstacle(view: ReadView, current: Service, next: ServiceSpec, volume: Volume): string | undefined {
  if (hasSeveralTasks(current) || [current.spec, next].some((spec) => needsPeers('postgres', spec?.task)))
    return 'it has other servers as peers; use the procedure of its cluster software'
  const node = view.get('node', volume.nodeId)
  if (node === undefined || !belongsOn(next.task, node))
    return `it would also leave node ${volume.hostname}; change its constraints in another release`
  if (servicesUsing(view, volume).some(({ spec }) => stackOfSpec(spec) !== stackOfSpec(next)))
    return `a service of another stack uses its volume ${volume.name}`
  return undefined
}
