/**
 * Keeps `Task.supervision` up to date in tasks that already exist. It changes without a new task when a service gets
 * a route or another restart key, or while it is unverified. The loop does the same for `Task.earlier_database`,
 * because the first task of a slot creates its database only after it was assigned, and for `Task.ready_ports`, because
 * the port of a route is a label of the service.
 */
import { isDeepStrictEqual } from 'node:util'
import { TaskState, type Supervision, type Task } from '../../../proto/gen/objects.ts'
import { stackOf } from '../../shared/base/stack-labels.ts'
import { listServices } from '../facts/stack-index.ts'
import type { Change, LeaderLoop, ReadView } from '../store/index.ts'
import { findStartStage } from '../task-rules/database-starts.ts'
import { isTaskDirty } from '../task-rules/dirty.ts'
import { findSupervision } from '../task-rules/supervision.ts'
import { isDead, shouldRun, stateOf } from '../task-rules/task-life.ts'
import { createKeyedLoop } from './keyed-loop.ts'
import { readyPortsOf } from './ready-ports.ts'
import type { LoopComponents } from './service-loop.ts'
import type { StoreStep } from './steps.ts'
import { mayHaveRun } from '../../shared/service-spec/process.ts'
import { findEarlierDatabase } from '../volumes/index.ts'

export function createSupervisionLoop(components: LoopComponents): LeaderLoop {
  return createKeyedLoop(components, {
    name: 'supervision',
    keyType: 'service',
    follow(change, view, mark) {
      for (const id of listConcerned(change)) mark(id)
      if (change.kind === 'task') for (const id of listPossibleClients(view, change as Change<'task'>)) mark(id)
    },
    decide: (view, serviceId) => ({
      steps: [...decideSupervision(view, serviceId), ...decideReadyPorts(view, serviceId)],
    }),
  })
}

/** Returns the ids of the services whose supervision a change may affect. */
function listConcerned(change: Change): readonly string[] {
  if (change.kind === 'service') {
    const { object: service } = change as Change<'service'>
    return service.behavesAsInCompose === true ? [service.id] : []
  }
  if (change.kind !== 'task') return []
  const { object: task, previous } = change as Change<'task'>
  const hasFoundDatabase = task.status?.container?.database !== previous?.status?.container?.database
  // The report of its database may have overtaken its status.
  const hasStartedDatabase = Boolean(task.status?.container?.database) && !mayHaveRun(previous?.status)
  return task.supervision !== undefined && (hasFoundDatabase || hasStartedDatabase) ? [task.serviceId] : []
}

/** Returns the ids of the services that may have to learn that a database has begun or finished its start. */
function listPossibleClients(view: ReadView, { type, object: task, previous }: Change<'task'>): readonly string[] {
  const stack = stackOf(task.serviceAnnotations?.labels)
  if (stack === '' || (type === 'update' && findStartStage(task) === findStartStage(previous))) return []
  return listServices(view, stack).flatMap(({ id, unverified }) => (unverified === undefined ? [] : id))
}

function decideSupervision(view: ReadView, serviceId: string): readonly StoreStep[] {
  const service = view.get('service', serviceId)
  const supervision = findSupervision(view, service)
  if (service === undefined || supervision === undefined) return []
  // A task of an older spec keeps the rules that it has, until the update replaces it.
  const isCurrent = (task: Task): boolean => !isTaskDirty(service, task, view.get('node', task.nodeId))
  return [...view.tasks({ serviceId })]
    .filter((task) => shouldRun(task) && !isDead(task))
    .flatMap((task): readonly StoreStep[] => {
      // A task that has yet to start keeps its permission to start empty.
      const earlierDatabase = mayHaveRun(task.status) ? findEarlierDatabase(view, task) : task.earlierDatabase
      const isUpToDate =
        isSame(task.supervision, supervision) && isDeepStrictEqual(task.earlierDatabase, earlierDatabase)
      if (isUpToDate || !isCurrent(task)) return []
      return [{ type: 'supervise', taskId: task.id, rules: { supervision, earlierDatabase } }]
    })
}

/** A task that has never served must not keep waiting for a port that the user has corrected. */
function decideReadyPorts(view: ReadView, serviceId: string): readonly StoreStep[] {
  const service = view.get('service', serviceId)
  if (service?.behavesAsInCompose !== true) return []
  const readyPorts = readyPortsOf(service)
  return [...view.tasks({ serviceId })]
    .filter((task) => shouldRun(task) && stateOf(task) < TaskState.RUNNING)
    .filter((task) => task.readyPorts !== undefined && !isDeepStrictEqual(task.readyPorts.ports, readyPorts?.ports))
    .filter((task) => !isTaskDirty(service, task, view.get('node', task.nodeId)))
    .map(({ id }) => ({ type: 'await-ports', taskId: id, readyPorts }))
}

function isSame(stored: Supervision | undefined, desired: Supervision): boolean {
  return (
    stored?.isServer === desired.isServer &&
    stored.condition === desired.condition &&
    stored.isRepeat === desired.isRepeat &&
    stored.isUnverified === desired.isUnverified &&
    stored.awaitsDatabase === desired.awaitsDatabase &&
    stored.containerName === desired.containerName &&
    stored.restartsUnhealthy === desired.restartsUnhealthy
  )
}
