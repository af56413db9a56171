/** Takes from a spec the ports, routes and names that other services need back. Pure. */
import { isDeepStrictEqual } from 'node:util'
import type { Service, ServiceSpec, Task, TaskSpec } from '../../../../../proto/gen/objects.ts'
import { nameOf } from '../../../../shared/service-spec/lookups.ts'
import { hostOf, parseRoutes, routeLabels, type Labels } from '../../../../shared/http-routes/index.ts'
import { containerOf } from '../../../facts/service-state.ts'
import type { ReadView } from '../../../store/index.ts'
import { isSameEndpoint, isSameTask } from '../../../task-rules/same-spec.ts'
import { shouldRun } from '../../../task-rules/task-life.ts'
import { sharesPort, withContainer } from './specs.ts'

/** Returns the spec without the ports and names of `owners`, and without its routes if these compete with theirs. */
export function withoutClaimsOf(spec: ServiceSpec, owners: readonly ServiceSpec[]): ServiceSpec {
  const { endpoint } = spec
  const ports = (endpoint?.ports ?? []).filter(
    (port) =>
      !owners.some((owner) => sharesPort(owner, { ...spec, endpoint: endpoint && { ...endpoint, ports: [port] } })),
  )
  const reduced = { ...withoutNamesOf(spec, owners), endpoint: endpoint && { ...endpoint, ports } }
  return owners.some((owner) => competeForRequests(spec, owner)) ? withoutRoutes(reduced) : reduced
}

/**
 * Returns true if the new spec only returns the aliases and ports that the service has given back. Its tasks were
 * created with those, so they can continue.
 */
export function regainsClaims(view: ReadView, service: Service, { spec }: Service): boolean {
  const { id: serviceId, spec: reduced, unverified } = service
  if (unverified === undefined || spec?.task === undefined || reduced?.task === undefined) return false
  if (isSameTask(reduced.task, spec.task) && isSameEndpoint(reduced.endpoint, spec.endpoint)) return false
  if (!isSameTask(withoutAliases(reduced.task), withoutAliases(spec.task))) return false
  const tasks = [...view.tasks({ serviceId })].filter(shouldRun)
  return tasks.length > 0 && tasks.every((task) => hasAliasesOf(task, spec) && hasPortsOf(task, spec))
}

const withoutAliases = (task: TaskSpec): TaskSpec => ({
  ...task,
  networks: task.networks.map((network) => ({ ...network, aliases: [] })),
})

function hasAliasesOf({ networks }: Task, spec: ServiceSpec): boolean {
  const allocated = new Map(networks.map(({ networkId, aliases }) => [networkId, aliases]))
  return (spec.task?.networks ?? []).every(({ target, aliases }) => isDeepStrictEqual(allocated.get(target), aliases))
}

const hasPortsOf = (task: Task, { endpoint }: ServiceSpec): boolean =>
  isSameEndpoint(endpoint, task.endpoint?.spec && { ...task.endpoint.spec, ports: task.endpoint.ports })

function withoutNamesOf(spec: ServiceSpec, owners: readonly ServiceSpec[]): ServiceSpec {
  if (spec.task === undefined) return spec
  const networks = spec.task.networks.map((network) => {
    const taken = new Set(owners.flatMap((owner) => listNames(owner, network.target)))
    return { ...network, aliases: network.aliases.filter((alias) => !taken.has(alias.toLowerCase())) }
  })
  return { ...spec, task: { ...spec.task, networks } }
}

/** Returns the DNS names of a service on one network, in lower case. */
function listNames(spec: ServiceSpec, networkId: string): readonly string[] {
  const network = spec.task?.networks.find(({ target }) => target === networkId)
  if (network === undefined) return []
  const names = [nameOf({ spec }), containerOf(spec)?.hostname ?? '', ...network.aliases]
  return names.map((name) => name.toLowerCase())
}

const hasServiceRoutes = ({ annotations }: ServiceSpec): boolean =>
  Object.keys(routeLabels(annotations?.labels ?? {})).length > 0

/** The cluster's ingress reads the labels of services, and a project's own Traefik those of containers. */
function readRouteLabels(spec: ServiceSpec): Labels {
  return routeLabels((hasServiceRoutes(spec) ? spec.annotations?.labels : containerOf(spec)?.labels) ?? {})
}

function withoutRoutes(spec: ServiceSpec): ServiceSpec {
  const routing = readRouteLabels(spec)
  const strip = (labels: Labels = {}): Labels =>
    Object.fromEntries(Object.entries(labels).filter(([key]) => !Object.hasOwn(routing, key)))
  if (!hasServiceRoutes(spec)) return withContainer(spec, { labels: strip(containerOf(spec)?.labels) })
  return { ...spec, annotations: { name: nameOf({ spec }), labels: strip(spec.annotations?.labels) } }
}

/** Returns true if both may serve one host, or define a router, a middleware or a load balancer of the same name. */
function competeForRequests(left: ServiceSpec, right: ServiceSpec): boolean {
  if (!listDefinitions(left).isDisjointFrom(listDefinitions(right))) return true
  const rightHosts = listHosts(right)
  return listHosts(left).some((host) => rightHosts.some((other) => host === other || [host, other].includes(undefined)))
}

/** Returns names such as `traefik.http.routers.web`. */
function listDefinitions(spec: ServiceSpec): ReadonlySet<string> {
  const keys = Object.keys(readRouteLabels(spec))
  return new Set(keys.flatMap((key) => /^traefik\.http\.[^.]+\.[^.]+/.exec(key.toLowerCase())?.[0] ?? []))
}

/** Returns the host of each alternative of each rule, or undefined for one that is not limited to a host. */
function listHosts(spec: ServiceSpec): readonly (string | undefined)[] {
  // The port does not matter here.
  const { routers } = parseRoutes(nameOf({ spec }), readRouteLabels(spec), [1])
  return routers.flatMap(({ terms }) => terms.map(hostOf))
}
