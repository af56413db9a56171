/**
 * Routes for builds. `/build` and `/build/prune` are the classic builder's protocol. `/grpc` and `/session` are
 * BuildKit's. Source: Engine API 1.24 to 1.55.
 */
import { Duplex } from 'node:stream'
import { invalidArgument } from '../../shared/base/errors.ts'
import type { Builder } from '../../engine/build/contract.ts'
import type { Buildkit } from '../../engine/build/buildkit/index.ts'
import { Printer, type BuildOutput } from '../../engine/build/printer.ts'
import { usageTotals } from '../../shared/api-types/disk-usage.ts'
import type { ProgressMessage } from '../../shared/api-types/images.ts'
import { untilMs } from '../../runtime/image/filters.ts'
import { toBuildRequest, parametersOf, parseRegistryConfig } from '../convert/build.ts'
import { readFields, REQUESTS } from '../fields/index.ts'
import { checkFilterKeys, type JsonStream, type ApiRoute, type RouteContext } from '../route.ts'

export interface BuildRouteDeps {
  readonly builder: Builder
  readonly buildkit: Buildkit
  readonly now: () => number
  /** Returns the free space on the disk of the build cache, in bytes. */
  readonly freeBytes: () => Promise<number>
  readonly onPruned: (reclaimedBytes: number) => void
}

export function buildRoutes(deps: BuildRouteDeps): readonly ApiRoute[] {
  return [
    { method: 'POST', path: '/build', role: 'admin', long: true, handle: (ctx) => build(ctx, deps) },
    { method: 'POST', path: '/build/prune', role: 'admin', since: 31, handle: (ctx) => prune(ctx, deps) },
    {
      method: 'POST',
      path: '/grpc',
      role: 'admin',
      since: 39,
      long: true,
      takesOver: true,
      handle: (ctx) => deps.buildkit.serve(upgraded(ctx)),
    },
    {
      method: 'POST',
      path: '/session',
      role: 'admin',
      since: 31,
      long: true,
      takesOver: true,
      handle: (ctx) => session(ctx, deps),
    },
  ]
}

/** @throws invalid-argument `no-upgrade` */
function requireUpgrade({ headers: { upgrade }, path }: RouteContext): void {
  if (upgrade?.toLowerCase() === 'h2c') return
  const problem = upgrade === undefined ? 'no upgrade in the request' : `protocol ${upgrade} not supported`
  throw invalidArgument('no-upgrade', `${problem}: ${path} requires HTTP/2; request an upgrade to h2c`)
}

/** Takes over the connection for HTTP/2. */
function upgraded(ctx: RouteContext): Duplex {
  requireUpgrade(ctx)
  const connection = ctx.hijack('application/grpc')
  // HTTP/2 ends its streams with frames, and never half-closes the connection. So a client that closes its side is
  // gone.
  connection.allowHalfOpen = false
  return 'encrypted' in connection ? withoutHandle(connection) : connection
}

/**
 * Hides a TLS socket from Node's HTTP/2. Its server refuses a socket that has not chosen HTTP/2 in the handshake. It
 * would also take over the native handle, and abort the process when the write of the response to the upgrade ends.
 */
function withoutHandle(socket: Duplex): Duplex {
  const plain = new Duplex({
    allowHalfOpen: false,
    read: () => void socket.resume(),
    write: (chunk, _encoding, done) => void socket.write(chunk, done),
    final: (done) => void socket.end(done),
    destroy(error, done) {
      socket.destroy()
      done(error)
    },
  })
  socket.on('data', (chunk) => plain.push(chunk) || socket.pause()).once('close', () => plain.destroy())
  return plain.on('error', () => undefined)
}

async function session(ctx: RouteContext, { buildkit }: BuildRouteDeps): Promise<void> {
  requireUpgrade(ctx)
  const id = ctx.headers['x-docker-expose-session-uuid']
  if (typeof id !== 'string' || id === '')
    throw invalidArgument('no-session-id', 'the header X-Docker-Expose-Session-Uuid is missing')
  const key = ctx.headers['x-docker-expose-session-sharedkey']
  await buildkit.attach(id, typeof key === 'string' ? key : '', upgraded(ctx))
}

/** Maximum number of characters that a quiet build keeps, to print them after an error. The oldest are dropped. */
const QUIET_LIMIT = 1 << 20

async function build(ctx: RouteContext, { builder, buildkit }: BuildRouteDeps): Promise<void> {
  const parameters = readFields('POST /build', parametersOf(ctx.query, REQUESTS['POST /build'].fields), ctx.version)
  const { session = '', remote = '' } = parameters as { readonly session?: string; readonly remote?: string }
  // Some Go clients set `version=2` (BuildKit), but send the context in the body. The classic builder handles those.
  if (parameters['version'] === '2' && session !== '' && remote !== '') {
    await buildInSession(ctx, parameters, { session, remote }, buildkit)
    return
  }
  const request = toBuildRequest(parameters, ctx.bodyStream, parseRegistryConfig(ctx.headers['x-registry-config']))
  // Send status 200 only with the first line of output. An error before that can still set the HTTP status.
  let stream: JsonStream | undefined
  const output: BuildOutput = (message) => (stream ??= ctx.jsonStream()).write(message)
  if (parameters['q'] !== true) await builder.build(request, new Printer(output), ctx.signal)
  else
    await output({
      stream: `${await quietly(output, (kept) => builder.build(request, new Printer(kept), ctx.signal))}\n`,
    })
  stream?.end()
}

/**
 * Builds for `DOCKER_BUILDKIT=1 docker build` without buildx. Source: docker 20.10,
 * cli/command/image/build_buildkit.go.
 */
async function buildInSession(
  ctx: RouteContext,
  parameters: Readonly<Record<string, unknown>>,
  { session, remote }: { readonly session: string; readonly remote: string },
  buildkit: Buildkit,
): Promise<void> {
  if (remote === 'upload-request')
    throw invalidArgument('bad-parameter', 'an archive on standard input needs buildx, or DOCKER_BUILDKIT=0')
  const asked = toBuildRequest(parameters, '', {})
  const stream = ctx.jsonStream()
  const follow = (status: Uint8Array): Promise<void> =>
    stream.write({ id: 'moby.buildkit.trace', aux: Buffer.from(status).toString('base64') })
  const id = await buildkit.build(
    session,
    { ...asked, forceRemove: true },
    remote === 'client-session' ? {} : { context: remote },
    follow,
    ctx.signal,
  )
  await stream.write({ id: 'moby.image.id', aux: { ID: id } })
  if (parameters['q'] === true) await stream.write({ stream: `${id}\n` })
  stream.end()
}

/** Runs a build without output. Only prints the output if the build fails. */
async function quietly(output: BuildOutput, work: (kept: BuildOutput) => Promise<string>): Promise<string> {
  const kept: ProgressMessage[] = []
  let characters = 0
  try {
    return await work(async (message) => {
      kept.push(message)
      characters += message.stream?.length ?? 0
      while (characters > QUIET_LIMIT && kept.length > 1) characters -= kept.shift()?.stream?.length ?? 0
    })
  } catch (error) {
    for (const message of kept) await output(message)
    throw error
  }
}

const PRUNE_FILTERS = ['until', 'id', 'unused-for', 'label', 'label!']

/** Returns the size to which the cache must shrink, or Infinity if it is within the limits of the request. */
async function bytesToKeep({ query }: RouteContext, { builder, freeBytes }: BuildRouteDeps): Promise<number> {
  const reserved = query.integer('reserved-space') ?? query.integer('keep-storage') ?? 0
  const maxUsed = query.integer('max-used-space') ?? 0
  const minFree = query.integer('min-free-space') ?? 0
  if (maxUsed <= 0 && minFree <= 0) return reserved
  const used = usageTotals({ BuildCache: await builder.cache() }).buildCache.TotalSize
  const excess = Math.max(maxUsed > 0 ? used - maxUsed : 0, minFree - (await freeBytes()))
  return excess > 0 ? Math.max(reserved, used - excess) : Infinity
}

async function prune(ctx: RouteContext, deps: BuildRouteDeps): Promise<void> {
  const { builder, now } = deps
  const filters = new Map(ctx.query.filters())
  checkFilterKeys(filters, PRUNE_FILTERS)
  const unusedFor = filters.get('unused-for')
  if (unusedFor !== undefined) filters.set('until', unusedFor)
  const keepBytes = await bytesToKeep(ctx, deps)
  // `docker system prune` sends its label filter to all routes. The build cache has no labels, so nothing matches.
  if (filters.has('label') || keepBytes === Infinity) {
    ctx.json(200, { CachesDeleted: null, SpaceReclaimed: 0 })
    return
  }
  const until = untilMs(filters, now())
  const report = await builder.prune({
    all: ctx.query.flag('all'),
    keepBytes,
    ids: filters.get('id') ?? [],
    ...(until === undefined ? {} : { untilMs: until }),
  })
  deps.onPruned(report.spaceReclaimed)
  ctx.json(200, {
    CachesDeleted: report.deleted.length === 0 ? null : report.deleted,
    SpaceReclaimed: report.spaceReclaimed,
  })
}
