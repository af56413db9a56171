/** The routes `/configs`: list, create, inspect, update, remove. */
import { pipeline } from 'node:stream/promises'
import type { Config } from '../../../proto/gen/objects.ts'
import { EssaimError } from '../../base/errors.ts'
import type { ControlClient } from '../control-client.ts'
import { configSpecFromJson, configToJson } from '../convert/configs.ts'
import { checkFilterKeys, type ApiRoute, type RouteContext } from '../route.ts'
import { listRequest, requiredBody, versionOf } from './cluster-requests.ts'

export interface ConfigRouteDeps {
  readonly control: ControlClient
}

const FILTERS = ['id', 'label', 'name', 'names']
const SINCE = 30
/** Number of configs that a list reads at once. Each has up to 1 MB. */
const READ_AT_ONCE = 16

export function configRoutes(deps: ConfigRouteDeps): readonly ApiRoute[] {
  return [
    { method: 'GET', path: '/configs', since: SINCE, handle: (ctx) => list(ctx, deps) },
    { method: 'POST', path: '/configs/create', since: SINCE, handle: (ctx) => create(ctx, deps) },
    { method: 'GET', path: '/configs/{id}', since: SINCE, handle: (ctx) => inspect(ctx, deps) },
    { method: 'POST', path: '/configs/{id}/update', since: SINCE, handle: (ctx) => update(ctx, deps) },
    { method: 'DELETE', path: '/configs/{id}', since: SINCE, handle: (ctx) => remove(ctx, deps) },
  ]
}

async function list(ctx: RouteContext, { control }: ConfigRouteDeps): Promise<void> {
  const filters = ctx.query.filters()
  checkFilterKeys(filters, FILTERS)
  const { configs } = await control.listConfigs(listRequest(filters), ctx.signal)
  const out = ctx.stream(200, 'application/json')
  // It is not an error when the client closes the connection.
  await pipeline(jsonOf(configs, control, ctx.signal), out).catch((error: unknown) => {
    if (!ctx.signal.aborted) throw error
  })
}

/**
 * Yields the JSON of a list of configs, including their data. Reads a few at a time, because all configs together may
 * not fit into memory.
 */
async function* jsonOf(
  configs: readonly Config[],
  control: ControlClient,
  signal: AbortSignal,
): AsyncGenerator<string, void> {
  let separator = '['
  for (let at = 0; at < configs.length; at += READ_AT_ONCE) {
    const some = configs.slice(at, at + READ_AT_ONCE)
    for (const config of await Promise.all(some.map(({ id }) => findConfig(id, control, signal)))) {
      if (config === undefined) continue
      yield separator + JSON.stringify(configToJson(config))
      separator = ','
    }
  }
  yield separator === '[' ? '[]' : ']'
}

/** Returns a config, or undefined when it has been removed in the meantime. */
async function findConfig(id: string, control: ControlClient, signal: AbortSignal): Promise<Config | undefined> {
  try {
    return await control.getConfig({ reference: id }, signal)
  } catch (error) {
    if (error instanceof EssaimError && error.class === 'not-found') return undefined
    throw error
  }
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
  const version = versionOf(ctx, 'config')
  const spec = configSpecFromJson(await requiredBody(ctx), ctx.version)
  await control.updateConfig({ reference: ctx.params['id'] ?? '', version, spec }, ctx.signal)
  ctx.empty(200)
}

async function remove(ctx: RouteContext, { control }: ConfigRouteDeps): Promise<void> {
  await control.removeConfig({ reference: ctx.params['id'] ?? '', force: false }, ctx.signal)
  ctx.empty(204)
}
