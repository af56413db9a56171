/** The routes `/services`: list, create, inspect, update, webhook, remove, logs. */
import type { ServiceSpec } from '../../../proto/gen/objects.ts'
import { nameOf } from '../../shared/service-spec/lookups.ts'
import { hasCode, invalidArgument, permissionDenied } from '../../shared/base/errors.ts'
import { withDefaults } from '../../shared/service-spec/defaults.ts'
import { WEBHOOK_PATH, type ServiceCreateResponse, type ServiceUpdateResponse } from '../../shared/api-types/swarm.ts'
import type { ServiceVersion } from '../../shared/api-types/history.ts'
import { serviceSpecFromJson, serviceToJson } from '../convert/services.ts'
import { checkFilterKeys, follows, type ApiRoute, type RouteContext } from '../route.ts'
import { ownRoute, type RouteCall } from '../own-route.ts'
import { writeClusterLogs, type ClusterLogDeps } from './cluster-logs.ts'
import { listRequest, requiredBody, parseVersion } from './cluster-requests.ts'
import type { PinnedSpec, PinRequest } from './image-pinning.ts'
import { checkTaskSettings } from '../convert/task-settings.ts'

export interface ServiceRouteDeps extends ClusterLogDeps {
  /** Adds digests to the images of a spec. @param current the current spec, for an update */
  pinImages(ctx: PinRequest, sent: ServiceSpec, current: ServiceSpec | undefined): Promise<PinnedSpec>
  /** Returns the name of a network that only exists on this node, by its name or id. */
  localNetworkName(reference: string): string | undefined
  /** Returns a name such as `adjective_name`, for services without one. */
  generateName(): string
}

const FILTERS = ['id', 'name', 'label', 'mode', 'runtime']
const STATUS_SINCE = 41

export function serviceRoutes(deps: ServiceRouteDeps): readonly ApiRoute[] {
  return [
    { method: 'GET', path: '/services', role: 'viewer', handle: (ctx) => list(ctx, deps) },
    { method: 'POST', path: '/services/create', role: 'deployer', handle: (ctx) => create(ctx, deps) },
    { method: 'GET', path: '/services/{id}', role: 'viewer', handle: (ctx) => inspect(ctx, deps) },
    { method: 'POST', path: '/services/{id}/update', role: 'deployer', handle: (ctx) => update(ctx, deps) },
    ownRoute('POST /services/{id}/webhook', (ctx) => webhook(ctx, deps)),
    ownRoute('GET /services/{id}/versions', (ctx) => versions(ctx, deps)),
    { method: 'DELETE', path: '/services/{id}', role: 'deployer', handle: (ctx) => remove(ctx, deps) },
    {
      method: 'GET',
      path: '/services/{id}/logs',
      role: 'viewer',
      since: 29,
      long: follows,
      handle: (ctx) => logs(ctx, deps),
    },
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
  const reply = await explainingLocalNetworks(deps, () =>
    deps.control.createService({ spec, user: ctx.user && nameOf(ctx.user) }, ctx.signal),
  )
  const all = [...warnings, ...reply.warnings]
  const response: ServiceCreateResponse = { ID: reply.service?.id ?? '', Warnings: all.length === 0 ? null : all }
  ctx.json(201, response)
}

async function update(ctx: RouteContext, deps: ServiceRouteDeps): Promise<void> {
  const version = parseVersion(ctx, 'service')
  const rollback = ctx.query.text('rollback') ?? ''
  const toVersion = /^\d{1,15}$/.test(rollback) ? Number(rollback) : undefined
  if (toVersion === undefined && !['', 'none', 'previous'].includes(rollback))
    throw invalidArgument(
      'bad-parameter',
      `unrecognized rollback option ${rollback} (allowed: previous, none, a version)`,
    )
  const reference = ctx.params['id'] ?? ''
  const current = async (): Promise<ServiceSpec | undefined> =>
    (await deps.control.getService({ reference }, ctx.signal)).spec
  const { spec, warnings } =
    rollback === 'previous' || toVersion !== undefined
      ? { spec: undefined, warnings: [] }
      : await readSpec(ctx, deps, await current())
  const reply = await explainingLocalNetworks(deps, () =>
    deps.control.updateService(
      {
        reference,
        version,
        spec,
        rollback: rollback === 'previous',
        toVersion,
        ...(ctx.query.flag('chooseOrder') && { choosesOrder: true }),
        ...(ctx.query.flag('demandRebalance') && { demandsRebalance: true }),
        user: ctx.user && nameOf(ctx.user),
        registryAuthFrom: ctx.query.text('registryAuthFrom') ?? '',
      },
      ctx.signal,
    ),
  )
  const all = [...warnings, ...reply.warnings]
  const response: ServiceUpdateResponse = { Warnings: all.length === 0 ? null : all }
  ctx.json(200, response)
}

/** Essaim only: see `api-types/history.ts`. */
async function versions(
  ctx: RouteCall<'GET /services/{id}/versions'>,
  { control }: ServiceRouteDeps,
): Promise<readonly ServiceVersion[]> {
  const { json } = await control.listServiceVersions({ reference: ctx.params.id }, ctx.signal)
  return JSON.parse(json) as readonly ServiceVersion[]
}

async function webhook(
  ctx: RouteCall<'POST /services/{id}/webhook'>,
  { control }: ServiceRouteDeps,
): Promise<{ Path: string }> {
  const request = { reference: ctx.params.id, rotate: ctx.query.rotate }
  const { serviceId, token } = await control.issueWebhook(request, ctx.signal)
  return { Path: `${WEBHOOK_PATH}${serviceId}/${token}` }
}

async function remove(ctx: RouteContext, { control }: ServiceRouteDeps): Promise<void> {
  await control.removeService({ reference: ctx.params['id'] ?? '', force: false }, ctx.signal)
  ctx.empty(200)
}

async function logs(ctx: RouteContext, deps: ServiceRouteDeps): Promise<void> {
  const service = await deps.control.getService({ reference: ctx.params['id'] ?? '' }, ctx.signal)
  const runtime = service.spec?.task?.runtime
  const tty = runtime?.$case === 'container' && runtime.value.tty
  await writeClusterLogs(ctx, deps, { serviceId: service.id, tty })
}

/**
 * Reads a request's spec and pins the image to its digest, if it can be resolved.
 *
 * @param current the current spec, for an update
 */
async function readSpec(ctx: RouteContext, deps: ServiceRouteDeps, current?: ServiceSpec): Promise<PinnedSpec> {
  const header = ctx.headers['x-registry-auth']
  const registryAuth = typeof header === 'string' ? header : ''
  const sent = serviceSpecFromJson(await requiredBody(ctx), {
    version: ctx.version,
    registryAuth,
    generateName: () => deps.generateName(),
    ...(current && { current }),
  })
  if (sent.task !== undefined) checkTaskSettings(sent.task)
  return deps.pinImages(ctx, sent, current)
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
