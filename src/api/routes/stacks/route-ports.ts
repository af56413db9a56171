/** Gives the routes of a release the only port that their image exposes, if the Compose file names none. */
import type { ReleaseService, Service, ServiceSpec } from '../../../../proto/gen/objects.ts'
import type { DesiredStack } from '../../../../proto/gen/releases.ts'
import { nameOf } from '../../../shared/service-spec/lookups.ts'
import { invalidArgument, naming } from '../../../shared/base/errors.ts'
import { findPortLabel, routingOf } from '../../../shared/compose/routes.ts'
import { listExposed, parseDockerfile } from '../../../shared/dockerfile/index.ts'
import { wantsRoutes } from '../../../shared/http-routes/index.ts'

/** The parts of an image's config that a release needs. */
export interface FoundConfig {
  /** Such as `80/tcp`. */
  readonly ports: readonly string[]
  readonly volumes: readonly string[]
}

export interface ImageConfigLookup extends Pick<DesiredStack, 'builds'> {
  readonly stack: string
  readonly existing: readonly Service[]
  /** Returns undefined if the image cannot be read. */
  findImageConfig(image: string, registryAuth: string, current: Service | undefined): Promise<FoundConfig | undefined>
}

function lacksPort({ annotations, endpoint }: ServiceSpec): boolean {
  const labels = annotations?.labels ?? {}
  return wantsRoutes(labels) && findPortLabel({ ports: endpoint?.ports }, '', routingOf(labels)) === undefined
}

/** @param service its image must be pinned, with the user's permissions @throws invalid-argument `route-port` */
export async function withRoutePort(lookup: ImageConfigLookup, service: ReleaseService): Promise<ReleaseService> {
  const { stack, existing, builds } = lookup
  const { name, spec } = service
  if (spec?.task?.runtime?.$case !== 'container' || !lacksPort(spec)) return service
  const current = existing.find((each) => nameOf(each) === name)
  // An unchanged file must not publish a route that has never worked.
  if (current?.spec !== undefined && lacksPort(current.spec)) return service

  const container = spec.task.runtime.value
  const build = builds.find((each) => each.name === container.image)
  const exposed = build
    ? naming(`service ${name}`, () => listExposed(parseDockerfile(build.dockerfile), build.target))
    : (await lookup.findImageConfig(container.image, container.registryAuth, current))?.ports
  const ports = toTcpPorts(exposed ?? listRoutedPorts(current))
  if (ports.length === 1 && ports.every((port) => /^\d+$/.test(port))) {
    const labels = spec.annotations?.labels
    const added = findPortLabel({ expose: ports }, `${name.replace(`${stack}_`, '')}-${stack}`, routingOf(labels)) ?? []
    return { ...service, spec: { ...spec, annotations: { name, labels: { ...labels, ...Object.fromEntries(added) } } } }
  }

  // Routes in `deploy.labels` may lead to another service. The plan warns about those that do not work.
  if (routingOf(container.labels).length === 0) return service
  const fact = exposed === undefined ? 'cannot be read' : `exposes ${ports.slice(0, 5).join(', ') || 'none'}`
  throw invalidArgument(
    'route-port',
    `the route of ${name} needs one port, and its ${build ? 'Dockerfile' : 'image'} ${fact}; add expose: [80] with that port`,
  )
}

function toTcpPorts(exposed: readonly string[]): readonly string[] {
  return [...new Set(exposed.filter((word) => !word.endsWith('/udp')).map((word) => word.replace('/tcp', '')))]
}

/** While its registry is down, a service keeps its image, and so its port. */
function listRoutedPorts(service: Service | undefined): readonly string[] {
  return routingOf(service?.spec?.annotations?.labels).flatMap(([key, port]) =>
    key.endsWith('.server.port') ? port : [],
  )
}
