/** Finds the routes of containers that belong to no service. Only the proxy of their own node serves them. */
import type { ContainerSummary } from '../engine-api/containers.ts'
import type { HttpEndpoint } from './contract.ts'
import { parseRoutes, wantsRoutes, type Labels, type RouteSource } from './routes/index.ts'

export interface RoutedContainer {
  readonly source: RouteSource
  /** Empty while the container is paused or not healthy. */
  readonly endpoints: readonly HttpEndpoint[]
}

export const mayHaveRoutes = (labels: Labels): boolean => !('com.docker.swarm.task.id' in labels) && wantsRoutes(labels)

/**
 * Returns undefined if the container has no routes. Labels that it inherits from its image do not count: otherwise the
 * author of an image could take over any host name.
 */
export function routedContainer(container: ContainerSummary, imageLabels: Labels): RoutedContainer | undefined {
  const isOwn = (key: string): boolean => imageLabels[key] !== container.Labels[key]
  // An image that repeats the user's label must not remove the password from the user's router.
  const protectsOwn = (key: string): boolean => isOwn(key.replace(/\.(middlewares|entrypoints)$/i, '.rule'))
  const own = Object.entries(container.Labels).filter(([key]) => isOwn(key) || protectsOwn(key))
  const labels = Object.fromEntries(own)
  if (!wantsRoutes(labels)) return undefined
  const name = container.Names[0]?.slice(1) ?? container.Id
  const [service, project] = [labels['com.docker.compose.service'], labels['com.docker.compose.project']]
  const ports = container.Ports.filter(({ Type }) => Type === 'tcp').map(({ PrivatePort }) => PrivatePort)
  const declarations = parseRoutes(service && project ? `${service}-${project}` : name, labels, ports)
  const address = addressOf(container, labels['traefik.docker.network'] ?? '')
  const isReady = container.State === 'running' && !/unhealthy|health: starting/.test(container.Status)
  return {
    source: { kind: 'container', id: container.Id, name, declarations, userFiles: {}, scalesToZero: false },
    endpoints: isReady && address !== undefined ? [{ name, address }] : [],
  }
}

function addressOf(
  { HostConfig, NetworkSettings: { Networks } }: ContainerSummary,
  preferred: string,
): string | undefined {
  if (HostConfig.NetworkMode === 'host') return '127.0.0.1'
  return [Networks[preferred], ...Object.values(Networks)].find((network) => network?.IPAddress)?.IPAddress
}
