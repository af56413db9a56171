/** Converts a container's network settings to requests for the data plane, and its state to the format of `inspect`. */
import { failedPrecondition, invalidArgument, notFound } from '../../shared/base/errors.ts'
import type { EndpointSettings, NetworkSettings } from '../../shared/api-types/containers.ts'
import type {
  EndpointRequest,
  EndpointState,
  NetworkDefinition,
  NetworkPlane,
  SandboxRequest,
  SandboxState,
} from '../../overlay/contract.ts'
import { endpointOptions } from '../../overlay/index.ts'
import { ALL_CAPABILITIES, planCapabilities } from '../../runtime/spec/capabilities.ts'
import type { Container } from '../container.ts'
import { parseLink } from './links.ts'
import { exposedPorts, portBindings, portMap } from './ports.ts'
import { stackOf } from '../../shared/base/stack-labels.ts'

export type NetworkKind = 'host' | 'none' | 'shared' | 'sandbox'

export function networkKind(container: Container): NetworkKind {
  const mode = container.facts.hostConfig.NetworkMode
  if (container.facts.config.NetworkDisabled) return 'none'
  if (mode === 'host') return mode
  // The container may have been disconnected from `none` and connected to other networks.
  if (mode === 'none')
    return Object.keys(container.facts.endpoints).every((name) => name === 'none') ? 'none' : 'sandbox'
  return mode.startsWith('container:') ? 'shared' : 'sandbox'
}

export const turnsIpv6Off = ({ facts }: Container): boolean =>
  facts.hostConfig.Sysctls?.['net.ipv6.conf.all.disable_ipv6'] === '1'

export interface DnsDefaults {
  readonly nameservers: readonly string[]
  readonly search: readonly string[]
  readonly options: readonly string[]
}

/** @throws not-found `no-such-network` */
export function requireNetwork(plane: NetworkPlane, reference: string): NetworkDefinition {
  const found = plane.network(reference)
  if (!found) throw notFound('no-such-network', `network ${reference} not found`)
  return found
}

/**
 * Returns a new container's endpoints, with local networks under their names. A network that the request has twice, by
 * id and by name, becomes one endpoint. As in Docker, the default bridge is left out if it is turned off.
 */
export function endpointsByName(
  plane: NetworkPlane,
  sent: Readonly<Record<string, EndpointSettings>>,
): Readonly<Record<string, EndpointSettings>> {
  const endpoints = new Map<string, EndpointSettings>()
  for (const [reference, settings] of Object.entries(sent)) {
    const network = plane.network(reference)
    if (network === undefined && reference === 'bridge') continue
    const name = network?.scope === 'local' ? network.name : reference
    endpoints.set(name, { ...endpoints.get(name), ...settings })
  }
  return Object.fromEntries(endpoints)
}

/** @throws not-found `no-such-network` */
export function sandboxRequest(container: Container, plane: NetworkPlane, dns: DnsDefaults): SandboxRequest {
  const { facts } = container
  const { hostConfig, config } = facts
  const pick = (own: readonly string[] | null | undefined, fallback: readonly string[]): readonly string[] =>
    own?.length ? own : fallback
  return {
    containerId: container.id,
    containerName: facts.name,
    hostname: config.Hostname,
    stack: stackOf(config.Labels),
    dns: {
      nameservers: pick(hostConfig.Dns, dns.nameservers),
      search: pick(hostConfig.DnsSearch, dns.search),
      options: pick(hostConfig.DnsOptions, dns.options),
    },
    endpoints: Object.entries(facts.endpoints).map(([name, settings]) =>
      endpointRequest(container, requireNetwork(plane, settings.NetworkID || name), settings),
    ),
    ports: portBindings(hostConfig),
    ...(hostConfig.PublishAllPorts ? { publishAll: exposedPorts(config) } : {}),
    blocked: facts.blocked,
    withoutIpv6: turnsIpv6Off(container),
    routes: planCapabilities(
      { privileged: hostConfig.Privileged, add: hostConfig.CapAdd ?? [], drop: hostConfig.CapDrop ?? [] },
      ALL_CAPABILITIES,
    ).includes('CAP_NET_ADMIN'),
    ...(facts.task ? { taskId: facts.task.taskId } : {}),
  }
}

export function endpointRequest(
  container: Container,
  network: NetworkDefinition,
  settings: EndpointSettings,
): EndpointRequest {
  const attachment = container.progress.attachments?.find(({ networkId }) => networkId === network.id)
  const address =
    container.facts.task?.addresses[network.id] ?? (attachment?.address || settings.IPAMConfig?.IPv4Address)
  const address6 = settings.IPAMConfig?.IPv6Address
  return {
    networkId: network.id,
    ...(address ? { address } : {}),
    ...(address6 ? { address6 } : {}),
    ...(settings.MacAddress ? { macAddress: settings.MacAddress } : {}),
    aliases: settings.Aliases ?? [],
    links: (settings.Links ?? container.facts.hostConfig.Links ?? []).map(parseLink),
    driverOptions: settings.DriverOpts ?? {},
    ...(settings.GwPriority === undefined ? {} : { gatewayPriority: settings.GwPriority }),
  }
}

/**
 * Checks the settings for a network. As in Docker, the default bridge accepts no aliases and no fixed addresses.
 * @throws invalid-argument
 */
export function checkEndpoint(network: NetworkDefinition, settings: EndpointSettings): void {
  endpointOptions(settings.DriverOpts ?? {})
  if (network.name === 'bridge' && settings.Aliases?.length)
    throw invalidArgument(
      'bad-endpoint',
      'network-scoped alias is supported only for containers in user defined networks',
    )
  const fixed6 = settings.IPAMConfig?.IPv6Address
  const fixed = settings.IPAMConfig?.IPv4Address || fixed6
  if (fixed && (network.name === 'bridge' || network.driver === 'host' || network.driver === 'none')) {
    throw invalidArgument('bad-endpoint', 'user specified IP address is supported on user defined networks only')
  }
  if (fixed6 && !network.ipv6)
    throw invalidArgument('no-ipv6', `cannot give ${fixed6} to a container: network ${network.name} has no IPv6`, {
      hint: 'Create the network with --ipv6.',
    })
}

/**
 * Refuses the ingress network. It is reserved for tasks with published ports, which the cluster attaches.
 * @throws failed-precondition `ingress-network`
 */
export function checkNotIngress(network: NetworkDefinition): void {
  if (network.ingress)
    throw failedPrecondition('ingress-network', `cannot attach to the ingress network ${network.name}`)
}

function endpointSettings(
  network: NetworkDefinition | undefined,
  requested: EndpointSettings,
  state: EndpointState | undefined,
): EndpointSettings {
  return {
    IPAMConfig: requested.IPAMConfig ?? null,
    Links: requested.Links ?? null,
    Aliases: requested.Aliases ?? null,
    DriverOpts: requested.DriverOpts ?? null,
    GwPriority: requested.GwPriority ?? 0,
    NetworkID: network?.id ?? requested.NetworkID ?? '',
    MacAddress: state?.macAddress ?? requested.MacAddress ?? '',
    EndpointID: state?.endpointId ?? '',
    Gateway: state?.gateway ?? '',
    IPAddress: state?.address ?? '',
    IPPrefixLen: state?.prefixLength ?? 0,
    IPv6Gateway: state?.ipv6?.gateway ?? '',
    GlobalIPv6Address: state?.ipv6?.address ?? '',
    GlobalIPv6PrefixLen: state?.ipv6?.prefixLength ?? 0,
    DNSNames: state?.dnsNames ?? null,
  }
}

/** Returns the `Networks` field of `inspect` and `ps`. */
export function networksOf(
  container: Container,
  plane: NetworkPlane,
  sandbox: SandboxState | undefined,
): Readonly<Record<string, EndpointSettings>> {
  return Object.fromEntries(
    Object.entries(container.facts.endpoints).map(([name, settings]) => {
      const network = plane.network(settings.NetworkID || name)
      const state = sandbox?.endpoints.find((each) => each.networkId === network?.id)
      return [network?.name ?? name, endpointSettings(network, settings, state)]
    }),
  )
}

export function networkSettings(container: Container, plane: NetworkPlane): NetworkSettings {
  const sandbox = container.running ? plane.sandbox(container.id) : undefined
  const networks = networksOf(container, plane, sandbox)
  const main = networks['bridge']
  return {
    Bridge: '',
    SandboxID: sandbox ? container.id : '',
    SandboxKey: sandbox?.netnsPath ?? '',
    HairpinMode: false,
    LinkLocalIPv6Address: '',
    LinkLocalIPv6PrefixLen: 0,
    Ports: container.running ? portMap(container.facts.config, sandbox?.ports ?? []) : {},
    SecondaryIPAddresses: null,
    SecondaryIPv6Addresses: null,
    EndpointID: main?.EndpointID ?? '',
    Gateway: main?.Gateway ?? '',
    GlobalIPv6Address: main?.GlobalIPv6Address ?? '',
    GlobalIPv6PrefixLen: main?.GlobalIPv6PrefixLen ?? 0,
    IPAddress: main?.IPAddress ?? '',
    IPPrefixLen: main?.IPPrefixLen ?? 0,
    IPv6Gateway: main?.IPv6Gateway ?? '',
    MacAddress: main?.MacAddress ?? '',
    Networks: networks,
  }
}
