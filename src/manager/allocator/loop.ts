/**
 * Runs the allocator on the leader.
 *
 * If allocating one object fails, only that object waits. Recording the addresses of an object is different: the
 * allocator would give them away again if it skipped one. So it stops, and loads everything again after a pause.
 */
import type { Clock } from '../../shared/base/clock.ts'
import type { FaultObject } from '../../shared/base/faults.ts'
import { systemRandom } from '../../shared/base/ids.ts'
import type { Logger } from '../../shared/base/logger.ts'
import type { Random } from '../../shared/base/random.ts'
import { isIpv6Text } from '../../shared/ipam/index.ts'
import { findLoginServices } from '../http-routes/http-services.ts'
import { RoundLoop, whenAllEnded, type Cleanup } from '../loop/round-loop.ts'
import {
  MAX_TRANSACTION_CHANGES,
  toFaultObject,
  type Change,
  type LeaderLoop,
  type ReadView,
  type Store,
  type WriteView,
} from '../store/index.ts'
import type { Holding } from './allocations.ts'
import { Follower } from './follow.ts'
import { IpamQueries } from './ipam-queries.ts'
import { predefinedNetworks } from './networks.ts'
import { PluginNetworks } from './plugin-networks.ts'
import { knowsLocalSubnets, writeNetwork, writeNode, writeService, writeSlots, writeTask } from './round.ts'

export interface AllocatorComponents {
  readonly store: Store
  readonly clock: Clock
  readonly logger: Logger
  /** Creates the ids of a new cluster's networks. */
  readonly random?: Random
  /** Without it, networks with an IPAM plugin get no addresses. */
  readonly ipam?: IpamQueries
}

/** Limit of tasks per round. */
const TASKS_PER_ROUND = 4_000
/** Pause after changes could not be written. */
const RETRY_DELAY_MS = 100
/** How long the choice of subnets waits for a first node to report the subnets that it uses. */
const LOCAL_SUBNETS_WAIT_MS = 3_000

/** The kinds of objects that have addresses. Objects come after those that they refer to. */
const LOADED_KINDS = ['network', 'node', 'service', 'task'] as const

/** One kind of work, for the objects whose ids are in a set. */
interface Work {
  readonly type: FaultObject['type']
  /** The ids of a failed entry return to this set. */
  readonly due: Set<string>
  /** Set if the work is only a part of what may have failed for the object. */
  readonly isPartial?: boolean
  write(view: WriteView, id: string): void
}

export function createAllocator(components: AllocatorComponents): LeaderLoop {
  return new AllocatorLoop(components)
}

class AllocatorLoop extends RoundLoop {
  readonly #store: Store
  readonly #clock: Clock
  readonly #random: Random
  readonly #logger: Logger
  readonly #ipam: IpamQueries
  #follower: Follower
  #subnetsDue = false

  constructor({ store, clock, logger, random, ipam }: AllocatorComponents) {
    super({ store, clock, logger }, { name: 'allocator', retryMs: RETRY_DELAY_MS })
    this.#store = store
    this.#clock = clock
    this.#random = random ?? systemRandom
    this.#logger = logger
    this.#ipam = ipam ?? new IpamQueries(clock)
    this.#follower = this.#newFollower()
  }

  protected follow(): readonly Cleanup[] {
    const follower = (this.#follower = this.#newFollower())
    this.#subnetsDue = false
    const stopPlugins = (): void => follower.plugins.stop()
    if (!this.#store.view((view) => this.#load(view))) return [stopPlugins]
    this.onChange((change) => {
      if (this.#take(change)) this.wake()
    })
    const subnetsTimer = this.#clock.after(LOCAL_SUBNETS_WAIT_MS, () => {
      this.#subnetsDue = true
      this.wake()
    })
    return [() => subnetsTimer.clear(), stopPlugins]
  }

  /** Returns false if the loop must start again. */
  #load(view: ReadView): boolean {
    for (const kind of LOADED_KINDS)
      for (const object of view.list(kind)) if (!this.#take({ kind, type: 'create', object })) return false
    this.#follower.finishLoading(view)
    return true
  }

  /** Returns false if the loop must start again. */
  #take(change: Change): boolean {
    try {
      this.#follower.take(change)
    } catch (error) {
      this.rebuild(toFaultObject(change.kind, change.object.id), error)
      return false
    }
    try {
      this.#follower.markDependents(change)
    } catch (error) {
      // No address is at risk here, so the allocator goes on.
      const object = toFaultObject(change.kind, change.object.id)
      this.#store.faults.note({ part: 'listener of the allocator loop', object }, error)
      this.#follower.markAll()
    }
    return true
  }

  protected override retry({ type, id }: FaultObject): void {
    if (type === 'network') this.#follower.networks.add(id)
    else if (type === 'node' || type === 'service' || type === 'task') this.#follower.retry(`${type}:${id}`)
    this.wake()
  }

  #newFollower(): Follower {
    const plugins = new PluginNetworks({
      store: this.#store,
      clock: this.#clock,
      logger: this.#logger,
      ipam: this.#ipam,
      lingering: () => follower.allocations.lingeringSubnets(),
      onResponse: (owner) => {
        follower.retry(owner)
        this.wake()
      },
    })
    const follower: Follower = new Follower(plugins)
    return follower
  }

  /** Allocates networks first, and then the objects that depend on them. */
  protected async round(signal: AbortSignal): Promise<void> {
    const follower = this.#follower
    await this.#ensureNetworks(signal)
    await this.#allocateNetworks(signal)
    await this.#do({ type: 'node', due: follower.nodes, write: (view, id) => writeNode(view, id, follower) }, signal)
    await this.#allocateServices(signal)
    const allocateTask: Work['write'] = (view, id) => writeTask(view, id, follower, this.#clock.wallMs())
    await this.#do({ type: 'task', due: follower.tasks, write: allocateTask }, signal, TASKS_PER_ROUND)
    const allocateSlots: Work['write'] = (view, id) => writeSlots(view, id, follower)
    await this.#do({ type: 'service', due: follower.slots, isPartial: true, write: allocateSlots }, signal)
  }

  /** Creates the networks of a new cluster. A network that a user removes later is not created again. */
  async #ensureNetworks(signal: AbortSignal): Promise<void> {
    const missing = this.#store.view((view) => view.cluster() !== undefined && view.count('network') === 0)
    if (!missing) return
    await this.#store.update((view) => {
      if (view.count('network') > 0) return
      for (const network of predefinedNetworks(this.#random, view.cluster()?.spec?.encryptOverlays))
        view.create('network', network)
    }, signal)
  }

  async #allocateNetworks(signal: AbortSignal): Promise<void> {
    const follower = this.#follower
    const ids = [...follower.networks].filter((id) => this.#store.view((view) => this.#mayAllocate(view, id)))
    const write: Work['write'] = (view, id) => writeNetwork(view, id, follower)
    await this.#writeAll(ids, { type: 'network', due: follower.networks, write }, signal)
  }

  /** Returns false while the choice of the network's subnet waits for a node's report. */
  #mayAllocate(view: ReadView, networkId: string): boolean {
    if (this.#subnetsDue || knowsLocalSubnets(view)) return true
    const given = view.get('network', networkId)?.spec?.ipam?.configs ?? []
    const configs = given.filter((config) => !isIpv6Text(config.subnet))
    return configs.length > 0 && configs.every((config) => config.subnet !== '')
  }

  async #allocateServices(signal: AbortSignal): Promise<void> {
    const follower = this.#follower
    // Found only once for the round. If they change meanwhile, all services are checked again.
    let logins: ReadonlySet<string> | undefined
    const write: Work['write'] = (view, id) => {
      logins ??= view.cluster()?.http?.enabled === true ? findLoginServices(view) : new Set()
      writeService(view, id, follower, logins.has(id))
      // The fault ends with this transaction, so it must include all that may have failed.
      if (this.bulkhead.hasFailed(id)) writeSlots(view, id, follower)
    }
    await this.#do({ type: 'service', due: follower.services, write }, signal)
  }

  /** Does the work for up to `limit` objects. */
  async #do(work: Work, signal: AbortSignal, limit = MAX_TRANSACTION_CHANGES): Promise<void> {
    if (work.due.size > limit) this.wake()
    await this.#writeAll([...work.due.values().take(limit)], work, signal)
  }

  async #writeAll(ids: readonly string[], work: Work, signal: AbortSignal): Promise<void> {
    await whenAllEnded(ids.map((id) => this.#write(id, work, signal)))
  }

  async #write(id: string, work: Work, signal: AbortSignal): Promise<void> {
    const { allocations } = this.#follower
    const assigned = new Map<string, Holding>()
    const write = (view: WriteView): void => allocations.noteAssigned(assigned, () => work.write(view, id))
    let isCommitted = false
    work.due.delete(id)
    try {
      isCommitted = await this.updateObject({ type: work.type, id }, write, signal)
    } catch (error) {
      work.due.add(id)
      throw error
    } finally {
      if (!isCommitted) for (const holding of assigned.values()) allocations.release(holding)
    }
    if (isCommitted && work.isPartial !== true) this.bulkhead.forget(id)
  }
}
