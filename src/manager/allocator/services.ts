/** Allocates virtual addresses and published ports of services. */
import {
  PublishMode,
  ResolutionMode,
  type Endpoint,
  type Endpoint_VirtualIp,
  type Network,
  type PortConfig,
  type Service,
} from '../../../proto/gen/objects.ts'
import { ipamPluginOf } from '../../shared/service-spec/plugin-names.ts'
import { hasRoutes } from '../http-routes/http-services.ts'
import { isOnHostNetwork } from '../facts/service-state.ts'
import type { ReadView } from '../store/contract.ts'
import { nameOf, type Allocations } from './allocations.ts'
import { findIngress, isAllocated } from './networks.ts'
import { choosePorts, mayPublish } from './ports.ts'

export function needsIngress(service: Service): boolean {
  return (service.spec?.endpoint?.ports ?? []).some((port) => port.mode === PublishMode.INGRESS)
}

/** Returns whether the HTTP proxies must reach the service's tasks. They do so through the ingress network. */
const isRouted = (service: Service, view: ReadView, isLogin: boolean): boolean =>
  (isLogin || hasRoutes(service, view)) && !isOnHostNetwork(service, view)

/**
 * Returns the network ids of a service's tasks. The ingress network comes first if the service needs it. Whether a
 * service without routes is a login service depends on all others, so by default its allocated endpoint tells.
 */
export function networksOf(
  service: Service,
  view: ReadView,
  isLogin = service.endpoint?.routed ?? false,
): readonly string[] {
  const named = (service.spec?.task?.networks ?? []).map((network) => network.target)
  const ingress = needsIngress(service) || isRouted(service, view, isLogin) ? findIngress(view)?.id : undefined
  return [...new Set(ingress === undefined ? named : [ingress, ...named])]
}

export type ServiceOutcome =
  | { readonly kind: 'unchanged' }
  | { readonly kind: 'allocated'; readonly endpoint: Endpoint }
  /** `reason` is a text for the task's status. */
  | { readonly kind: 'failed'; readonly reason: string }

/** Returns the service's endpoint. New addresses and ports are reserved immediately. */
export function allocateService(
  service: Service,
  view: ReadView,
  allocations: Allocations,
  isLogin: boolean,
): ServiceOutcome {
  const spec = service.spec?.endpoint
  const ports = choosePorts(service, view, allocations)
  if (ports === undefined)
    return { kind: 'failed', reason: 'no free published port between 30000 and 32767; name another port' }
  const virtualIps = spec?.mode === ResolutionMode.DNSRR ? [] : chooseVirtualIps(service, view, allocations, isLogin)
  if (typeof virtualIps === 'string') return { kind: 'failed', reason: virtualIps }
  const endpoint: Endpoint = { spec, ports, virtualIps, routed: isRouted(service, view, isLogin) || undefined }
  return JSON.stringify(endpoint) === JSON.stringify(service.endpoint)
    ? { kind: 'unchanged' }
    : { kind: 'allocated', endpoint }
}

/**
 * Returns the service's present endpoint without the ports that its spec no longer has or that belong to another
 * service, or undefined if it has none of these. Closing a port must not depend on a free address: a deployer could
 * fill a network to keep a revoked port.
 */
export function withoutDroppedPorts(service: Service, view: ReadView): Endpoint | undefined {
  const { spec, endpoint } = service
  const isRequested = (port: PortConfig): boolean => (spec?.endpoint?.ports ?? []).some((each) => asksFor(each, port))
  const isKept = (port: PortConfig): boolean => isRequested(port) && mayPublish(service, port, view)
  if (endpoint === undefined || endpoint.ports.every(isKept)) return undefined
  // The endpoint's spec loses them too. Otherwise it would count as allocated after a rollback.
  const reduced = endpoint.spec && { ...endpoint.spec, ports: endpoint.spec.ports.filter(isRequested) }
  return { ...endpoint, spec: reduced, ports: endpoint.ports.filter(isKept) }
}

function asksFor(request: PortConfig, port: PortConfig): boolean {
  if (request.protocol !== port.protocol || request.mode !== port.mode) return false
  if ((request.hostAddress ?? '') !== (port.hostAddress ?? '')) return false
  const isChosen = request.publishedPort === 0
  return isChosen ? request.targetPort === port.targetPort : request.publishedPort === port.publishedPort
}

/** Returns true if the endpoint matches the spec, so that tasks can be allocated. */
export function isServiceAllocated(service: Service, view: ReadView): boolean {
  const { spec, endpoint } = service
  if (endpoint === undefined) return networksOf(service, view).length === 0 && (spec?.endpoint?.ports.length ?? 0) === 0
  if (JSON.stringify(endpoint.spec ?? null) !== JSON.stringify(spec?.endpoint ?? null)) return false
  if (endpoint.routed !== true && isRouted(service, view, false)) return false
  if (spec?.endpoint?.mode === ResolutionMode.DNSRR) return true
  const requested = networksOf(service, view).filter((id) => view.get('network', id)?.nodeLocal === false)
  return requested.every((id) => endpoint.virtualIps.some((virtual) => virtual.networkId === id))
}

function chooseVirtualIps(
  service: Service,
  view: ReadView,
  allocations: Allocations,
  isLogin: boolean,
): readonly Endpoint_VirtualIp[] | string {
  const current = service.endpoint?.virtualIps ?? []
  const chosen: Endpoint_VirtualIp[] = []
  const fresh: Endpoint_VirtualIp[] = []
  for (const networkId of networksOf(service, view, isLogin)) {
    const network = view.get('network', networkId)
    if (network?.nodeLocal === true) continue
    const known = current.find((virtual) => virtual.networkId === networkId)
    const assigned =
      known ??
      (network !== undefined && isAllocated(network)
        ? allocations.assign(network, `service:${service.id}`)
        : { reason: whyNotReady(network, networkId) })
    if ('reason' in assigned) {
      for (const holding of fresh) allocations.release(holding)
      return assigned.reason
    }
    const virtual = known ?? { networkId, address: assigned.address }
    if (known === undefined) fresh.push(virtual)
    chosen.push(virtual)
  }
  return chosen
}

/** Returns why a network gives no addresses yet, as a text for a task's status. */
export function whyNotReady(network: Network | undefined, networkId: string): string {
  if (network === undefined) return `network ${networkId} not found`
  if (network.allocationError !== '') return `network ${nameOf(network)} cannot be used: ${network.allocationError}`
  // Waiting for the IPAM plugin is no error. An error would end the start of a container that attaches to the network.
  if (ipamPluginOf(network.spec?.ipam?.driver?.name) !== undefined) return ''
  return `network ${nameOf(network)} is not allocated yet`
}
