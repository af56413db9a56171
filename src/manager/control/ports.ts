/** Checks that the published ports of a service will do what its spec says. */
import { PublishMode, type Service } from '../../../proto/gen/objects.ts'
import { invalidArgument } from '../../shared/base/errors.ts'
import { needsIngress } from '../allocator/index.ts'
import { findPublisher, listProxyPorts } from '../facts/published-ports.ts'
import { hasRoutes, publishes } from '../http-routes/http-services.ts'
import type { ReadView } from '../store/contract.ts'

/** Refuses a service that would take a port from the proxies. @throws invalid-argument `port-in-use` */
export function checkHttpPorts(view: ReadView, service: Service): void {
  const port = listProxyPorts(view).find((each) => publishes(service, each) && findPublisher(view, each) === undefined)
  if (port === undefined) return
  throw invalidArgument(
    'port-in-use',
    `port '${port}' is already in use by the HTTP ingress: remove it from the ports of the service, which needs only a route; or publish another port; or run "essaim http disable"`,
    { facts: { field: 'EndpointSpec.Ports', port } },
  )
}

/** Returns a warning for each port in host mode that cannot lead to the service's tasks. */
export function portWarnings(view: ReadView, service: Service): readonly string[] {
  const networks = (service.spec?.task?.networks ?? []).map(({ target }) => view.get('network', target)?.spec)
  const drivers = networks.map((spec) => (spec?.internal ? 'internal' : spec?.driver?.name || 'overlay'))
  const ports = (service.spec?.endpoint?.ports ?? []).filter((port) => port.mode === PublishMode.HOST)
  if (drivers.includes('host'))
    return ports
      .filter((port) => port.publishedPort !== port.targetPort || port.hostAddress)
      .map(
        (port) =>
          `port ${port.targetPort} is not published as given: on the network host, the program itself chooses address and port`,
      )
  const isReached = drivers.length === 0 || drivers.some((driver) => !CLOSED_DRIVERS.includes(driver))
  if (isReached || needsIngress(service) || hasRoutes(service, view)) return []
  return ports.map(
    (port) =>
      `port ${port.targetPort} is not published: in host mode, the service needs an overlay or bridge network that is not internal`,
  )
}

/** Kinds of networks into which the host does not forward connections. */
const CLOSED_DRIVERS = ['internal', 'macvlan', 'ipvlan']
