/**
 * Ends the flows that still lead to removed backends. The search runs outside the plane's queue, one namespace at a
 * time, so the next change does not wait for its end.
 */
import type { Logger } from '../shared/base/logger.ts'
import { addressPart } from '../shared/ipam/cidr.ts'
import type { Kernel } from './linux/kernel.ts'
import type { FlowsToEnd, KernelStep } from './model/steps.ts'
import { findPossibleClients, isReachableFromHost, recordsContacts } from './plan/flows.ts'
import type { ClusterNetworkState } from './contract.ts'
import type { Endpoints } from './plan/cluster-groups.ts'
import { addressesOf } from './plan/desired.ts'
import type { PlaneState } from './plane-state.ts'
import { PROBE_MARK } from './rules/host.ts'

/** Maximum number of addresses of each kind that are kept for a retry after a failure. The oldest are dropped. */
const RETRY_LIMIT = 4_096
/** A container may be removed during the search. */
const GONE = ['ENOENT']

const KINDS = ['dead', 'moved', 'silent'] as const
type Kind = (typeof KINDS)[number]

const hasAddresses = (flows: Required<FlowsToEnd>): boolean => KINDS.some((kind) => flows[kind].length > 0)

export interface StaleFlowsComponents {
  readonly state: PlaneState
  readonly kernel: Pick<Kernel, 'run'>
  readonly logger: Logger
}

export class StaleFlows {
  readonly #components: StaleFlowsComponents
  /**
   * Each address has the revision that added it. Its flows may only end once the rules of that revision are in place.
   */
  readonly #addresses: Readonly<Record<Kind, Map<string, number>>> = {
    dead: new Map(),
    moved: new Map(),
    silent: new Map(),
  }
  #revision = 0
  #programmedRevision = 0
  /** Addresses to which the host may have flows, with their revisions. Each can cost a walk through the table. */
  readonly #hostAddresses = new Map<string, number>()
  #search: Promise<void> | undefined

  constructor(components: StaleFlowsComponents) {
    this.#components = components
  }

  /** Read this together with the model that is programmed, and pass it to `end` afterwards. */
  get revision(): number {
    return this.#revision
  }

  /** Adds the flows that an earlier process has not ended. It is unknown where they are. */
  resume(flows: FlowsToEnd, cluster: ClusterNetworkState | undefined): void {
    this.add(flows, cluster, [])
    this.spare(cluster, cluster?.endpoints ?? [])
    for (const kind of KINDS) for (const address of flows[kind] ?? []) this.#hostAddresses.set(address, this.#revision)
  }

  /**
   * Adds the flows that a new state ends.
   *
   * @param earlier endpoints of the state `before`. They include those to which the flows lead
   */
  add(flows: FlowsToEnd, before: ClusterNetworkState | undefined, earlier: Endpoints): void {
    this.#revision += 1
    for (const kind of KINDS)
      for (const address of flows[kind] ?? []) this.#addresses[kind].set(address, this.#revision)
    const lost = new Set([...flows.dead, ...(flows.silent ?? [])])
    for (const endpoint of earlier) {
      if (before === undefined || !lost.has(addressPart(endpoint.address))) continue
      if (!isReachableFromHost(before, endpoint)) continue
      for (const address of addressesOf(before, endpoint)) this.#hostAddresses.set(address, this.#revision)
    }
  }

  /** Spares the dead addresses that these endpoints use again, also in a running search. Call this after `add`. */
  spare(cluster: ClusterNetworkState | undefined, endpoints: Endpoints): void {
    const { dead } = this.#addresses
    if (dead.size === 0) return
    for (const endpoint of endpoints) for (const address of addressesOf(cluster, endpoint)) dead.delete(address)
  }

  /** Stores the flows up to a revision for a later process, and begins to end them. The next call retries a failure. */
  end(revision: number): void {
    this.#programmedRevision = revision
    if (!this.#hasWork()) return
    this.#save()
    this.#search ??= this.#searchUntilDone()
  }

  /** Resolves when no search runs. */
  async settled(): Promise<void> {
    await this.#search
  }

  async #searchUntilDone(): Promise<void> {
    try {
      do {
        const revision = this.#programmedRevision
        await this.#searchNamespaces(revision)
        const ended = this.#upTo(revision)
        for (const kind of KINDS) for (const address of ended[kind]) this.#addresses[kind].delete(address)
        this.#save()
      } while (this.#hasWork())
    } catch (error) {
      this.#components.logger.warn({ error }, 'cannot delete tracked connections to removed addresses')
      for (const addresses of [...Object.values(this.#addresses), this.#hostAddresses])
        for (const address of [...addresses.keys()].slice(0, -RETRY_LIMIT)) addresses.delete(address)
    } finally {
      this.#search = undefined
    }
  }

  /** @throws the first failure, after all namespaces were tried */
  async #searchNamespaces(revision: number): Promise<void> {
    const failures: unknown[] = []
    const run = (step: KernelStep): Promise<unknown> =>
      this.#components.kernel.run([step]).catch((error: unknown) => failures.push(error))
    // This comes first, so that the caller of `end` has saved the new state before any flow ends.
    const clients = await this.#findClients(this.#upTo(revision))
    // The host's flows to a moved address are those of UDP ports, which `flows.redirect` ends.
    const ofHost = { ...this.#upTo(revision, (address) => this.#hostAddresses.has(address)), moved: [] }
    if (hasAddresses(ofHost)) await run({ do: 'flows.reset', ns: '', flows: ofHost, probeMark: PROBE_MARK })
    for (const ns of clients) await run({ do: 'flows.reset', ns, flows: this.#upTo(revision), tolerate: GONE })
    if (failures.length > 0) throw failures[0]
    for (const [address, added] of this.#hostAddresses) if (added <= revision) this.#hostAddresses.delete(address)
  }

  /** Returns the namespaces of the containers that may have some of the flows. */
  async #findClients(flows: Required<FlowsToEnd>): Promise<readonly string[]> {
    const { state, kernel, logger } = this.#components
    const model = state.model()
    const clients = findPossibleClients(model, Object.values(flows).flat())
    const recording = clients.filter((record) => recordsContacts(model, record))
    const responses = await kernel
      .run(recording.map(({ netnsPath }) => ({ do: 'flows.check', ns: netnsPath, flows, tolerate: GONE })))
      .catch((error: unknown) => {
        logger.warn({ error }, 'cannot read the contacts of containers; searching all of them')
        return []
      })
    const unaffected = new Set(recording.filter((_, index) => responses[index] === false))
    return clients.filter((record) => !unaffected.has(record)).map(({ netnsPath }) => netnsPath)
  }

  #upTo(revision: number, isWanted: (address: string) => boolean = () => true): Required<FlowsToEnd> {
    const list = (kind: Kind): readonly string[] =>
      [...this.#addresses[kind]]
        .filter(([address, added]) => added <= revision && isWanted(address))
        .map(([address]) => address)
    return { dead: list('dead'), moved: list('moved'), silent: list('silent') }
  }

  #hasWork(): boolean {
    return hasAddresses(this.#upTo(this.#programmedRevision))
  }

  #save(): void {
    this.#components.state.store.saveFlowsToEnd(this.#hasWork() ? this.#upTo(this.#programmedRevision) : undefined)
  }
}
