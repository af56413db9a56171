/** Lists the ports and domains that a release opens, and asks about new ports that probably should not be public. */
import type { PortConfig, ReleaseService, Service } from '../../../../../proto/gen/objects.ts'
import { nameOf } from '../../../../shared/service-spec/lookups.ts'
import { describeExposure, type ExposedPort } from '../../../../shared/problems/index.ts'
import { shortenOpenings } from '../../../../shared/risks/effects/access.ts'
import { formatPort, isAccepted, listExposedPorts, listPublicPorts } from '../../../http-routes/exposed-ports.ts'
import { hasRoutes } from '../../../http-routes/http-services.ts'
import { isOnHostNetwork } from '../../../facts/service-state.ts'
import { listServices } from '../../../facts/stack-index.ts'
import type { ReadView } from '../../../store/index.ts'
import type { Draft } from './draft.ts'
import { listRoutes } from './mistakes.ts'

/**
 * Adds the openings to the plan's changes, and the questions. Returns the services with the ports that are accepted
 * once the user consents. Call this after the new services are written to the draft.
 *
 * @param existing the stack's services before the release
 */
export function planPorts(
  draft: Draft,
  existing: readonly Service[],
  entries: readonly ReleaseService[],
): readonly ReleaseService[] {
  const { view, stack } = draft.writer
  const services = listServices(view, stack)
  const isNew = createNewPortCheck(existing)
  for (const service of services) {
    const ports = listPublicPorts(service).filter((port) => isNew(service, port))
    addOpenings(draft, service, [
      ...listNewDomains(view, existing, service),
      ...describePorts(view, existing, service, ports),
    ])
  }

  const exposed = listExposedPorts(view, services)
  const opened = exposed.filter(({ service, port }) => isNew(service, port))
  for (const [name, own] of Map.groupBy(opened, ({ service }) => nameOf(service))) reportExposure(draft, name, own)
  const accepted = exposed.filter((port) => opened.includes(port) || existing.some((old) => isAccepted(old, port)))
  return entries.map((entry) => {
    const own = accepted.filter(({ service }) => nameOf(service) === entry.name)
    return { ...entry, acceptedPorts: own.map(({ name }) => name).join(' ') || undefined }
  })
}

/**
 * Returns a predicate for ports that the stack did not publish on these addresses before. A port that another service
 * takes over is not new if it leads to the same port of the container, as after a rename.
 */
function createNewPortCheck(existing: readonly Service[]): (service: Service, port: PortConfig) => boolean {
  const toKey = (service: Service, port: PortConfig): string =>
    port.publishedPort === 0 ? `${nameOf(service)} ${formatPort(port)}` : formatPort(port)
  const known = new Set(existing.flatMap((service) => listPublicPorts(service).map((port) => toKey(service, port))))
  return (service, port) =>
    [port, { ...port, hostAddress: undefined }].every((each) => !known.has(toKey(service, each)))
}

function describePorts(
  view: ReadView,
  existing: readonly Service[],
  service: Service,
  ports: readonly PortConfig[],
): readonly string[] {
  const wasOnHost = existing.some((old) => old.id === service.id && isOnHostNetwork(old, view))
  if (isOnHostNetwork(service, view)) return wasOnHost ? [] : ['each port on which it listens, on its node']
  return ports.map((port) => `${port.publishedPort === 0 ? 'a free port for' : 'port'} ${formatPort(port)}`)
}

function listNewDomains(view: ReadView, existing: readonly Service[], service: Service): readonly string[] {
  if (!hasRoutes(service, view)) return []
  const listDomains = (each: Service): readonly string[] =>
    hasRoutes(each, view) ? listRoutes(each).flatMap(({ hosts }) => (hosts.length > 0 ? hosts : 'every domain')) : []
  return [...new Set(listDomains(service)).difference(new Set(existing.flatMap(listDomains)))]
}

function addOpenings({ changes }: Draft, service: Service, openings: readonly string[]): void {
  const index = changes.findIndex(({ Kind, Name }) => ['service', 'job'].includes(Kind) && Name === nameOf(service))
  const change = changes[index]
  if (change === undefined || openings.length === 0) return
  const Fields = shortenOpenings(openings).map((After) => ({ Field: 'opens', After }))
  changes[index] = { ...change, Fields: [...(change.Fields ?? []), ...Fields] }
}

function reportExposure(draft: Draft, service: string, ports: readonly ExposedPort[]): void {
  const [first] = ports
  if (first === undefined) return
  draft.report({
    kind: 'exposed-port',
    service,
    ports: ports.map(({ name }) => name),
    consequence: describeExposure(first),
    safeForm: draft.isRollback ? undefined : first.safe,
  })
}
