/** Decides from a service's file and image whether it is meant to keep running. Pure. See docs/design/replicas.md. */
import { RestartCondition, type Service, type ServiceSpec } from '../../../proto/gen/objects.ts'
import { wantsRoutes } from '../../shared/http-routes/index.ts'
import { containerOf } from '../facts/service-state.ts'
import type { ReadView } from '../store/index.ts'
import { runsDatabase } from '../volumes/index.ts'
import { wasAlwaysRestarted } from './exit-marks.ts'

/** Returns the restart condition that the user has chosen, if any. */
export function findChosenCondition(spec: ServiceSpec | undefined): RestartCondition | undefined {
  return spec?.task?.restart?.condition ?? (spec?.composeKeys?.neverRestarts ? RestartCondition.NONE : undefined)
}

/** Returns true if an exit with 0 does not mean that the service has done its work. */
export function isServerService(view: ReadView, service: Service): boolean {
  const { annotations, endpoint, mode, composeKeys } = service.spec ?? {}
  // A file with `deploy.replicas` may come from Swarm, which always restarts a service without a policy.
  const expectsRestarts = composeKeys?.hasReplicas === true || wasAlwaysRestarted(service)
  if (expectsRestarts && findChosenCondition(service.spec) === undefined) return true
  // The project's own Traefik reads the labels of containers.
  const isRouted = [annotations?.labels, containerOf(service.spec)?.labels].some((labels) => wantsRoutes(labels ?? {}))
  return mode?.mode?.$case === 'global' || isRouted || (endpoint?.ports ?? []).length > 0 || runsDatabase(view, service)
}

/** Returns true if a replica that exits with 0 has finished. */
export function mayFinish(view: ReadView, service: Service): boolean {
  if (service.jobStatus !== undefined || findChosenCondition(service.spec) === RestartCondition.ANY) return false
  return !isServerService(view, service)
}
