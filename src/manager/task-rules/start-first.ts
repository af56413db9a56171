/** Chooses the order of an update if the user has named none. */
import { PublishMode, type Service } from '../../../proto/gen/objects.ts'
import { nameOf } from '../../shared/access/index.ts'
import { stackOf } from '../../shared/base/stack-labels.ts'
import { wantsRoutes } from '../../shared/http-routes/index.ts'
import { isOnHostNetwork } from '../http-services.ts'
import type { ReadView } from '../store/index.ts'
import { runsDatabase, writableMounts } from '../volumes/index.ts'
import { isRollingBack } from './update-status.ts'
import { listDependentRoutes } from './route-needs.ts'

/** Returns true if the service takes requests, and a second task in its slot can do no harm. */
export function mayStartFirst(view: ReadView, service: Service): boolean {
  const { annotations, endpoint, task } = service.spec ?? {}
  const ports = endpoint?.ports ?? []
  if (writableMounts(task).length > 0 || ports.some(({ mode }) => mode === PublishMode.HOST)) return false
  if (ports.length > 0 || wantsRoutes(annotations?.labels ?? {})) return true
  if (runsDatabase(view, service) || isOnHostNetwork(service, view)) return false
  return listDependentRoutes(view, service).length > 0
}

/** Gives an update outside of a release the order that a release would choose. Only for a service that a release has deployed. */
export function withChosenOrder(view: ReadView, service: Service): Service {
  if (service.awaitsPorts !== true) return service
  const releases = view.byName('release', stackOf(service.spec?.annotations?.labels))
  const [newest] = releases.toSorted((a, b) => b.number - a.number)
  const entry = view.get('releaseContent', newest?.id ?? '')?.services.find(({ name }) => name === nameOf(service))
  if (entry === undefined || entry.hasOrder || (entry.hasRollbackOrder && isRollingBack(service))) return service
  const startsFirst = entry.lacksMemory !== true && mayStartFirst(view, service)
  return startsFirst ? { ...service, startFirstVersion: service.specVersion } : service
}
