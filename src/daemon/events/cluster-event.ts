/** Converts a change of the cluster's store to an event, as dockerd's managers report it. Pure. */
import type { WatchEvent } from '../../../proto/gen/control.ts'
import type { Node, Service, StoreAction, Task, Volume } from '../../../proto/gen/objects.ts'
import { StoreActionKind, TaskState } from '../../../proto/gen/objects.ts'
import { apiNode } from '../../api/convert/nodes.ts'
import { serviceToJson } from '../../api/convert/services.ts'
import { ownerOf } from '../../shared/base/stack-labels.ts'
import { toSafeText } from '../../shared/base/safe-text.ts'
import { findTaskCause } from '../../shared/causes/tasks.ts'
import { containerName } from '../../shared/service-spec/templates.ts'
import { listRuns } from '../../shared/service-spec/process.ts'

type Attributes = Readonly<Record<string, string>>

/** The kinds of objects whose changes are events. */
export const EVENT_KINDS = ['node', 'service', 'network', 'secret', 'config', 'volume', 'task'] as const
type Target = Extract<StoreAction['target'], { $case: Exclude<ClusterEvent['type'], 'volume' | 'task'> }>

const targetOf = (action: StoreAction | undefined): Target | undefined =>
  EVENT_KINDS.some((kind) => kind === action?.target?.$case) ? (action?.target as Target) : undefined

export interface ClusterEvent {
  readonly type: (typeof EVENT_KINDS)[number]
  readonly action: 'create' | 'update' | 'remove' | 'failover' | 'complete' | 'fail' | 'reject'
  readonly id: string
  readonly attributes: Attributes
  /** The stack that owns the object, if any. */
  readonly stack?: string
}

const ACTIONS: Readonly<Record<number, ClusterEvent['action']>> = {
  [StoreActionKind.CREATE]: 'create',
  [StoreActionKind.UPDATE]: 'update',
  [StoreActionKind.REMOVE]: 'remove',
}

/**
 * Returns the event, or undefined if the change matters to no user: the first message of a watch, an assigned address,
 * a heartbeat.
 */
export function toClusterEvent({ action, previous }: WatchEvent): ClusterEvent | undefined {
  if (action?.target?.$case === 'volume')
    return previous?.target?.$case === 'volume'
      ? toFailoverEvent(previous.target.value, action.target.value)
      : undefined
  // The watch sends a task only when it, or one run of its container, ends by itself.
  if (action?.target?.$case === 'task') {
    const task = action.target.value
    const ended = listRuns([task]).find((run) => findTaskEnd(run) !== undefined) ?? task
    return toTaskEvent(ended, findTaskEnd(ended))
  }
  const now = targetOf(action)
  const before = targetOf(previous)
  const verb = ACTIONS[action?.kind ?? StoreActionKind.UNKNOWN]
  // The event of a removal may contain only the id, so use the previous object.
  const target = verb === 'remove' ? (before ?? now) : now
  if (verb === undefined || target === undefined) return undefined
  const changes = verb === 'update' ? changesOf(before, target) : {}
  if (changes === undefined) return undefined
  const stack = ownerOf(target.value.spec?.annotations?.labels)
  const attributes = { name: nameOf(target), ...changes }
  return { type: target.$case, action: verb, id: target.value.id, attributes, ...(stack !== '' && { stack }) }
}

const MAX_ERROR_LENGTH = 500
const TASK_ENDS: Readonly<Partial<Record<TaskState, ClusterEvent['action']>>> = {
  [TaskState.COMPLETE]: 'complete',
  [TaskState.FAILED]: 'fail',
  [TaskState.REJECTED]: 'reject',
}

const findTaskEnd = ({ status }: Task): ClusterEvent['action'] | undefined => status && TASK_ENDS[status.state]

/** Returns the event for any change of a task, except for its end. */
export function toTaskChange({ action, previous }: WatchEvent): ClusterEvent | undefined {
  if (action?.target?.$case !== 'task') return undefined
  const task = action.target.value
  const isEnd = previous?.target?.$case === 'task' && findTaskEnd(previous.target.value) !== findTaskEnd(task)
  return isEnd ? undefined : toTaskEvent(task, ACTIONS[action.kind])
}

/** Docker has no events of tasks. */
function toTaskEvent(task: Task, action: ClusterEvent['action'] | undefined): ClusterEvent | undefined {
  const { id, status, serviceId, serviceAnnotations, nodeId } = task
  if (serviceId === '' || status === undefined || action === undefined) return undefined
  const cause = findTaskCause(status)
  const attributes = {
    name: containerName(task),
    'com.docker.swarm.node.id': nodeId,
    'com.docker.swarm.service.id': serviceId,
    'com.docker.swarm.service.name': serviceAnnotations?.name ?? '',
    ...((action === 'fail' || action === 'complete') &&
      status.container && { exitCode: String(status.container.exitCode) }),
    // `docker events` prints it as it is.
    ...(cause && { cause: cause.code, error: toSafeText(status.error).slice(0, MAX_ERROR_LENGTH).toWellFormed() }),
  }
  return { type: 'task', action, id, attributes, stack: ownerOf(serviceAnnotations?.labels) }
}

/** Nodes publish the other events of volumes themselves. */
function toFailoverEvent(before: Volume, { name, epoch, hostname, replication }: Volume): ClusterEvent | undefined {
  const takeover = replication?.takeover
  if (epoch === before.epoch || takeover?.epoch !== epoch) return undefined
  const lost = takeover.lostMs < 0 ? {} : { 'lost.seconds': String(Math.ceil(takeover.lostMs / 1_000)) }
  return {
    type: 'volume',
    action: 'failover',
    id: name,
    attributes: { name, node: hostname, message: takeover.message, ...lost },
  }
}

function nameOf(target: Target): string {
  const name = target.value.spec?.annotations?.name ?? ''
  return target.$case === 'node' && name === '' ? (target.value.description?.hostname ?? '') : name
}

/** Returns attributes `<what>.old` and `<what>.new` for each change. Undefined if no change matters to a user. */
function changesOf(before: Target | undefined, after: Target): Attributes | undefined {
  if (before === undefined) return {}
  if (after.$case === 'node' && before.$case === 'node') return nodeChanges(before.value, after.value)
  if (after.$case === 'service' && before.$case === 'service') return serviceChanges(before.value, after.value)
  return JSON.stringify(before.value.spec) === JSON.stringify(after.value.spec) ? undefined : {}
}

function nodeChanges(before: Node, after: Node): Attributes | undefined {
  const left = apiNode(before)
  const right = apiNode(after)
  const changes = {
    ...change('availability', left.Spec.Availability, right.Spec.Availability),
    ...change('role', left.Spec.Role, right.Spec.Role),
    ...change('state', left.Status.State, right.Status.State),
    ...(left.ManagerStatus && right.ManagerStatus
      ? {
          ...change('leader', String(left.ManagerStatus.Leader ?? false), String(right.ManagerStatus.Leader ?? false)),
          ...change('reachability', left.ManagerStatus.Reachability, right.ManagerStatus.Reachability),
        }
      : {}),
  }
  const sameSpec = JSON.stringify(left.Spec) === JSON.stringify(right.Spec)
  return sameSpec && Object.keys(changes).length === 0 ? undefined : changes
}

function serviceChanges(before: Service, after: Service): Attributes | undefined {
  const left = serviceToJson(before)
  const right = serviceToJson(after)
  const changes = {
    ...change('image', left.Spec.TaskTemplate?.ContainerSpec?.Image, right.Spec.TaskTemplate?.ContainerSpec?.Image),
    ...change('replicas', replicas(left), replicas(right)),
    // A change that needs no update clears the update state. That is not reported.
    ...(right.UpdateStatus && change('updatestate', left.UpdateStatus?.State, right.UpdateStatus.State)),
    ...automationAttributes(before, after),
  }
  return before.specVersion === after.specVersion && Object.keys(changes).length === 0 ? undefined : changes
}

/** Returns attributes for the decisions of the autoscaler, the schedule and the image check. */
function automationAttributes(before: Service, { scaling, schedule, imageUpdate }: Service): Attributes {
  return {
    ...(scaling && scaling.replicas !== before.scaling?.replicas && { 'scale.reason': scaling.reason }),
    ...(schedule && schedule.lastRunMs !== (before.schedule?.lastRunMs ?? 0) && { schedule: 'started' }),
    ...(schedule && schedule.lastSkipMs !== (before.schedule?.lastSkipMs ?? 0) && { schedule: 'skipped' }),
    ...(imageUpdate &&
      imageUpdate.message !== (before.imageUpdate?.message ?? '') && { 'image.check': imageUpdate.message }),
  }
}

function replicas({ Spec }: ReturnType<typeof serviceToJson>): string | undefined {
  const count = Spec.Mode?.Replicated?.Replicas
  return count === undefined || count === null ? undefined : String(count)
}

/** As in dockerd, an empty value is left out. */
function change(what: string, before: string | undefined, after: string | undefined): Attributes {
  if ((before ?? '') === (after ?? '')) return {}
  return { ...(before ? { [`${what}.old`]: before } : {}), ...(after ? { [`${what}.new`]: after } : {}) }
}
