/** Reads from the store what the HTTP ingress serves. The allocator, the dispatcher and the control API share this. */
import type { HttpListeners, HttpService } from '../../proto/gen/dispatcher.ts'
import { PortProtocol, type Secret, type Service } from '../../proto/gen/objects.ts'
import { parseUser, routeLabels, wantsRoutes, type Labels } from '../ingress/routes/index.ts'
import type { ReadView } from './store/contract.ts'

const labelsOf = (service: Service): Labels => service.spec?.annotations?.labels ?? {}

/** Returns whether the HTTP ingress is enabled and the service's labels ask for routes. */
export function hasRoutes(service: Service, view: ReadView): boolean {
  return wantsRoutes(labelsOf(service)) && view.cluster()?.http?.enabled === true
}

/** Returns whether the tasks use the host's network. They cannot be on the ingress network then. */
export function isOnHostNetwork(service: Service, view: ReadView): boolean {
  const networks = service.spec?.task?.networks ?? []
  return networks.some(({ target }) => view.get('network', target)?.spec?.driver?.name === 'host')
}

export function publishes(service: Service | undefined, tcpPort: number): boolean {
  const ports = [...(service?.spec?.endpoint?.ports ?? []), ...(service?.endpoint?.ports ?? [])]
  return ports.some(({ protocol, publishedPort }) => protocol === PortProtocol.TCP && publishedPort === tcpPort)
}

export function findPublisher(view: ReadView, tcpPort: number): Service | undefined {
  return [...view.list('service')].find((service) => publishes(service, tcpPort))
}

/** Returns undefined while the HTTP ingress is disabled. */
export function httpListeners(view: ReadView): HttpListeners | undefined {
  const settings = view.cluster()?.http
  if (settings?.enabled !== true) return undefined
  const unlessPublished = (port: number): number => (findPublisher(view, port) === undefined ? port : 0)
  const { httpPort, httpsPort, trustedProxies } = settings
  return { httpPort: unlessPublished(httpPort), httpsPort: unlessPublished(httpsPort), trustedProxies }
}

/** Cache: an unchanged service gives the same object, so its labels are not parsed or compared again. */
const cache = new WeakMap<Service, HttpService>()

/** Returns all services with routes, as the proxies need them. */
export function httpServices(view: ReadView): readonly HttpService[] {
  if (view.cluster()?.http?.enabled !== true) return []
  return [...view.list('service')].flatMap(
    (service) => cache.get(service) ?? (hasRoutes(service, view) ? toHttpService(service, view) : []),
  )
}

function toHttpService(service: Service, view: ReadView): HttpService {
  const all = labelsOf(service)
  const labels = routeLabels(all)
  const paths = Object.entries(labels).flatMap(([key, value]) => (/\.usersfile$/i.test(key) ? value.trim() : []))
  const ports = (service.spec?.endpoint?.ports ?? []).filter(({ protocol }) => protocol === PortProtocol.TCP)
  const converted: HttpService = {
    id: service.id,
    name: service.spec?.annotations?.name ?? '',
    labels,
    ports: ports.map(({ targetPort }) => targetPort),
    userFiles: Object.fromEntries(paths.map((path) => [path, usersIn(secretFor(path, service, view))])),
    autoscaled: Object.keys(all).some((key) => key.startsWith('essaim.scale.')),
    scalesToZero: all['essaim.scale.min'] === '0',
  }
  // A result with user files is not cached, because their secrets can change without a change of the service.
  if (paths.length === 0) cache.set(service, converted)
  return converted
}

/** Finds the secret with the file's name: among those of the service, then of its stack, then of the cluster. */
function secretFor(path: string, service: Service, view: ReadView): Secret | undefined {
  const name = path.slice(path.lastIndexOf('/') + 1)
  const runtime = service.spec?.task?.runtime
  const mounted = runtime?.$case === 'container' ? runtime.value.secrets : []
  const own = mounted.find(({ file }) => file?.name === name || file?.name === path)
  if (own !== undefined) return view.get('secret', own.objectId)
  const stack = labelsOf(service)['com.docker.stack.namespace'] ?? ''
  return view.byName('secret', `${stack}_${name}`)[0] ?? view.byName('secret', name)[0]
}

/**
 * Returns only the `name:hash` lines of a secret. All nodes receive the result, so a label that names another secret by
 * mistake must not reveal its content.
 */
function usersIn(secret: Secret | undefined): string {
  const lines = new TextDecoder().decode(secret?.spec?.data).split('\n')
  return lines.filter((line) => parseUser(line) !== undefined).join('\n')
}
