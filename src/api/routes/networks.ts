/**
 * The routes `/networks`, for the node's own networks and, on managers, the cluster's. Source: Engine API 1.24 to 1.55.
 */
import type { NetworkSpec } from '../../../proto/gen/objects.ts'
import {
  conflict,
  EssaimError,
  failedPrecondition,
  hasCode,
  ignoreFailedRequest,
  invalidArgument,
  messageOf,
  notFound,
} from '../../shared/base/errors.ts'
import { matchesLabel } from '../../shared/base/label-filter.ts'
import { untilMs } from '../../runtime/image/filters.ts'
import { ipamPluginOf, networkPluginOf } from '../../shared/service-spec/plugin-names.ts'
import type { EngineEvent } from '../../shared/api-types/events.ts'
import type {
  NetworkConnectRequest,
  NetworkCreateRequest,
  NetworkDisconnectRequest,
  NetworkResource,
} from '../../shared/api-types/networks.ts'
import type { ContainerEngine, Filters, NetworkName } from '../../engine/contract.ts'
import type { NetworkPlane } from '../../overlay/contract.ts'
import {
  networkServices,
  networkStatus,
  clusterNetworks,
  containersOf,
  localNetworkRequest,
  localNetworkToJson,
  toNetworkSpec,
  withDefaults,
  type SwarmNetworkRequest,
  type SwarmNetworks,
  type NetworkDefaults,
} from '../convert/networks.ts'
import { readBody, readFields } from '../fields/index.ts'
import { checkFilterKeys, type ApiRoute, type RouteContext } from '../route.ts'

export { clusterNetworks, type SwarmNetworks }

export interface NetworkRouteDeps {
  readonly plane: Pick<NetworkPlane, 'networks' | 'network' | 'createNetwork' | 'removeNetwork' | 'sandboxes'>
  readonly engine: Pick<ContainerEngine, 'connectNetwork' | 'disconnectNetwork'>
  readonly defaults?: NetworkDefaults
  /** Returns whether a plugin has the scope `global`. Its networks belong to the cluster. */
  readonly isGlobalPlugin?: (plugin: string) => Promise<boolean>
  /** Rejects if this node has no such IPAM plugin. */
  readonly findIpamPlugin?: (plugin: string) => Promise<unknown>
  /** Returns undefined when this node is not a manager. */
  readonly cluster: () => SwarmNetworks | undefined
  /**
   * Returns the cluster's networks, for actions that need a manager.
   * @throws Docker's error for a worker, a locked manager, or a node outside a swarm
   */
  readonly requireCluster: () => SwarmNetworks
  /** Returns milliseconds since the Unix epoch. */
  readonly now: () => number
  /** Sends an event when a network is created or removed. */
  readonly emit: (event: EngineEvent) => void
}

const LIST_FILTERS = ['dangling', 'driver', 'id', 'label', 'name', 'scope', 'type']
const PRUNE_FILTERS = ['label', 'label!', 'until']
const PREDEFINED: readonly string[] = ['bridge', 'host', 'none']

export function networkRoutes(deps: NetworkRouteDeps): readonly ApiRoute[] {
  return [
    { method: 'GET', path: '/networks', role: 'viewer', handle: (ctx) => list(ctx, deps) },
    { method: 'POST', path: '/networks/create', role: 'deployer', handle: (ctx) => create(ctx, deps) },
    { method: 'POST', path: '/networks/prune', role: 'admin', since: 25, handle: (ctx) => prune(ctx, deps) },
    { method: 'GET', path: '/networks/{id}', role: 'viewer', handle: (ctx) => inspect(ctx, deps) },
    { method: 'POST', path: '/networks/{id}/connect', role: 'admin', handle: (ctx) => connect(ctx, deps) },
    { method: 'POST', path: '/networks/{id}/disconnect', role: 'admin', handle: (ctx) => disconnect(ctx, deps) },
    { method: 'DELETE', path: '/networks/{id}', role: 'deployer', handle: (ctx) => remove(ctx, deps) },
  ]
}

/**
 * Returns all networks, with the cluster's first, as in dockerd.
 *
 * On a manager, the cluster's list is authoritative: a removed network can still exist on this node until its last
 * container ends. It must not be listed, or a stack could not be deployed again right after its removal.
 */
async function everyNetwork(ctx: RouteContext, deps: NetworkRouteDeps): Promise<readonly NetworkResource[]> {
  const shared = await deps.cluster()?.list(ctx.signal)
  const own = deps.plane.networks().filter((network) => shared === undefined || network.scope === 'local')
  return [...(shared ?? []), ...own.map(localNetworkToJson)]
}

async function list(ctx: RouteContext, deps: NetworkRouteDeps): Promise<void> {
  const filters = ctx.query.filters()
  checkFilterKeys(filters, LIST_FILTERS)
  const sandboxes = deps.plane.sandboxes()
  const used = new Set(sandboxes.flatMap((sandbox) => sandbox.endpoints.map((endpoint) => endpoint.networkId)))
  const found = (await everyNetwork(ctx, deps)).filter((network) => matchesFilters(network, filters, used))
  // Clients before API 1.28 read the containers from the list.
  ctx.json(
    200,
    ctx.version < 28
      ? found.map((network) => ({ ...network, Containers: containersOf(network.Id, sandboxes) }))
      : found,
  )
}

function matchesFilters(network: NetworkResource, filters: Filters, used: ReadonlySet<string>): boolean {
  const any = (key: string, test: (value: string) => boolean): boolean => {
    const values = filters.get(key)
    return values === undefined || values.length === 0 || values.some(test)
  }
  const predefined = isPredefined(network)
  const dangling = !used.has(network.Id) && !predefined
  return (
    any('driver', (value) => network.Driver === value) &&
    any('id', (value) => network.Id.startsWith(value)) &&
    any('name', (value) => network.Name.includes(value)) &&
    any('scope', (value) => network.Scope === value) &&
    any('type', (value) => (predefined ? 'builtin' : 'custom') === oneOf('type', value, ['builtin', 'custom'])) &&
    any(
      'dangling',
      (value) => dangling === ['true', '1'].includes(oneOf('dangling', value, ['true', '1', 'false', '0'])),
    ) &&
    hasLabels(network, filters.get('label') ?? [])
  )
}

const isPredefined = (network: NetworkResource): boolean =>
  network.Scope === 'local' && PREDEFINED.includes(network.Name)

function oneOf(key: string, value: string, known: readonly string[]): string {
  if (!known.includes(value)) throw invalidArgument('bad-filter', `invalid filter '${key}=${value}'`)
  return value
}

function hasLabels(network: NetworkResource, labels: readonly string[]): boolean {
  return labels.every((label) => matchesLabel(network.Labels, label))
}

/**
 * Finds a network. Tries local networks by full id or name, then the cluster's networks, and then local networks by id
 * prefix.
 */
async function find(ctx: RouteContext, deps: NetworkRouteDeps, reference: string): Promise<NetworkResource> {
  const known = deps.plane.network(reference)
  // `service create --network host` asks with this scope. Both the node and the cluster have a network of that name.
  const local = ctx.query.text('scope') === 'swarm' && known?.scope === 'local' ? undefined : known
  const exact = local !== undefined && (local.id === reference || local.name === reference)
  if (exact && local.scope === 'local') return localNetworkToJson(local)
  const cluster = deps.cluster()
  const shared = await cluster?.get(reference, ctx.signal)
  if (shared !== undefined) return shared
  if (local !== undefined && (local.scope === 'local' || cluster === undefined)) return localNetworkToJson(local)
  throw notFound('network-not-found', `network ${reference} not found`, { facts: { reference } })
}

async function inspect(ctx: RouteContext, deps: NetworkRouteDeps): Promise<void> {
  const network = await find(ctx, deps, ctx.params['id'] ?? '')
  const scope = ctx.query.text('scope') ?? ''
  if (scope !== '' && scope !== network.Scope)
    throw notFound('network-not-found', `network ${ctx.params['id'] ?? ''} not found`)
  const Containers = containersOf(network.Id, deps.plane.sandboxes())
  const withStatus = ctx.version >= 52
  const verbose = ctx.query.flag('verbose')
  const isShared = network.Scope === 'swarm'
  // Only managers know all users of a network of the cluster.
  const usage = isShared && (withStatus || verbose) ? await deps.cluster()?.usage(network.Id, ctx.signal) : undefined
  const assigned = isShared
    ? usage?.addresses
    : Object.values(Containers).flatMap(({ IPv4Address, IPv6Address }) => [IPv4Address, IPv6Address])
  ctx.json(200, {
    ...network,
    Containers,
    ...(verbose && usage && { Services: networkServices(usage) }),
    ...(withStatus && assigned && { Status: networkStatus(network, assigned) }),
  })
}

async function create(ctx: RouteContext, deps: NetworkRouteDeps): Promise<void> {
  const sent = (await readBody(ctx, 'POST /networks/create')) as NetworkCreateRequest
  const request = withDefaults(sent, deps.defaults ?? new Map())
  if ((request.Name ?? '').trim() === '') throw invalidArgument('name-missing', 'network name is required')
  const globalPlugin = await hasGlobalPlugin(request, deps)
  const shared = globalPlugin || request.Driver === 'overlay' || request.Scope === 'swarm' || request.Ingress === true
  const id = await (shared ? createShared(ctx, deps, { ...request, globalPlugin }) : createLocal(ctx, deps, request))
  if (!shared)
    deps.emit(networkEvent(deps, 'create', { id, name: request.Name ?? '', type: request.Driver || 'bridge' }))
  ctx.json(201, { Id: id, Warning: '' })
}

export type SharedNetworkDeps = Pick<NetworkRouteDeps, 'defaults' | 'isGlobalPlugin' | 'findIpamPlugin'> & {
  readonly plane?: Pick<NetworkPlane, 'networks'>
}

/**
 * Reads and checks the body of `POST /networks/create`, for a network that the leader is to create.
 *
 * @throws conflict `network-name-taken` if a local network has the name
 */
export async function readSharedNetwork(body: unknown, version: number, deps: SharedNetworkDeps): Promise<NetworkSpec> {
  const sent = readFields('POST /networks/create', body, version) as NetworkCreateRequest
  const request = withDefaults({ ...sent, Driver: sent.Driver || 'overlay' }, deps.defaults ?? new Map())
  await checkShared(request, deps)
  return toNetworkSpec({ ...request, globalPlugin: await hasGlobalPlugin(request, deps) })
}

async function hasGlobalPlugin(request: NetworkCreateRequest, deps: SharedNetworkDeps): Promise<boolean> {
  const plugin = request.ConfigOnly === true ? undefined : networkPluginOf(request.Driver ?? '')
  return plugin !== undefined && (await deps.isGlobalPlugin?.(plugin)) === true
}

async function createShared(ctx: RouteContext, deps: NetworkRouteDeps, request: SwarmNetworkRequest): Promise<string> {
  const cluster = deps.requireCluster()
  await checkShared(request, deps)
  return await cluster.create(request, ctx.signal)
}

async function checkShared(request: NetworkCreateRequest, deps: SharedNetworkDeps): Promise<void> {
  if (deps.plane?.networks().some((network) => network.scope === 'local' && network.name === request.Name))
    throw nameTaken(request)
  const plugin = ipamPluginOf(request.IPAM?.Driver ?? '')
  // The managers refuse the driver `null` with a better message.
  if (plugin !== undefined && plugin !== 'null')
    await deps.findIpamPlugin?.(plugin).catch((error: unknown) => {
      throw invalidArgument('ipam-driver', `IPAM.Driver: error during lookup of plugin ${plugin}: ${messageOf(error)}`)
    })
}

/**
 * Timeout for asking the managers about a name. After it, the local network is created anyway, because that must
 * work while the managers have no quorum.
 */
const NAME_CHECK_MS = 2_000

async function createLocal(ctx: RouteContext, deps: NetworkRouteDeps, request: NetworkCreateRequest): Promise<string> {
  const signal = AbortSignal.any([ctx.signal, AbortSignal.timeout(NAME_CHECK_MS)])
  const shared = await deps
    .cluster()
    ?.get(request.Name ?? '', signal)
    .catch(ignoreFailedRequest)
  if (shared !== undefined && shared.Name === request.Name && !PREDEFINED.includes(shared.Name))
    throw nameTaken(request)
  return (await deps.plane.createNetwork(localNetworkRequest(request))).id
}

const nameTaken = ({ Name = '' }: NetworkCreateRequest): EssaimError =>
  conflict('network-name-taken', `network with name ${Name} already exists`)

async function connect(ctx: RouteContext, deps: NetworkRouteDeps): Promise<void> {
  const request = (await readBody(ctx, 'POST /networks/{id}/connect')) as NetworkConnectRequest
  const reference = ctx.params['id'] ?? ''
  const network = await find(ctx, deps, reference).catch((error: unknown) => ignoreNotFound(error))
  if (network?.Scope === 'swarm' && !network.Attachable) {
    throw failedPrecondition(
      'not-attachable',
      `Could not attach to network ${network.Name}: rpc error: code = PermissionDenied desc = network ${network.Name} not manually attachable: only services can use it; create it with --attachable`,
      {
        facts: { status: 403 },
      },
    )
  }
  // A network that this node does not know may exist in the cluster. If it does not, the managers report this when the
  // container requests an address.
  await deps.engine.connectNetwork(request.Container ?? '', toName(network, reference), request.EndpointConfig ?? {})
  ctx.empty(200)
}

const toName = (network: NetworkResource | undefined, reference: string): NetworkName => ({
  id: network?.Id ?? reference,
  name: network?.Name ?? reference,
})

function ignoreNotFound(error: unknown): undefined {
  if (!hasCode(error, 'network-not-found')) throw error
}

async function disconnect(ctx: RouteContext, deps: NetworkRouteDeps): Promise<void> {
  const request = (await readBody(ctx, 'POST /networks/{id}/disconnect')) as NetworkDisconnectRequest
  const reference = ctx.params['id'] ?? ''
  const network = await find(ctx, deps, reference).catch((error: unknown) => ignoreNotFound(error))
  await deps.engine.disconnectNetwork(request.Container ?? '', toName(network, reference), request.Force === true)
  ctx.empty(200)
}

async function remove(ctx: RouteContext, deps: NetworkRouteDeps): Promise<void> {
  await removeOne(ctx, deps, await find(ctx, deps, ctx.params['id'] ?? ''))
  ctx.empty(204)
}

async function removeOne(ctx: RouteContext, deps: NetworkRouteDeps, network: NetworkResource): Promise<void> {
  if (network.Scope === 'local') {
    await deps.plane.removeNetwork(network.Id)
    deps.emit(networkEvent(deps, 'destroy', { id: network.Id, name: network.Name, type: network.Driver }))
    return
  }
  await deps.requireCluster().remove(network.Id, ctx.signal)
}

async function prune(ctx: RouteContext, deps: NetworkRouteDeps): Promise<void> {
  const filters = ctx.query.filters()
  checkFilterKeys(filters, PRUNE_FILTERS)
  const before = untilMs(filters, deps.now()) ?? Number.POSITIVE_INFINITY
  const used = new Set(
    deps.plane.sandboxes().flatMap((sandbox) => sandbox.endpoints.map((endpoint) => endpoint.networkId)),
  )
  const deleted: string[] = []
  for (const network of await everyNetwork(ctx, deps)) {
    if (isPredefined(network) || network.Ingress || used.has(network.Id) || Date.parse(network.Created) > before)
      continue
    if (!hasLabels(network, filters.get('label') ?? [])) continue
    if ((filters.get('label!') ?? []).some((label) => hasLabels(network, [label]))) continue
    try {
      await removeOne(ctx, deps, network)
      deleted.push(network.Name)
    } catch (thrown) {
      // A service or a new container uses the network, so it is kept.
      if (!(thrown instanceof EssaimError)) throw thrown
    }
  }
  deps.emit(networkEvent(deps, 'prune', { id: '', reclaimed: '0' }))
  ctx.json(200, { NetworksDeleted: deleted })
}

function networkEvent(
  deps: NetworkRouteDeps,
  action: string,
  facts: { readonly id: string; readonly [attribute: string]: string },
): EngineEvent {
  const now = deps.now()
  const { id, ...attributes } = facts
  return {
    Type: 'network',
    Action: action,
    Actor: { ID: id, Attributes: attributes },
    scope: 'local',
    time: Math.floor(now / 1_000),
    timeNano: now * 1_000_000,
  }
}
