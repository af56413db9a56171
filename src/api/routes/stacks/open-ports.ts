/** Asks the nodes on which ports the tasks of a stack listen. The leader compares the routes of a release with them. */
import type { Service } from '../../../../proto/gen/objects.ts'
import type { OpenPorts, DesiredStack } from '../../../../proto/gen/releases.ts'
import { nameOf } from '../../../shared/service-spec/lookups.ts'
import { STACK_LABEL } from '../../../shared/base/stack-labels.ts'
import { listNewRoutedPorts, wantsRoutes } from '../../../shared/http-routes/index.ts'
import type { Peers } from '../../../shared/peer/index.ts'
import type { ControlClient } from '../../control-client.ts'

/**
 * They must fit into one call to a node. Further services are not checked, and neither are the tasks of a late node.
 */
const MAX_SERVICES = 100
const ASK_TIMEOUT_MS = 3_000

/**
 * Returns an entry for each service that runs and whose routes may get another port. Most deployments call no node.
 *
 * @param desired undefined for new variables, whose specs only the leader knows
 */
export async function findOpenPorts(
  { control, peers }: { readonly control: Pick<ControlClient, 'listServices'>; readonly peers: Pick<Peers, 'askAll'> },
  stack: string,
  desired: DesiredStack | undefined,
  signal: AbortSignal,
): Promise<readonly OpenPorts[]> {
  const filters = { label: { values: [`${STACK_LABEL}=${stack}`] } }
  const { services } = await control.listServices({ filters }, signal)
  const changing = services.filter((service) => mayRouteToNewPort(service, desired))
  const serviceIds = changing.slice(0, MAX_SERVICES).map(({ id }) => id)
  if (serviceIds.length === 0) return []
  const responses = await peers.askAll('services.open-ports', { serviceIds }, { signal, timeoutMs: ASK_TIMEOUT_MS })
  return serviceIds.flatMap((serviceId) => {
    const found = responses.flatMap(({ reply }) => reply?.find((each) => each.serviceId === serviceId) ?? [])
    const ports = new Set(found.flatMap((each) => each.ports))
    return found.length === 0 ? [] : { serviceId, ports: [...ports] }
  })
}

function mayRouteToNewPort(service: Service, desired: DesiredStack | undefined): boolean {
  if (desired === undefined) return wantsRoutes(service.spec?.annotations?.labels ?? {})
  const next = desired.services.find(({ name }) => name === nameOf(service))
  return listNewRoutedPorts(service.spec, next?.spec).length > 0
}
