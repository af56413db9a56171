/** Finds the addresses at which visitors reach a stack. Pure. */
import { PortProtocol, TaskState, type Release, type Service } from '../../../../../proto/gen/objects.ts'
import { joinHostPort } from '../../../../shared/base/host-port.ts'
import type { ReleasePort } from '../../../../shared/api-types/releases.ts'
import { hostsOf, sourcesOfServices, wantsRoutes } from '../../../../shared/http-routes/index.ts'
import { hasRoutes, importedServices, toHttpServices } from '../../../http-routes/http-services.ts'
import type { ReadView } from '../../../store/index.ts'
import { listServices } from '../../../facts/stack-index.ts'
import { contentOf, isVerified, listReleases } from './records.ts'

/** `essaim http ls` shows the URLs beyond this limit. */
const MAX_URLS = 10

/**
 * Returns a URL for each host of the stack's routes: with HTTPS if it has a certificate, and with its shortest path.
 */
export function listUrls(view: ReadView, stack: string): readonly string[] {
  const http = view.cluster()?.http
  if (http?.enabled !== true) return []
  const routed = listServices(view, stack).filter((service) => hasRoutes(service, view))
  const routers = sourcesOfServices([...importedServices(view), ...toHttpServices(view, routed)])
    .filter((source) => source.stack === stack)
    .flatMap(({ declarations }) => declarations.routers)
  const entrances = routers.flatMap(({ terms, certificates, schemes }) => {
    const isSecure = certificates.length > 0 || !schemes.includes('http')
    return terms.flatMap((term) => {
      const path = term.find(({ subject, test, negated }) => subject === 'path' && test === 'prefix' && !negated)
      return hostsOf([term]).map((host) => ({ host, path: path?.value ?? '', isSecure }))
    })
  })
  return [...Map.groupBy(entrances, ({ host }) => host)].slice(0, MAX_URLS).map(([host, own]) => {
    const [path = ''] = own.map((each) => each.path).sort((a, b) => a.length - b.length)
    const origin = own.some(({ isSecure }) => isSecure)
      ? `https://${host}${formatPort(http.httpsPort, 443)}`
      : `http://${host}${formatPort(http.httpPort, 80)}`
    return origin + path
  })
}

/** Returns the stack's published TCP ports, each with the address of a node that runs its service. */
export function listPublishedPorts(view: ReadView, stack: string): readonly ReleasePort[] {
  return listServices(view, stack)
    .flatMap((service) => listPortsOf(view, service))
    .slice(0, MAX_URLS)
}

function listPortsOf(view: ReadView, { id, spec, endpoint }: Service): readonly ReleasePort[] {
  const task = [...view.tasks({ serviceId: id })].find(({ status }) => status?.state === TaskState.RUNNING)
  const nodeAddress = task && view.get('node', task.nodeId)?.status?.address
  return (endpoint?.ports ?? []).flatMap(({ protocol, publishedPort, hostAddress = nodeAddress }) => {
    // A subnet stands for another address on each node.
    if (protocol !== PortProtocol.TCP || publishedPort === 0 || !hostAddress || hostAddress.includes('/')) return []
    return { Service: spec?.annotations?.name ?? id, Address: joinHostPort({ host: hostAddress, port: publishedPort }) }
  })
}

/** Returns a note if the release has brought the stack's first routes, and the cluster does not serve them. */
export function noteUnservedRoutes(view: ReadView, { stack, number }: Release): readonly string[] {
  if (view.cluster()?.http?.enabled === true) return []
  const isRouted = ({ spec }: Pick<Service, 'spec'>): boolean => wantsRoutes(spec?.annotations?.labels ?? {})
  const previous = listReleases(view, stack).find((release) => release.number < number && isVerified(release))
  const hadRoutes = previous !== undefined && contentOf(view, previous).services.some(isRouted)
  if (hadRoutes || !listServices(view, stack).some(isRouted)) return []
  return ['the HTTP ingress is off; to serve the routes, run "essaim http enable --email ADDRESS"']
}

const formatPort = (port: number, usual: number): string => (port === usual ? '' : `:${port}`)
