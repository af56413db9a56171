/**
 * Finds published ports that probably should not be public. A release asks before it opens one, and `essaim status`
 * names it until it is closed or accepted.
 */
import { PortProtocol, type PortConfig, type Service } from '../../../proto/gen/objects.ts'
import { PUBLIC_PORTS_LABEL } from '../../shared/base/stack-labels.ts'
import { linkRoutes, sourcesOfServices, wantsRoutes, type Route } from '../../shared/http-routes/index.ts'
import type { ExposedPort } from '../../shared/problems/index.ts'
import { readableHttpServices } from './http-services.ts'
import type { ReadView } from '../store/index.ts'
import { runsDatabase } from '../volumes/databases.ts'

/** Returns the ports that other machines may reach. */
export function listPublicPorts({ spec }: Pick<Service, 'spec'>): readonly PortConfig[] {
  return (spec?.endpoint?.ports ?? []).filter(({ hostAddress = '' }) => !isLoopback(hostAddress))
}

/** A subnet such as 127.0.0.0/1 also has public addresses. */
function isLoopback(addressOrSubnet: string): boolean {
  const [address = '', prefixLength = '32'] = addressOrSubnet.split('/')
  return address.startsWith('127.') && Number(prefixLength) >= 8
}

/** Returns a port as Compose writes it, such as `10.1.0.0/16:8080:80/udp`. */
export function formatPort({ hostAddress, publishedPort, targetPort, protocol }: PortConfig): string {
  const published = hostAddress ? [hostAddress, publishedPort || ''] : publishedPort ? [publishedPort] : []
  const suffix = { [PortProtocol.TCP]: '', [PortProtocol.UDP]: '/udp', [PortProtocol.SCTP]: '/sctp' }[protocol]
  return [...published, targetPort].join(':') + suffix
}

/** Returns the public ports of known databases, and those that bypass the login of a route. */
export function listExposedPorts(view: ReadView, services: readonly Service[]): readonly ExposedPort[] {
  const published = services.filter((service) => listPublicPorts(service).length > 0)
  const logins = listLoginRoutes(view, published)
  return published.flatMap((service) => {
    const isDatabase = runsDatabase(view, service)
    const own = logins.filter(({ targets }) => targets.some(({ id }) => id === service.id))
    const intended = (service.spec?.annotations?.labels[PUBLIC_PORTS_LABEL] ?? '').split(',').map(Number)
    return listPublicPorts(service).flatMap((port): ExposedPort | [] => {
      const login = own.find(({ balancer }) => port.protocol === PortProtocol.TCP && balancer?.port === port.targetPort)
      if (intended.includes(port.targetPort) || (!isDatabase && login === undefined)) return []
      const safe = formatPort({ ...port, hostAddress: '127.0.0.1' })
      const router = isDatabase ? undefined : login?.router.name
      return { service, port, name: formatPort(port), safe, router }
    })
  })
}

/** A router may lead to another service of its stack. */
function listLoginRoutes(view: ReadView, services: readonly Service[]): readonly Route[] {
  const ids = new Set(services.filter(({ spec }) => wantsRoutes(spec?.annotations?.labels ?? {})).map(({ id }) => id))
  if (ids.size === 0) return []
  const sources = sourcesOfServices(readableHttpServices(view))
  const stacks = new Set(sources.filter(({ id }) => ids.has(id)).map(({ stack }) => stack))
  const linked = sources.filter(({ stack }) => stacks.has(stack))
  return linkRoutes(sources, undefined, linked).filter(({ middlewares }) =>
    middlewares.some(({ kind }) => kind === 'basicAuth' || kind === 'forwardAuth'),
  )
}

/** Returns whether a user has accepted the port in a release. */
export const isAccepted = ({ acceptedPorts = '' }: Service, { name }: ExposedPort): boolean =>
  acceptedPorts.split(' ').includes(name)
