/** Checks that the published ports of a service will do what its spec says. */
import { PublishMode, type Service, type ServiceSpec } from '../../../proto/gen/objects.ts'
import { failedPrecondition } from '../../base/errors.ts'
import { PORT_ADDRESS_LEVEL } from '../../base/feature-level.ts'
import { needsIngress } from '../allocator/index.ts'
import { hasRoutes } from '../http-services.ts'
import type { ReadView } from '../store/contract.ts'

/**
 * Refuses a port with an address while a node runs an earlier build, which would open it on all its addresses. The
 * cluster's feature level does not cover workers.
 */
export function checkPortAddresses(view: ReadView, spec: ServiceSpec): void {
  if (!spec.endpoint?.ports.some((port) => port.hostAddress)) return
  for (const { description } of view.list('node')) {
    if (description === undefined || description.featureLevel >= PORT_ADDRESS_LEVEL) continue
    throw failedPrecondition(
      'feature-level',
      `cannot publish a port on one address: node ${description.hostname} runs an earlier version of Essaim, ` +
        'and would publish it on all addresses; upgrade or remove the node',
    )
  }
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
