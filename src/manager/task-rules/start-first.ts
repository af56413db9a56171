/** Chooses the order of an update if the user has named none. */
import { PublishMode, type ReleaseService, type Service } from '../../../proto/gen/objects.ts'
import { nameOf } from '../../shared/service-spec/lookups.ts'
import { stackOf } from '../../shared/base/stack-labels.ts'
import { wantsRoutes } from '../../shared/http-routes/index.ts'
import { isOnHostNetwork } from '../facts/service-state.ts'
import { NO_SAMPLES } from '../placement/index.ts'
import type { ReadView } from '../store/index.ts'
import { runsDatabase, writableMounts } from '../volumes/index.ts'
import { isRollingBack, isStartFirst } from './update-status.ts'
import { listDependentRoutes } from './route-needs.ts'
import { OverlapBudget } from './overlap-budget.ts'

/** Returns true if the service takes requests, and a second task in its slot can do no harm. */
export function mayStartFirst(view: ReadView, service: Service): boolean {
  const { annotations, endpoint, task } = service.spec ?? {}
  const ports = endpoint?.ports ?? []
  if (writableMounts(task).length > 0 || ports.some(({ mode }) => mode === PublishMode.HOST)) return false
  if (ports.length > 0 || wantsRoutes(annotations?.labels ?? {})) return true
  if (runsDatabase(view, service) || isOnHostNetwork(service, view)) return false
  return listDependentRoutes(view, service).length > 0
}

/**
 * Gives an update outside of a release the order that a release would choose. Only for a service that a release has
 * deployed.
 */
export function withChosenOrder(view: ReadView, service: Service, samples = NO_SAMPLES): Service {
  const entry = findReleaseEntry(view, service)
  if (entry === undefined || entry.hasOrder || (entry.hasRollbackOrder && isRollingBack(service))) return service
  if (!mayStartFirst(view, service)) return service
  const shortage = new OverlapBudget(view, samples).claim(service)
  return shortage === undefined ? { ...service, startFirstVersion: service.specVersion } : service
}

/**
 * Returns the order that an update would use, for a task that must leave its node. The two tasks run on different
 * nodes, so they do not compete for memory.
 */
export function startsFirstInDeparture(view: ReadView, service: Service): boolean {
  const isChosenByUs = findReleaseEntry(view, service)?.hasOrder === false
  return isStartFirst(service) || (isChosenByUs && mayStartFirst(view, service))
}

/** Nobody has asked for an optional move. So it also avoids the pause of a service that has no update settings. */
export function startsFirstInOptionalMove(view: ReadView, service: Service): boolean {
  // Only a release records whether stop-first was the user's choice or the default.
  const hasOrder = findReleaseEntry(view, service)?.hasOrder ?? service.spec?.update !== undefined
  return hasOrder ? isStartFirst(service) : mayStartFirst(view, service)
}

/** Returns the service in its stack's newest release; undefined if no release has deployed it. */
function findReleaseEntry(view: ReadView, service: Service): ReleaseService | undefined {
  if (service.behavesAsInCompose !== true) return undefined
  const releases = view.byName('release', stackOf(service.spec?.annotations?.labels))
  const [newest] = releases.toSorted((a, b) => b.number - a.number)
  return view.get('releaseContent', newest?.id ?? '')?.services.find(({ name }) => name === nameOf(service))
}
