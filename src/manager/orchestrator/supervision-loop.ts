/**
 * Keeps `Task.supervision` up to date in tasks that already exist. It changes without a new task when the cluster
 * reaches its feature level, or when a service gets a route or another restart key.
 */
import type { Supervision, Task } from '../../../proto/gen/objects.ts'
import type { Change, LeaderLoop, ReadView } from '../store/index.ts'
import { isTaskDirty } from '../task-rules/dirty.ts'
import { findSupervision } from '../task-rules/supervision.ts'
import { isDead, shouldRun } from '../task-rules/task-life.ts'
import { createKeyedLoop } from './keyed-loop.ts'
import type { LoopComponents } from './service-loop.ts'
import type { StoreStep } from './steps.ts'

export function createSupervisionLoop(components: LoopComponents): LeaderLoop {
  return createKeyedLoop(components, {
    name: 'supervision',
    initial: listServiceIds,
    follow(change, view, mark) {
      for (const id of listConcerned(change, view)) mark(id)
    },
    decide: (view, serviceId) => ({ steps: decideSupervision(view, serviceId) }),
  })
}

function listServiceIds(view: ReadView): readonly string[] {
  return [...view.list('service')].filter(({ behavesAsInCompose }) => behavesAsInCompose).map(({ id }) => id)
}

/** Returns the ids of the services whose supervision a change may affect. */
function listConcerned(change: Change, view: ReadView): readonly string[] {
  if (change.kind === 'service') {
    const { object: service } = change as Change<'service'>
    return service.behavesAsInCompose === true ? [service.id] : []
  }
  if (change.kind === 'cluster') {
    const { object: cluster, previous } = change as Change<'cluster'>
    return cluster.featureLevel === previous?.featureLevel ? [] : listServiceIds(view)
  }
  if (change.kind !== 'task') return []
  const { object: task, previous } = change as Change<'task'>
  const hasFoundDatabase = task.status?.container?.database !== previous?.status?.container?.database
  return task.supervision !== undefined && hasFoundDatabase ? [task.serviceId] : []
}

function decideSupervision(view: ReadView, serviceId: string): readonly StoreStep[] {
  const service = view.get('service', serviceId)
  const supervision = findSupervision(view, service)
  if (service === undefined || supervision === undefined) return []
  // A task of an older spec keeps the rules that it has, until the update replaces it.
  const isCurrent = (task: Task): boolean => !isTaskDirty(service, task, view.get('node', task.nodeId))
  return [...view.tasks({ serviceId })]
    .filter((task) => shouldRun(task) && !isDead(task) && !isSame(task.supervision, supervision) && isCurrent(task))
    .map(({ id }) => ({ type: 'supervise', taskId: id, supervision }))
}

function isSame(stored: Supervision | undefined, desired: Supervision): boolean {
  return (
    stored?.isServer === desired.isServer &&
    stored.condition === desired.condition &&
    stored.restartsUnhealthy === desired.restartsUnhealthy
  )
}
