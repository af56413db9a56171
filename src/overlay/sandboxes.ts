/** Manages the network namespaces of containers. Every method must run alone, in the plane's queue. */
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { failedPrecondition, notFound, permissionDenied } from '../base/errors.ts'
import { newLocalId, systemRandom } from '../base/ids.ts'
import type { AddressBook } from './address-book.ts'
import type { EndpointRequest, NetworkDefinition, PluginLink, HostPortBinding, SandboxRequest } from './contract.ts'
import { namesOf } from './dns/names.ts'
import { checkEncryption } from './host-settings.ts'
import { addressPart, prefixLengthPart } from './ipam/index.ts'
import type { Kernel } from './linux/kernel.ts'
import type { KernelStep, StepResult, OpenedSocket } from './model/steps.ts'
import { bridgeNameOf } from './plan/desired.ts'
import { interfacePrefix } from './plan/driver-options.ts'
import {
  endpointAddresses,
  mtuOf,
  OPTION_HOST_BINDING,
  publishingEndpoint,
  publishingEndpoint6,
  hasClusterAddresses,
  type EndpointRecord,
  type Model,
  type SandboxRecord,
} from './plan/model.ts'
import { hostInterfaceName, macOfAddress } from './model/names.ts'
import { returnSteps, withoutGateways } from './plan/plugin-link.ts'
import { planBinding } from './plan/publishing.ts'
import { announcementSteps, defaultRouteSteps, endpointSteps, namespaceSteps } from './plan/sandbox.ts'
import type { PlaneState } from './plane-state.ts'
import type { PortHolder } from './port-holder.ts'
import type { Programmer } from './programmer.ts'
import type { SandboxResolvers } from './sandbox-resolvers.ts'
import {
  explainKernelError,
  interfaceNameFor,
  nodeGateway,
  overlayIpv6,
  withMessagePrefix,
  randomResolver,
  resolverSteps,
  wantsResolver,
} from './sandbox-parts.ts'
import { addressWithin, ownAddresses } from './plan/host-addresses.ts'

export interface SandboxesOptions {
  readonly state: PlaneState
  readonly kernel: Kernel
  readonly programmer: Programmer
  readonly addresses: AddressBook
  readonly ports: PortHolder
  readonly resolvers: SandboxResolvers
  /** Folder with the mounted namespaces. */
  readonly netnsDir: string
  readonly owner: string
  readonly defaultHostAddress: string
}

export class Sandboxes {
  readonly #o: SandboxesOptions
  /**
   * Host ends of veth pairs whose namespace was removed. The kernel deletes them itself, and `sweep` deletes those that
   * remain.
   */
  readonly #vanishing = new Set<string>()

  constructor(options: SandboxesOptions) {
    this.#o = options
    mkdirSync(options.netnsDir, { recursive: true, mode: 0o700 })
  }

  async create(request: SandboxRequest): Promise<SandboxRecord> {
    const known = this.#o.state.sandbox(request.containerId)
    if (known?.ready === true) return known
    await checkEncryption(
      this.#o.kernel,
      request.endpoints.map((endpoint) => this.#o.state.require(endpoint.networkId)),
    )
    const draft = this.#newRecord(request)
    let record: SandboxRecord = draft
    try {
      record = { ...draft, ports: await this.#holdPorts(request, draft) }
      this.#o.state.putSandbox(record)
      await this.#build(record, { sysctls: request.sysctls ?? {}, userNamespace: request.userNamespace })
      record = { ...record, ready: true }
      this.#o.state.putSandbox(record)
      return record
    } catch (thrown) {
      await this.#abandon(record)
      throw explainKernelError(thrown)
    }
  }

  /** Returns the record of a new sandbox and assigns its addresses. */
  #newRecord(request: SandboxRequest): SandboxRecord {
    const networks = request.endpoints.map((endpoint) => this.#o.state.require(endpoint.networkId))
    const shared = networks.some((network) => network.driver === 'host')
    const base: SandboxRecord = {
      version: 1,
      containerId: request.containerId,
      containerName: request.containerName,
      hostname: request.hostname,
      ...(request.stack && { stack: request.stack }),
      taskId: request.taskId ?? '',
      netnsPath: shared ? '' : join(this.#o.netnsDir, request.containerId),
      dns: request.dns,
      endpoints: [],
      ports: [],
      withoutIpv6: request.withoutIpv6 ?? false,
      routes: request.routes ?? false,
      resolver: undefined,
      ready: false,
    }
    let record = base
    try {
      // The ingress network comes last, because programs treat the first interface as the main one.
      const order = request.endpoints.map((endpoint, index) => ({ endpoint, network: networks[index] }))
      order.sort((left, right) => Number(left.network?.ingress ?? false) - Number(right.network?.ingress ?? false))
      for (const { endpoint, network } of order) {
        if (network === undefined) continue
        record = {
          ...record,
          endpoints: [...record.endpoints, this.#endpoint(record, network, endpoint, request.endpoints)],
        }
      }
    } catch (thrown) {
      this.#releaseAddresses(record)
      throw thrown
    }
    return wantsResolver(record, this.#o.state) ? { ...record, resolver: randomResolver() } : record
  }

  #endpoint(
    record: SandboxRecord,
    network: NetworkDefinition,
    request: EndpointRequest,
    others: readonly EndpointRequest[] = [],
  ): EndpointRecord {
    if (network.configOnly === true)
      throw permissionDenied(
        'config-only-network',
        `cannot create endpoint on configuration-only network ${network.name}`,
      )
    const bridged = network.driver === 'bridge' || network.driver === 'overlay'
    const hasInterface = bridged || network.driver === 'macvlan' || network.driver === 'ipvlan'
    const interfaceName = hasInterface
      ? interfaceNameFor(request, interfacePrefix(network), record.endpoints, others)
      : ''
    const assigned = hasInterface
      ? this.#assign(record, network, request)
      : { address: '', prefixLength: 0, gateway: '' }
    const mac =
      request.macAddress !== undefined && request.macAddress !== '' && network.driver !== 'overlay'
        ? request.macAddress.toLowerCase()
        : undefined
    return {
      networkId: network.id,
      interfaceName,
      endpointId: request.endpointId ?? newLocalId(),
      macAddress: hasInterface ? (mac ?? macOfAddress(endpointAddresses(assigned)[0] ?? '')) : '',
      ...assigned,
      ...(network.driver === 'plugin' && withoutGateways(this.#assign(record, network, request))),
      aliases: request.aliases,
      ...(request.links && { links: request.links }),
      dnsNames: namesOf(record, request.aliases),
      driver: network.driver,
      networkName: network.name,
      internal: network.internal,
      ingress: network.ingress,
      hostInterface: bridged ? hostInterfaceName(systemRandom.bytes(4)) : '',
      gatewayPriority: request.gatewayPriority ?? 0,
      driverOptions: request.driverOptions,
    }
  }

  #assign(
    { withoutIpv6 }: SandboxRecord,
    network: NetworkDefinition,
    request: EndpointRequest,
  ): Pick<EndpointRecord, 'address' | 'prefixLength' | 'gateway' | 'ipv6'> {
    if (!hasClusterAddresses(network)) return this.#o.addresses.assign(network, { ...request, withoutIpv6 })
    if (request.address === undefined) {
      throw failedPrecondition('address-missing', `no address was allocated on network ${network.name}`, {
        retryable: true,
      })
    }
    const [subnet] = network.subnets
    const ipv6 = overlayIpv6(network, addressPart(request.address))
    return {
      ...(ipv6 === undefined ? {} : { ipv6 }),
      address: addressPart(request.address),
      prefixLength: prefixLengthPart(request.address, prefixLengthPart(subnet?.subnet ?? '', 24)),
      gateway: network.internal || network.ingress ? '' : (subnet?.gateway ?? ''),
    }
  }

  async #holdPorts(request: SandboxRequest, record: SandboxRecord): Promise<readonly HostPortBinding[]> {
    if (record.netnsPath === '' || !record.endpoints.some((endpoint) => endpoint.hostInterface !== '')) return []
    const all = (request.publishAll ?? [])
      .filter(
        (port) =>
          !request.ports.some(
            (binding) => binding.containerPort === port.containerPort && binding.protocol === port.protocol,
          ),
      )
      .map((port): HostPortBinding => ({ ...port, hostAddress: '', hostPort: 0 }))
    const network = this.#o.state.find(record.endpoints[0]?.networkId ?? '')
    const fallback = network?.options[OPTION_HOST_BINDING] ?? this.#o.defaultHostAddress
    const bindings = [...(await this.#withoutSubnets(request.ports)), ...all].map((port) =>
      port.hostAddress === '' && fallback !== '0.0.0.0' ? { ...port, hostAddress: fallback } : port,
    )
    const networks = {
      4: this.#o.state.find(publishingEndpoint(record.endpoints)?.networkId ?? ''),
      6: this.#o.state.find(publishingEndpoint6(record.endpoints)?.networkId ?? ''),
    }
    const planned = bindings.flatMap((binding) => planBinding(binding, networks))
    try {
      return await this.#o.ports.hold(planned, networks[6] !== undefined)
    } catch (thrown) {
      const prefix =
        'failed to set up container networking: driver failed programming external connectivity on endpoint ' +
        `${record.containerName} (${record.endpoints[0]?.endpointId ?? ''})`
      throw withMessagePrefix(thrown, prefix)
    }
  }

  /** @throws failed-precondition `address-not-local` if the host has no address in the subnet of a port */
  async #withoutSubnets(ports: readonly HostPortBinding[]): Promise<readonly HostPortBinding[]> {
    if (!ports.some(({ hostAddress }) => hostAddress.includes('/'))) return ports
    const own = ownAddresses(await this.#o.kernel.observe('', 'brief'))
    return ports.map((port) => {
      const hostAddress = port.hostAddress.includes('/') ? addressWithin(port.hostAddress, own) : port.hostAddress
      if (hostAddress !== undefined) return { ...port, hostAddress }
      const message = `cannot publish port ${port.containerPort}: this node has no address in ${port.hostAddress}`
      throw failedPrecondition('address-not-local', message)
    })
  }

  async #build(
    record: SandboxRecord,
    requested: { readonly sysctls: Readonly<Record<string, string>>; readonly userNamespace: string | undefined },
  ): Promise<void> {
    if (record.netnsPath === '') return
    await this.#o.programmer.ensureKnown()
    const model = this.#o.state.model()
    const host = this.#o.programmer.planHost(model, this.#vanishing)
    const container = this.#o.programmer.planContainer(model, record, true)
    const steps: KernelStep[] = [
      ...host.removals,
      ...host.links,
      ...namespaceSteps(record.netnsPath, {
        onIngress: record.endpoints.some((endpoint) => endpoint.ingress),
        ...requested,
      }),
      ...record.endpoints.flatMap((endpoint) => this.endpointSteps(model, record, endpoint)),
      ...defaultRouteSteps(record.netnsPath, [], record.endpoints, nodeGateway(model)),
      ...host.entries,
      ...host.rules,
      ...container.steps,
      ...host.retractions,
      ...record.endpoints.flatMap((endpoint) => this.#announcementSteps(record, endpoint)),
      ...resolverSteps(record),
    ]
    const undo: KernelStep[] = [
      { do: 'namespace.remove', path: record.netnsPath },
      ...record.endpoints
        .filter((endpoint) => endpoint.hostInterface !== '')
        .map((endpoint): KernelStep => ({ do: 'link.delete', ns: '', name: endpoint.hostInterface })),
    ]
    const results = await this.#o.kernel.run(steps, { undo })
    host.commit()
    container.commit()
    try {
      await this.#serveDns(record, results)
    } catch (thrown) {
      // If an undo step fails, either there was nothing to undo, or the next audit repairs the rest.
      await this.#o.kernel.run(undo, { continueAfterFailure: true }).catch(() => undefined)
      throw thrown
    }
  }

  /** Returns the steps that create one endpoint in the namespace and on the host. */
  endpointSteps(model: Model, record: SandboxRecord, endpoint: EndpointRecord): readonly KernelStep[] {
    const network = this.#o.state.find(endpoint.networkId)
    if (network === undefined || endpoint.interfaceName === '') return []
    const site = {
      path: record.netnsPath,
      owner: this.#o.owner,
      network,
      bridge: bridgeNameOf(model, network),
      mtu: mtuOf(model, network),
      hairpin: record.ports.length > 0,
    }
    return endpointSteps(site, endpoint)
  }

  #announcementSteps(record: SandboxRecord, endpoint: EndpointRecord): readonly KernelStep[] {
    return announcementSteps(record.netnsPath, endpoint, this.#o.state.find(endpoint.networkId))
  }

  async #serveDns(record: SandboxRecord, results: readonly StepResult[]): Promise<void> {
    if (record.resolver === undefined) return
    const [udp, tcp] = results.slice(-2) as [OpenedSocket, OpenedSocket]
    await this.#o.resolvers.serve(record.containerId, { udp, tcp })
  }

  /**
   * Releases everything that `create` has reserved for a failed sandbox. The kernel thread has already undone its
   * steps.
   */
  async #abandon(record: SandboxRecord): Promise<void> {
    await this.#o.resolvers.stop(record.containerId)
    this.#o.programmer.forgetContainer(record.containerId)
    this.#o.programmer.invalidate()
    this.#releaseAddresses(record)
    this.#o.state.dropSandbox(record.containerId)
    await this.#o.ports.release(record.ports)
  }

  #releaseAddresses(record: SandboxRecord): void {
    for (const endpoint of record.endpoints) this.#releaseAddress(endpoint)
  }

  #releaseAddress(endpoint: EndpointRecord): void {
    const network = this.#o.state.networks.get(endpoint.networkId)
    if (network !== undefined) this.#o.addresses.release(network, endpoint.address, endpoint.ipv6?.address)
  }

  async connect(containerId: string, request: EndpointRequest): Promise<EndpointRecord> {
    const record = this.#required(containerId)
    const network = this.#o.state.require(request.networkId)
    const present = record.endpoints.find((endpoint) => endpoint.networkId === network.id)
    if (present !== undefined) {
      throw permissionDenied(
        'endpoint-exists',
        `endpoint with name ${record.containerName} already exists in network ${network.name}`,
      )
    }
    if (record.netnsPath === '' || network.driver === 'host') {
      throw permissionDenied(
        'host-network',
        'container cannot be disconnected from host network or connected to host network',
      )
    }
    await checkEncryption(this.#o.kernel, [network])
    const endpoint = this.#endpoint(record, network, request)
    let next: SandboxRecord = { ...record, endpoints: [...record.endpoints, endpoint] }
    try {
      const opened =
        record.resolver === undefined && wantsResolver(next, this.#o.state)
          ? await this.#o.resolvers.open(record.netnsPath)
          : undefined
      if (opened !== undefined) {
        next = { ...next, resolver: { udpPort: opened.udp.port, tcpPort: opened.tcp.port } }
        await this.#o.resolvers.serve(containerId, opened)
      }
      this.#o.state.putSandbox(next)
      await this.#change(record, next, [endpoint])
      return endpoint
    } catch (thrown) {
      this.#o.state.putSandbox(record)
      if (record.resolver === undefined) await this.#o.resolvers.stop(containerId)
      this.#releaseAddress(endpoint)
      this.#o.programmer.invalidate()
      throw explainKernelError(thrown)
    }
  }

  async adoptLink(containerId: string, networkId: string, link: PluginLink): Promise<void> {
    const record = this.#required(containerId)
    const waiting = requiredEndpoint(record, networkId)
    const { prefix, macAddress, assigned, ...borrowed } = link
    const interfaceName = interfaceNameFor(
      { networkId, aliases: [], driverOptions: waiting.driverOptions },
      prefix,
      record.endpoints,
      [],
    )
    const endpoint: EndpointRecord = { ...waiting, ...assigned, interfaceName, macAddress, borrowed }
    const put = (now: EndpointRecord): SandboxRecord => {
      const next = { ...record, endpoints: record.endpoints.map((each) => (each === waiting ? now : each)) }
      this.#o.state.putSandbox(next)
      return next
    }
    await this.#change(record, put(endpoint), [endpoint]).catch((thrown: unknown) => {
      this.#o.programmer.invalidate()
      throw thrown
    })
    const { links } = await this.#o.kernel.observe(record.netnsPath, 'brief')
    put({ ...endpoint, macAddress: links.find(({ name }) => name === interfaceName)?.macAddress ?? '' })
  }

  /** Creates new endpoints, and updates the rules, routes and entries for the whole record. */
  async #change(before: SandboxRecord, after: SandboxRecord, fresh: readonly EndpointRecord[]): Promise<void> {
    await this.#o.programmer.ensureKnown()
    const model = this.#o.state.model()
    const host = this.#o.programmer.planHost(model, this.#vanishing)
    const container = this.#o.programmer.planContainer(model, after)
    const undo = fresh
      .filter((endpoint) => endpoint.hostInterface !== '')
      .map((endpoint): KernelStep => ({ do: 'link.delete', ns: '', name: endpoint.hostInterface }))
    const steps: KernelStep[] = [
      ...host.removals,
      ...host.links,
      ...fresh.flatMap((endpoint) => this.endpointSteps(model, after, endpoint)),
      ...defaultRouteSteps(after.netnsPath, before.endpoints, after.endpoints, nodeGateway(model)),
      ...host.entries,
      ...host.rules,
      ...container.steps,
      ...host.retractions,
      ...fresh.flatMap((endpoint) => this.#announcementSteps(after, endpoint)),
    ]
    await this.#o.kernel.run(steps, { undo })
    host.commit()
    container.commit()
  }

  async disconnect(containerId: string, networkId: string): Promise<void> {
    const record = this.#required(containerId)
    const endpoint = requiredEndpoint(record, networkId)
    const after: SandboxRecord = { ...record, endpoints: record.endpoints.filter((entry) => entry !== endpoint) }
    if (endpoint.driver === 'macvlan' || endpoint.driver === 'ipvlan') {
      await this.#o.kernel.run([
        { do: 'link.delete', ns: record.netnsPath, name: endpoint.interfaceName, tolerate: ['ENODEV'] },
      ])
    }
    if (endpoint.borrowed) await this.#o.kernel.run(returnSteps(record.netnsPath, endpoint))
    this.#o.state.putSandbox(after)
    try {
      await this.#change(record, after, [])
    } catch (thrown) {
      this.#o.programmer.invalidate()
      throw explainKernelError(thrown)
    } finally {
      this.#releaseAddress(endpoint)
    }
  }

  rename(containerId: string, containerName: string): void {
    const record = this.#o.state.sandbox(containerId)
    if (record === undefined) return
    const endpoints = record.endpoints.map((endpoint) => ({
      ...endpoint,
      dnsNames: namesOf({ ...record, containerName }, endpoint.aliases),
    }))
    this.#o.state.putSandbox({ ...record, containerName, endpoints })
  }

  async destroy(containerId: string): Promise<void> {
    const record = this.#o.state.sandbox(containerId)
    if (record === undefined) return
    this.#o.state.putSandbox({ ...record, ready: false })
    await this.#o.resolvers.stop(containerId)
    // Do not release ports that could not be opened again after a daemon restart: another container may have them.
    const hasLostPorts = this.#o.state.noticeKeys('ports').some(({ subject }) => subject === containerId)
    try {
      await this.#takeDown(record)
    } finally {
      // The record is gone in any case, so nothing would release the addresses and ports later.
      this.#releaseAddresses(record)
      if (!hasLostPorts) await this.#o.ports.release(record.ports)
    }
  }

  /** Removes a sandbox. The rules are removed first, so that no traffic is sent to a disappearing namespace. */
  async #takeDown(record: SandboxRecord): Promise<void> {
    for (const endpoint of record.endpoints)
      if (endpoint.hostInterface !== '') this.#vanishing.add(endpoint.hostInterface)
    this.#o.state.dropSandbox(record.containerId)
    this.#o.programmer.forgetContainer(record.containerId)
    if (record.netnsPath === '') return
    const remove: KernelStep = { do: 'namespace.remove', path: record.netnsPath }
    try {
      await this.#o.programmer.ensureKnown()
      const host = this.#o.programmer.planHost(this.#o.state.model(), this.#vanishing)
      await this.#o.kernel.run([
        ...host.rules,
        ...host.removals,
        ...record.endpoints.flatMap((endpoint) => returnSteps(record.netnsPath, endpoint)),
        remove,
        ...host.links,
        ...host.entries,
        ...host.retractions,
      ])
      host.commit()
    } catch (thrown) {
      this.#o.programmer.invalidate()
      await this.#o.kernel.run([remove])
      throw thrown
    }
  }

  /**
   * Deletes host ends that still exist although their namespace was removed. This happens if a process still runs in
   * the namespace, and so keeps it alive.
   */
  async sweep(): Promise<void> {
    const names = [...this.#vanishing]
    this.#vanishing.clear()
    await this.#o.kernel.run(
      names.map((name) => ({ do: 'link.delete', ns: '', name, tolerate: ['ENODEV'] })),
      { continueAfterFailure: true },
    )
  }

  #required(containerId: string): SandboxRecord {
    const record = this.#o.state.sandbox(containerId)
    if (record === undefined) throw notFound('sandbox-not-found', `container ${containerId} has no network namespace`)
    return record
  }
}

function requiredEndpoint(record: SandboxRecord, networkId: string): EndpointRecord {
  const endpoint = record.endpoints.find((entry) => entry.networkId === networkId)
  if (endpoint === undefined) {
    throw notFound('endpoint-not-found', `container ${record.containerId} is not connected to network ${networkId}`)
  }
  return endpoint
}
