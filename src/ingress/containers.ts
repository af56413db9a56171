/** Reads the routes of containers that belong to no service. Only the proxy of their own node serves them. */
import type { ContainerSummary } from '../shared/api-types/containers.ts'
import { messageOf } from '../shared/base/errors.ts'
import type { Logger } from '../shared/base/logger.ts'
import { memoize } from '../shared/base/memoize.ts'
import type { ContainerEngine } from '../engine/contract.ts'
import type { HttpEndpoint } from './contract.ts'
import { loginHosts, loginMembers, parseRoutes, wantsRoutes } from '../shared/http-routes/index.ts'
import type { Labels, RouteOrigin, RouteSource, StackMember, TraefikSettings } from '../shared/http-routes/index.ts'

export interface RoutedContainer {
  readonly id: string
  readonly name: string
  /** Returns the same object while the settings are the same. */
  originWith(settings: TraefikSettings): RouteOrigin
  /** Empty while the container is paused or not healthy. */
  readonly endpoints: readonly HttpEndpoint[]
}

interface ContainerSources {
  readonly engine: Pick<ContainerEngine, 'list'>
  readonly logger: Logger
  imageLabels(imageId: string): Labels
  isOverlay(networkId: string): boolean
}

interface Candidate extends StackMember {
  readonly container: ContainerSummary
  readonly labels: Labels
}

const PROJECT = 'com.docker.compose.project'

const isTask = (labels: Labels): boolean => 'com.docker.swarm.task.id' in labels

export const mayHaveRoutes = (labels: Labels): boolean => !isTask(labels) && wantsRoutes(labels)

/** Returns the running containers that have routes, and their login services. */
export async function readContainers({
  engine,
  imageLabels,
  isOverlay,
  logger,
}: ContainerSources): Promise<RoutedContainer[]> {
  const running = await engine.list({ all: false, size: false, filters: new Map() })
  const candidates = running.flatMap((container) => {
    // Any container of a Compose project may be the login service of another one.
    if (isTask(container.Labels) || !(wantsRoutes(container.Labels) || PROJECT in container.Labels)) return []
    try {
      return toCandidate(container, imageLabels(container.ImageID))
    } catch (error) {
      logger.warn({ container: container.Id, error: messageOf(error) }, 'the routes of a container cannot be read')
      return []
    }
  })
  const routed = candidates.filter(({ labels }) => wantsRoutes(labels))
  const logins = routed.flatMap((from) => loginMembers(loginHosts(from.labels), from, candidates))
  return [...new Set([...routed, ...logins])].map((candidate) => toRoutedContainer(candidate, isOverlay))
}

/**
 * Labels that a container inherits from its image do not count: otherwise the author of an image could take any host
 * name.
 */
function toCandidate(container: ContainerSummary, imageLabels: Labels): Candidate {
  const isOwn = (key: string): boolean => imageLabels[key] !== container.Labels[key]
  // Keep `middlewares` and `entrypoints` of a router whose rule the user has set. Otherwise an image with the same
  // label would make it look inherited, and the router would lose its password.
  const protectsOwn = (key: string): boolean => isOwn(key.replace(/\.(middlewares|entrypoints)$/i, '.rule'))
  const labels = Object.fromEntries(Object.entries(container.Labels).filter(([key]) => isOwn(key) || protectsOwn(key)))
  // An image that Compose has built has the labels of its project, so these may look inherited. Images lack the number.
  const compose = 'com.docker.compose.container-number' in labels ? container.Labels : labels
  const stack = compose[PROJECT] ?? ''
  const shortName = compose['com.docker.compose.service'] ?? ''
  return { kind: 'container', name: container.Names[0]?.slice(1) ?? container.Id, stack, shortName, container, labels }
}

function toRoutedContainer(
  { container, labels, ...member }: Candidate,
  isOverlay: ContainerSources['isOverlay'],
): RoutedContainer {
  const { name, stack, shortName } = member
  const ports = container.Ports.filter(({ Type }) => Type === 'tcp').map(({ PrivatePort }) => PrivatePort)
  const facts = { ...member, id: container.Id, userFiles: {}, scalesToZero: false }
  const originWith = memoize((settings: TraefikSettings): RouteOrigin => {
    const declare = () => parseRoutes(shortName && stack ? `${shortName}-${stack}` : name, labels, ports, settings)
    let source: RouteSource | undefined
    return { facts, labels, read: () => (source ??= { ...facts, declarations: declare() }) }
  })
  const address = addressOf(container, labels['traefik.docker.network'] ?? '', isOverlay)
  const isServing = container.State === 'running' && !/unhealthy|health: starting/.test(container.Status)
  return {
    id: container.Id,
    name,
    originWith,
    endpoints: isServing && address !== undefined ? [{ name, ...address }] : [],
  }
}

function addressOf(
  { HostConfig, NetworkSettings: { Networks } }: ContainerSummary,
  preferred: string,
  isOverlay: ContainerSources['isOverlay'],
): Omit<HttpEndpoint, 'name'> | undefined {
  if (HostConfig.NetworkMode === 'host') return { address: '127.0.0.1' }
  const chosen = [Networks[preferred], ...Object.values(Networks)].find((network) => network?.IPAddress)
  const { IPAddress: address, NetworkID = '' } = chosen ?? {}
  return address === undefined ? undefined : { address, isOnOverlay: isOverlay(NetworkID) }
}
