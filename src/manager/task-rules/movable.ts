/** Decides which tasks may move although nobody has asked for it: for memory, for spread, or at a shutdown. Pure. */
import {
  MountType,
  PublishMode,
  RestartCondition,
  TaskState,
  type Service,
  type Task,
} from '../../../proto/gen/objects.ts'
import type { ReadView } from '../store/index.ts'
import { resolvePath } from '../../shared/base/clean-path.ts'
import { isTimeZonePath } from '../../shared/volumes/harmless-mounts.ts'
import { containerOf, effectiveMode, isBeingReleased, isOnHostNetwork } from '../facts/service-state.ts'
import { TASK_MOVE_LABEL } from '../../shared/service-spec/labels.ts'
import { isPaused, isUpdating } from './update-status.ts'
import { keepsData, runsDatabase } from '../volumes/index.ts'
import { findChosenCondition } from './servers.ts'

export function allowsOptionalMoves(view: ReadView, service: Service): boolean {
  if (effectiveMode(service)?.$case !== 'replicated') return false
  if (isUpdating(service) || isPaused(service) || isBeingReleased(view, service)) return false
  return findPin(view, service) === undefined
}

export function isStateless(view: ReadView, service: Service, task: Task): boolean {
  const mounts = containerOf(service.spec)?.mounts ?? []
  const targets = new Set(mounts.map(({ target }) => resolvePath('/', target)))
  const imageVolumes = task.status?.container?.imageVolumes?.split(',') ?? []
  const hasAnonymousVolume = imageVolumes.some((path) => !targets.has(resolvePath('/', path)))
  return !hasVolumes(service) && !hasAnonymousVolume && !runsDatabase(view, service)
}

/** Says why `rebalance` can never move a task of the service, as a clause. Returns undefined if it may move some. */
export function explainIdleRebalance(view: ReadView, service: Service): string | undefined {
  const tasks = [...view.tasks({ serviceId: service.id, desiredState: TaskState.RUNNING })]
  const haveState = tasks.length > 0 && !tasks.some((task) => isStateless(view, service, task))
  if (hasVolumes(service)) return 'they have volumes; "essaim volume move VOLUME NODE" moves a volume with its tasks'
  if (runsDatabase(view, service)) return 'they run a database'
  return haveState ? 'their image declares a volume' : findPin(view, service)
}

/** Returns the setting that keeps the tasks of a service in place, as a clause. */
function findPin(view: ReadView, service: Service): string | undefined {
  if (service.spec?.annotations?.labels[TASK_MOVE_LABEL] === 'never') return `it has the label ${TASK_MOVE_LABEL}=never`
  // With `on-failure`, the task may be a batch that runs to its end, and would begin again.
  if ((findChosenCondition(service.spec) ?? RestartCondition.ANY) !== RestartCondition.ANY)
    return 'they are not always restarted'
  return usesItsHost(view, service) ? 'they use a directory, a port or the network of their host' : undefined
}

/** A read-only volume keeps its task in place too, because other nodes do not have its files. */
function hasVolumes(service: Service): boolean {
  const mounts = containerOf(service.spec)?.mounts ?? []
  return mounts.some(({ type, readOnly }) => !readOnly && type === MountType.VOLUME) || keepsData(service)
}

/** Clients reach such a task at its node's address, or it reads files that may differ on other nodes. */
function usesItsHost(view: ReadView, service: Service): boolean {
  const hasHostPort = service.spec?.endpoint?.ports.some(({ mode }) => mode === PublishMode.HOST) === true
  const binds = containerOf(service.spec)?.mounts.filter(({ type }) => type === MountType.BIND) ?? []
  const hasBindMount = binds.some(({ source, readOnly }) => !readOnly || !isTimeZonePath(source))
  return hasHostPort || hasBindMount || isOnHostNetwork(service, view)
}
