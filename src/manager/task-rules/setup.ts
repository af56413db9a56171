/**
 * Recognises setup services: those that do some work and exit with 0, although their file does not say so. Pure. See
 * docs/design/releases.md#setup-services.
 */
import { isDeepStrictEqual } from 'node:util'
import {
  ReleaseState,
  StepKind,
  StepState,
  type Release,
  type Service,
  RestartCondition,
  type ServiceSpec,
  type Task,
} from '../../../proto/gen/objects.ts'
import { wantsRoutes } from '../../shared/http-routes/index.ts'
import { countRevivals } from '../../shared/service-spec/process.ts'
import { containerOf, isBeingReleased } from '../service-state.ts'
import type { ReadView } from '../store/index.ts'
import { runsDatabase } from '../volumes/index.ts'
import { isSameTask } from './same-spec.ts'
import { newestFirst } from './task-life.ts'

/** Returns true if the service has finished at least once. */
export const isSetup = (service: Service | undefined): boolean =>
  service?.setup !== undefined && service.setup.releaseId === undefined

/** Returns true if a task of the service that exits with 0 now has finished its work. */
export function mayFinish(view: ReadView, service: Service | undefined): boolean {
  const isCandidate = isSetup(service) || service?.setup?.mayFinish === true
  return service !== undefined && isCandidate && mayBeSetup(view, service)
}

/** Returns the restart condition that the user has chosen, if any. */
export function findChosenCondition(spec: ServiceSpec | undefined): RestartCondition | undefined {
  return spec?.task?.restart?.condition ?? (spec?.composeKeys?.neverRestarts ? RestartCondition.NONE : undefined)
}

function isWatching(release: Release | undefined): boolean {
  const watch = release?.steps.find(({ kind }) => kind === StepKind.WATCH)
  return release?.state === ReleaseState.RUNNING && watch?.state !== StepState.DONE
}

/** Returns true if the last task of a setup service has finished, and its release is no longer there to see that. */
export function hasFinishedLate(view: ReadView, service: Service): boolean {
  const releaseId = service.setup?.releaseId
  const tasks = [...view.tasks({ serviceId: service.id })]
  const hasRunAgain = tasks.some(({ runsAgain, status }) => runsAgain === true || countRevivals(status) > 0)
  const wasStartedByHand = hasRunAgain && !isBeingReleased(view, service)
  const isUnwatched = releaseId === undefined ? wasStartedByHand : !isWatching(view.get('release', releaseId))
  if (!isUnwatched) return false
  const slots = Map.groupBy(tasks, ({ slot }) => slot)
  const newest = [...slots.values()].flatMap((slot) => slot.sort(newestFirst).slice(0, 1))
  return newest.every(({ isFinishedSetup }) => isFinishedSetup === true)
}

/** Returns false for a service that is always restarted, or that is a server by all appearances. */
export function mayBeSetup(view: ReadView, service: Service): boolean {
  if (service.spec?.mode?.mode?.$case !== 'replicated') return false
  const condition = findChosenCondition(service.spec)
  // A file with `deploy.replicas` may come from Swarm, which always restarts a service without a policy.
  const isAlwaysRestarted =
    condition === undefined ? service.spec.composeKeys?.hasReplicas === true : condition === RestartCondition.ANY
  return !isAlwaysRestarted && !hasServerTraits(view, service)
}

/**
 * Returns true if the service is global, takes requests from outside, or is a database. A health check proves nothing:
 * setup services have one so that others can wait for their first results.
 */
export function hasServerTraits(view: ReadView, service: Service): boolean {
  const { annotations, endpoint, mode } = service.spec ?? {}
  // The project's own Traefik reads the labels of containers.
  const isRouted = [annotations?.labels, containerOf(service.spec)?.labels].some((labels) => wantsRoutes(labels ?? {}))
  return mode?.mode?.$case === 'global' || isRouted || (endpoint?.ports ?? []).length > 0 || runsDatabase(view, service)
}

/** Returns true if the task shows that its service, which has no restart policy and has never finished, is a server. */
export function provesServer(service: Service, { supervision, status }: Task): boolean {
  const hasNoPolicy = supervision?.condition === undefined && findChosenCondition(service.spec) === undefined
  return hasNoPolicy && service.setup?.releaseId !== undefined && status?.process?.hasListened === true
}

/**
 * Returns a changed service with its state as a setup service. It runs again if it gets other tasks or another number
 * of them, but not merely because they belong on another node.
 */
export function withNextSetup(view: ReadView, before: Service, next: Service): Service {
  if (!isSetup(before)) return next
  if (!mayBeSetup(view, next)) return { ...next, setup: undefined }
  const [old, changed] = [before, next].map(({ spec }) => spec?.task && { ...spec.task, placement: undefined })
  const isSame = isSameTask(old, changed) && isDeepStrictEqual(before.spec?.mode, next.spec?.mode)
  return isSame ? next : { ...next, setup: { isDone: false } }
}

/** Returns the service as it must be stored when a user starts it. No task of a service that is done can run. */
export function withUnfinishedSetup(service: Service): Service {
  return { ...service, setup: service.setup && { ...service.setup, isDone: false } }
}
