/** Finds the ports of a service's tasks that get requests. */
import { PortProtocol, type ServiceSpec } from '../../../proto/gen/objects.ts'
import { parseRoutes } from './labels.ts'

/** Returns the targets of the published TCP ports. */
export function listTargetPorts(spec: ServiceSpec | undefined): readonly number[] {
  const tcp = (spec?.endpoint?.ports ?? []).filter(({ protocol }) => protocol === PortProtocol.TCP)
  return [...new Set(tcp.map(({ targetPort }) => targetPort))]
}

/** Returns the ports to which the proxy sends requests. Empty for a service without routes. */
export function listRoutedPorts(spec: ServiceSpec | undefined): readonly number[] {
  const { name = '', labels = {} } = spec?.annotations ?? {}
  const { balancers } = parseRoutes(name, labels, listTargetPorts(spec))
  return [...new Set([...balancers.values()].flatMap((each) => ('port' in each ? each.port : [])))]
}

/** Returns the ports that get requests only after a change of the service. */
export function listNewRoutedPorts(before: ServiceSpec | undefined, after: ServiceSpec | undefined): readonly number[] {
  const known = listRoutedPorts(before)
  return listRoutedPorts(after).filter((port) => !known.includes(port))
}
