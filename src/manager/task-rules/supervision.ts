/** Decides how the nodes restart the containers of a service. Pure. See docs/design/replicas.md. */
import { ProcessPhase, TaskState, type Service, type Supervision, type Task } from '../../../proto/gen/objects.ts'
import { HEALTH_DEADLINE_MS } from '../../shared/api-types/containers.ts'
import { UNVERIFIED_EXITS_LEVEL } from '../../shared/base/feature-level.ts'
import { stackOf } from '../../shared/base/stack-labels.ts'
import { wantsRoutes } from '../../shared/http-routes/index.ts'
import type { ReadView } from '../store/index.ts'
import { runsDatabase, writableMounts } from '../volumes/index.ts'
import { hasStartingDatabase } from './database-starts.ts'
import { findChosenCondition, isServerService } from './servers.ts'
import { stateOf } from './task-life.ts'
import { findPublicContainerName } from '../../shared/service-spec/compose-names.ts'

/** One transaction creates up to 200 tasks of a service, and the search for a database reads all of its tasks. */
const known = new WeakMap<Service, { readonly index: number; readonly supervision: Supervision }>()

/** Returns the `Task.supervision` of the service's current tasks; undefined if they are replaced, as in Swarm. */
export function findSupervision(view: ReadView, service: Service | undefined): Supervision | undefined {
  if (service?.behavesAsInCompose !== true || service.jobStatus !== undefined) return undefined
  const cached = known.get(service)
  if (cached?.index === view.index) return cached.supervision
  const containerName = hasSeveralSlots(service) ? undefined : findPublicContainerName(service.spec)
  const condition = findChosenCondition(service.spec)
  const isServer = isServerService(view, service)
  const mayBeSetup = condition === undefined && !isServer
  const isRepeat = mayBeSetup && service.isRepeated === true
  const isUnverified = mayBeSetup && !isRepeat && lacksWorkingVersion(view, service)
  const awaitsDatabase = isUnverified && hasStartingDatabase(view, stackOf(service.spec?.annotations?.labels))
  const supervision = {
    condition,
    isServer,
    ...(isRepeat && { isRepeat }),
    ...(isUnverified && { isUnverified }),
    ...(awaitsDatabase && { awaitsDatabase }),
    restartsUnhealthy: hasRestartPolicy(service) || isStatelessRoute(view, service),
    ...(containerName !== undefined && { containerName }),
  }
  known.set(service, { index: view.index, supervision })
  return supervision
}

/** A worker whose release was only interrupted has worked before, so it keeps healing. */
function lacksWorkingVersion(view: ReadView, { unverified }: Service): boolean {
  return unverified?.wasInterrupted === false && (view.cluster()?.featureLevel ?? 0) >= UNVERIFIED_EXITS_LEVEL
}

function hasSeveralSlots({ spec }: Service): boolean {
  const mode = spec?.mode?.mode
  return mode?.$case === 'replicated' && mode.value.replicas > 1
}

/** A spec of 0.4.0 does not name its keys, but only `deploy.restart_policy` has a delay or a window. */
function hasRestartPolicy({ spec }: Service): boolean {
  const { delayNs, windowNs } = spec?.task?.restart ?? {}
  return spec?.composeKeys?.hasRestartPolicy === true || delayNs !== undefined || windowNs !== undefined
}

/** The restart of such a service interrupts no work, because it gets no requests while it is unhealthy. */
function isStatelessRoute(view: ReadView, service: Service): boolean {
  const hasRoute = wantsRoutes(service.spec?.annotations?.labels ?? {})
  return hasRoute && writableMounts(service.spec?.task).length === 0 && !runsDatabase(view, service)
}

/**
 * Returns true if a task keeps failing in its container, and loses nothing in a new one. The cause may be a file
 * that a crash has left behind, such as a pid file.
 */
export function needsFreshContainer(task: Task): boolean {
  const { phase, hasKeptFiles } = task.status?.process ?? {}
  if (stateOf(task) !== TaskState.STARTING || phase !== ProcessPhase.DOWN || hasKeptFiles !== false) return false
  // A new task would begin a new count of attempts.
  return (task.spec?.restart?.maxAttempts ?? 0) === 0
}

/** Returns for how long an update waits until the task passes its health check. */
export function chooseHealthDeadlineMs({ status }: Task): number {
  return Math.max(HEALTH_DEADLINE_MS, status?.process?.checkTimeMs ?? 0)
}
