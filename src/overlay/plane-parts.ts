/** Creates and connects the parts of the data plane, which live from its start to its stop. */
import { join } from 'node:path'
import { AddressBook } from './address-book.ts'
import { Audit } from './audit.ts'
import { ClusterProgrammer } from './cluster-programmer.ts'
import { SocketHolder } from './dns/holder.ts'
import { DnsServer } from './dns/server.ts'
import { ConnectionWatch } from './connection-watch.ts'
import { Ipv6Relay } from './ipv6-relay.ts'
import type { Kernel } from './linux/kernel.ts'
import { LocalNetworks } from './local-networks.ts'
import type { NetworkPlaneOptions } from './options.ts'
import { relayTarget } from './plan/publishing.ts'
import type { PlaneState } from './plane-state.ts'
import { PortHolder } from './port-holder.ts'
import { Programmer } from './programmer.ts'
import type { ResolverSettings } from './resolver-settings.ts'
import { sourceFor, upstreamsFor } from './sandbox-parts.ts'
import type { SandboxRecoveryOptions } from './sandbox-recovery.ts'
import { SandboxResolvers } from './sandbox-resolvers.ts'
import { SandboxRepair } from './sandbox-repair.ts'
import { Sandboxes } from './sandboxes.ts'

export const DEFAULT_MTU = 1500

/** The state that outlives the parts. */
interface PlaneCore {
  readonly options: NetworkPlaneOptions
  readonly state: PlaneState
  readonly owner: string
  readonly resolverSettings: ResolverSettings
  /** See `NetworkPlane.onLookup`. */
  readonly resolved: (taskId: string, address: string) => void
  readonly inQueue: <T>(task: () => Promise<T>) => Promise<T>
  /** Like `inQueue`, but fails if the plane has stopped when the task's turn comes. */
  readonly whileRunning: <T>(task: () => Promise<T>) => Promise<T>
}

export interface Parts {
  readonly kernel: Kernel
  readonly programmer: Programmer
  readonly relay: Ipv6Relay
  readonly ports: PortHolder
  readonly dns: DnsServer
  readonly networks: LocalNetworks
  readonly sandboxes: Sandboxes
  readonly recovery: SandboxRecoveryOptions
  readonly repair: SandboxRepair
  readonly cluster: ClusterProgrammer
  readonly audit: Audit
}

export function composeParts(kernel: Kernel, plane: PlaneCore): Parts {
  const { options, state, owner, inQueue } = plane
  const { clock, logger, faults, execRoot } = options
  const programmer = new Programmer({
    kernel,
    owner,
    madeLinks: () => state.madeLinks(),
    ownsRules: options.ownsRules ?? true,
    filtersPorts: options.filtersPorts ?? false,
    antiSpoofing: options.antiSpoofing ?? true,
  })
  const addresses = new AddressBook()
  const relay = new Ipv6Relay(clock, logger, (port) => relayTarget(state.sandboxes(), port))
  const ports = new PortHolder(kernel, relay)
  const cluster = new ClusterProgrammer({ state, kernel, programmer, ports, clock, logger, faults, inQueue })
  const dns = createDnsServer(plane, cluster)
  const { bridge = {}, defaultPools: pools = [] } = options
  const mtu = options.mtu ?? DEFAULT_MTU
  const defaultHostAddress = options.defaultHostAddress ?? '0.0.0.0'
  const networks = new LocalNetworks({
    state,
    kernel,
    addresses,
    clock,
    pools,
    bridge,
    hostAddress: defaultHostAddress,
    mtu,
    owner,
  })
  const holder = new SocketHolder({ kernel, directory: execRoot, logger })
  const resolvers = new SandboxResolvers({ kernel, dns, holder, logger })
  const netnsDir = join(execRoot, 'netns')
  const sandboxes = new Sandboxes({
    state,
    kernel,
    programmer,
    addresses,
    ports,
    resolvers,
    resolverSettings: plane.resolverSettings,
    netnsDir,
    owner,
    defaultHostAddress,
  })
  const recovery = { state, kernel, addresses, ports, resolvers, logger, netnsDir }
  const endpointSteps = sandboxes.endpointSteps.bind(sandboxes)
  const repair = new SandboxRepair({ state, kernel, programmer, logger, owner, endpointSteps })
  const tableSize = options.connectionTableSize
  const connections = new ConnectionWatch({ state, kernel, cluster, clock, logger, tableSize })
  const audit = new Audit({
    state,
    kernel,
    programmer,
    cluster,
    repair,
    connections,
    clock,
    logger,
    inQueue: plane.whileRunning,
  })
  return { kernel, programmer, relay, ports, dns, networks, sandboxes, recovery, repair, cluster, audit }
}

function createDnsServer(
  { options, state, resolverSettings, resolved }: PlaneCore,
  cluster: ClusterProgrammer,
): DnsServer {
  const { clock, logger } = options
  return new DnsServer({
    clock,
    logger,
    source: {
      sandbox: (id) => state.sandbox(id),
      names: () => cluster.names(),
      resolved,
      upstreams: (sandbox) => upstreamsFor(sandbox, resolverSettings.upstreamsOf(sandbox.dns), state),
      sourceFor: (sandbox, server) => sourceFor(sandbox, server, state),
    },
  })
}
