/** Describes why a task has ended, waits or has moved. Pure. */
import { NodeAvailability, NodeState, TaskState, type Task, ProcessPhase } from '../../../proto/gen/objects.ts'
import type { NodeSample } from '../../../proto/gen/usage.ts'
import type { HistoryEvent } from '../../shared/api-types/history.ts'
import { ownerOf } from '../../shared/base/stack-labels.ts'
import {
  findTaskError,
  formatProcessKill,
  formatTaskError,
  toPublicError,
  isQuoting,
} from '../../shared/causes/task-sentences.ts'
import { findNewExit, isFinished, isUnhealthy } from '../../shared/service-spec/process.ts'
import type { Change, ReadView } from '../store/index.ts'
import { shorten } from './changes.ts'

const MAX_QUOTE_LENGTH = 400
const ENDS: readonly (TaskState | undefined)[] = [TaskState.COMPLETE, TaskState.FAILED, TaskState.REJECTED]

/** Returns true if the task of a service, or one run of its container, has ended by itself in this change. */
export const hasJustEnded = (change: Change<'task'>): boolean => findEndedRun(change) !== undefined

function findEndedRun({ type, object: task, previous }: Change<'task'>): Task | undefined {
  if (type !== 'update' || task.serviceId === '') return undefined
  const state = task.status?.state
  return state !== previous?.status?.state && ENDS.includes(state) ? task : findNewExit(task, previous)
}

/** The sentences name neither the task nor its node, so that repetitions are equal. */
export function describeTask(change: Change<'task'>, view: ReadView): readonly HistoryEvent[] {
  const { type, object: task, previous } = change
  // The last tasks of a removed service may still fail, which concerns nobody.
  if (type !== 'update' || task.status === undefined || view.get('service', task.serviceId) === undefined) return []
  const { state, error } = task.status
  let event: HistoryEvent | undefined
  const ended = findEndedRun(change)
  const isFirstRun = (task.status.process?.exits.length ?? 0) === 0 && !isUnhealthy(previous?.status)
  if (ended) event = { ...withFinality(describeEnd(ended), ended), Node: findHostname(view, task.nodeId) }
  else if (isUnhealthy(task.status) && !isUnhealthy(previous?.status) && task.supervision?.restartsUnhealthy !== true)
    event = { Kind: 'failure', Level: 'warning', Text: `A task of ${serviceName(task)} became unhealthy` }
  else if (state === TaskState.PENDING && error !== '' && error !== previous?.status?.error)
    event = { Kind: 'wait', Level: 'warning', Text: `A task of ${serviceName(task)} had to wait: ${error}` }
  else if (state === TaskState.RUNNING && state !== previous?.status?.state && isFirstRun)
    event = describeMove(task, view)
  if (event === undefined) return []
  return [{ ...event, Service: serviceName(task), Stack: ownerOf(task.serviceAnnotations?.labels), Task: task.id }]
}

/** Describes the processes that a node has lost for lack of memory. A task that has ended that way says so itself. */
export function describeKills(view: ReadView, nodeId: string, sample: NodeSample): readonly HistoryEvent[] {
  return sample.tasks.flatMap(({ taskId, kill }): readonly HistoryEvent[] => {
    const task = kill && view.get('task', taskId)
    if (kill === undefined || task?.nodeId !== nodeId || task.serviceId === '') return []
    if (findTaskError(task.status)?.cause.code === 'evicted') return []
    const Text = formatProcessKill(serviceName(task), kill)
    const about = { Service: serviceName(task), Stack: ownerOf(task.serviceAnnotations?.labels), Task: taskId }
    return [{ Kind: 'failure', Level: 'error', Text, Node: findHostname(view, nodeId), ...about }]
  })
}

const serviceName = (task: Task): string => task.serviceAnnotations?.name ?? ''

export const findHostname = (view: ReadView, nodeId: string): string =>
  view.get('node', nodeId)?.description?.hostname ?? nodeId

/** Says if the task stays down, and which key would change that. */
function withFinality(event: HistoryEvent, { status }: Task): HistoryEvent {
  if (status?.process?.phase !== ProcessPhase.FINAL) return event
  return { ...event, Text: `${event.Text}; it is not restarted, unless its file says "restart: always"` }
}

function describeEnd(task: Task): HistoryEvent {
  const isJob = task.jobIteration !== undefined
  const subject = `A task of ${isJob ? 'the job ' : ''}${serviceName(task)}`
  const { state, message = '' } = task.status ?? {}
  const error = findTaskError(task.status)
  if (state === TaskState.COMPLETE)
    return isJob || isFinished(task)
      ? { Kind: 'exit', Level: 'info', Text: `${subject} has completed` }
      : { Kind: 'exit', Level: 'warning', Text: `${subject} exited by itself, with status 0` }
  // Its status and its last lines say nothing about a power cut.
  if (error?.cause.code === 'node-down')
    return { Kind: 'node', Level: 'error', Text: `${subject} ended, because its machine lost power or was restarted` }
  if (error?.cause.code === 'evicted') return { Kind: 'failure', Level: 'error', Text: `${subject} was ${error.error}` }
  const verb = state === TaskState.FAILED ? 'failed' : 'could not start'
  const Text = `${subject} ${verb}: ${error ? formatTaskError(toPublicError(error)) : message}`
  const quote = error && isQuoting(error.cause) && { Quote: shorten(error.error, MAX_QUOTE_LENGTH) }
  return { Kind: 'failure', Level: 'error', Text, ...quote }
}

function describeMove(task: Task, view: ReadView): HistoryEvent | undefined {
  if (task.slot === 0) return undefined
  const { isOptionalMove, isRebalance, nodeId = '' } = task.predecessor ?? {}
  if (isOptionalMove)
    return toMoveEvent(task, view, nodeId, isRebalance ? 'running too many replicas' : 'short of memory')
  // Tasks in between may have failed before they had a container.
  const [earlier] = [...view.tasks({ serviceId: task.serviceId, slot: task.slot })]
    .filter(({ id, status }) => id !== task.id && status?.container?.containerId)
    .sort((a, b) => (b.meta?.createdAtMs ?? 0) - (a.meta?.createdAtMs ?? 0))
  const node = earlier && earlier.nodeId !== task.nodeId ? view.get('node', earlier.nodeId) : undefined
  const isDown = node?.status?.state === NodeState.DOWN
  if (node === undefined || (!isDown && node.spec?.availability !== NodeAvailability.DRAIN)) return undefined
  return toMoveEvent(task, view, node.id, isDown ? 'down' : 'drained')
}

function toMoveEvent(task: Task, view: ReadView, sourceId: string, sourceState: string): HistoryEvent {
  const from = findHostname(view, sourceId)
  const to = findHostname(view, task.nodeId)
  const Text = `A task of ${serviceName(task)} moved from ${from} to ${to}, because ${from} was ${sourceState}`
  return { Kind: 'move', Level: 'info', Text, Node: from }
}
