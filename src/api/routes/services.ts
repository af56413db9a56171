/** The routes `/services`: list, create, inspect, update, webhook, remove, logs. */
import { MountType, Placement, type Mount, type ServiceSpec, type TaskSpec } from '../../../proto/gen/objects.ts'
import { hasCode, invalidArgument, permissionDenied } from '../../base/errors.ts'
import { endpointOptions } from '../../overlay/plan/endpoint-options.ts'
import { planLog } from '../../runtime/log/index.ts'
import { ALL_CAPABILITIES, planCapabilities } from '../../runtime/spec/index.ts'
import { WEBHOOK_PATH, type ServiceCreateResponse, type ServiceUpdateResponse } from '../../api-types/swarm.ts'
import type { ControlClient } from '../control-client.ts'
import { serviceSpecFromJson, serviceToJson, withDefaults } from '../convert/services.ts'
import { checkFilterKeys, follows, type ApiRoute, type RouteContext } from '../route.ts'
import { writeClusterLogs } from './cluster-logs.ts'
import { listRequest, requiredBody, parseVersion } from './cluster-requests.ts'

export interface PinnedImage {
  /** For example `name:tag@sha256:…`. */
  readonly reference: string
  readonly platforms: readonly { readonly architecture: string; readonly os: string }[]
}

export interface ServiceRouteDeps {
  readonly control: ControlClient
  /** False leaves the names of images as the client sent them. */
  readonly pinsImages: boolean
  /**
   * Returns an image's digest from the registry, or else from this node or another manager. Returns undefined when none
   * of them has the image.
   *
   * @param registryAuth the header X-Registry-Auth, or ''
   */
  resolveImage(image: string, registryAuth: string, signal: AbortSignal): Promise<PinnedImage | undefined>
  /** Returns the name of a network that only exists on this node, by its name or id. */
  localNetworkName(reference: string): string | undefined
  /** Returns a name such as `adjective_name`, for services without one. */
  generateName(): string
}

const FILTERS = ['id', 'name', 'label', 'mode', 'runtime']
/**
 * First API version in which clients resolve the digest themselves, and warn the user if this fails. For older clients,
 * the daemon returns the warning.
 */
const CLIENT_PINS_SINCE = 30
const STATUS_SINCE = 41

export function serviceRoutes(deps: ServiceRouteDeps): readonly ApiRoute[] {
  return [
    { method: 'GET', path: '/services', handle: (ctx) => list(ctx, deps) },
    { method: 'POST', path: '/services/create', handle: (ctx) => create(ctx, deps) },
    { method: 'GET', path: '/services/{id}', handle: (ctx) => inspect(ctx, deps) },
    { method: 'POST', path: '/services/{id}/update', handle: (ctx) => update(ctx, deps) },
    { method: 'POST', path: '/services/{id}/webhook', handle: (ctx) => webhook(ctx, deps) },
    { method: 'DELETE', path: '/services/{id}', handle: (ctx) => remove(ctx, deps) },
    { method: 'GET', path: '/services/{id}/logs', since: 29, long: follows, handle: (ctx) => logs(ctx, deps) },
  ]
}

async function list(ctx: RouteContext, { control }: ServiceRouteDeps): Promise<void> {
  const filters = ctx.query.filters()
  checkFilterKeys(filters, FILTERS)
  const { services, counts } = await control.listServices(listRequest(filters), ctx.signal)
  const withStatus = ctx.version >= STATUS_SINCE && ctx.query.flag('status')
  ctx.json(
    200,
    services.map((service) => serviceToJson(service, withStatus ? counts[service.id] : undefined)),
  )
}

async function inspect(ctx: RouteContext, { control }: ServiceRouteDeps): Promise<void> {
  const service = await control.getService({ reference: ctx.params['id'] ?? '' }, ctx.signal)
  const filled =
    ctx.query.flag('insertDefaults') && service.spec ? { ...service, spec: withDefaults(service.spec) } : service
  ctx.json(200, serviceToJson(filled))
}

async function create(ctx: RouteContext, deps: ServiceRouteDeps): Promise<void> {
  const { spec, warnings } = await readSpec(ctx, deps)
  const reply = await explainingLocalNetworks(deps, () => deps.control.createService({ spec }, ctx.signal))
  const all = [...warnings, ...reply.warnings]
  const answer: ServiceCreateResponse = { ID: reply.service?.id ?? '', Warnings: all.length === 0 ? null : all }
  ctx.json(201, answer)
}

async function update(ctx: RouteContext, deps: ServiceRouteDeps): Promise<void> {
  const version = parseVersion(ctx, 'service')
  const rollback = ctx.query.text('rollback') ?? ''
  if (!['', 'none', 'previous'].includes(rollback))
    throw invalidArgument('bad-parameter', `unrecognized rollback option ${rollback}`)
  const reference = ctx.params['id'] ?? ''
  const current = async (): Promise<ServiceSpec | undefined> =>
    (await deps.control.getService({ reference }, ctx.signal)).spec
  const { spec, warnings } =
    rollback === 'previous' ? { spec: undefined, warnings: [] } : await readSpec(ctx, deps, await current())
  const reply = await explainingLocalNetworks(deps, () =>
    deps.control.updateService(
      {
        reference,
        version,
        spec,
        rollback: rollback === 'previous',
        registryAuthFrom: ctx.query.text('registryAuthFrom') ?? '',
      },
      ctx.signal,
    ),
  )
  const all = [...warnings, ...reply.warnings]
  const answer: ServiceUpdateResponse = { Warnings: all.length === 0 ? null : all }
  ctx.json(200, answer)
}

/** Essaim only: returns the path at which the HTTP proxy of every node starts an image update of the service. */
async function webhook(ctx: RouteContext, { control }: ServiceRouteDeps): Promise<void> {
  const request = { reference: ctx.params['id'] ?? '', rotate: ctx.query.flag('rotate') }
  const { serviceId, token } = await control.issueWebhook(request, ctx.signal)
  ctx.json(200, { Path: `${WEBHOOK_PATH}${serviceId}/${token}` })
}

async function remove(ctx: RouteContext, { control }: ServiceRouteDeps): Promise<void> {
  await control.removeService({ reference: ctx.params['id'] ?? '', force: false }, ctx.signal)
  ctx.empty(200)
}

async function logs(ctx: RouteContext, { control }: ServiceRouteDeps): Promise<void> {
  const service = await control.getService({ reference: ctx.params['id'] ?? '' }, ctx.signal)
  const runtime = service.spec?.task?.runtime
  const tty = runtime?.$case === 'container' && runtime.value.tty
  await writeClusterLogs(ctx, control, { serviceIds: [service.id], taskIds: [], tty, serviceOfTask: () => service.id })
}

/**
 * Reads a request's spec and pins the image to its digest, if it can be resolved.
 *
 * @param current the current spec, for an update
 */
async function readSpec(
  ctx: RouteContext,
  deps: ServiceRouteDeps,
  current?: ServiceSpec,
): Promise<{ readonly spec: ServiceSpec; readonly warnings: readonly string[] }> {
  const header = ctx.headers['x-registry-auth']
  const registryAuth = typeof header === 'string' ? header : ''
  const sent = serviceSpecFromJson(await requiredBody(ctx), {
    version: ctx.version,
    registryAuth,
    generateName: () => deps.generateName(),
    ...(current && { current }),
  })
  if (sent.task !== undefined) checkTaskSettings(sent.task)
  const resolve = (image: string): Promise<PinnedImage | undefined> =>
    deps.resolveImage(image, registryAuth, ctx.signal)
  if (!deps.pinsImages || (await staysUnpinned(ctx, sent, current, resolve))) return { spec: sent, warnings: [] }
  // Mounted images are resolved without credentials: `registryAuth` is only for the registry of the service's image.
  const spec = await withPinnedMounts(sent, (image) => deps.resolveImage(image, '', ctx.signal))
  const runtime = spec.task?.runtime
  if (spec.task === undefined || runtime?.$case !== 'container') return { spec, warnings: [] }
  if (runtime.value.image === '' || runtime.value.image.includes('@')) return { spec, warnings: [] }
  const image = withFollowedTag(runtime.value.image, spec)
  const found = await resolve(image)
  const resolved = found ?? pinnedBefore(image, current)
  if (resolved === undefined) return { spec, warnings: ctx.version < CLIENT_PINS_SINCE ? [digestWarning(image)] : [] }
  const { placement } = spec.task
  const platforms =
    placement === undefined || placement.platforms.length === 0 ? resolved.platforms : placement.platforms
  const task = {
    ...spec.task,
    placement: { ...(placement ?? Placement.create()), platforms },
    runtime: { $case: 'container', value: { ...runtime.value, image: resolved.reference } } as const,
  }
  const stale = `image ${image} is neither in a registry that answers nor on a manager; the service keeps its version`
  return { spec: { ...spec, task }, warnings: found === undefined ? [stale] : [] }
}

/**
 * Returns whether the user wants an image without a digest (`--no-resolve-image`). `essaim` says so in the query.
 * Docker's client does not, but it pins images itself unless it has that option, or the lookup fails.
 */
async function staysUnpinned(
  ctx: RouteContext,
  { task, annotations }: ServiceSpec,
  current: ServiceSpec | undefined,
  resolve: (image: string) => Promise<PinnedImage | undefined>,
): Promise<boolean> {
  const image = task?.runtime?.$case === 'container' ? task.runtime.value.image : ''
  // Image updates compare digests.
  if (image.includes('@') || annotations?.labels['essaim.update'] !== undefined) return false
  if (!ctx.query.flag('resolveImage', true)) return true
  if (ctx.version < CLIENT_PINS_SINCE || ctx.headers['user-agent']?.startsWith('Docker-Client/') !== true) return false
  // After a failed lookup, the service must keep its digest.
  return pinnedBefore(image, current) === undefined || (await resolve(image)) !== undefined
}

/**
 * Returns the version of the image that the service has now. Without it, deploying a stack while its registry is down
 * would replace all tasks with ones that cannot start.
 */
function pinnedBefore(image: string, current: ServiceSpec | undefined): PinnedImage | undefined {
  const { runtime, placement } = current?.task ?? {}
  if (runtime?.$case !== 'container' || !runtime.value.image.startsWith(`${image}@`)) return undefined
  return { reference: runtime.value.image, platforms: placement?.platforms ?? [] }
}

/** Pins mounted images to their digests, so that all nodes use the same files and can fetch them from each other. */
async function withPinnedMounts(
  spec: ServiceSpec,
  resolve: (image: string) => Promise<PinnedImage | undefined>,
): Promise<ServiceSpec> {
  if (spec.task?.runtime?.$case !== 'container') return spec
  const container = spec.task.runtime.value
  const mounts: Mount[] = []
  for (const mount of container.mounts) {
    const resolved = mount.type === MountType.IMAGE ? await resolve(mount.source) : undefined
    mounts.push({ ...mount, source: resolved?.reference ?? mount.source })
  }
  return { ...spec, task: { ...spec.task, runtime: { $case: 'container', value: { ...container, mounts } } } }
}

/** Adds `:latest` for a service with image updates. After pinning, `name@digest` would have no tag to follow. */
function withFollowedTag(image: string, { annotations }: ServiceSpec): string {
  return annotations?.labels['essaim.update'] === undefined || /:[^/]+$/.test(image) ? image : `${image}:latest`
}

function digestWarning(image: string): string {
  return (
    `image ${image} could not be accessed on a registry to record\nits digest. Each node will access ${image} independently,\n` +
    'possibly leading to different nodes running different\nversions of the image.\n'
  )
}

/**
 * Runs `act`. If it fails because the cluster has no such network, and the network exists only on this node, throws an
 * error that says so.
 */
async function explainingLocalNetworks<T>(deps: ServiceRouteDeps, act: () => Promise<T>): Promise<T> {
  try {
    return await act()
  } catch (error) {
    if (!hasCode(error, 'network-not-found')) throw error
    const local = deps.localNetworkName(String(error.facts['reference'] ?? ''))
    if (local === undefined) throw error
    throw permissionDenied(
      'network-not-in-swarm',
      `The network ${local} cannot be used with services. Only networks scoped to the swarm can be used, such as those created with the overlay driver.`,
      { cause: error },
    )
  }
}

/**
 * Refuses settings that every node would refuse, so that the user learns of them at once. It skips checks that depend
 * on the machine, because another node may have features that this one lacks.
 * @throws invalid-argument `unknown-log-driver`, `bad-log-option`, `unknown-capability`
 */
function checkTaskSettings(task: TaskSpec): void {
  for (const { driverOptions } of task.networks) endpointOptions(driverOptions)
  // Without a name, each node uses its own default driver.
  if (task.logDriver !== undefined && task.logDriver.name !== '') planLog(task.logDriver.name, task.logDriver.options)
  if (task.runtime?.$case !== 'container') return
  const { capabilityAdd, capabilityDrop } = task.runtime.value
  planCapabilities({ privileged: false, add: capabilityAdd, drop: capabilityDrop }, ALL_CAPABILITIES)
}
