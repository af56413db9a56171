/** Converts the published ports of a container to service ports. Pure. */
import type { ContainerInspect, PortBinding } from '../../../shared/api-types/containers.ts'
import type { PortConfig } from '../../../shared/api-types/swarm.ts'
import type { MoveDifference } from '../model.ts'

const ALL_ADDRESSES = ['', '0.0.0.0', '::']

/**
 * For a running container, uses the ports that Docker has published, and not the ports in the file. Docker may have
 * chosen the port, taken the address from the settings of the daemon or the network, or published nothing, as on an
 * internal network.
 */
export function toPublishedPorts({ HostConfig, NetworkSettings, State }: ContainerInspect): readonly PortConfig[] {
  const bindings = State.Running && !State.Restarting ? NetworkSettings.Ports : HostConfig.PortBindings
  const ports = Object.entries(bindings ?? {}).flatMap(([port, list]) => (list ?? []).map((each) => toPort(port, each)))
  // A binding for IPv4 and one for IPv6 become the same port.
  const unique = new Map(ports.map((each) => [JSON.stringify(each), each]))
  return [...unique.values()].sort((a, b) => Number(a.PublishedPort) - Number(b.PublishedPort))
}

function toPort(port: string, { HostIp, HostPort }: PortBinding): PortConfig {
  const [target, Protocol = 'tcp'] = port.split('/')
  const HostIP = HostIp === '::1' ? '127.0.0.1' : HostIp
  return {
    Protocol,
    TargetPort: Number(target),
    PublishedPort: Number(HostPort) || 0,
    PublishMode: 'ingress',
    ...(!ALL_ADDRESSES.includes(HostIP) && { HostIP }),
  }
}

/** A service publishes each port on one address, or on all. */
export function checkPortAddresses(container: ContainerInspect): readonly MoveDifference[] {
  const ports = toPublishedPorts(container).filter(({ PublishedPort }) => PublishedPort !== 0)
  const groups = Map.groupBy(ports, ({ PublishedPort, Protocol }) => `${PublishedPort}/${Protocol}`)
  return [...groups]
    .filter(([, bindings]) => bindings.length > 1)
    .map(([port]) => ({
      kind: 'refusal',
      text: `a service cannot publish ${port} on several addresses; keep one, and run "docker compose up -d"`,
    }))
}
