/** Finds the tasks that a client means by the name or id of a container. */
import { TaskState, type Service, type Task } from '../../../proto/gen/objects.ts'
import { nameOf } from '../../shared/service-spec/lookups.ts'
import { notFound } from '../../shared/base/errors.ts'
import { SHORT_ID_LENGTH } from '../../shared/base/ids.ts'
import { stackOf } from '../../shared/base/stack-labels.ts'
import {
  ambiguousName,
  findPublicContainerName,
  listNamePrefixes,
  parseNumberedName,
} from '../../shared/service-spec/compose-names.ts'
import { toRunName } from '../../shared/syntax/run-name.ts'
import { isHalted } from '../../shared/service-spec/stops.ts'
import { containerName } from '../../shared/service-spec/templates.ts'
import { defineIndex, type ReadView } from '../store/index.ts'
import { isDead, newestFirst, shouldRun } from '../task-rules/task-life.ts'

/** Matches `web.1`. Names of services contain no dots. */
const SLOT = /^([^.]+)\.([1-9]\d{0,9})$/

const BY_CONTAINER_NAME = defineIndex('service', ({ spec }) =>
  spec?.composeKeys?.containerName ? [spec.composeKeys.containerName] : [],
)

const BY_NAME_PREFIX = defineIndex('service', ({ spec }) => listNamePrefixes(spec?.annotations))

/** Decides whether the `container_name` of a service is valid for the caller. */
type NameCheck = (service: Service) => boolean

const hasPublicName: NameCheck = ({ spec }) => findPublicContainerName(spec) !== undefined

/**
 * Returns the tasks that a reference to a container may mean. The first of these that matches decides:
 *
 * 1. the name of a container, or the id of its task;
 * 2. a slot (`web.1`), or a service;
 * 3. at least 12 characters of an id;
 * 4. a name from Compose: `shop-web-run-3fa…`, `shop-db-1`, or a `container_name`;
 * 5. a shorter prefix of a container's id, which may match several. As in Docker, the name `db` comes before that.
 *
 * @throws invalid-argument `ambiguous-name`; not-found `no-such-container` for a name that is not valid for the caller
 */
export function tasksOfContainer(view: ReadView, reference: string, acceptsName = hasPublicName): readonly Task[] {
  const ofSwarmName = findBySwarmName(view, reference)
  if (ofSwarmName !== undefined) return ofSwarmName
  const ofId = findByIdPrefix(view, reference)
  // A shorter prefix could be meant as a name.
  if (ofId.length > 0 && reference.length >= SHORT_ID_LENGTH) return ofId
  const ofComposeName = findByRunName(view, reference) ?? findByComposeName(view, reference, acceptsName)
  if (ofComposeName !== undefined) return ofComposeName
  const [refused] = view.byKey(BY_CONTAINER_NAME, reference)
  if (refused === undefined || ofId.length > 0) return ofId
  const reason = `${nameOf(refused)} has this container_name, but a deployer may have chosen it`
  throw notFound('no-such-container', `No such container: ${reference}: ${reason}; use ${nameOf(refused)}.1`)
}

function findBySwarmName(view: ReadView, reference: string): readonly Task[] | undefined {
  const named = view.get('task', reference.slice(reference.lastIndexOf('.') + 1))
  if (named !== undefined && (named.id === reference || containerName(named) === reference)) return [named]
  const [, serviceName = '', slot = ''] = SLOT.exec(reference) ?? []
  const [service] = slot === '' ? [] : view.byName('service', serviceName)
  if (service !== undefined) return chooseCurrent([...view.tasks({ serviceId: service.id, slot: Number(slot) })])
  const whole = view.get('service', reference) ?? view.byName('service', reference)[0]
  return whole && selectReplicas([...view.tasks({ serviceId: whole.id })])
}

function findByIdPrefix(view: ReadView, reference: string): readonly Task[] {
  const begun = reference.length >= SHORT_ID_LENGTH ? view.byIdPrefix('task', reference, 1) : []
  if (begun.length > 0 || !/^[0-9a-f]{1,64}$/.test(reference)) return begun
  // There is no index of container ids, because such requests are rare.
  return [...view.list('task')].filter((task) => task.status?.container?.containerId.startsWith(reference) === true)
}

function findByRunName(view: ReadView, name: string): readonly Task[] | undefined {
  const [task] = name.includes('-run-') ? view.byIdPrefix('task', name.slice(-SHORT_ID_LENGTH), 1) : []
  if (task?.oneOff === undefined) return undefined
  const service = task.serviceAnnotations
  return toRunName(stackOf(service?.labels), service?.name ?? '', task.id) === name ? [task] : undefined
}

/** Services compete for a name even while they have no container, so that an outage cannot change what it means. */
function findByComposeName(view: ReadView, name: string, acceptsName: NameCheck): readonly Task[] | undefined {
  const numbered = parseNumberedName(name)
  const byNumber = numbered ? view.byKey(BY_NAME_PREFIX, numbered.prefix) : []
  const byContainerName = view.byKey(BY_CONTAINER_NAME, name).filter(acceptsName)
  const services = [...byNumber, ...byContainerName]
  const [service] = services
  if (service === undefined) return undefined
  const serviceNames = new Set(services.map(nameOf))
  if (serviceNames.size > 1)
    throw ambiguousName(
      name,
      [...serviceNames].map((each) => `${each}.1`),
    )

  const tasks = [...view.tasks({ serviceId: service.id })]
  if (numbered && byNumber.length > 0) return chooseCurrent(selectReplica(service, tasks, numbered.number))
  const current = chooseCurrent(tasks)
  const replicas = new Set(current.map(({ slot, nodeId }) => slot || nodeId))
  if (replicas.size > 1) throw ambiguousName(name, current.map(containerName))
  return current
}

/** Returns the tasks of the replica with this number. Global replicas count in the order of their nodes' ids. */
function selectReplica({ spec }: Service, tasks: readonly Task[], number: number): readonly Task[] {
  if (spec?.mode?.mode?.$case.startsWith('global')) {
    const nodeIds = new Set(tasks.filter(shouldRun).map(({ nodeId }) => nodeId))
    const nodeId = [...nodeIds].sort()[number - 1]
    return tasks.filter((task) => task.nodeId === nodeId)
  }
  return tasks.filter((task) => task.slot === number)
}

/** Returns the replicas. Without any, returns the last task that has ended, whose log and files a user may want. */
function chooseCurrent(tasks: readonly Task[]): readonly Task[] {
  const replicas = selectReplicas(tasks)
  if (replicas.length > 0) return replicas
  const ended = tasks.filter((task) => isDead(task) && Boolean(task.status?.container?.containerId))
  return ended.sort(newestFirst).slice(0, 1)
}

/** Returns the tasks that have the containers of replicas. Those that have ended count only if there is no other. */
function selectReplicas(tasks: readonly Task[]): readonly Task[] {
  const alive = tasks.filter(isAlive)
  return alive.length > 0 ? alive : tasks.filter(({ isRevivable }) => isRevivable)
}

function isAlive(task: Task): boolean {
  const { state, process } = task.status ?? {}
  // A replica is also READY between a stop and the report of its start.
  const isBetweenRuns = state === TaskState.READY && process !== undefined && task.desiredState <= TaskState.RUNNING
  return state === TaskState.RUNNING || state === TaskState.STARTING || isBetweenRuns || isHalted(task)
}
