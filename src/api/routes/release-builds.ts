/** The routes for the files and the build log of releases. src/shared/api-types/releases.ts lists them. */
import type { Readable } from 'node:stream'
import { mayDeploy, hasRole, refusal } from '../../shared/access/index.ts'
import type { MissingFiles } from '../../shared/api-types/releases.ts'
import { invalidArgument, notFound } from '../../shared/base/errors.ts'
import { TREE_DIGEST } from '../../stacks/file-trees/format.ts'
import type { ControlClient } from '../../shared/peer/control-client.ts'
import type { ApiRoute, RouteContext } from '../route.ts'

export interface ReleaseBuildDeps {
  readonly control: ControlClient
  /** Takes one round of an upload, and returns the objects that are still missing. */
  upload(stack: string, tree: string, pack: Readable): Promise<readonly string[]>
  readLog(key: string, offset: number, signal: AbortSignal): Promise<Buffer>
}

export function releaseBuildRoutes(deps: ReleaseBuildDeps): readonly ApiRoute[] {
  return [
    {
      method: 'POST',
      path: '/stacks/{name}/files/{tree}',
      role: 'deployer',
      long: true,
      handle: (ctx) => upload(ctx, deps),
    },
    // A log shows the Dockerfile, which can contain passwords. So viewers may not read it.
    {
      method: 'GET',
      path: '/stacks/{name}/releases/{number}/log',
      role: 'deployer',
      handle: (ctx) => readLog(ctx, deps),
    },
  ]
}

const isDeployer = ({ user }: RouteContext, stack: string): boolean =>
  user === undefined || hasRole(user, 'admin') || mayDeploy(user, stack)

async function upload(ctx: RouteContext, deps: ReleaseBuildDeps): Promise<void> {
  const { name: stack = '', tree = '' } = ctx.params
  if (!TREE_DIGEST.test(tree))
    throw invalidArgument('bad-tree', 'the name of a tree is sha256: and 64 hexadecimal digits')
  if (ctx.user && !isDeployer(ctx, stack)) throw refusal(ctx.user, '', `deploy the stack ${stack}`, ['Stacks', stack])
  ctx.json(200, { Missing: await deps.upload(stack, tree, ctx.bodyStream) } satisfies MissingFiles)
}

async function readLog(ctx: RouteContext, deps: ReleaseBuildDeps): Promise<void> {
  const { name: stack = '', number } = ctx.params
  const releaseId = `${stack}/${Number(number)}`
  // For a deployer, the releases of other stacks do not exist.
  if (!isDeployer(ctx, new Map(Object.entries(ctx.user?.previews ?? {})).get(stack) ?? stack))
    throw notFound('no-such-release', `no such release: ${releaseId}`)
  const offset = ctx.query.integer('offset') ?? 0
  if (offset < 0) throw invalidArgument('bad-parameter', 'offset must not be negative')
  const { key } = await deps.control.getImageWork({ releaseId, key: '', failedNodeIds: [] }, ctx.signal)
  const text = key === '' ? '' : await deps.readLog(key, offset, ctx.signal)
  ctx.stream(200, 'text/plain; charset=utf-8').end(text)
}
