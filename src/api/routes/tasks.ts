/** The routes `/tasks`: list, inspect, logs. */
import { Task, TaskState, type Network } from '../../../proto/gen/objects.ts'
import { hasClass, ignoreFailedRequest } from '../../shared/base/errors.ts'
import type { ControlClient } from '../control-client.ts'
import { taskSpecToJson } from '../../shared/service-spec/task.ts'
import { taskToJson } from '../convert/tasks.ts'
import { checkFilterKeys, follows, type ApiRoute, type RouteContext } from '../route.ts'
import { writeClusterLogs, type ClusterLogDeps } from './cluster-logs.ts'
import { listRequest } from './cluster-requests.ts'

export interface TaskRouteDeps extends ClusterLogDeps {
  /** Returns the id that `self` means in a filter, or undefined outside a swarm. */
  localNodeId(): string | undefined
}

const FILTERS = ['id', 'name', 'label', 'service', 'node', 'desired-state', '_up-to-date', 'runtime']

export function taskRoutes(deps: TaskRouteDeps): readonly ApiRoute[] {
  return [
    { method: 'GET', path: '/tasks', role: 'viewer', handle: (ctx) => list(ctx, deps) },
    { method: 'GET', path: '/tasks/{id}', role: 'viewer', handle: (ctx) => inspect(ctx, deps) },
    {
      method: 'GET',
      path: '/tasks/{id}/logs',
      role: 'viewer',
      since: 29,
      long: follows,
      handle: (ctx) => logs(ctx, deps),
    },
  ]
}

async function list(ctx: RouteContext, { control, localNodeId }: TaskRouteDeps): Promise<void> {
  const filters = new Map(ctx.query.filters())
  checkFilterKeys(filters, FILTERS)
  const nodes = filters.get('node')
  if (nodes !== undefined)
    filters.set(
      'node',
      nodes.map((node) => (node === 'self' ? (localNodeId() ?? node) : node)),
    )
  const request = { ...listRequest(filters), ...(ctx.query.flag('runs') && { withRuns: true }) }
  const { tasks, specs, specOf } = await control.listTasks(request, ctx.signal)
  const networks = await fetchNetworks(tasks, control, ctx.signal)
  const shown = specs.map(taskSpecToJson)
  ctx.json(
    200,
    tasks.map((task, index) => taskToJson(task, shown[specOf[index] ?? -1] ?? {}, networks)),
  )
}

async function inspect(ctx: RouteContext, deps: TaskRouteDeps): Promise<void> {
  const id = ctx.params['id'] ?? ''
  try {
    ctx.json(200, await fetchTaskJson(deps.control, id, ctx.signal))
  } catch (error) {
    const removed = hasClass(error, 'not-found') && (await findRemoved(ctx, deps, id))
    if (!removed) throw error
    ctx.json(200, removed)
  }
}

/**
 * Describes a removed task whose lines `service logs` has sent. Docker's client fails if it cannot inspect that task.
 */
async function findRemoved(ctx: RouteContext, deps: TaskRouteDeps, id: string): Promise<object | undefined> {
  const found = (await deps.clusterLogs?.())?.recentTask(id)
  const service =
    found && (await deps.control.getService({ reference: found.serviceId }, ctx.signal).catch(ignoreFailedRequest))
  if (service === undefined) return undefined
  const state = TaskState.REMOVE
  return taskToJson(Task.fromPartial({ ...found, id, desiredState: state, status: { state } }), {}, new Map())
}

/** Returns a task as `inspect` shows it. */
export async function fetchTaskJson(control: ControlClient, reference: string, signal: AbortSignal): Promise<object> {
  const task = await control.getTask({ reference }, signal)
  return taskToJson(task, taskSpecToJson(task.spec), await fetchNetworks([task], control, signal))
}

async function logs(ctx: RouteContext, deps: TaskRouteDeps): Promise<void> {
  const task = await deps.control.getTask({ reference: ctx.params['id'] ?? '' }, ctx.signal)
  const runtime = task.spec?.runtime
  const tty = runtime?.$case === 'container' && runtime.value.tty
  await writeClusterLogs(ctx, deps, { serviceId: task.serviceId, taskId: task.id, tty })
}

/** Returns the networks of tasks by id. Does not ask the manager when no task has a network. */
async function fetchNetworks(
  tasks: readonly Task[],
  control: ControlClient,
  signal: AbortSignal,
): Promise<ReadonlyMap<string, Network>> {
  if (!tasks.some((task) => task.networks.length > 0)) return new Map()
  const { networks } = await control.listNetworks({ filters: {} }, signal)
  return new Map(networks.map((network) => [network.id, network]))
}
