/** Describes the progress of a one-off task, and decides when it must stop. Pure. */
import { TaskState, type Task, type Volume } from '../../../../proto/gen/objects.ts'
import type { RunStatus } from '../../../../proto/gen/runs.ts'
import { nameOf } from '../../../shared/service-spec/lookups.ts'
import type { RunProgress } from '../../../shared/api-types/routes/runs.ts'
import { CONDITIONS, findBlockingCondition } from '../../../shared/causes/conditions.ts'
import { findTaskCause } from '../../../shared/causes/tasks.ts'
import { isHeldBack } from '../../../shared/service-spec/databases.ts'
import { formatRestriction } from '../../../shared/causes/restrictions.ts'
import { parsePolicies } from '../../../shared/automation/policy.ts'
import type { OneOffTask } from '../../facts/service-state.ts'
import type { ReadView } from '../../store/index.ts'
import { staysFinished } from '../../task-rules/exit-marks.ts'
import { createdAtMs, isDead, isDrained, isLost, isStuck, stateOf } from '../../task-rules/task-life.ts'
import { hostnameOf, standingOf } from '../../volumes/index.ts'
import { referenceOf, serviceNameOf } from '../../volumes/mounts.ts'
import { observe } from '../releases/model/observe.ts'
import { findService, listReleases, stackOfSpec } from '../releases/model/records.ts'
import { listServices } from '../../facts/stack-index.ts'

/** A task that gets no node within this time is stopped, and reports the scheduler's reason. */
const PLACEMENT_LIMIT_MS = 30_000
/** After this time, a command starts even if its dependencies are not running yet. */
const DEPENDENCY_LIMIT_MS = 60_000

export const stackOfTask = ({ serviceAnnotations }: Task): string => stackOfSpec({ annotations: serviceAnnotations })

export function describeRun(view: ReadView, task: OneOffTask, nowMs: number): RunStatus {
  const toStatus = (state: RunProgress['State'], message = ''): RunStatus => ({ taskId: task.id, state, message })
  if (task.oneOff.endReason !== '') return toStatus('ended', task.oneOff.endReason)
  if (stateOf(task) === TaskState.COMPLETE) return { ...toStatus('ended'), exitCode: 0 }
  if (isDead(task)) {
    const cause = findTaskCause(task.status)
    if (cause?.code === 'client-lost') return toStatus('ended', describeLostClient(task))
    if (cause?.code !== 'exited') return toStatus('ended', task.status?.error || 'its node has stopped it')
    const note = cause.restriction && formatRestriction(cause.restriction, stackOfTask(task))
    return { ...toStatus('ended', note), exitCode: cause.exitCode }
  }
  if (stateOf(task) === TaskState.RUNNING)
    return toStatus('running', isLost(view.get('node', task.nodeId)) ? describeLostNode(view, task) : '')
  if (task.desiredState > TaskState.READY) return toStatus('starting')
  if (stateOf(task) < TaskState.READY)
    return toStatus('waiting', stateOf(task) === TaskState.NEW ? '' : task.status?.error)
  const awaited = nowMs - createdAtMs(task) < DEPENDENCY_LIMIT_MS ? listStarting(view, task) : []
  return awaited.length > 0 ? toStatus('waiting', `starting ${awaited.join(', ')}`) : toStatus('ready')
}

const describeLostNode = (view: ReadView, { nodeId }: Task): string => `node ${hostnameOf(view, nodeId)} is down`

/** The client gets no exit status, because it would take an incomplete dump for a success. */
function describeLostClient({ status }: Task): string {
  const exitCode = status?.container?.exitCode ?? 0
  return `essaimd on its node has restarted, which cut off its input and output. It then exited with status ${exitCode}`
}

/**
 * Returns the services that are still starting for a command: its dependencies, and a sleeping preview's services.
 */
function listStarting(view: ReadView, command: OneOffTask): readonly string[] {
  const stack = stackOfTask(command)
  const hasStarted = (task: Task): boolean => task.desiredState < TaskState.REMOVE && stateOf(task) >= TaskState.RUNNING
  const sleeping = listServices(view, stack)
    .filter((service) => parsePolicies(service.spec).scale?.withStack && !staysFinished(service))
    .filter(({ id }) => ![...view.tasks({ serviceId: id })].some(hasStarted))
  const unhealthy = command.oneOff.awaitedServices.filter((name) => {
    const service = findService(view, stack, name)
    const census = service && observe(view, service)
    return census !== undefined && census.servingOrDone < census.desired
  })
  return [...new Set([...sleeping.map(nameOf), ...unhealthy])].sort()
}

/** Returns why the cluster must stop the task now, or undefined. */
export function findEndReason(view: ReadView, task: OneOffTask, nowMs: number): string | undefined {
  const isUnplaceable = isStuck(task) && nowMs - createdAtMs(task) > PLACEMENT_LIMIT_MS
  if (isUnplaceable || isHeldBack(task.status)) return task.status?.error
  return findRemoval(view, task) ?? (task.nodeId === '' ? undefined : findObstacle(view, task))
}

/** Returns what the task has lost through the removal of its stack or service, or undefined. */
export function findRemoval(view: ReadView, task: OneOffTask): string | undefined {
  const stack = stackOfTask(task)
  const name = serviceNameOf(task)
  if (task.oneOff.fromRelease && listReleases(view, stack).length === 0) return `stack ${stack} was removed`
  if (!task.oneOff.fromRelease && findService(view, stack, name) === undefined) return `service ${name} was removed`
  const lacksNetwork = task.spec?.networks.some(({ target }) => view.get('network', target) === undefined)
  return lacksNetwork ? `a network of ${name} was removed` : undefined
}

function findObstacle(view: ReadView, task: Task): string | undefined {
  const volumes = task.volumeIds.flatMap((id) => view.get('volume', id) ?? [])
  // The task's container cannot be created while one of its volumes is still on another node.
  const isEarly = volumes.some(({ nodeId }) => nodeId !== task.nodeId)
  if (isEarly || standingOf(view, task) === 'without-data') return describeOperation(volumes)
  const node = view.get('node', task.nodeId)
  // The node may only be cut off, or its essaimd restarts. Its command then continues, and must not die at its return.
  const mayStillRun = node !== undefined && stateOf(task) === TaskState.RUNNING
  if (isLost(node) && !mayStillRun) return describeLostNode(view, task)
  const condition = stateOf(task) < TaskState.RUNNING ? findBlockingCondition(node) : undefined
  if (condition !== undefined) return `node ${hostnameOf(view, task.nodeId)} ${CONDITIONS[condition.kind].text}`
  if (!isDrained(node)) return undefined
  const hostname = referenceOf(view, task.nodeId)
  return `node ${hostname} is drained; "essaim node update --availability active ${hostname}" allows tasks there again`
}

function describeOperation(volumes: readonly Volume[]): string {
  const volume = volumes.find(({ operation }) => operation !== undefined)
  if (volume === undefined) return 'its volumes are no longer on its node'
  switch (volume.operation?.kind?.$case) {
    case 'move':
      return `volume ${volume.name} is moving to another node`
    case 'takeover':
      return `volume ${volume.name} is failing over to another node`
    case 'restore':
    case 'point':
      return `volume ${volume.name} is being restored`
    default:
      return `the data of volume ${volume.name} is being replaced`
  }
}
