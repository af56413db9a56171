/**
 * Keeps the addresses of replicas with data, and passes them from each task of a slot to the next. See
 * docs/design/identity.md.
 *
 * A successor is prepared while its predecessor runs, so both have the same addresses in the store. At most one of them
 * may use these: the others have `addressesWithheld`.
 */
import { isDeepStrictEqual } from 'node:util'
import { SlotIdentities, Task, TaskState, type Service, type SlotIdentity } from '../../../proto/gen/objects.ts'
import { findTaskCause } from '../../shared/causes/tasks.ts'
import { ipamPluginOf } from '../../shared/service-spec/plugin-names.ts'
import { findLastRun, findSlot, hasIdentity, hasOneDataReplica, inheritHostname } from '../identity/index.ts'
import { keepsIdentity, listKeptAddresses, listSlotTasks, MAX_SLOTS, toSlotKey } from '../identity/index.ts'
import type { ReadView, WriteView } from '../store/contract.ts'
import { isDead, isUnplaced, shouldRun, stateOf } from '../task-rules/task-life.ts'
import { holdingsOf, includesHolding, type Allocations, type Holding } from './allocations.ts'
import { isEnded } from './tasks.ts'

/** Beyond this number, the oldest retired addresses of a service become free. */
const MAX_RETIRED = 16

/** Changes the slots of one service within a transaction. Its methods write nothing if all is in order. */
export class SlotAllocator {
  /** Why a successor still waits for new addresses, if it does. */
  failure: string | undefined
  readonly #view: WriteView
  readonly #allocations: Allocations
  #service: Service

  constructor(view: WriteView, service: Service, allocations: Allocations) {
    this.#view = view
    this.#service = service
    this.#allocations = allocations
  }

  settleAll(): void {
    this.#dropObsolete()
    const tasks = [...this.#view.tasks({ serviceId: this.#service.id })].sort((left, right) => left.slot - right.slot)
    const onePerSlot = new Map(tasks.map((task) => [toSlotKey(task), task]))
    for (const task of onePerSlot.values()) this.settle(task)
    // A stopped container migrates as a service without tasks. The next deployment removes the label with its hostname.
    if (tasks.length === 0) this.#maybeOpenSlot(Task.create({ serviceId: this.#service.id, slot: 1 }))
  }

  /** Returns the addresses that a new task takes over from its slot. Call `settle` once the task is stored. */
  addressesFor(task: Task): readonly Holding[] {
    this.#maybeOpenSlot(task)
    return this.#listSlotAddresses(task)
  }

  /** Brings the slot of this task up to date. */
  settle(member: Task): void {
    this.#maybeOpenSlot(member)
    if (findSlot(this.#service, member) === undefined) return
    const tasks = listSlotTasks(this.#view, member)
    const newest = tasks.find((task) => shouldRun(task) && !isDead(task) && stateOf(task) > TaskState.NEW)
    if (newest === undefined || hasLostData(this.#view, newest)) return
    const others = tasks.filter((task) => task !== newest)
    const successor = this.#maybeHandOver(this.#withSlotAddresses(newest), others)
    if (successor !== newest) this.#view.update('task', successor)
    this.#maybeNameSlot(successor)
    if (!hasIdentity(this.#service, successor)) return
    this.#recordAddresses(successor)
    // A task that was assigned before its slot had an identity may have started only now, with a hostname of its own.
    const runsUnderOwnId = successor.hostname === undefined && stateOf(successor) >= TaskState.STARTING
    if (runsUnderOwnId) inheritHostname(this.#view, this.#service, successor)
  }

  get #identities(): SlotIdentities {
    return this.#service.identities ?? SlotIdentities.create()
  }

  #write(change: Partial<SlotIdentities>): void {
    const identities = { ...this.#identities, ...change }
    if (isDeepStrictEqual(identities, this.#identities)) return
    this.#view.update('service', { ...this.#service, identities })
    this.#service = this.#view.get('service', this.#service.id) ?? this.#service
  }

  #changeSlot(task: Task, change: Partial<SlotIdentity>): void {
    const key = toSlotKey(task)
    this.#write({ slots: this.#identities.slots.map((slot) => (slot.key === key ? { ...slot, ...change } : slot)) })
  }

  /** Plugins assign addresses and endpoints to single tasks, and no client knows an address on the ingress network. */
  #isKeptOn({ networkId }: Holding): boolean {
    const config = this.#service.spec?.task?.networks.find(({ target }) => target === networkId)
    const spec = this.#view.get('network', networkId)?.spec
    if (config === undefined || spec === undefined || config.addresses.length > 0) return false
    return !spec.globalPlugin && ipamPluginOf(spec.ipam?.driver?.name) === undefined
  }

  #isOfRemovedNode(key: string): boolean {
    return this.#service.spec?.mode?.mode?.$case === 'global' && this.#view.get('node', key) === undefined
  }

  /** Frees the addresses on networks that the service has left, and those of a global service's removed nodes. */
  #dropObsolete(): void {
    const keep = (addresses: readonly Holding[]): readonly Holding[] => addresses.filter((each) => this.#isKeptOn(each))
    const slots = this.#identities.slots
      .filter(({ key }) => !this.#isOfRemovedNode(key))
      .map((slot) => ({ ...slot, addresses: keep(slot.addresses) }))
    this.#write({ slots, retired: keep(this.#identities.retired) })
  }

  /** Records a new slot. If its data was in use before, it takes the last container's hostname and addresses. */
  #maybeOpenSlot(task: Task): void {
    const { slots } = this.#identities
    const key = toSlotKey(task)
    if (findSlot(this.#service, task) !== undefined || slots.length >= MAX_SLOTS) return
    if (!keepsIdentity(this.#service) || this.#isOfRemovedNode(key)) return
    const lastRun = findLastRun(listSlotTasks(this.#view, task))
    inheritHostname(this.#view, this.#service, lastRun ?? task)
    const addresses = lastRun === undefined ? [] : this.#reclaimAddresses(lastRun)
    this.#write({ slots: [...slots, { key, addresses, wasNamed: false }] })
  }

  /** Returns the task's addresses, except those that another owner has got since the task ended. */
  #reclaimAddresses(task: Task): readonly Holding[] {
    const held = this.#allocations.held(`task:${task.id}`)
    return holdingsOf(task.networks)
      .filter((holding) => this.#isKeptOn(holding))
      .filter(
        (holding) => includesHolding(held, holding) || this.#take(holding.networkId, holding.address) !== undefined,
      )
  }

  #take(networkId: string, asked?: string): Holding | undefined {
    const network = this.#view.get('network', networkId)
    const outcome = network && this.#allocations.assign(network, `service:${this.#service.id}`, asked)
    if (outcome === undefined || 'reason' in outcome) return undefined
    return { networkId, address: outcome.address }
  }

  #listSlotAddresses(task: Task): readonly Holding[] {
    if (!hasIdentity(this.#service, task)) return []
    return findSlot(this.#service, task)?.addresses.filter((holding) => this.#isKeptOn(holding)) ?? []
  }

  /** A task may have been allocated before its slot got its present addresses. That can change until it may start. */
  #withSlotAddresses(task: Task): Task {
    if (!isUnplaced(task) && task.addressesWithheld !== true) return task
    const changed = withAddresses(task, this.#listSlotAddresses(task))
    return isDeepStrictEqual(changed.networks, task.networks) ? task : { ...changed, addressesWithheld: true }
  }

  /** Gives the slot the task's address on each network on which it has none. */
  #recordAddresses(task: Task): void {
    const { addresses = [] } = findSlot(this.#service, task) ?? {}
    const kept = listKeptAddresses(this.#service)
    const added = holdingsOf(task.networks)
      .filter((holding) => this.#isKeptOn(holding) && !includesHolding(kept, holding))
      .filter((holding) => addresses.every(({ networkId }) => networkId !== holding.networkId))
    this.#changeSlot(task, { addresses: [...addresses, ...added] })
  }

  #maybeNameSlot(task: Task): void {
    if (!hasOneDataReplica(this.#service)) return
    const active = [...this.#view.tasks({ serviceId: task.serviceId })].filter(shouldRun)
    if (active.some(({ slot }) => slot !== task.slot)) return
    this.#changeSlot(task, { wasNamed: true })
    this.#write({ namedKey: toSlotKey(task) })
  }

  /** Returns the successor as it must be stored: with the right to its addresses, with new ones, or unchanged. */
  #maybeHandOver(successor: Task, others: readonly Task[]): Task {
    if (successor.addressesWithheld !== true) return successor
    const holders = others.filter((task) => mayUseAddresses(this.#view, task) && listShared(successor, task).length > 0)
    const rivals = holders.filter((task) => !isShutOut(this.#view, task, successor))
    if (rivals.length === 0) {
      for (const holder of holders) this.#view.update('task', { ...holder, addressesWithheld: true })
      return { ...successor, addressesWithheld: undefined }
    }
    return startsBeside(this.#view, successor, rivals) ? this.#renewAddresses(successor, holders) : successor
  }

  /** Replaces the addresses that other tasks may still use. */
  #renewAddresses(task: Task, holders: readonly Task[]): Task {
    const shared = listShared(task, ...holders)
    const fresh = shared.flatMap(({ networkId }) => this.#take(networkId) ?? [])
    if (fresh.length < shared.length) {
      for (const holding of fresh) this.#allocations.release(holding)
      this.failure = 'no free address for a replica whose previous task may still run'
      return task
    }
    const { addresses = [], wasNamed = false } = findSlot(this.#service, task) ?? {}
    this.#changeSlot(task, { addresses: addresses.filter((holding) => !includesHolding(shared, holding)) })
    if (wasNamed) this.#write({ retired: [...this.#identities.retired, ...shared].slice(-MAX_RETIRED) })
    return { ...withAddresses(task, fresh), addressesWithheld: undefined }
  }
}

function withAddresses(task: Task, holdings: readonly Holding[]): Task {
  const networks = task.networks.map((attachment) => {
    const holding = holdings.find(({ networkId }) => networkId === attachment.networkId)
    return holding === undefined ? attachment : { ...attachment, addresses: [holding.address] }
  })
  return { ...task, networks }
}

/** Returns the addresses of `task` that one of the other tasks has too. */
function listShared(task: Task, ...others: readonly Task[]): readonly Holding[] {
  const ofOthers = others.flatMap(({ networks }) => holdingsOf(networks))
  return holdingsOf(task.networks).filter((holding) => includesHolding(ofOthers, holding))
}

/** Returns true if the task has the right to its addresses, and its node has not confirmed its end. */
function mayUseAddresses(view: ReadView, task: Task): boolean {
  if (task.addressesWithheld === true) return false
  if (isUnplaced(task)) return shouldRun(task)
  // The managers reject such a task while its container runs.
  const isOnlyDeclared = findTaskCause(task.status)?.code === 'node-unsuitable'
  return view.get('node', task.nodeId) !== undefined && (!isEnded(task) || isOnlyDeclared)
}

/** Returns true if the holder cannot answer at its addresses once the successor runs, even without a confirmation. */
function isShutOut(view: ReadView, holder: Task, successor: Task): boolean {
  // A node never runs an exclusive task beside another container of its slot.
  const isGuardedByNode = isDead(holder) && holder.nodeId === successor.nodeId
  return isUnplaced(holder) || isGuardedByNode || hasLostData(view, holder)
}

/**
 * Returns true if the task cannot serve, because its data is on another node. The data has left after a stop or the end
 * of a lease, or it never arrived.
 */
function hasLostData(view: ReadView, { nodeId, volumeIds }: Task): boolean {
  const volumes = volumeIds.flatMap((id) => view.get('volume', id) ?? [])
  return volumes.some((volume) => {
    const isElsewhere = volume.nodeId !== nodeId && volume.operation?.nodeId !== nodeId
    return isElsewhere && !volume.former.some((data) => data.nodeId === nodeId && data.mayBeServed === true)
  })
}

/** Returns true if neither the orchestrator, nor the successor's node, nor its volumes wait for the rivals' end. */
function startsBeside(view: ReadView, successor: Task, rivals: readonly Task[]): boolean {
  if (isUnplaced(successor) || successor.desiredState !== TaskState.RUNNING) return false
  const hasItsData = successor.volumeIds.every((id) => view.get('volume', id)?.nodeId === successor.nodeId)
  return hasItsData && rivals.every(({ nodeId }) => nodeId !== successor.nodeId)
}
