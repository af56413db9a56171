/** Handlers for tasks. */
import type { GetRequest, ListRequest, TaskList } from '../../../proto/gen/control.ts'
import { TaskSpec, TaskState, type Task } from '../../../proto/gen/objects.ts'
import { invalidArgument } from '../../shared/base/errors.ts'
import { containerName } from '../../shared/service-spec/templates.ts'
import { isTaskDirty } from '../task-rules/dirty.ts'
import type { ReadView } from '../store/contract.ts'
import { isStoppedTask } from '../../shared/service-spec/stops.ts'
import { withVolumeNotice } from '../volumes/status.ts'
import { ListFilters } from './filters.ts'
import type { ControlParts } from './parts.ts'
import { redactTask, redactTaskSpec } from './redact.ts'
import { find, findTask } from './references.ts'

const FILTER_KEYS = ['id', 'name', 'label', 'service', 'node', 'desired-state', '_up-to-date', '_container', 'runtime']

/** Matches `web.1`. Names of services contain no dots. */
const SLOT = /^([^.]+)\.([1-9]\d{0,9})$/

export function taskHandlers({ store }: ControlParts) {
  return {
    async getTask({ reference }: GetRequest): Promise<Task> {
      return store.view((view) => redactTask(withVolumeNotice(view, findTask(view, reference))))
    },

    async listTasks(request: ListRequest): Promise<TaskList> {
      const filters = new ListFilters(request, FILTER_KEYS)
      return store.view((view) => taskList(matchingTasks(view, filters)))
    },
  }
}

const NO_SPEC = TaskSpec.fromPartial({})

/** Returns the list with each distinct spec only once, as in the store. Tasks refer to services only by id. */
function taskList(tasks: Iterable<Task>): TaskList {
  const places = new Map<TaskSpec, number>()
  const list = { tasks: [] as Task[], specs: [] as TaskSpec[], specOf: [] as number[] }
  for (const { spec = NO_SPEC, ...task } of tasks) {
    const place = places.get(spec) ?? list.specs.push(redactTaskSpec(spec)) - 1
    places.set(spec, place)
    list.tasks.push({ ...task, spec: undefined, serviceAnnotations: undefined, endpoint: undefined })
    list.specOf.push(place)
  }
  return list
}

function* matchingTasks(view: ReadView, filters: ListFilters): Generator<Task> {
  const services = filters.values('service').map((reference) => find(view, 'service', reference).id)
  const nodes = filters.values('node').map((reference) => find(view, 'node', reference).id)
  const states = filters.values('desired-state').map(desiredState)
  const upToDate = filters.has('_up-to-date')
  const [container, another] = filters.values('_container')
  // Each value can cost the leader a pass over all tasks, and viewers may send this filter.
  if (another !== undefined) throw invalidArgument('bad-filter', 'the filter _container takes one value')
  const found =
    container === undefined
      ? candidates(view, services, nodes, filters.values('id'))
      : tasksOfContainer(view, container)
  for (const task of found) {
    if (services.length > 0 && !services.includes(task.serviceId)) continue
    if (nodes.length > 0 && !nodes.includes(task.nodeId)) continue
    if (states.length > 0 && !states.includes(task.desiredState)) continue
    if (!filters.begins('id', task.id) || !filters.begins('name', containerName(task))) continue
    if (!filters.labels('label', task.serviceAnnotations?.labels ?? {})) continue
    if (!(filters.has('runtime') ? filters.matches('runtime', runtimeOf(task)) : runtimeOf(task) === 'container'))
      continue
    // Docker's clients expect a service for each task in a list.
    if (task.oneOff !== undefined && container === undefined) continue
    if (upToDate && !isUpToDate(view, task)) continue
    yield withVolumeNotice(view, task)
  }
}

/**
 * Returns the tasks that a reference to a container may mean. It may be the container's name or id, the task's id, a
 * slot (`web.1`), or a service name. The beginning of an id may match several.
 */
export function tasksOfContainer(view: ReadView, reference: string): readonly Task[] {
  const named = view.get('task', reference.slice(reference.lastIndexOf('.') + 1))
  if (named !== undefined && (named.id === reference || containerName(named) === reference)) return [named]
  const [, serviceName = '', slot = ''] = SLOT.exec(reference) ?? []
  const [service] = slot === '' ? [] : view.byName('service', serviceName)
  if (service !== undefined) return selectCurrent([...view.tasks({ serviceId: service.id, slot: Number(slot) })])
  const whole = view.get('service', reference) ?? view.byName('service', reference)[0]
  if (whole !== undefined) return selectCurrent([...view.tasks({ serviceId: whole.id })])
  // `service ps` shows this much of an id. A shorter prefix could be meant as a name.
  const begun = reference.length >= 12 ? view.byIdPrefix('task', reference, 1) : []
  if (begun.length > 0 || !/^[0-9a-f]{1,64}$/.test(reference)) return begun
  // There is no index of container ids, because such requests are rare.
  return [...view.list('task')].filter((task) => task.status?.container?.containerId.startsWith(reference) === true)
}

/** Returns the tasks that have the containers of replicas. Those that have ended count only if there is no other. */
function selectCurrent(tasks: readonly Task[]): readonly Task[] {
  const alive = tasks.filter(isAlive)
  return alive.length > 0 ? alive : tasks.filter(({ isRevivable }) => isRevivable)
}

function isAlive(task: Task): boolean {
  const { state, process } = task.status ?? {}
  // A replica is also READY between a stop and the report of its start.
  const isBetweenRuns = state === TaskState.READY && process !== undefined && task.desiredState <= TaskState.RUNNING
  return state === TaskState.RUNNING || state === TaskState.STARTING || isBetweenRuns || isStoppedTask(task)
}

/** Yields the tasks from the index with the fewest candidates for the filters. */
function* candidates(
  view: ReadView,
  services: readonly string[],
  nodes: readonly string[],
  ids: readonly string[],
): Generator<Task> {
  const named = [...new Set(ids)].sort().flatMap((id) => view.get('task', id) ?? [])
  // The dashboard asks for whole ids after each event. Shorter ones may match many tasks.
  if (ids.length > 0 && named.length === ids.length) yield* named
  else if (services.length > 0) for (const serviceId of new Set(services)) yield* view.tasks({ serviceId })
  else if (nodes.length > 0) for (const nodeId of new Set(nodes)) yield* view.tasks({ nodeId })
  else yield* view.list('task')
}

function runtimeOf(task: Task): string {
  return task.spec?.runtime?.$case ?? ''
}

function desiredState(text: string): TaskState {
  const state = (TaskState as Readonly<Record<string, TaskState>>)[text.toUpperCase()]
  if (state === undefined) throw invalidArgument('bad-filter', `Invalid desired-state filter: '${text}'`)
  return state
}

/** Returns true if the task matches the current spec of its service. Clients wait for this after an update. */
function isUpToDate(view: ReadView, task: Task): boolean {
  const service = view.get('service', task.serviceId)
  if (service === undefined) return false
  if (service.jobStatus !== undefined) return task.jobIteration === service.jobStatus.iteration
  return !isTaskDirty(service, task, view.get('node', task.nodeId))
}
