/** Says in words what the tasks of a service are doing, and why they are where they are. */
import type { Service, Task } from '../../../../src/shared/api-types/swarm.ts'
import type { SwarmVolume } from '../../../../src/shared/api-types/volumes.ts'
import { parseTaskError } from '../../../../src/shared/causes/json.ts'
import { formatTaskError } from '../../../../src/shared/causes/task-sentences.ts'
import { formatRestarts, toDetailedState } from '../../../../src/shared/api-types/task-process.ts'
import { formatList, formatSentence, hasEnded, serviceNameOf, type Description } from '../../ui/index.ts'

/** Returns the name under which the metrics know a task. */
export const toSlotName = ({ Slot, NodeID }: Task, service: Service): string =>
  `${serviceNameOf(service)}.${Slot || (NodeID ?? '')}`

/** An update replaces a task if its spec differs, or if it started before an update that has changed something else. */
export function isOfCurrentVersion(
  { CreatedAt, Spec }: Task,
  { UpdateStatus, Spec: { TaskTemplate } }: Service,
): boolean {
  const isNew = Date.parse(CreatedAt) >= Date.parse(UpdateStatus?.StartedAt ?? '')
  const toKey = (spec: typeof TaskTemplate): string =>
    JSON.stringify([spec?.ContainerSpec, spec?.ForceUpdate ?? 0, spec?.Resources])
  return isNew || toKey(Spec) === toKey(TaskTemplate)
}

/** Returns the tasks that have not ended. A slot without a running one also shows how its last task has ended. */
export function findShownTasks(all: readonly Task[], service: Service): readonly Task[] {
  const own = all.filter(({ ServiceID, DesiredState }) => ServiceID === service.ID && DesiredState !== 'remove')
  const newestFirst = own.sort(
    (a, b) => (a.Slot ?? 0) - (b.Slot ?? 0) || Date.parse(b.CreatedAt) - Date.parse(a.CreatedAt),
  )
  return [...Map.groupBy(newestFirst, (task) => toSlotName(task, service)).values()].flatMap((tasks) => {
    const active = tasks.filter((task) => !hasEnded(task))
    const last = tasks.find(hasEnded)
    const isExplained = active.some(({ Status }) => Status.State === 'running') || last?.Status.State === 'shutdown'
    return last === undefined || isExplained ? active : [...active, last]
  })
}

const STEPS: Readonly<Record<string, string>> = {
  preparing: 'Preparing its image and volumes',
  ready: 'Waiting for its turn to start',
  starting: 'Starting',
}

export function describeTask(task: Task, service: Service): Description & { readonly reason: string } {
  const { State: state, Err = '', Message = '' } = task.Status
  const error = parseTaskError(task.Status)
  const reason = formatSentence(error ? formatTaskError(error) : '')
  if (state === 'failed') return { tone: 'danger', text: 'Failed', reason }
  if (state === 'rejected') return { tone: 'danger', text: 'Could not start', reason }
  if (hasEnded(task)) return { tone: 'idle', text: state === 'complete' ? 'Completed' : 'Stopped', reason }
  if (task.DesiredState === 'shutdown') return { tone: 'busy', text: 'Stopping', reason }
  if (task.Stopped === true) return { tone: 'idle', text: state === 'running' ? 'Stopping' : 'Stopped', reason }
  if (state === 'pending')
    return { tone: Err ? 'warning' : 'busy', text: 'Waiting', reason: formatSentence(Err || Message) }
  const restarts = formatRestarts(task.Status)
  const detail = toDetailedState(task.Status)
  if (detail === 'restarting') return { tone: 'danger', text: `Restarting${restarts}`, reason }
  if (detail === 'unhealthy') return { tone: 'warning', text: `Unhealthy${restarts}`, reason }
  if (state !== 'running') return { tone: 'busy', text: STEPS[state] ?? 'Being assigned', reason }
  const isUpdating = ['updating', 'paused', 'rollback_started'].includes(service.UpdateStatus?.State ?? '')
  const version = isOfCurrentVersion(task, service) ? 'new' : 'old'
  const running = isUpdating ? `Running the ${version} version` : 'Running'
  return { tone: 'ok', text: running + restarts, reason }
}

export function explainPlacement(service: Service, volumes: readonly SwarmVolume[]): string {
  const { Mode, TaskTemplate } = service.Spec
  const { Constraints, Preferences, MaxReplicas, Strategy } = TaskTemplate?.Placement ?? {}
  const where = Constraints?.length ? ` with ${formatList(Constraints, 10)}` : ''
  if (Mode?.Global ?? Mode?.GlobalJob) return `One task runs on every node${where}.`
  const own = volumes.filter(({ Users }) =>
    Users.some((slot) => slot.replace(/\.[^.]*$/, '') === serviceNameOf(service)),
  )
  const places = own.map(({ Name, Node }) => `${Name} is on ${Node || 'no node yet'}`)
  const labels = Preferences?.flatMap(({ Spread }) => Spread?.SpreadDescriptor ?? []) ?? []
  const isPacked = Strategy === 'binpack' || Strategy === 'pack'
  return [
    places.length > 0 && `A task runs where its volume is: ${formatList(places)}.`,
    places.length === 0 && `Tasks are ${isPacked ? 'packed onto few' : 'spread over the'} nodes${where}.`,
    places.length > 0 && where && `It needs a node${where}.`,
    labels.length > 0 && `They are balanced by ${formatList(labels)}.`,
    MaxReplicas && `A node runs at most ${MaxReplicas}.`,
  ]
    .filter(Boolean)
    .join(' ')
}
