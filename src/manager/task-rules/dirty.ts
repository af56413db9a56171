/** Compares a task with the current spec of its service. */
import {
  PublishMode,
  TaskState,
  type Node,
  type Service,
  type Task,
  type TaskSpec,
  RestartCondition,
} from '../../../proto/gen/objects.ts'
import { isHeldBack } from '../../shared/service-spec/databases.ts'
import { hasHadLastRun } from '../../shared/service-spec/process.ts'
import { belongsOn } from '../placement/index.ts'
import { hasSharedLabel } from '../volumes/index.ts'
import { isSameEndpoint, isSameTask } from './same-spec.ts'
import { findChosenCondition } from './servers.ts'
import { isDead } from './task-life.ts'

/**
 * Returns true when the task must be replaced. A task with an older spec version may stay if the parts of the spec that
 * affect tasks are unchanged. If only the placement changed, it may stay if it has finished, or belongs on its node.
 */
export function isTaskDirty(service: Service, task: Task, node: Node | undefined): boolean {
  if (isOutOfProxyReach(service, task)) return true
  if (task.specVersion === service.specVersion) return false
  if (waitsInVain(service, task)) return true
  if (staysDownByOldPolicy(service, task)) return true
  const desired = service.spec?.task
  if (hasOtherEndpoint(service, task) || needsOtherLogin(desired, task)) return true
  if (isSameTask(desired, task.spec)) return false
  const mayStayOnNode = hasHadLastRun(task) || (node !== undefined && belongsOn(desired, node))
  return !(differsInPlacementAlone(desired, task.spec) && mayStayOnNode)
}

/**
 * Returns true if the task has ended, and the file's new restart key would have restarted it. The specs need not
 * differ, because a task's spec cannot tell `restart: always` or `"no"` from the default.
 */
function staysDownByOldPolicy({ spec }: Service, task: Task): boolean {
  const condition = findChosenCondition(spec)
  if (hasHadLastRun(task)) return condition === RestartCondition.ANY
  return isDead(task) && task.supervision?.condition === RestartCondition.NONE && condition !== RestartCondition.NONE
}

/** Returns true if the task is not on the ingress network, because its service got HTTP routes only later. */
function isOutOfProxyReach(service: Service, { endpoint, status }: Task): boolean {
  if (service.endpoint?.routed !== true || endpoint?.routed === true || status?.state === TaskState.NEW) return false
  return !(endpoint?.ports ?? []).some((port) => port.mode === PublishMode.INGRESS)
}

/**
 * A task keeps the labels that its service had. So a task that waits for a database must be replaced to get the
 * permission.
 */
function waitsInVain({ spec }: Service, task: Task): boolean {
  if (!isHeldBack(task.status)) return false
  return hasSharedLabel({ spec: spec?.task, serviceAnnotations: spec?.annotations }) && !hasSharedLabel(task)
}

/** Only a task that has not fetched its image yet needs the registry's login. */
function needsOtherLogin(desired: TaskSpec | undefined, { spec, status }: Task): boolean {
  const [own, current] = [spec, desired].map((each) =>
    each?.runtime?.$case === 'container' ? each.runtime.value.registryAuth : '',
  )
  const state = status?.state ?? TaskState.NEW
  return own !== current && (state <= TaskState.PREPARING || state === TaskState.REJECTED)
}

function hasOtherEndpoint(service: Service, task: Task): boolean {
  return task.endpoint !== undefined && !isSameEndpoint(service.spec?.endpoint, task.endpoint.spec)
}

function differsInPlacementAlone(desired: TaskSpec | undefined, actual: TaskSpec | undefined): boolean {
  if (desired === undefined || actual === undefined) return false
  return isSameTask({ ...desired, placement: undefined }, { ...actual, placement: undefined })
}
