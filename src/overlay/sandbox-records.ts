/** Makes the records of sandboxes and endpoints, and reserves their addresses and ports. Changes no namespace. */
import { join } from 'node:path'
import { failedPrecondition, permissionDenied } from '../shared/base/errors.ts'
import { newLocalId, systemRandom } from '../shared/base/ids.ts'
import type { AddressBook } from './address-book.ts'
import type { EndpointRequest, NetworkDefinition, HostPortBinding, SandboxRequest } from './contract.ts'
import { namesOf } from './dns/network-names.ts'
import { addressPart, prefixLengthPart } from '../shared/ipam/index.ts'
import type { Kernel } from './linux/kernel.ts'
import { interfacePrefix } from './plan/driver-options.ts'
import {
  endpointAddresses,
  OPTION_HOST_BINDING,
  publishingEndpoint,
  publishingEndpoint6,
  hasClusterAddresses,
  type EndpointRecord,
  type SandboxRecord,
} from './plan/model.ts'
import { hostInterfaceName, macOfAddress } from './model/names.ts'
import { withoutGateways } from './plan/plugin-link.ts'
import { planBinding } from './plan/publishing.ts'
import type { PlaneState } from './plane-state.ts'
import type { PortHolder } from './port-holder.ts'
import type { ResolverSettings } from './resolver-settings.ts'
import { interfaceNameFor, overlayIpv6, withMessagePrefix, randomResolver, wantsResolver } from './sandbox-parts.ts'
import { addressWithin, ownAddresses } from './plan/host-addresses.ts'

export interface SandboxRecordsOptions {
  readonly state: PlaneState
  readonly kernel: Kernel
  readonly addresses: AddressBook
  readonly ports: PortHolder
  readonly resolverSettings: ResolverSettings
  /** Directory with the mounted namespaces. */
  readonly netnsDir: string
  readonly defaultHostAddress: string
}

export class SandboxRecords {
  readonly #o: SandboxRecordsOptions

  constructor(options: SandboxRecordsOptions) {
    this.#o = options
  }

  /**
   * Returns the record of a new sandbox and assigns its addresses.
   *
   * @throws permission-denied `config-only-network`
   * @throws failed-precondition `address-missing` if no address has been allocated yet
   */
  create(request: SandboxRequest): SandboxRecord {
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
      ...(request.blocked && { blocked: request.blocked }),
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
          endpoints: [...record.endpoints, this.createEndpoint(record, network, endpoint, request.endpoints)],
        }
      }
    } catch (thrown) {
      this.releaseAddresses(record)
      throw thrown
    }
    return wantsResolver(record, this.#o.state, this.#o.resolverSettings)
      ? { ...record, resolver: randomResolver() }
      : record
  }

  /**
   * @throws permission-denied `config-only-network`
   * @throws failed-precondition `address-missing` if no address has been allocated yet
   */
  createEndpoint(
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

  /** @throws as `PortHolder.hold` */
  async holdPorts(request: SandboxRequest, record: SandboxRecord): Promise<readonly HostPortBinding[]> {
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

  releaseAddresses(record: SandboxRecord): void {
    for (const endpoint of record.endpoints) this.releaseAddress(endpoint)
  }

  releaseAddress(endpoint: EndpointRecord): void {
    const network = this.#o.state.networks.get(endpoint.networkId)
    if (network !== undefined) this.#o.addresses.release(network, endpoint.address, endpoint.ipv6?.address)
  }
}
