/** Programs the cluster's state into the kernel. Changes within 50 ms are merged. */
import type { Clock, Timer } from '../shared/base/clock.ts'
import { EssaimError, hasCode, messageOf } from '../shared/base/errors.ts'
import { findBug, type Faults } from '../shared/base/faults.ts'
import type { Logger } from '../shared/base/logger.ts'
import type { ContainerFailures } from './container-programmer.ts'
import type { ClusterNetworkState, HostPortBinding } from './contract.ts'
import type { NameTable } from './dns/names.ts'
import { NetworkFaults } from './network-faults.ts'
import { guardOf, toFaultObject } from './plan/guard.ts'
import type { Kernel } from './linux/kernel.ts'
import type { ObservedLink } from './model/links.ts'
import { WIREGUARD_LINK } from './model/names.ts'
import { addressesOf } from './plan/desired.ts'
import { findChangedEndpoints, shareUnchanged, type Endpoints } from './plan/cluster-groups.ts'
import { toOwner } from './plan/held-objects.ts'
import { hasLimitedPorts, meshPorts } from './plan/rules-input.ts'
import type { NoticeKey, PlaneState } from './plane-state.ts'
import type { PortHolder } from './port-holder.ts'
import type { Programmer } from './programmer.ts'
import { learnEncryption } from './host-settings.ts'
import { StaleFlows } from './stale-flows.ts'
import type { MeshPort } from './plan/model.ts'
import { RecordSet } from './plan/record-set.ts'
import { isSameData } from './plan/same-data.ts'
import { ownAddresses } from './plan/host-addresses.ts'

/** Pause after each programming. Changes during the pause wait for its end, and are programmed together. */
const MERGE_MS = 50
/** Delay before the same state is programmed again after a failure. The retry starts from the kernel's actual state. */
const RETRY_MS = 2_000
/**
 * Delay before a retry when only namespaces of containers have failed. It is shorter, because a single failed namespace
 * delays the acknowledgement of the whole node.
 */
const CONTAINER_RETRY_MS = 500
/**
 * Maximum number of attempts for a container's namespace. Together they take 2 s, which is how long the withdrawal of a
 * task waits for a node's acknowledgement. After that, the state is acknowledged, and the next change or audit tries
 * again.
 */
const CONTAINER_TRIES = 5

type Cluster = ClusterNetworkState | undefined

export interface ClusterProgrammerOptions {
  readonly state: PlaneState
  readonly kernel: Kernel
  readonly programmer: Programmer
  readonly ports: PortHolder
  readonly clock: Clock
  readonly logger: Logger
  readonly faults: Faults
  /** Runs a task in the plane's queue, without other tasks at the same time. */
  readonly inQueue: <T>(task: () => Promise<T>) => Promise<T>
}

export class ClusterProgrammer {
  readonly #o: ClusterProgrammerOptions
  readonly #listeners: ((sequence: number) => void)[] = []
  readonly #staleFlows: StaleFlows
  readonly #faults: NetworkFaults
  /** Number of attempts for each container whose namespace could not be programmed. */
  #tries: ReadonlyMap<string, number> = new Map()
  #timer: Timer | undefined
  #dueMs = 0
  /** The timer has fired, and its programming still waits in the plane's queue, perhaps behind `stop`. */
  #isQueued = false
  /** End of the last programming. Infinity while programming waits or runs. */
  #idleSinceMs = -Infinity
  #programmed = -1
  #closed = false
  /** The state for which the link with the data path address was last found. */
  #uplinkFoundFor: Pick<ClusterNetworkState, 'dataPathAddress' | 'networks'> | undefined

  constructor(options: ClusterProgrammerOptions) {
    this.#o = options
    this.#staleFlows = new StaleFlows(options)
    this.#faults = new NetworkFaults({
      ...options,
      follow: (cluster) => this.#follow(cluster),
      retry: () => this.schedule(0),
    })
  }

  onProgrammed(listener: (sequence: number) => void): void {
    this.#listeners.push(listener)
  }

  /**
   * Sets the cluster's state. New sandboxes and most DNS names use it immediately, the kernel within the merge time.
   */
  apply(desired: ClusterNetworkState | undefined, omittedIds: readonly string[] = []): void {
    this.#faults.apply(desired, omittedIds)
    const pausedMs = Math.max(0, this.#o.clock.monotonicMs() - this.#idleSinceMs)
    this.schedule(Math.max(0, MERGE_MS - pausedMs))
  }

  /** See `NetworkPlane.hasFailed`. */
  hasFailed(id: string): boolean {
    return this.#faults.hasFailed(id)
  }

  /** Returns the names for DNS. If they cannot be built, the last ones stay until the cause is found. */
  names(): NameTable {
    const { state } = this.#o
    try {
      return state.names()
    } catch (error) {
      this.schedule(MERGE_MS)
      if (state.lastNames === undefined) throw error
      return state.lastNames
    }
  }

  #follow(desired: ClusterNetworkState | undefined): void {
    const { state, clock } = this.#o
    const before = state.cluster
    const next = shareUnchanged(before, desired)
    if (next === undefined || next.sequence < this.#programmed) this.#programmed = -1
    const ended = state.noteEndedEndpoints(before, next, clock.monotonicMs())
    this.#noteStaleFlows(before, next, new Set(ended))
    state.noteNewVips(next)
    state.setCluster(next)
  }

  #noteStaleFlows(before: Cluster, after: Cluster, ended: ReadonlySet<Endpoints[number]>): void {
    const { earlier, later } = findChangedEndpoints(before, after)
    const current = new RecordSet(['networkId', 'address'], later)
    const toAddresses = (endpoints: Endpoints): string[] => endpoints.flatMap((each) => addressesOf(before, each))
    this.#forEachOwner(earlier, (own) => {
      const left = own.filter((each) => each.serving && current.get(each)?.serving !== true)
      const flows = {
        dead: toAddresses(own.filter((each) => ended.has(each))),
        moved: toAddresses(left),
        silent: toAddresses(left.filter((each) => current.get(each)?.silent === true)),
      }
      this.#staleFlows.add(flows, before, own)
    })
    this.#forEachOwner(later, (own) => this.#staleFlows.spare(after, own))
  }

  /**
   * Passes the endpoints of one service after another. After a bug, the flows of that service are left to time out.
   * Failing the change instead would also fail each later one, including the removal of that service.
   */
  #forEachOwner(endpoints: Endpoints, work: (own: Endpoints) => void): void {
    for (const own of Map.groupBy(endpoints, (endpoint) => toOwner(endpoint).id).values()) {
      const object = own[0] && toOwner(own[0])
      this.#o.faults.attemptOnce({ part: 'ending of connections', object }, () => work(own))
    }
  }

  /** Loads the last state of an earlier process, and the flows that it had not ended yet. */
  resume(): void {
    const { state } = this.#o
    const cluster = state.store.loadCluster()
    state.setCluster(cluster)
    this.#faults.resume(cluster)
    const flows = state.store.loadFlowsToEnd()
    if (flows !== undefined) this.#staleFlows.resume(flows, cluster)
  }

  /** Schedules programming after a delay. Does nothing when it is already scheduled for an earlier time. */
  schedule(delayMs: number): void {
    const { clock } = this.#o
    const dueMs = clock.monotonicMs() + delayMs
    if (this.#closed || (this.#timer !== undefined && this.#dueMs <= dueMs)) return
    this.#timer?.clear()
    this.#dueMs = dueMs
    this.#timer = clock.after(delayMs, () => {
      this.#timer = undefined
      this.#idleSinceMs = Infinity
      this.#isQueued = true
      void this.#o
        .inQueue(async () => {
          this.#isQueued = false
          if (!this.#closed) await this.programNow()
        })
        .finally(() => (this.#idleSinceMs = clock.monotonicMs()))
        .catch((error: unknown) => this.retryLater(error))
    })
  }

  /** Repeats a programming that has failed with this error. */
  retryLater(error: unknown): void {
    if (!isFault(error)) this.#o.logger.error({ error }, 'cannot program the network')
    this.schedule(RETRY_MS)
  }

  /** Finds and holds the object that is to blame for a bug that other work has met. Must run in the plane's queue. */
  async findCulprit(): Promise<void> {
    this.#faults.discardPlans()
    await this.programNow().catch((error: unknown) => this.retryLater(error))
  }

  /** Runs the scheduled programming immediately. Must run in the plane's queue. */
  async flush(): Promise<void> {
    if (this.#timer === undefined && !this.#isQueued) return
    this.#isQueued = false
    this.#timer?.clear()
    this.#timer = undefined
    await this.programNow()
  }

  /** Resolves when the search for flows to removed backends has ended. */
  settled(): Promise<void> {
    return this.#staleFlows.settled()
  }

  async close(): Promise<void> {
    this.#closed = true
    this.#faults.close()
    this.#timer?.clear()
    this.#timer = undefined
    await this.settled()
  }

  /** Programs the current state into the kernel. Must run in the plane's queue. */
  async programNow(repair?: () => Promise<void>): Promise<void> {
    const { state } = this.#o
    const { cluster, model, revision, failures } = await this.#faults.contain(() => this.#program(repair))
    state.noteProgrammedVips(model.cluster)
    // This saves the flows first. The new state no longer has their addresses, so after a crash they could not be
    // found.
    this.#staleFlows.end(revision)
    state.store.saveCluster(cluster)
    this.#faults.noteProgrammed(cluster)
    if (this.#noteFailures(failures)) this.schedule(CONTAINER_RETRY_MS)
    else this.#acknowledge(cluster)
  }

  async #program(repair: (() => Promise<void>) | undefined) {
    const { state, programmer } = this.#o
    const cluster = state.cluster
    await this.#learnUplink(cluster)
    await learnEncryption(this.#o.kernel, state)
    await this.#holdMeshPorts()
    const { revision } = this.#staleFlows
    const model = state.model()
    // An error in the names must show now, while the change that has caused it can still be held back.
    state.names()
    const failures = await programmer.program(model, repair === undefined ? {} : { repair })
    for (const record of failures.size === 0 ? [] : model.sandboxes) {
      const bug = findBug(failures.get(record.containerId))
      if (bug !== undefined) guardOf(model).blame(toFaultObject(record), bug)
    }
    return { cluster, model, revision, failures }
  }

  #acknowledge(cluster: ClusterNetworkState | undefined): void {
    if (cluster === undefined || cluster.sequence <= this.#programmed) return
    this.#programmed = cluster.sequence
    for (const listener of this.#listeners) listener(cluster.sequence)
  }

  /** Records failed containers. Returns true when some should be retried before the state counts as programmed. */
  #noteFailures(failures: ContainerFailures): boolean {
    const { state, logger } = this.#o
    const keyOf = (containerId: string): NoticeKey => ({ topic: 'programming', subject: containerId })
    const before = this.#tries
    this.#tries = new Map([...failures.keys()].map((id) => [id, (before.get(id) ?? 0) + 1]))
    for (const id of before.keys()) if (!failures.has(id)) state.clearNotice(keyOf(id))
    for (const [container, error] of failures) {
      logger.warn({ error, container }, 'cannot program a container namespace')
      const name = state.sandbox(container)?.containerName ?? container
      state.notice(keyOf(container), {
        code: 'container-not-programmed',
        message: `the network of container ${name} cannot be changed: ${messageOf(error)}`,
      })
    }
    return [...this.#tries.values()].some((tries) => tries < CONTAINER_TRIES)
  }

  /** Makes the next programming read the uplink again, because its MTU may have changed. */
  forgetUplink(): void {
    this.#uplinkFoundFor = undefined
  }

  /** Finds the link that has the data path address, and reads its MTU. A change of tasks alone does not repeat this. */
  async #learnUplink(cluster: ClusterNetworkState | undefined): Promise<void> {
    if (cluster === undefined) return
    const occasion = { dataPathAddress: cluster.dataPathAddress, networks: cluster.networks }
    if (isSameData(this.#uplinkFoundFor, occasion)) return
    const step = { do: 'link.find', address: cluster.dataPathAddress } as const
    const [links] = (await this.#o.kernel.run([step])) as [readonly ObservedLink[]]
    // The tunnel for encrypted networks has the same address. A WireGuard device of the user counts.
    const link = links.find((entry) => entry.name !== WIREGUARD_LINK)
    this.#uplinkFoundFor = link && occasion
    // An address that has gone, as with a VPN that is down, is no NAT. The packets would leave unprotected on another
    // link.
    const { store } = this.#o.state
    if (link !== undefined) store.saveOwnAddress(cluster.dataPathAddress)
    this.#o.state.isBehindNat = link === undefined && store.ownAddress() !== cluster.dataPathAddress
    if (link !== undefined && link.name !== 'lo') this.#o.state.pathMtu = link.mtu
  }

  /**
   * Opens a listening socket for each port of the mesh. If another program uses the port, this node does not serve it,
   * and a notice is shown.
   */
  async #holdMeshPorts(): Promise<void> {
    const { state, ports, kernel } = this.#o
    if (hasLimitedPorts(state.cluster)) state.hostAddresses = ownAddresses(await kernel.observe('', 'brief'))
    const desired = new RecordSet<MeshPort>(['protocol', 'publishedPort'], meshPorts(state.model()))
    for (const held of [...state.heldMeshPorts]) {
      if (desired.has(held) && desired.get(held)?.hostAddress === held.hostAddress) continue
      await ports.release([toBinding(held)])
      state.heldMeshPorts.delete(held)
    }
    const keyOf = (port: MeshPort): NoticeKey => ({ topic: 'mesh', subject: `${port.publishedPort}/${port.protocol}` })
    for (const port of desired) {
      if (state.heldMeshPorts.has(port)) continue
      try {
        await ports.hold([toBinding(port)])
        state.heldMeshPorts.add(port)
        state.clearNotice(keyOf(port))
      } catch (thrown) {
        if (!(thrown instanceof EssaimError)) throw thrown
        const message = `port ${port.publishedPort}/${port.protocol} of the mesh is not served here: ${messageOf(thrown)}`
        const code = thrown.code === 'protocol-missing' ? 'mesh-protocol-missing' : 'mesh-port-taken'
        state.notice(keyOf(port), { code, message })
      }
    }
    const keys = new RecordSet<NoticeKey>(['topic', 'subject'], Array.from(desired, keyOf))
    for (const key of state.noticeKeys('mesh')) if (!keys.has(key)) state.clearNotice(key)
  }
}

/** Returns true for a failure of `programNow` that is recorded as a fault already. */
export const isFault = (error: unknown): boolean => findBug(error) !== undefined || hasCode(error, 'network-failed')

function toBinding({ protocol, publishedPort, hostAddress = '' }: MeshPort): HostPortBinding {
  return { protocol, containerPort: publishedPort, hostAddress, hostPort: publishedPort }
}
