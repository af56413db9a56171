/** Presents the tasks of a stack as Compose's containers: one for each replica, without the history of its slot. */
import type { ServiceState } from '../../shared/api-types/stops.ts'
import { hasClass } from '../../shared/base/errors.ts'
import { STACK_LABEL, stackOf } from '../../shared/base/stack-labels.ts'
import type { Cli, OptionSpec, OptionValues } from '../command.ts'
import type { ServiceObject, TaskObject } from '../swarm-types.ts'

export const INDEX: OptionSpec = { flags: '--index <uint>', help: 'Number of the replica, if the service has several' }

/** For commands that make a call for each replica. A manager serves no more calls of one user at a time. */
export const MAX_CONCURRENT_CALLS = 8

export interface ComposeReplica {
  readonly service: ServiceObject
  /** The routes of containers accept its id, on any manager. */
  readonly task: TaskObject
  /** Counts from 1. */
  readonly index: number
  /** As its node has last reported it. A `created` replica may have no container yet. */
  readonly state: 'created' | 'running' | 'restarting' | 'exited'
}

/** Lists the services of one stack or of all stacks, sorted by name. */
export async function listServices(cli: Cli, stack?: string): Promise<readonly ServiceObject[]> {
  const label = [stack === undefined ? STACK_LABEL : `${STACK_LABEL}=${stack}`]
  const services = await cli.client().call('GET /services', { query: { filters: { label } }, signal: cli.signal })
  return services.sort((a, b) => a.Spec.Name.localeCompare(b.Spec.Name, 'en'))
}

/** Returns the name of a service in the Compose file: `shop_db` becomes `db`. */
export const toServiceKey = ({ Spec }: ServiceObject): string => Spec.Name.replace(`${stackOf(Spec.Labels)}_`, '')

export const isJob = ({ Spec }: ServiceObject): boolean =>
  (Spec.Mode?.ReplicatedJob ?? Spec.Mode?.GlobalJob) !== undefined

/** Lists the replicas of these services, in the order of the services and then of their numbers. */
export async function listReplicas(cli: Cli, services: readonly ServiceObject[]): Promise<readonly ComposeReplica[]> {
  if (services.length === 0) return []
  const filters = { service: services.map(({ ID }) => ID) }
  const tasks = await cli.client().call('GET /tasks', { query: { filters }, signal: cli.signal })
  const byService = Map.groupBy(tasks, ({ ServiceID }) => ServiceID)
  return services.flatMap((service) => toReplicas(service, byService.get(service.ID) ?? []))
}

/** Applies the flag `INDEX`. As in Compose, 0 means that it is not set. */
export function selectIndex(replicas: readonly ComposeReplica[], options: OptionValues): readonly ComposeReplica[] {
  const wanted = Number(options['index'] ?? 0)
  return replicas.filter(({ index }) => wanted === 0 || index === wanted)
}

/** Chooses the task that stands for each slot. The replicas of a global service are numbered by node id. */
export function toReplicas(service: ServiceObject, tasks: readonly TaskObject[]): readonly ComposeReplica[] {
  const isGlobal = (service.Spec.Mode?.Global ?? service.Spec.Mode?.GlobalJob) !== undefined
  const candidates = tasks.filter(
    ({ DesiredState, Status }) => DesiredState !== 'remove' && !['shutdown', 'orphaned'].includes(Status.State),
  )
  const nodeIds = [...new Set(candidates.map(({ NodeID }) => NodeID))].sort()
  const toIndex = ({ NodeID, Slot = 0 }: TaskObject): number => {
    if (isGlobal) return nodeIds.indexOf(NodeID) + 1
    // The API counts the slots of a job from 0.
    return isJob(service) ? Slot + 1 : Slot
  }
  const bestLast = candidates.toSorted((a, b) => rank(a) - rank(b) || Date.parse(a.CreatedAt) - Date.parse(b.CreatedAt))
  const byIndex = new Map(bestLast.map((task) => [toIndex(task), task]))
  const replicas = [...byIndex].map(([index, task]) => ({ service, task, index, state: toState(task) }))
  return replicas.sort((a, b) => a.index - b.index)
}

/** During an update, a slot has two tasks. The one that serves stands for it. */
function rank(task: TaskObject): number {
  if (task.DesiredState === 'shutdown' || hasEnded(task)) return 0
  return task.Status.State === 'running' ? 2 : 1
}

const hasEnded = ({ Status }: TaskObject): boolean => ['complete', 'failed', 'rejected'].includes(Status.State)

export function toState(task: TaskObject): ComposeReplica['state'] {
  const { State, Process, ContainerStatus } = task.Status
  if (!ContainerStatus?.ContainerID) return 'created'
  if (State === 'running') return 'running'
  if (State === 'starting') return Process?.Phase === 'down' ? 'restarting' : 'running'
  return hasEnded(task) || task.Stopped === true ? 'exited' : 'created'
}

/** Returns the name that Compose would give the container. `docker exec` and its relatives accept it. */
export function toContainerName({ service, index }: ComposeReplica): string {
  const numbered = `${stackOf(service.Spec.Labels)}-${toServiceKey(service)}-${index}`
  return index === 1 ? (service.ComposeKeys?.ContainerName ?? numbered) : numbered
}

/** Returns no states if the user sees no such stack. @throws the errors of the route */
export async function readStates(cli: Cli, stack: string): Promise<readonly ServiceState[]> {
  try {
    return (await cli.client().call('GET /stacks/{name}/state', { params: { name: stack }, signal: cli.signal }))
      .Services
  } catch (error) {
    if (hasClass(error, 'not-found')) return []
    throw error
  }
}
