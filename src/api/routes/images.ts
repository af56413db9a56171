/** The routes `/images/…`, `/distribution/…` and `/commit`. Source: Engine API 1.24 to 1.55. */
import { invalidArgument, notFound } from '../../shared/base/errors.ts'
import type { AuthConfig, DistributionInspect, ImageConfig, ImageDeleteItem } from '../../shared/api-types/images.ts'
import { parseRegistryAuth } from '../../shared/api-types/registry-auth.ts'
import type { ImageService, ProgressSink } from '../../runtime/image/contract.ts'
import { hasTag, repositoryOf } from '../../shared/syntax/image-reference.ts'
import { checkFilterKeys, type ApiRoute, type ApiVersion, type JsonStream, type RouteContext } from '../route.ts'
import { imageFor, imageSummaryFor, LAST_WITH_CONTAINER_CONFIG } from '../versions/images.ts'
import { ownRoute } from '../own-route.ts'
import { sendStream } from './streamed-response.ts'

/** The functions of the image service that these routes use. */
export type ImageRouteService = Pick<
  ImageService,
  | 'list'
  | 'inspect'
  | 'identity'
  | 'history'
  | 'variant'
  | 'manifests'
  | 'attestations'
  | 'load'
  | 'import'
  | 'openUrl'
  | 'pull'
  | 'push'
  | 'save'
  | 'tag'
  | 'remove'
  | 'prune'
  | 'check'
  | 'search'
  | 'commit'
>

/** The container's data for a commit. */
export interface CommitSource {
  readonly containerId: string
  readonly parentId: string
  readonly config: ImageConfig
  /** The container's command, for the image's history. */
  readonly createdBy: string
}

export interface ImageRouteDeps {
  readonly images: ImageRouteService
  /** Returns the references of the images that a prune must keep. */
  readonly imagesOfServices: () => Promise<readonly string[]>
  /**
   * Runs `action` on a container. If `pause` is set, a running container is paused meanwhile.
   * @throws not-found for an unknown container
   */
  readonly withCommitSource: <T>(
    container: string,
    pause: boolean,
    action: (source: CommitSource) => Promise<T>,
  ) => Promise<T>
}

export function imageRoutes(deps: ImageRouteDeps): readonly ApiRoute[] {
  const { images } = deps
  return [
    { method: 'GET', path: '/images/json', role: 'deployer', handle: (ctx) => list(ctx, images) },
    { method: 'POST', path: '/images/create', role: 'admin', long: true, handle: (ctx) => create(ctx, images) },
    { method: 'POST', path: '/images/load', role: 'deployer', long: true, handle: (ctx) => load(ctx, images) },
    { method: 'GET', path: '/images/search', role: 'admin', handle: (ctx) => search(ctx, images) },
    {
      method: 'GET',
      path: '/images/get',
      role: 'admin',
      long: true,
      handle: (ctx) => save(ctx, images, ctx.query.all('names')),
    },
    { method: 'POST', path: '/images/prune', role: 'admin', since: 25, handle: (ctx) => prune(ctx, deps) },
    ownRoute('POST /images/check', ({ signal }) => images.check(signal)),
    {
      method: 'GET',
      path: '/images/{name...}/get',
      role: 'admin',
      long: true,
      handle: (ctx) => save(ctx, images, [nameOf(ctx)]),
    },
    { method: 'GET', path: '/images/{name...}/json', role: 'deployer', handle: (ctx) => inspect(ctx, images) },
    {
      method: 'GET',
      path: '/images/{name...}/history',
      role: 'admin',
      handle: async (ctx) => ctx.json(200, images.history(variantOf(ctx, images, 48))),
    },
    {
      method: 'GET',
      path: '/images/{name...}/attestations',
      role: 'admin',
      since: 55,
      handle: (ctx) => attestations(ctx, images),
    },
    { method: 'POST', path: '/images/{name...}/push', role: 'admin', long: true, handle: (ctx) => push(ctx, images) },
    { method: 'POST', path: '/images/{name...}/tag', role: 'admin', handle: (ctx) => tag(ctx, images) },
    { method: 'DELETE', path: '/images/{name...}', role: 'deployer', handle: (ctx) => remove(ctx, images) },
    { method: 'POST', path: '/commit', role: 'admin', handle: (ctx) => commit(ctx, deps) },
  ]
}

export interface DistributionRouteDeps {
  readonly images: {
    distribution(
      reference: string,
      options: { readonly auth: AuthConfig; readonly signal: AbortSignal },
    ): Promise<DistributionInspect>
  }
}

/** Returns the route that asks a registry about an image. */
export function distributionRoutes({ images }: DistributionRouteDeps): readonly ApiRoute[] {
  return [
    {
      method: 'GET',
      path: '/distribution/{name...}/json',
      role: 'deployer',
      since: 30,
      handle: async (ctx) =>
        ctx.json(
          200,
          await images.distribution(ctx.params['name'] ?? '', { auth: registryAuth(ctx), signal: ctx.signal }),
        ),
    },
  ]
}

function nameOf(ctx: RouteContext): string {
  return ctx.params['name'] ?? ''
}

function optionalText(ctx: RouteContext, name: string): string | undefined {
  const text = ctx.query.text(name)
  return text === '' ? undefined : text
}

/** Returns the image for the request's name and platform. @param since first API version with `platform` */
function variantOf(ctx: RouteContext, images: ImageRouteService, since: ApiVersion): string {
  const platform = ctx.version >= since ? optionalText(ctx, 'platform') : undefined
  return platform === undefined ? nameOf(ctx) : images.variant(nameOf(ctx), platform)
}

/** Returns the platforms to save or load. */
function parsePlatforms(ctx: RouteContext): readonly string[] {
  const platforms = ctx.version < 48 ? [] : ctx.query.all('platform').filter((text) => text !== '')
  if (platforms.length > 1 && ctx.version < 52)
    throw invalidArgument('api-version', 'multiple platform parameters not supported')
  return platforms
}

export function registryAuth(ctx: RouteContext): AuthConfig {
  const header = ctx.headers['x-registry-auth']
  return typeof header === 'string' ? parseRegistryAuth(header) : {}
}

/**
 * Returns a sink that sends progress to the client. Status 200 is sent only with the first line, so an error before
 * that can still set the HTTP status. While a slow client has not read an earlier line, lines with byte counts are
 * dropped. All other lines are sent.
 */
export function progressTo(ctx: RouteContext): { readonly sink: ProgressSink; readonly end: () => void } {
  let stream: JsonStream | undefined
  let writing = 0
  return {
    sink: (message) => {
      stream ??= ctx.jsonStream()
      if (writing > 0 && message.progressDetail?.current !== undefined) return
      writing += 1
      void stream.write(message).finally(() => {
        writing -= 1
      })
    },
    end: () => (stream ?? ctx.jsonStream()).end(),
  }
}

const LIST_FILTERS = ['dangling', 'label', 'label!', 'before', 'since', 'reference', 'until']

async function list(ctx: RouteContext, images: ImageRouteService): Promise<void> {
  const filters = new Map(ctx.query.filters())
  // API versions before 1.41 use this parameter.
  const old = optionalText(ctx, 'filter')
  if (ctx.version < 41 && old !== undefined) filters.set('reference', [...(filters.get('reference') ?? []), old])
  checkFilterKeys(filters, LIST_FILTERS)
  const listed = images.list({
    all: ctx.query.flag('all'),
    filters,
    sharedSize: ctx.version >= 42 && ctx.query.flag('shared-size'),
    containerCount: ctx.version >= 51,
  })
  const identity = ctx.version >= 54 && ctx.query.flag('identity')
  const withManifests = identity || (ctx.version >= 47 && ctx.query.flag('manifests'))
  const shown: object[] = []
  for (const image of listed) {
    const Manifests = withManifests ? await images.manifests(image.Id, { identity }) : undefined
    shown.push({ ...imageSummaryFor(ctx.version, image), Manifests })
  }
  ctx.json(200, shown)
}

async function inspect(ctx: RouteContext, images: ImageRouteService): Promise<void> {
  const withManifests = ctx.version >= 48 && ctx.query.flag('manifests')
  if (withManifests && ctx.version >= 49 && optionalText(ctx, 'platform') !== undefined)
    throw invalidArgument('bad-parameter', 'conflicting options: manifests and platform options cannot both be set')
  const reference = variantOf(ctx, images, 49)
  // Nothing is awaited between these calls, so they find the same image. Older clients need not wait for a signature.
  const image = {
    ...images.inspect(reference),
    Identity: ctx.version >= 53 ? await images.identity(reference) : undefined,
  }
  const version = readsContainerConfig(ctx) ? Math.min(ctx.version, LAST_WITH_CONTAINER_CONFIG) : ctx.version
  const Manifests = withManifests ? await images.manifests(nameOf(ctx), { identity: false }) : undefined
  ctx.json(200, { ...imageFor(version, image), Manifests })
}

/**
 * Returns whether the client is Compose 1. It works with all API versions, but needs the field `ContainerConfig` to
 * recreate a container. API 1.45 removed this field.
 */
function readsContainerConfig(ctx: RouteContext): boolean {
  return ctx.headers['user-agent']?.startsWith('docker-compose/1.') === true
}

async function attestations(ctx: RouteContext, images: ImageRouteService): Promise<void> {
  if (ctx.query.all('platform').length > 1)
    throw invalidArgument('bad-parameter', 'only one platform value is currently supported')
  const types = ctx.query.all('type').filter((type) => type !== '')
  ctx.json(
    200,
    await images.attestations(variantOf(ctx, images, 55), { types, withStatements: ctx.query.flag('statement') }),
  )
}

async function create(ctx: RouteContext, images: ImageRouteService): Promise<void> {
  const platform = ctx.version >= 32 ? optionalText(ctx, 'platform') : undefined
  const fromImage = optionalText(ctx, 'fromImage')
  const progress = progressTo(ctx)
  if (fromImage === undefined) await importSource(ctx, images, progress.sink, platform)
  else {
    const { reference, allTags } = pullTarget(fromImage, optionalText(ctx, 'tag'))
    await images.pull(reference, {
      auth: registryAuth(ctx),
      allTags,
      progress: progress.sink,
      signal: ctx.signal,
      ...(platform === undefined ? {} : { platform }),
    })
  }
  progress.end()
}

/**
 * Returns the reference to pull. The parameter `tag` takes precedence over a tag in the name, and can also be a digest.
 * Without any tag or digest, all tags are pulled.
 */
function pullTarget(
  fromImage: string,
  tag: string | undefined,
): { readonly reference: string; readonly allTags: boolean } {
  if (fromImage.includes('@')) return { reference: fromImage, allTags: false }
  if (tag === undefined) return { reference: fromImage, allTags: !hasTag(fromImage) }
  const name = repositoryOf(fromImage)
  return { reference: tag.startsWith('sha256:') ? `${name}@${tag}` : `${name}:${tag}`, allTags: false }
}

async function importSource(
  ctx: RouteContext,
  images: ImageRouteService,
  progress: ProgressSink,
  platform: string | undefined,
): Promise<void> {
  const source = optionalText(ctx, 'fromSrc') ?? '-'
  const repository = optionalText(ctx, 'repo')
  const tag = optionalText(ctx, 'tag')
  const reference = repository === undefined ? undefined : tag === undefined ? repository : `${repository}:${tag}`
  if (source !== '-') progress({ status: `Downloading from ${source}` })
  const archive = source === '-' ? ctx.bodyStream : await images.openUrl(source, ctx.signal)
  await images.import(archive, {
    message: optionalText(ctx, 'message') ?? `Imported from ${source}`,
    changes: ctx.query.all('changes'),
    progress,
    signal: ctx.signal,
    ...(reference === undefined ? {} : { reference }),
    ...(platform === undefined ? {} : { platform }),
  })
}

async function load(ctx: RouteContext, images: ImageRouteService): Promise<void> {
  const progress = progressTo(ctx)
  await images.load(ctx.bodyStream, {
    progress: progress.sink,
    signal: ctx.signal,
    quiet: ctx.query.flag('quiet', true),
    platforms: parsePlatforms(ctx),
  })
  progress.end()
}

async function save(ctx: RouteContext, images: ImageRouteService, names: readonly string[]): Promise<void> {
  if (names.length === 0) throw invalidArgument('bad-parameter', 'no image name was given')
  const archive = await images.save(names, { platforms: parsePlatforms(ctx) })
  await sendStream(ctx, archive, { contentType: 'application/x-tar' })
}

async function push(ctx: RouteContext, images: ImageRouteService): Promise<void> {
  const tag = optionalText(ctx, 'tag')
  const progress = progressTo(ctx)
  // Older clients send the tag in the name. The parameter takes precedence.
  const { reference } = pullTarget(nameOf(ctx), tag)
  const platform = ctx.version >= 46 ? optionalText(ctx, 'platform') : undefined
  if (platform !== undefined && images.variant(reference, platform) !== reference)
    throw notFound('no-such-platform', `${reference} names the image of another platform: tag the desired image first`)
  await images.push(reference, {
    auth: registryAuth(ctx),
    allTags: tag === undefined && !hasTag(nameOf(ctx)),
    onlyManifest: platform !== undefined,
    progress: progress.sink,
    signal: ctx.signal,
  })
  progress.end()
}

async function tag(ctx: RouteContext, images: ImageRouteService): Promise<void> {
  const repository = ctx.query.text('repo') ?? ''
  const name = optionalText(ctx, 'tag')
  await images.tag(nameOf(ctx), name === undefined ? repository : `${repository}:${name}`)
  ctx.empty(201)
}

async function remove(ctx: RouteContext, images: ImageRouteService): Promise<void> {
  const name = nameOf(ctx)
  if (name.trim() === '') throw invalidArgument('bad-parameter', 'image name cannot be blank')
  const platforms = ctx.version < 50 ? [] : ctx.query.all('platforms')
  const references = platforms.length === 0 ? [name] : platforms.map((platform) => images.variant(name, platform))
  const options = { force: ctx.query.flag('force'), prune: !ctx.query.flag('noprune') }
  const removed: ImageDeleteItem[] = []
  for (const reference of new Set(references)) removed.push(...(await images.remove(reference, options)))
  ctx.json(200, removed)
}

const PRUNE_FILTERS = ['dangling', 'label', 'label!', 'until']

async function prune(ctx: RouteContext, { images, imagesOfServices }: ImageRouteDeps): Promise<void> {
  const filters = ctx.query.filters()
  checkFilterKeys(filters, PRUNE_FILTERS)
  ctx.json(200, await images.prune(filters, await imagesOfServices()))
}

async function search(ctx: RouteContext, images: ImageRouteService): Promise<void> {
  const limit = ctx.query.integer('limit')
  const found = await images.search(ctx.query.text('term') ?? '', {
    filters: ctx.query.filters(),
    auth: registryAuth(ctx),
    signal: ctx.signal,
    ...(limit === undefined ? {} : { limit }),
  })
  ctx.json(200, found)
}

async function commit(ctx: RouteContext, deps: ImageRouteDeps): Promise<void> {
  const container = ctx.query.text('container') ?? ''
  const repository = optionalText(ctx, 'repo')
  const name = optionalText(ctx, 'tag')
  const body = (await ctx.body()) as ImageConfig | null | undefined
  const reference = repository === undefined ? undefined : name === undefined ? repository : `${repository}:${name}`
  const id = await deps.withCommitSource(
    container,
    ctx.query.flag('pause', true),
    async (source) =>
      await deps.images.commit({
        ...source,
        config: mergedConfig(source.config, body ?? {}),
        author: ctx.query.text('author') ?? '',
        comment: ctx.query.text('comment') ?? '',
        changes: ctx.query.all('changes'),
        ...(reference === undefined ? {} : { reference }),
      }),
  )
  ctx.json(201, { Id: id })
}

/** Merges the request's config over the container's. Variables, labels, ports and volumes are combined. */
function mergedConfig(container: ImageConfig, given: ImageConfig): ImageConfig {
  const set = Object.fromEntries(
    Object.entries(given).filter(([, value]) => value !== null && value !== '' && value !== false && value !== 0),
  )
  const named = new Set((given.Env ?? []).map((entry) => entry.split('=', 1)[0]))
  return {
    ...container,
    ...(set as ImageConfig),
    Env: [...(given.Env ?? []), ...(container.Env ?? []).filter((entry) => !named.has(entry.split('=', 1)[0]))],
    Labels: { ...container.Labels, ...given.Labels },
    ExposedPorts: { ...container.ExposedPorts, ...given.ExposedPorts },
    Volumes: { ...container.Volumes, ...given.Volumes },
  }
}
