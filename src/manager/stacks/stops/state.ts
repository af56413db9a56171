/** Finds out how far a service has got with a stop or a start, and what it waits for. Pure. */
import { DependencyCondition, ProcessPhase, TaskState } from '../../../../proto/gen/objects.ts'
import type { Service, Task } from '../../../../proto/gen/objects.ts'
import { nameOf } from '../../../shared/service-spec/lookups.ts'
import type { ServiceState, StackState } from '../../../shared/api-types/stops.ts'
import { findTaskError, formatTaskError, toPublicError } from '../../../shared/causes/task-sentences.ts'
import type { WaitingStart } from '../../../shared/problems/index.ts'
import { hasProcess } from '../../../shared/service-spec/process.ts'
import { staysStopped } from '../../../shared/service-spec/stops.ts'
import { shorten } from '../../history/changes.ts'
import { listServices } from '../../facts/stack-index.ts'
import type { ReadView } from '../../store/index.ts'
import { listReplicas, type ReplicaState } from '../../task-rules/ended.ts'
import { staysFinished } from '../../task-rules/exit-marks.ts'
import { isGivenUp, listStoppingTasks } from '../../task-rules/stops.ts'
import { isLost, mayRun, stateOf } from '../../task-rules/task-life.ts'
import { expectsFailover, hostnameOf } from '../../volumes/index.ts'
import { formatLostNode } from '../releases/model/observe.ts'
import { findService, stackOfSpec } from '../releases/model/records.ts'
import { runsOnce } from '../releases/model/specs.ts'
import { readDependencies } from './selection.ts'

const isComplete = ({ task, hasEnded }: ReplicaState): boolean => hasEnded && stateOf(task) === TaskState.COMPLETE

const isServingOrDone = (replica: ReplicaState): boolean =>
  isComplete(replica) || stateOf(replica.task) === TaskState.RUNNING

/** As in Compose, a start has succeeded even if the process has exited since. */
function wasStarted({ task, hasEnded }: ReplicaState): boolean {
  const { status } = task
  if (hasEnded) return stateOf(task) !== TaskState.REJECTED
  if (stateOf(task) !== TaskState.STARTING) return hasProcess(status)
  return status?.process?.phase !== ProcessPhase.DOWN || status.cause?.code === 'exited'
}

const isOnLostNode = (view: ReadView, task: Task): boolean => mayRun(task) && isLost(view.get('node', task.nodeId))

/** A job without a schedule has no recorded stop: only its current run is ended. */
const isStoppedJob = ({ spec, jobStatus }: Service): boolean => runsOnce(spec) && jobStatus?.stopped === true

function listUnstoppedTasks(view: ReadView, service: Service): readonly Task[] {
  if (isStoppedJob(service)) return [...view.tasks({ serviceId: service.id })].filter(mayRun)
  return service.stop === undefined ? [] : listStoppingTasks(view, service)
}

/** Returns the tasks without which a stop is not complete. */
const listAwaitedTasks = (view: ReadView, service: Service): readonly Task[] =>
  listUnstoppedTasks(view, service).filter((task) => !isGivenUp(view, task))

function describeGivenUpTasks(view: ReadView, service: Service): string | undefined {
  const tasks = listUnstoppedTasks(view, service).filter((task) => isGivenUp(view, task))
  const hostnames = [...new Set(tasks.map(({ nodeId }) => shorten(hostnameOf(view, nodeId))))].sort()
  if (hostnames.length === 0) return undefined
  const nodes =
    hostnames.length === 1 ? `the node ${hostnames.join()}, which is` : `the nodes ${hostnames.join(', ')}, which are`
  return `a task may still run on ${nodes} down; it stops when its node returns`
}

/** Returns true until the service's stop has taken effect. A node that is down holds nothing up. */
export function isStopping(view: ReadView, service: Service): boolean {
  const isQueued = (service.stop?.stopsAfter.length ?? 0) > 0
  return isQueued || listUnstoppedTasks(view, service).some((task) => !isOnLostNode(view, task))
}

/** Returns the services that have yet to stop before this one does. */
export function listAwaitedDependents(view: ReadView, { spec, stop }: Service): readonly Service[] {
  const dependents = (stop?.stopsAfter ?? []).flatMap((name) => findService(view, stackOfSpec(spec), name) ?? [])
  return dependents.filter((dependent) => isStopping(view, dependent))
}

/** Returns the services that have yet to fulfil their condition before this one starts. */
export function listAwaitedDependencies(view: ReadView, { spec, stop }: Service): readonly Service[] {
  return (stop?.start?.needs ?? []).flatMap(({ service: name, condition, optional }) => {
    const dependency = findService(view, stackOfSpec(spec), name)
    if (dependency === undefined) return []
    const state = findState(view, dependency)
    if (state === 'ready' || (state === 'started' && condition !== DependencyCondition.HEALTHY)) return []
    const isSkipped = optional && (staysStopped(dependency) || findOwnObstacle(view, dependency) !== undefined)
    return isSkipped ? [] : dependency
  })
}

function findState(view: ReadView, service: Service): ServiceState['State'] {
  if (staysStopped(service) || isStoppedJob(service))
    return listAwaitedTasks(view, service).length > 0 ? 'stopping' : 'stopped'
  const replicas = listReplicas(view, service)
  if (service.stop !== undefined || replicas.some(({ task }) => isOnLostNode(view, task))) return 'starting'
  if (staysFinished(service) || replicas.every(isServingOrDone)) return 'ready'
  return replicas.every(wasStarted) ? 'started' : 'starting'
}

/** Returns why the service's own tasks cannot stop or become ready. Viewers may read the text. */
function findOwnObstacle(view: ReadView, service: Service): string | undefined {
  if (staysStopped(service) || isStoppedJob(service)) {
    const [unreachable] = isStopping(view, service) ? [] : listAwaitedTasks(view, service)
    return unreachable && formatLostNode(view, unreachable)
  }
  if (service.stop !== undefined || staysFinished(service)) return undefined
  for (const { task, hasEnded, rejected } of listReplicas(view, service)) {
    const isStranded = isOnLostNode(view, task) && task.volumeIds.some((id) => !expectsFailover(view, id))
    if (isStranded) return 'the node that has its data is down'
    const isAboutToRunAgain = task.runsAgain === true && !hasEnded
    const error = isAboutToRunAgain ? undefined : findTaskError((rejected ?? task).status)
    // A program may need minutes to open its port.
    if (error !== undefined && error.cause.code !== 'port-closed') return formatTaskError(toPublicError(error))
  }
  return undefined
}

/** Returns the services whose start a user has asked for, and that have not got it yet. */
export function listWaitingStarts(view: ReadView): readonly WaitingStart[] {
  return [...view.list('service')]
    .filter(({ stop }) => stop?.start !== undefined)
    .map((service) => ({ service, dependencies: listAwaitedDependencies(view, service) }))
}

/** Describes each service of a stack, sorted by name. */
export function describeStack(view: ReadView, stack: string): StackState {
  const dependencies = readDependencies(view, stack)
  const described = new Map<string, ServiceState>()
  const describe = (service: Service): ServiceState => {
    const Name = nameOf(service)
    const known = described.get(Name)
    if (known !== undefined) return known
    const DependsOn = (dependencies.get(Name) ?? []).map((need) => need.service)
    const isDown = service.stop?.isDown === true && staysStopped(service)
    const own = {
      Name,
      State: findState(view, service),
      ...(isDown && { IsDown: true }),
      DependsOn,
      Obstacle: findOwnObstacle(view, service),
      Warning: describeGivenUpTasks(view, service),
    }
    // This entry ends the recursion if two commands, from before and after a release, wait for each other.
    described.set(Name, own)
    const awaited = listAwaitedDependencies(view, service).map(describe)
    const blocker = awaited.find(({ State, Obstacle }) => State === 'stopped' || Obstacle !== undefined)
    const state = blocker ? { ...own, Obstacle: `it waits for ${blocker.Name}` } : own
    described.set(Name, state)
    return state
  }
  const services = listServices(view, stack).map(describe)
  return { Services: services.sort((left, right) => (left.Name < right.Name ? -1 : 1)) }
}
