/** Derives what clients see of a service's progress: its update status, and its counts of tasks. */
import type { ServiceList_TaskCounts } from '../../../proto/gen/control.ts'
import {
  NodeState,
  TaskState,
  UpdateState,
  type Service,
  type Task,
  type UpdateStatus,
} from '../../../proto/gen/objects.ts'
import { stackOf } from '../../shared/base/stack-labels.ts'
import { staysStopped } from '../../shared/service-spec/stops.ts'
import { effectiveMode } from '../facts/service-state.ts'
import type { ReadView } from '../store/contract.ts'
import { hasFinished } from '../task-rules/ended.ts'
import { staysFinished } from '../task-rules/exit-marks.ts'
import { createdAtMs } from '../task-rules/task-life.ts'

export function warnOfStop(service: Service): readonly string[] {
  if (!staysStopped(service)) return []
  const { name = '', labels } = service.spec?.annotations ?? {}
  return [`${name} has stopped replicas, which get the change after "essaim stack start ${stackOf(labels)} ${name}"`]
}

/** Returns an update status for a service that was changed during its stop. Docker's client would wait for ever. */
export function describePostponedUpdate(service: Service): UpdateStatus | undefined {
  const [message] = warnOfStop(service)
  if (message === undefined || service.stop?.specVersion === service.specVersion) return undefined
  const mode = effectiveMode(service)
  if (mode?.$case === 'replicated' && mode.value.replicas === 0) return undefined
  return { state: UpdateState.PAUSED, startedAtMs: service.meta?.updatedAtMs ?? 0, completedAtMs: 0, message }
}

/**
 * Returns an update status that reports why a node rejects the service's tasks, for example because the image does not
 * exist. Clients that wait for a new service stop with this message. The tasks are retried, and the status disappears
 * when they run or complete.
 */
export function startFailure(view: ReadView, service: Service): UpdateStatus | undefined {
  const tasks = [...view.tasks({ serviceId: service.id })].filter((task) => task.specVersion === service.specVersion)
  const placeOf = ({ slot, nodeId }: Task): string => (slot === 0 ? nodeId : String(slot))
  // By slot or node. Tasks that were rejected before this no longer matter.
  const succeededAtMs = new Map<string, number>()
  for (const task of tasks) {
    const place = placeOf(task)
    if (task.status?.state === TaskState.RUNNING) succeededAtMs.set(place, Infinity)
    else if (task.status?.state === TaskState.COMPLETE)
      succeededAtMs.set(place, Math.max(createdAtMs(task), succeededAtMs.get(place) ?? 0))
  }
  const refused = tasks.find(
    (task) =>
      task.status?.state === TaskState.REJECTED && createdAtMs(task) > (succeededAtMs.get(placeOf(task)) ?? -Infinity),
  )
  if (refused?.status === undefined) return undefined
  return {
    state: UpdateState.PAUSED,
    startedAtMs: refused.status.timestampMs,
    completedAtMs: 0,
    message: `task ${refused.id} cannot start: ${refused.status.error}`,
  }
}

/**
 * Counts the tasks of a service. Tasks on a node that is down do not count as running, because their replacements count
 * instead. The same applies to nodes that have not connected since the cluster was recovered.
 */
export function countTasks(view: ReadView, service: Service): ServiceList_TaskCounts {
  const isAbsent = (nodeId: string): boolean => {
    const state = view.get('node', nodeId)?.status?.state
    return state === NodeState.DOWN || state === NodeState.DISCONNECTED
  }
  const mode = effectiveMode(service)
  const job = service.jobStatus
  let running = 0
  let completed = 0
  let desired = 0
  for (const task of view.tasks({ serviceId: service.id })) {
    if (job !== undefined && task.jobIteration !== job.iteration) continue
    if (task.status?.state === TaskState.RUNNING && !isAbsent(task.nodeId)) running += 1
    if (task.status?.state === TaskState.COMPLETE) completed += 1
    // A global service does not wait for a node that is down, although it keeps its task there.
    if (mode?.$case === 'global' && view.get('node', task.nodeId)?.status?.state === NodeState.DOWN) continue
    // Completed tasks are not counted as desired, because clients add the two numbers.
    if (task.desiredState <= TaskState.COMPLETE && task.status?.state !== TaskState.COMPLETE) desired += 1
  }
  // Most services have no completed task, and so need no closer look.
  const isDone = completed > 0 ? hasFinished(view, service) : staysFinished(service)
  const isIdle = isDone || (job !== undefined && service.schedule?.running === false)
  if (isIdle) return { running, completed, desired: 0 }
  if (mode?.$case === 'replicated') return { running, completed, desired: mode.value.replicas }
  if (mode?.$case === 'replicatedJob') return { running, completed, desired: mode.value.maxConcurrent }
  return { running, completed, desired }
}
