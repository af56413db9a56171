/**
 * Computes what is missing in a container's namespace, compared with its record. Pure.
 *
 * Only objects of the plane are checked. A container that can change its network keeps the links, routes and rules that
 * it has added. A default route through its own link, such as a VPN, also stays.
 */
import type { ObservedLink, ObservedRoute } from '../model/links.ts'
import { MAIN_TABLE } from '../model/routing.ts'
import type { Observation, KernelStep } from '../model/steps.ts'
import { gatewayEndpoint, gatewayEndpoint6, type EndpointRecord, type SandboxRecord } from './model.ts'
import { pluginRouteSteps } from './plugin-link.ts'
import { addressStep, INGRESS_METRIC, MESH_TABLE_BASE } from './sandbox.ts'

export interface SandboxRepairPlan {
  /** Endpoints whose interface is missing or incomplete. */
  readonly lost: readonly EndpointRecord[]
  /** Steps that restore addresses and set links up. */
  readonly endpoints: readonly KernelStep[]
  /** Steps that restore routes. They run after the lost endpoints are created. */
  readonly routes: readonly KernelStep[]
  /** Existing routes of the mesh: ordinal to gateway, or '' when the rule has no route. */
  readonly meshRoutes: ReadonlyMap<number, string>
}

export interface RepairContext {
  /** Host ends of veth pairs that exist and are complete. */
  readonly hostInterfaces: { readonly has: (name: string) => boolean }
  /** Returns true when the link's alias shows that its creation was completed. */
  readonly isFinished: (link: ObservedLink) => boolean
  /** This node's gateway on the ingress network; '' for none. */
  readonly nodeGateway: string
}

export function planSandboxRepair(
  record: SandboxRecord,
  observation: Observation,
  context: RepairContext,
): SandboxRepairPlan {
  const links = new Map(observation.links.map((link) => [link.name, link]))
  const isLost = (endpoint: EndpointRecord): boolean => {
    // Only the plugin could create its interface again.
    if (endpoint.driver === 'plugin') return false
    const link = links.get(endpoint.interfaceName)
    if (link === undefined) return true
    return endpoint.hostInterface === ''
      ? !context.isFinished(link)
      : !context.hostInterfaces.has(endpoint.hostInterface)
  }
  const desired = record.endpoints.filter((endpoint) => endpoint.interfaceName !== '')
  const lost = desired.filter(isLost)
  const endpoints: KernelStep[] = []
  for (const endpoint of desired) {
    const link = links.get(endpoint.interfaceName)
    if (link !== undefined && !lost.includes(endpoint))
      endpoints.push(...endpointRepair(record.netnsPath, endpoint, link, observation))
  }
  // Routes of a lost link disappear with it.
  const gone = new Set(lost.map((endpoint) => links.get(endpoint.interfaceName)?.index ?? 0))
  const remaining = observation.routes.filter((route) => !gone.has(route.index))
  return {
    lost,
    endpoints,
    routes: routeRepair(record, remaining, links, context.nodeGateway),
    meshRoutes: existingMeshRoutes(record, { ...observation, routes: remaining }, links),
  }
}

function endpointRepair(
  ns: string,
  endpoint: EndpointRecord,
  link: ObservedLink,
  observation: Observation,
): readonly KernelStep[] {
  const { interfaceName: name, ipv6 } = endpoint
  const steps: KernelStep[] = []
  for (const { address, prefixLength } of [endpoint, ...(ipv6 === undefined ? [] : [ipv6])]) {
    const present = observation.addresses.some(
      (entry) => entry.index === link.index && entry.address === address && entry.prefixLength === prefixLength,
    )
    if (present || address === '') continue
    steps.push(
      address === endpoint.address
        ? addressStep(ns, endpoint)
        : { do: 'address.add', ns, link: name, address, prefixLength },
    )
  }
  if (!link.up) steps.push({ do: 'link.change', ns, change: { name, up: true } })
  return steps.length === 0 ? steps : [...steps, ...pluginRouteSteps(ns, endpoint)]
}

function routeRepair(
  record: SandboxRecord,
  routes: readonly ObservedRoute[],
  links: ReadonlyMap<string, ObservedLink>,
  nodeGateway: string,
): readonly KernelStep[] {
  const steps: KernelStep[] = []
  const mains = routes.filter((route) => route.destination === '' && route.table === MAIN_TABLE)
  const defaults = mains.filter((route) => !route.ipv6)
  const hasRoute = (link: string, gateway: string, metric: number): boolean =>
    defaults.some(
      (route) => route.index === links.get(link)?.index && route.gateway === gateway && route.metric === metric,
    )
  const ours = new Set(record.endpoints.map((endpoint) => links.get(endpoint.interfaceName)?.index))
  const chosen = gatewayEndpoint(record.endpoints)
  if (
    chosen !== undefined &&
    !hasRoute(chosen.interfaceName, chosen.gateway, 0) &&
    defaults.every((route) => route.metric !== 0 || ours.has(route.index))
  ) {
    steps.push({
      do: 'route.add',
      ns: record.netnsPath,
      route: { link: chosen.interfaceName, destination: '', gateway: chosen.gateway },
    })
  }
  const chosen6 = gatewayEndpoint6(record.endpoints)
  if (chosen6 !== undefined && mains.every((route) => !route.ipv6)) {
    steps.push({
      do: 'route.add',
      ns: record.netnsPath,
      route: { link: chosen6.interfaceName, destination: '', gateway: chosen6.ipv6?.gateway ?? '' },
    })
  }
  const ingress = record.endpoints.find((endpoint) => endpoint.ingress)
  if (ingress === undefined || nodeGateway === '') return steps
  const link = ingress.interfaceName
  if (!hasRoute(link, nodeGateway, INGRESS_METRIC)) {
    const route = { link, destination: '', gateway: nodeGateway, metric: INGRESS_METRIC, onLink: true }
    steps.push({ do: 'route.add', ns: record.netnsPath, route })
  }
  return steps
}

function existingMeshRoutes(
  record: SandboxRecord,
  observation: Observation,
  links: ReadonlyMap<string, ObservedLink>,
): ReadonlyMap<number, string> {
  const ingress = record.endpoints.find((endpoint) => endpoint.ingress)
  const index = ingress === undefined ? undefined : links.get(ingress.interfaceName)?.index
  const ours = observation.rules.filter(
    (rule) =>
      !rule.ipv6 && rule.mark !== 0 && rule.priority === rule.table && rule.table === MESH_TABLE_BASE + rule.mark,
  )
  return new Map(
    ours.map((rule) => {
      const route = observation.routes.find(
        (each) => each.table === rule.table && each.destination === '' && each.index === index,
      )
      return [rule.mark, route?.gateway ?? '']
    }),
  )
}
