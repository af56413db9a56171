/** The routes for the files and the build log of releases. */
import type { Readable } from 'node:stream'
import { ADMIN, mayDeploy, hasRole, refusal } from '../../../shared/access/index.ts'
import type { MissingFiles } from '../../../shared/api-types/releases.ts'
import type { TreeUpload } from '../../../shared/releases/built-images.ts'
import { notFound } from '../../../shared/base/errors.ts'
import type { ControlClient } from '../../../shared/peer/control-client.ts'
import type { ApiRoute } from '../../route.ts'
import { ownRoute, type Caller, type RouteCall } from '../../own-route.ts'

export interface ReleaseBuildDeps {
  readonly control: ControlClient
  /** Takes one round of an upload, and returns the objects that are still missing. */
  upload(tree: TreeUpload, pack: Readable): Promise<readonly string[]>
  readLog(key: string, offset: number, signal: AbortSignal): Promise<Buffer>
}

export function releaseBuildRoutes(deps: ReleaseBuildDeps): readonly ApiRoute[] {
  return [
    ownRoute('POST /stacks/{name}/files/{tree}', (ctx) => upload(ctx, deps)),
    ownRoute('GET /stacks/{name}/releases/{number}/log', (ctx) => readLog(ctx, deps)),
  ]
}

const isDeployer = ({ user }: Caller, stack: string): boolean =>
  user === undefined || hasRole(user, 'admin') || mayDeploy(user, stack)

async function upload(
  ctx: RouteCall<'POST /stacks/{name}/files/{tree}'>,
  deps: ReleaseBuildDeps,
): Promise<MissingFiles> {
  const { name: stack, tree } = ctx.params
  if (ctx.user && !isDeployer(ctx, stack)) throw refusal(ctx.user, '', `deploy the stack ${stack}`, ['Stacks', stack])
  const uploaderId = ctx.user === undefined || hasRole(ctx.user, 'admin') ? ADMIN : ctx.user.id
  return { Missing: await deps.upload({ stack, uploaderId, tree }, ctx.body) }
}

async function readLog(
  ctx: RouteCall<'GET /stacks/{name}/releases/{number}/log'>,
  deps: ReleaseBuildDeps,
): Promise<Buffer | string> {
  const { name: stack, number } = ctx.params
  const releaseId = `${stack}/${number}`
  // For a deployer, the releases of other stacks do not exist.
  if (!isDeployer(ctx, new Map(Object.entries(ctx.user?.previews ?? {})).get(stack) ?? stack))
    throw notFound('no-such-release', `no such release: ${releaseId}`)
  const { key } = await deps.control.getImageWork({ releaseId, key: '', failedNodeIds: [] }, ctx.signal)
  return key === '' ? '' : await deps.readLog(key, ctx.query.offset, ctx.signal)
}
