/** The routes `/configs`: list, create, inspect, update, remove. */
import type { ControlClient } from '../control-client.ts'
import { configSpecFromJson, configToJson } from '../convert/payloads.ts'
import { checkFilterKeys, type ApiRoute, type RouteContext } from '../route.ts'
import { listRequest, requiredBody, parseVersion } from './cluster-requests.ts'

export interface ConfigRouteDeps {
  readonly control: ControlClient
}

const FILTERS = ['id', 'label', 'name', 'names']
const SINCE = 30

export function configRoutes(deps: ConfigRouteDeps): readonly ApiRoute[] {
  return [
    { method: 'GET', path: '/configs', role: 'deployer', since: SINCE, handle: (ctx) => list(ctx, deps) },
    { method: 'POST', path: '/configs/create', role: 'deployer', since: SINCE, handle: (ctx) => create(ctx, deps) },
    { method: 'GET', path: '/configs/{id}', role: 'deployer', since: SINCE, handle: (ctx) => inspect(ctx, deps) },
    {
      method: 'POST',
      path: '/configs/{id}/update',
      role: 'deployer',
      since: SINCE,
      handle: (ctx) => update(ctx, deps),
    },
    { method: 'DELETE', path: '/configs/{id}', role: 'deployer', since: SINCE, handle: (ctx) => remove(ctx, deps) },
  ]
}

/** Unlike in Docker, the list has no `Data`: each config has up to 1 MB, and clients read it with `inspect`. */
async function list(ctx: RouteContext, { control }: ConfigRouteDeps): Promise<void> {
  const filters = ctx.query.filters()
  checkFilterKeys(filters, FILTERS)
  const { configs } = await control.listConfigs(listRequest(filters), ctx.signal)
  ctx.json(200, configs.map(configToJson))
}

async function create(ctx: RouteContext, { control }: ConfigRouteDeps): Promise<void> {
  const spec = configSpecFromJson(await requiredBody(ctx), ctx.version)
  const { id } = await control.createConfig({ spec }, ctx.signal)
  ctx.json(201, { ID: id })
}

async function inspect(ctx: RouteContext, { control }: ConfigRouteDeps): Promise<void> {
  ctx.json(200, configToJson(await control.getConfig({ reference: ctx.params['id'] ?? '' }, ctx.signal)))
}

async function update(ctx: RouteContext, { control }: ConfigRouteDeps): Promise<void> {
  const version = parseVersion(ctx, 'config')
  const spec = configSpecFromJson(await requiredBody(ctx), ctx.version)
  await control.updateConfig({ reference: ctx.params['id'] ?? '', version, spec }, ctx.signal)
  ctx.empty(200)
}

async function remove(ctx: RouteContext, { control }: ConfigRouteDeps): Promise<void> {
  await control.removeConfig({ reference: ctx.params['id'] ?? '', force: false }, ctx.signal)
  ctx.empty(204)
}
