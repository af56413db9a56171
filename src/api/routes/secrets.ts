/** The routes `/secrets`: list, create, inspect, update, compare, remove. */
import type { ControlClient } from '../control-client.ts'
import { secretSpecFromJson, secretToJson } from '../convert/payloads.ts'
import { checkFilterKeys, type ApiRoute, type RouteContext } from '../route.ts'
import { listRequest, requiredBody, parseVersion } from './cluster-requests.ts'

export interface SecretRouteDeps {
  readonly control: ControlClient
}

const FILTERS = ['id', 'label', 'name', 'names']
const SINCE = 25

export function secretRoutes(deps: SecretRouteDeps): readonly ApiRoute[] {
  return [
    { method: 'GET', path: '/secrets', role: 'deployer', since: SINCE, handle: (ctx) => list(ctx, deps) },
    { method: 'POST', path: '/secrets/create', role: 'deployer', since: SINCE, handle: (ctx) => create(ctx, deps) },
    { method: 'GET', path: '/secrets/{id}', role: 'deployer', since: SINCE, handle: (ctx) => inspect(ctx, deps) },
    {
      method: 'POST',
      path: '/secrets/{id}/update',
      role: 'deployer',
      since: SINCE,
      handle: (ctx) => update(ctx, deps),
    },
    { method: 'DELETE', path: '/secrets/{id}', role: 'deployer', since: SINCE, handle: (ctx) => remove(ctx, deps) },
  ]
}

async function list(ctx: RouteContext, { control }: SecretRouteDeps): Promise<void> {
  const filters = ctx.query.filters()
  checkFilterKeys(filters, FILTERS)
  const { secrets } = await control.listSecrets(listRequest(filters), ctx.signal)
  ctx.json(200, secrets.map(secretToJson))
}

async function create(ctx: RouteContext, { control }: SecretRouteDeps): Promise<void> {
  const spec = secretSpecFromJson(await requiredBody(ctx), ctx.version)
  const { id } = await control.createSecret({ spec }, ctx.signal)
  ctx.json(201, { ID: id })
}

async function inspect(ctx: RouteContext, { control }: SecretRouteDeps): Promise<void> {
  ctx.json(200, secretToJson(await control.getSecret({ reference: ctx.params['id'] ?? '' }, ctx.signal)))
}

async function update(ctx: RouteContext, { control }: SecretRouteDeps): Promise<void> {
  const version = parseVersion(ctx, 'secret')
  const spec = secretSpecFromJson(await requiredBody(ctx), ctx.version)
  await control.updateSecret({ reference: ctx.params['id'] ?? '', version, spec }, ctx.signal)
  ctx.empty(200)
}

async function remove(ctx: RouteContext, { control }: SecretRouteDeps): Promise<void> {
  await control.removeSecret({ reference: ctx.params['id'] ?? '', force: false }, ctx.signal)
  ctx.empty(204)
}
