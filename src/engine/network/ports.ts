/** Converts `-p` and `-P` to requests for the network plane, and published ports to the format of `inspect`. Pure. */
import { isIP } from 'node:net'
import { invalidArgument } from '../../shared/base/errors.ts'
import type {
  ContainerConfig,
  HostConfig,
  Port,
  PortBinding as ApiBinding,
  PortMap,
} from '../../shared/api-types/containers.ts'
import type { HostPortBinding, PortProtocol } from '../../overlay/contract.ts'

const PROTOCOLS: readonly string[] = ['tcp', 'udp', 'sctp']

/** Parses `80` or `80/udp`. @throws invalid-argument `bad-port` */
export function parsePort(text: string): { readonly port: number; readonly protocol: PortProtocol } {
  const [number = '', protocol = 'tcp'] = text.split('/')
  const port = Number(number)
  if (!/^\d+$/.test(number) || port < 1 || port > 65535)
    throw invalidArgument('bad-port', `invalid port specification: "${text}"`)
  const lower = protocol.toLowerCase()
  if (!PROTOCOLS.includes(lower)) throw invalidArgument('bad-port', `invalid port protocol: ${protocol}`)
  return { port, protocol: lower as PortProtocol }
}

/** @throws invalid-argument `bad-port` */
export function portBindings(hostConfig: HostConfig): readonly HostPortBinding[] {
  return Object.entries(hostConfig.PortBindings ?? {}).flatMap(([text, bindings]) => {
    const { port, protocol } = parsePort(text)
    // Clients may leave out the address, the port or both.
    const requested: readonly Partial<ApiBinding>[] = bindings?.length ? bindings : [{}]
    return requested.map(({ HostIp = '', HostPort = '' }) => ({
      protocol,
      containerPort: port,
      hostAddress: HostIp,
      ...hostPorts(HostPort),
    }))
  })
}

/** @throws invalid-argument `bad-port` */
export function checkHostAddresses(bindings: readonly HostPortBinding[]): void {
  for (const { hostAddress } of bindings) {
    if (hostAddress !== '' && isIP(hostAddress) === 0)
      throw invalidArgument('bad-port', `invalid IP address: ${hostAddress}`)
  }
}

function hostPorts(text: string): { readonly hostPort: number; readonly hostPortEnd?: number } {
  if (text === '') return { hostPort: 0 }
  const match = /^(\d+)(?:-(\d+))?$/.exec(text)
  const start = Number(match?.[1])
  const end = Number(match?.[2] ?? match?.[1])
  if (!match || end > 65535 || start > end) throw invalidArgument('bad-port', `invalid port specification: "${text}"`)
  return { hostPort: start, ...(end > start ? { hostPortEnd: end } : {}) }
}

/** @throws invalid-argument `bad-port` */
export function exposedPorts(
  config: ContainerConfig,
): readonly { readonly protocol: PortProtocol; readonly containerPort: number }[] {
  return Object.keys(config.ExposedPorts ?? {}).map((text) => {
    const { port, protocol } = parsePort(text)
    return { protocol, containerPort: port }
  })
}

/** Returns `NetworkSettings.Ports`. Ports that are only exposed have the value null. */
export function portMap(config: ContainerConfig, published: readonly HostPortBinding[]): PortMap {
  const map: Record<string, ApiBinding[] | null> = {}
  for (const each of exposedPorts(config)) map[`${each.containerPort}/${each.protocol}`] = null
  for (const each of published) {
    const key = `${each.containerPort}/${each.protocol}`
    map[key] = [
      ...(map[key] ?? []),
      { HostIp: each.hostAddress || '0.0.0.0', HostPort: each.routed ? '' : String(each.hostPort) },
    ]
  }
  return map
}

/**
 * Returns the `Ports` field of `docker ps`.
 * @throws invalid-argument `bad-port`
 */
export function portList(config: ContainerConfig, published: readonly HostPortBinding[]): readonly Port[] {
  const open = exposedPorts(config)
    .filter(
      (each) =>
        !published.some((other) => other.containerPort === each.containerPort && other.protocol === each.protocol),
    )
    .map((each): Port => ({ PrivatePort: each.containerPort, Type: each.protocol }))
  return [
    ...published.map((each): Port => ({
      IP: each.hostAddress || '0.0.0.0',
      PrivatePort: each.containerPort,
      PublicPort: each.hostPort,
      Type: each.protocol,
    })),
    ...open,
  ]
}
