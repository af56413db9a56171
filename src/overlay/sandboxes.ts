/** Manages the network namespaces of containers. Every method must run alone, in the plane's queue. */
import { mkdirSync } from 'node:fs'
import { bestEffort, bestEffortSync } from '../shared/base/best-effort.ts'
import { notFound, permissionDenied } from '../shared/base/errors.ts'
import { pathExists } from '../shared/base/read-state.ts'
import type { EndpointRequest, PluginLink, SandboxRequest } from './contract.ts'
import { namesOf } from './dns/network-names.ts'
import { checkEncryption } from './host-settings.ts'
import type { KernelStep, KernelResult, OpenedSocket } from './model/steps.ts'
import { bridgeNameOf } from './plan/desired.ts'
import { contactSteps } from './plan/flows.ts'
import { mtuOf, type EndpointRecord, type Model, type SandboxRecord } from './plan/model.ts'
import { returnSteps } from './plan/plugin-link.ts'
import { announcementSteps, defaultRouteSteps, endpointSteps, namespaceSteps } from './plan/sandbox.ts'
import type { Programmer } from './programmer.ts'
import { SandboxRecords, type SandboxRecordsOptions } from './sandbox-records.ts'
import type { SandboxResolvers } from './sandbox-resolvers.ts'
import { explainKernelError, interfaceNameFor, nodeGateway, resolverSteps, wantsResolver } from './sandbox-parts.ts'

export interface SandboxesOptions extends SandboxRecordsOptions {
  readonly programmer: Programmer
  readonly resolvers: SandboxResolvers
  readonly owner: string
}

export class Sandboxes {
  readonly #o: SandboxesOptions
  readonly #records: SandboxRecords
  /**
   * Host ends of veth pairs whose namespace was removed. The kernel deletes them itself, and `sweep` deletes those that
   * remain.
   */
  readonly #vanishing = new Set<string>()
  /** Dropped sandboxes whose namespace or file may still exist, by container id. */
  readonly #remains = new Map<string, SandboxRecord>()

  constructor(options: SandboxesOptions) {
    this.#o = options
    this.#records = new SandboxRecords(options)
    mkdirSync(options.netnsDir, { recursive: true, mode: 0o700 })
  }

  /** @throws the result of `explainKernelError` if the kernel rejects a step */
  async create(request: SandboxRequest): Promise<SandboxRecord> {
    const known = this.#o.state.sandbox(request.containerId)
    if (known?.ready === true) return known
    await this.destroy(request.containerId)
    await checkEncryption(
      this.#o.kernel,
      request.endpoints.map((endpoint) => this.#o.state.require(endpoint.networkId)),
    )
    const draft = this.#records.create(request)
    let record: SandboxRecord = draft
    try {
      record = { ...draft, ports: await this.#records.holdPorts(request, draft) }
      this.#o.state.putSandbox(record)
      await this.#build(record, { sysctls: request.sysctls ?? {}, emptyNamespace: request.emptyNamespace })
      record = { ...record, ready: true }
      this.#o.state.putSandbox(record)
      return record
    } catch (thrown) {
      await this.#abandon(record)
      await bestEffort('remove a network namespace', () => this.#removeRemains(request.containerId))
      throw explainKernelError(thrown)
    }
  }

  async #build(
    record: SandboxRecord,
    requested: { readonly sysctls: Readonly<Record<string, string>>; readonly emptyNamespace: string | undefined },
  ): Promise<void> {
    if (record.netnsPath === '') return
    await this.#o.programmer.ensureKnown()
    const model = this.#o.state.model()
    const host = this.#o.programmer.planHost(model, this.#vanishing)
    const container = this.#o.programmer.containers.plan(model, record, true)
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
      ...host.openings,
      ...container.steps,
      ...contactSteps(model, record),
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
      await bestEffort('undo the network of a container', () =>
        this.#o.kernel.run(undo, { continueAfterFailure: true }),
      )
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

  async #serveDns(record: SandboxRecord, results: readonly KernelResult[]): Promise<void> {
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
    this.#o.programmer.containers.forget(record.containerId)
    this.#o.programmer.invalidate()
    this.#records.releaseAddresses(record)
    this.#drop(record)
    await this.#o.ports.release(record.ports)
  }

  #drop(record: SandboxRecord): void {
    this.#o.state.dropSandbox(record.containerId)
    this.#remains.set(record.containerId, record)
  }

  /** Removes the namespace and the file of a dropped sandbox. After a failure, the next `destroy` tries again. */
  async #removeRemains(containerId: string): Promise<void> {
    const { store } = this.#o.state
    if (store.corruptSandboxes.has(containerId)) store.removeSandbox(containerId)
    const path = this.#remains.get(containerId)?.netnsPath
    if (path === undefined) return
    if (path !== '' && pathExists(path)) await this.#o.kernel.run([{ do: 'namespace.remove', path }])
    store.removeSandbox(containerId)
    this.#remains.delete(containerId)
  }

  /** @throws not-found `sandbox-not-found`; permission-denied `endpoint-exists`, `host-network` */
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
    // The interface of a failed attempt would hold the name and the address.
    await this.sweep()
    const endpoint = this.#records.createEndpoint(record, network, request)
    let next: SandboxRecord = { ...record, endpoints: [...record.endpoints, endpoint] }
    try {
      const opened =
        record.resolver === undefined && wantsResolver(next, this.#o.state, this.#o.resolverSettings)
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
      this.#o.programmer.invalidate()
      // Undoing the steps may have failed too.
      if (endpoint.hostInterface !== '') this.#vanishing.add(endpoint.hostInterface)
      // If this fails, the endpoint stays, and `disconnect` can remove it.
      if (this.#o.state.sandbox(containerId) === next) this.#o.state.putSandbox(record)
      this.#records.releaseAddress(endpoint)
      if (record.resolver === undefined) await this.#o.resolvers.stop(containerId)
      throw explainKernelError(thrown)
    }
  }

  /** @throws not-found `sandbox-not-found`, `endpoint-not-found` */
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
    const container = this.#o.programmer.containers.plan(model, after)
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
      ...host.openings,
      ...container.steps,
      ...host.retractions,
      ...fresh.flatMap((endpoint) => this.#announcementSteps(after, endpoint)),
    ]
    await this.#o.kernel.run(steps, { undo })
    host.commit()
    container.commit()
  }

  /** @throws not-found `sandbox-not-found`, `endpoint-not-found` */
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
      this.#records.releaseAddress(endpoint)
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
    if (record === undefined) return this.#removeRemains(containerId)
    // A full disk must not keep the ports taken.
    bestEffortSync('mark a sandbox as removed', () => this.#o.state.putSandbox({ ...record, ready: false }))
    await this.#o.resolvers.stop(containerId)
    // Do not release ports that could not be opened again after a daemon restart: another container may have them.
    const hasLostPorts = this.#o.state.noticeKeys('ports').some(({ subject }) => subject === containerId)
    try {
      await this.#takeDown(record)
    } finally {
      // The record is gone in any case, so nothing would release the addresses and ports later.
      this.#records.releaseAddresses(record)
      if (!hasLostPorts) await this.#o.ports.release(record.ports)
    }
    await this.#removeRemains(containerId)
  }

  /** Removes a sandbox. The rules are removed first, so that no traffic is sent to a disappearing namespace. */
  async #takeDown(record: SandboxRecord): Promise<void> {
    for (const endpoint of record.endpoints)
      if (endpoint.hostInterface !== '') this.#vanishing.add(endpoint.hostInterface)
    this.#drop(record)
    this.#o.programmer.containers.forget(record.containerId)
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
        ...host.openings,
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
   * the namespace, and so keeps it alive. Also deletes those of failed connects. After an error, the next call retries.
   */
  async sweep(): Promise<void> {
    const names = [...this.#vanishing]
    await this.#o.kernel.run(
      names.map((name) => ({ do: 'link.delete', ns: '', name, tolerate: ['ENODEV'] })),
      { continueAfterFailure: true },
    )
    for (const name of names) this.#vanishing.delete(name)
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
