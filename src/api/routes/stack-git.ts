/** The routes `/stacks/{name}/git` (Essaim only): see `api-types/git.ts`. */
import { parseUpdate } from '../../shared/api-types/git-update.ts'
import type { ControlClient } from '../control-client.ts'
import type { ApiRoute, RouteContext } from '../route.ts'
import { requiredBody } from './cluster-requests.ts'
import { checkStackName } from './releases.ts'

const PATH = '/stacks/{name}/git'

export function stackGitRoutes({ control }: { readonly control: ControlClient }): readonly ApiRoute[] {
  const call = (ctx: RouteContext, method: 'getStackGit' | 'updateStackGit', json = ''): Promise<void> =>
    control[method]({ stack: ctx.params['name'] ?? '', json }, ctx.signal).then((reply) =>
      ctx.json(200, JSON.parse(reply.json)),
    )
  const remove = async (ctx: RouteContext): Promise<void> => {
    await control.removeStackGit({ stack: ctx.params['name'] ?? '', json: '' }, ctx.signal)
    ctx.empty(204)
  }
  return [
    { method: 'GET', path: PATH, role: 'viewer', handle: (ctx) => call(ctx, 'getStackGit') },
    {
      method: 'POST',
      path: PATH,
      role: 'deployer',
      handle: async (ctx) => call(ctx, 'updateStackGit', await read(ctx)),
    },
    { method: 'DELETE', path: PATH, role: 'deployer', handle: remove },
  ]
}

async function read(ctx: RouteContext): Promise<string> {
  checkStackName(ctx.params['name'] ?? '')
  return JSON.stringify(parseUpdate(JSON.stringify(await requiredBody(ctx))))
}
