/** The routes `/nodes`: list, inspect, update, remove, forecast. */
import type { Empty, ListRequest, NodeList, RemoveRequest, UpdateNodeRequest } from '../../../proto/gen/control.ts'
import type { Forecast, ForecastRequest, TaskFate } from '../../../proto/gen/forecast.ts'
import type { Node } from '../../../proto/gen/objects.ts'
import type { NodeForecast, TaskForecast } from '../../shared/api-types/forecast.ts'
import { nameOf } from '../../shared/service-spec/lookups.ts'
import { apiNode, toNodeSpec } from '../convert/nodes.ts'
import { readBody } from '../fields/index.ts'
import { checkFilterKeys, type ApiRoute, type RouteContext } from '../route.ts'
import { ownRoute, type RouteCall } from '../own-route.ts'
import { listRequest, parseVersion } from './cluster-requests.ts'

const FILTERS = ['id', 'label', 'engine.label', 'membership', 'name', 'node.label', 'role']

/** The manager's calls for nodes. Only available on managers. */
export interface NodeControl {
  listNodes(request: ListRequest, signal?: AbortSignal): Promise<NodeList>
  getNode(request: { readonly reference: string }, signal?: AbortSignal): Promise<Node>
  updateNode(request: UpdateNodeRequest, signal?: AbortSignal): Promise<Node>
  forecastNode(request: ForecastRequest, signal?: AbortSignal): Promise<Forecast>
  removeNode(request: RemoveRequest, signal?: AbortSignal): Promise<Empty>
}

export interface NodeRouteDeps {
  readonly control: NodeControl
}

export function nodeRoutes(deps: NodeRouteDeps): readonly ApiRoute[] {
  return [
    { method: 'GET', path: '/nodes', role: 'viewer', handle: (ctx) => list(ctx, deps) },
    {
      method: 'GET',
      path: '/nodes/{id}',
      role: 'viewer',
      handle: async (ctx) =>
        ctx.json(200, apiNode(await deps.control.getNode({ reference: ctx.params['id'] ?? '' }, ctx.signal))),
    },
    { method: 'POST', path: '/nodes/{id}/update', role: 'admin', handle: (ctx) => update(ctx, deps) },
    ownRoute('GET /nodes/{id}/forecast', (ctx) => forecast(ctx, deps)),
    { method: 'DELETE', path: '/nodes/{id}', role: 'admin', handle: (ctx) => remove(ctx, deps) },
  ]
}

async function list(ctx: RouteContext, { control }: NodeRouteDeps): Promise<void> {
  const filters = ctx.query.filters()
  checkFilterKeys(filters, FILTERS)
  const { nodes } = await control.listNodes(listRequest(filters), ctx.signal)
  ctx.json(200, nodes.map(apiNode))
}

async function update(ctx: RouteContext, { control }: NodeRouteDeps): Promise<void> {
  const spec = toNodeSpec(await readBody(ctx, 'POST /nodes/{id}/update'))
  const user = ctx.user && nameOf(ctx.user)
  await control.updateNode(
    { reference: ctx.params['id'] ?? '', version: parseVersion(ctx, 'node'), spec, user },
    ctx.signal,
  )
  ctx.empty(200)
}

async function remove(ctx: RouteContext, { control }: NodeRouteDeps): Promise<void> {
  await control.removeNode({ reference: ctx.params['id'] ?? '', force: ctx.query.flag('force') }, ctx.signal)
  ctx.empty(200)
}

/** Essaim only. It is for admins, because the response names the services of all stacks. */
async function forecast(ctx: RouteCall<'GET /nodes/{id}/forecast'>, { control }: NodeRouteDeps): Promise<NodeForecast> {
  const { event } = ctx.query
  const { id: nodeId } = await control.getNode({ reference: ctx.params.id }, ctx.signal)
  const nodeIds = new Set([nodeId])
  for (const reference of ctx.query.with ?? []) nodeIds.add((await control.getNode({ reference }, ctx.signal)).id)
  const managers = (await control.listNodes({ filters: {} }, ctx.signal)).nodes.filter(({ manager }) => manager)
  const others = managers
    .map(apiNode)
    .filter((node) => !nodeIds.has(node.ID) && node.ManagerStatus?.Reachability === 'reachable')
  const fails = event === 'failure'
  const keepsMajority = others.length * 2 > managers.length
  const request = { nodeId, otherNodeIds: [...nodeIds].slice(1), fails, keepsMajority }
  const { tasks, volumes, pauses } = await control.forecastNode(request, ctx.signal)
  return {
    KeepsMajority: keepsMajority,
    Pauses: pauses.map(({ name, effect }) => ({ Service: name, Effect: effect })),
    Tasks: tasks.map(toTaskForecast),
    Volumes: volumes.map(({ name, sizeBytes, hostname, reason }) => ({
      Name: name,
      Size: sizeBytes,
      Outcome: reason !== '' ? 'stays' : fails ? 'fails-over' : 'moves',
      Node: hostname,
      Reason: reason,
    })),
  }
}

function toTaskForecast({ name, serviceName, hostname, reason, ends, isSpared }: TaskFate): TaskForecast {
  const withoutNode = isSpared ? 'stays' : 'waits'
  const outcome = ends ? 'ends' : reason === '' ? 'moves' : withoutNode
  return { Name: name, Service: serviceName, Outcome: outcome, Node: hostname, Reason: reason }
}
