/** The routes `/stacks/{name}/git` (Essaim only): see `api-types/git.ts`. */
import * as z from 'zod/mini'
import { invalidArgument } from '../../base/errors.ts'
import type { ControlClient } from '../control-client.ts'
import type { ApiRoute, RouteContext } from '../route.ts'
import { requiredBody } from './cluster-requests.ts'
import { checkStackName, explainOldLeader } from './releases.ts'

const PATH = '/stacks/{name}/git'
const [TEXT, TEXTS, FLAG, INTEGER] = [z.string(), z.array(z.string()), z.boolean(), z.int()]
/** They are stored with a branch. */
const IDS = z.array(TEXT.check(z.maxLength(200))).check(z.maxLength(10))
const PREVIEWS = { Pattern: TEXT, Domain: TEXT, Limit: INTEGER, SleepMs: INTEGER, ExpireMs: INTEGER, DataFrom: TEXT }
const UPDATE = z.partial(
  z.strictObject({
    ...{ URL: TEXT, Files: TEXTS, Token: TEXT, RegistryAuth: z.record(TEXT, TEXT), HostKey: TEXT, CA: TEXT },
    ...{ WebURL: TEXT, AdminRights: FLAG, Redeploy: FLAG, Confirmed: IDS, RotateWebhook: FLAG },
    Previews: z.partial(z.strictObject({ ...PREVIEWS, MemoryBytes: INTEGER })),
  }),
)

export function stackGitRoutes({ control }: { readonly control: ControlClient }): readonly ApiRoute[] {
  const call = (ctx: RouteContext, method: 'getStackGit' | 'updateStackGit', json = ''): Promise<void> =>
    control[method]({ stack: ctx.params['name'] ?? '', json }, ctx.signal).then(
      (reply) => ctx.json(200, JSON.parse(reply.json)),
      explainOldLeader,
    )
  const remove = async (ctx: RouteContext): Promise<void> => {
    await control.removeStackGit({ stack: ctx.params['name'] ?? '', json: '' }, ctx.signal).catch(explainOldLeader)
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
  const { data, error } = UPDATE.safeParse(await requiredBody(ctx))
  if (data !== undefined) return JSON.stringify(data)
  const [issue] = error.issues
  const field = [...(issue?.path ?? []), ...(issue?.code === 'unrecognized_keys' ? issue.keys : [])].join('.')
  const problem = issue?.code === 'invalid_type' ? `must have the type ${issue.expected}` : 'is unknown or invalid'
  throw invalidArgument('bad-repository', `${field || 'the body'} ${problem}`, { facts: { field } })
}
