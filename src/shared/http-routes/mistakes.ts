/** Finds the mistakes in routing labels that show without the other services and the settings of the cluster. */
import { MountType, type Service } from '../../../proto/gen/objects.ts'
import { containsEssaimSocket, isDockerSocket } from '../base/engine-sockets.ts'
import { containerOf, nameOf } from '../service-spec/lookups.ts'
import { parseRoutes, type Declarations, type Router } from './labels.ts'

/** For checks to which the port does not matter. */
export const parseOwnRoutes = (service: Pick<Service, 'spec'>): Declarations =>
  parseRoutes(nameOf(service), service.spec?.annotations?.labels ?? {}, [1])

export const describeRule = ({ name, problem }: Router): string =>
  problem || `the rule of the router ${name} matches nothing`

/** The user's own Traefik needs the socket, or a proxy that has it. It may understand other rules than the cluster. */
export function mayReadLabels({ spec }: Pick<Service, 'spec'>): boolean {
  const binds = (containerOf(spec)?.mounts ?? []).filter(({ type }) => type === MountType.BIND)
  return binds.some(({ source }) => isDockerSocket(source) || containsEssaimSocket(source))
}
