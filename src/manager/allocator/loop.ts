/** Runs the allocator on the leader. */
import type { Clock } from '../../shared/base/clock.ts'
import { hasCode } from '../../shared/base/errors.ts'
import { systemRandom } from '../../shared/base/ids.ts'
import type { Logger } from '../../shared/base/logger.ts'
import type { Random } from '../../shared/base/random.ts'
import { isIpv6Text } from '../../shared/ipam/index.ts'
import { RoundLoop, type Cleanup } from '../round-loop.ts'
import { MAX_TRANSACTION_CHANGES, type LeaderLoop, type Store, type WriteView } from '../store/index.ts'
import { Follower } from './follow.ts'
import { IpamQueries } from './ipam-queries.ts'
import { isAllocated, predefinedNetworks } from './networks.ts'
import { PluginNetworks } from './plugin-networks.ts'
import {
  knowsLocalSubnets,
  writeNetworks,
  writeNodes,
  writeServices,
  writeSlots,
  writeTasks,
  type Taken,
} from './round.ts'

export interface AllocatorComponents {
  readonly store: Store
  readonly clock: Clock
  readonly logger: Logger
  /** Creates the ids of a new cluster's networks. */
  readonly random?: Random
  /** Without it, networks with an IPAM plugin get no addresses. */
  readonly ipam?: IpamQueries
}

/** Limit of tasks per round. They are written in several transactions. */
const TASKS_PER_ROUND = 4_000
/** Pause after changes could not be written. */
const RETRY_DELAY_MS = 100
/** How long the choice of subnets waits for a first node to report the subnets that it uses. */
const LOCAL_SUBNETS_WAIT_MS = 3_000

type WriteObjects = (view: WriteView, ids: readonly string[], taken: Taken) => void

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
    super({ clock, logger }, { name: 'allocator', retryMs: RETRY_DELAY_MS })
    this.#store = store
    this.#clock = clock
    this.#random = random ?? systemRandom
    this.#logger = logger
    this.#ipam = ipam ?? new IpamQueries(clock)
    this.#follower = this.#newFollower()
  }

  protected follow(): readonly Cleanup[] {
    this.#follower = this.#newFollower()
    this.#subnetsDue = false
    const unsubscribe = this.#store.onCommit(({ changes }) => {
      for (const change of changes) this.#follower.take(change)
      this.wake()
    })
    this.#store.view((view) => this.#follower.load(view))
    const subnetsTimer = this.#clock.after(LOCAL_SUBNETS_WAIT_MS, () => {
      this.#subnetsDue = true
      this.wake()
    })
    return [unsubscribe, () => subnetsTimer.clear(), () => this.#follower.plugins.stop()]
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
    await this.#ensureNetworks(signal)
    await this.#allocateNetworks(signal)
    await this.#each(this.#follower.nodes, MAX_TRANSACTION_CHANGES, signal, (view, ids, taken) =>
      writeNodes(view, ids, this.#follower, taken),
    )
    await this.#each(this.#follower.services, MAX_TRANSACTION_CHANGES, signal, (view, ids, taken) =>
      writeServices(view, ids, this.#follower, taken),
    )
    await this.#each(this.#follower.tasks, TASKS_PER_ROUND, signal, (view, ids, taken) =>
      writeTasks(view, ids, this.#follower, this.#clock.wallMs(), taken),
    )
    await this.#each(this.#follower.slots, MAX_TRANSACTION_CHANGES, signal, (view, ids, taken) =>
      writeSlots(view, ids, this.#follower, taken),
    )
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
    const ids = this.#store.view((view) => {
      const mayChoose = this.#subnetsDue || knowsLocalSubnets(view)
      return [...this.#follower.networks].filter((id) => {
        const network = view.get('network', id)
        if (network === undefined || isAllocated(network)) {
          this.#follower.networks.delete(id)
          return false
        }
        const configs = (network.spec?.ipam?.configs ?? []).filter((config) => !isIpv6Text(config.subnet))
        return mayChoose || (configs.length > 0 && configs.every((config) => config.subnet !== ''))
      })
    })
    if (ids.length === 0) return
    for (const id of ids) this.#follower.networks.delete(id)
    await this.#write(ids, this.#follower.networks, signal, (view, chunk) => writeNetworks(view, chunk, this.#follower))
  }

  /** Writes up to `limit` objects of a set. The ids of a failed transaction return to the set. */
  async #each(ids: Set<string>, limit: number, signal: AbortSignal, write: WriteObjects): Promise<void> {
    const chosen: string[] = []
    for (const id of ids) {
      if (chosen.length >= limit) break
      chosen.push(id)
    }
    for (const id of chosen) ids.delete(id)
    if (ids.size > 0) this.wake()
    await this.#write(chosen, ids, signal, write)
  }

  async #write(chosen: readonly string[], ids: Set<string>, signal: AbortSignal, write: WriteObjects): Promise<void> {
    const chunks: (readonly string[])[] = []
    for (let at = 0; at < chosen.length; at += MAX_TRANSACTION_CHANGES)
      chunks.push(chosen.slice(at, at + MAX_TRANSACTION_CHANGES))
    const results = await Promise.allSettled(chunks.map((chunk) => this.#writeChunk(chunk, ids, signal, write)))
    for (const result of results) if (result.status === 'rejected') throw result.reason
  }

  async #writeChunk(
    chunk: readonly string[],
    ids: Set<string>,
    signal: AbortSignal,
    write: WriteObjects,
  ): Promise<void> {
    const taken: Taken = []
    try {
      await this.#store.update((view) => write(view, chunk, taken), signal)
    } catch (error) {
      for (const holding of taken) this.#follower.allocations.release(holding)
      if (chunk.length > 1 && hasCode(error, 'transaction-too-large')) {
        const half = chunk.length >>> 1
        await this.#writeChunk(chunk.slice(0, half), ids, signal, write)
        await this.#writeChunk(chunk.slice(half), ids, signal, write)
        return
      }
      for (const id of chunk) ids.add(id)
      throw error
    }
  }
}
