/** The routes `/nodes`: list, inspect, update, remove. */
import type { Empty, ListRequest, NodeList, RemoveRequest, UpdateNodeRequest } from '../../../proto/gen/control.ts'
import type { Node } from '../../../proto/gen/objects.ts'
import { apiNode, toNodeSpec } from '../convert/nodes.ts'
import { readBody } from '../fields/index.ts'
import { checkFilterKeys, type ApiRoute, type RouteContext } from '../route.ts'
import { listRequest, parseVersion } from './cluster-requests.ts'

const FILTERS = ['id', 'label', 'engine.label', 'membership', 'name', 'node.label', 'role']

/** The manager's calls for nodes. Only available on managers. */
export interface NodeControl {
  listNodes(request: ListRequest, signal?: AbortSignal): Promise<NodeList>
  getNode(request: { readonly reference: string }, signal?: AbortSignal): Promise<Node>
  updateNode(request: UpdateNodeRequest, signal?: AbortSignal): Promise<Node>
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
  await control.updateNode({ reference: ctx.params['id'] ?? '', version: parseVersion(ctx, 'node'), spec }, ctx.signal)
  ctx.empty(200)
}

async function remove(ctx: RouteContext, { control }: NodeRouteDeps): Promise<void> {
  await control.removeNode({ reference: ctx.params['id'] ?? '', force: ctx.query.flag('force') }, ctx.signal)
  ctx.empty(200)
}
