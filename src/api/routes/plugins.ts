/** The routes `/plugins`. Source: Engine API 1.25 and later. */
import { invalidArgument } from '../../shared/base/errors.ts'
import type { ManagedPlugins } from '../../engine/plugins/index.ts'
import type { TransferContext } from '../../runtime/image/transfers.ts'
import { checkFilterKeys, type Method, type ApiRoute, type RouteContext } from '../route.ts'
import { progressTo, registryAuth } from './images.ts'

const nameOf = (ctx: RouteContext): string => ctx.params['name'] ?? ''
const remoteOf = (ctx: RouteContext): string => ctx.query.text('remote') ?? ''
const forceOf = (ctx: RouteContext): { force: boolean } => ({ force: ctx.query.flag('force') })

export function pluginRoutes(plugins: ManagedPlugins): readonly ApiRoute[] {
  return [
    reading('/plugins', (ctx) => {
      checkFilterKeys(ctx.query.filters(), ['capability', 'enabled'])
      return plugins.list(ctx.query.filters())
    }),
    reading('/plugins/privileges', (ctx) =>
      plugins.privileges(remoteOf(ctx), { auth: registryAuth(ctx), signal: ctx.signal, progress: () => undefined }),
    ),
    reading('/plugins/{name...}/json', (ctx) => plugins.inspect(nameOf(ctx))),
    changing('POST', '/plugins/create', 204, (ctx) => plugins.create(ctx.query.text('name') ?? '', ctx.bodyStream)),
    changing('POST', '/plugins/{name...}/set', 204, async (ctx) => plugins.set(nameOf(ctx), await ctx.body())),
    changing('POST', '/plugins/{name...}/enable', 200, (ctx) =>
      plugins.enable(nameOf(ctx), parseTimeoutMs(ctx), ctx.signal),
    ),
    changing('POST', '/plugins/{name...}/disable', 200, (ctx) => plugins.disable(nameOf(ctx), forceOf(ctx))),
    changing('DELETE', '/plugins/{name...}', 200, (ctx) => plugins.remove(nameOf(ctx), forceOf(ctx))),
    transferring('/plugins/pull', async (ctx, transfer) => {
      const granted = await ctx.body()
      const name = plugins.nameFor(remoteOf(ctx), ctx.query.text('name') ?? '')
      ctx.setHeader('Docker-Plugin-Name', name)
      await plugins.pull(name, remoteOf(ctx), granted, transfer)
    }),
    transferring('/plugins/{name...}/upgrade', async (ctx, transfer) =>
      plugins.upgrade(nameOf(ctx), remoteOf(ctx), await ctx.body(), transfer),
    ),
    transferring('/plugins/{name...}/push', (ctx, transfer) => plugins.push(nameOf(ctx), transfer)),
  ]
}

function reading(path: string, read: (ctx: RouteContext) => unknown): ApiRoute {
  return { method: 'GET', path, role: 'admin', since: 25, handle: async (ctx) => ctx.json(200, await read(ctx)) }
}

function changing(method: Method, path: string, status: number, change: ApiRoute['handle']): ApiRoute {
  return { method, path, role: 'admin', since: 25, handle: (ctx) => change(ctx).then(() => ctx.empty(status)) }
}

function transferring(
  path: string,
  transfer: (ctx: RouteContext, context: TransferContext) => Promise<void>,
): ApiRoute {
  const handle = async (ctx: RouteContext): Promise<void> => {
    const { sink, end } = progressTo(ctx)
    await transfer(ctx, { auth: registryAuth(ctx), signal: ctx.signal, progress: sink })
    end()
  }
  return { method: 'POST', path, role: 'admin', since: 25, long: true, handle }
}

function parseTimeoutMs(ctx: RouteContext): number {
  const seconds = ctx.query.integer('timeout') ?? 0
  if (seconds < 0) throw invalidArgument('bad-parameter', 'timeout must be 0 or more seconds')
  return seconds * 1000
}
