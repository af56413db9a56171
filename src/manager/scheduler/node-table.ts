/**
 * The nodes and the resources that their tasks use, updated with each change of a task.
 *
 * Each node has a slot: a small number that stays the same while the node exists. A journal records every change of a
 * node. The candidate lists read from it which nodes to check again.
 */
import { NodeAvailability, NodeState, type GenericResource, type Node } from '../../../proto/gen/objects.ts'
import { NO_FREE_RESOURCES, freeResourcesOf, type FreeResources } from './generic-resources.ts'
import type { Requirement } from './requirement.ts'
import type { NodeLoad } from './strategies.ts'

export class NodeEntry implements NodeLoad {
  readonly slot: number
  node: Node
  /** The node is up and accepts tasks. */
  ready = false
  totalCpu = 0
  totalMemory = 0
  freeCpu = 0
  freeMemory = 0
  activeTasks = 0
  /** Generic resources held by tasks, by task id. Undefined on most nodes. */
  genericHeld: Map<string, readonly GenericResource[]> | undefined
  /** Free generic resources. */
  stocks: FreeResources = NO_FREE_RESOURCES
  /** Fixed host-mode ports in use, with the number of tasks that use each. */
  hostPorts: Map<string, number> | undefined
  /** Sequence number of the node's newest change. */
  changedAt = 0

  constructor(slot: number, node: Node) {
    this.slot = slot
    this.node = node
  }
}

/** Number of changes kept. A candidate list that is further behind is rebuilt. */
const JOURNAL_LIMIT = 200_000

/** What a task takes on its node. */
interface Reservation {
  readonly taskId: string
  /** Undefined while the task waits. */
  readonly entry: NodeEntry | undefined
  readonly requirement: Requirement
  readonly generic: readonly GenericResource[]
  /** False when the task is being stopped. It still holds its resources. */
  readonly active: boolean
}

export class NodeTable {
  readonly #bySlot: (NodeEntry | undefined)[] = []
  readonly #byId = new Map<string, NodeEntry>()
  /** Service → slot → number of its active tasks on that node. */
  readonly #tallies = new Map<string, Map<number, number>>()
  /** Totals of all nodes. */
  totalCpu = 0
  totalMemory = 0
  #journal: number[] = []
  #journalStart = 0

  get size(): number {
    return this.#byId.size
  }

  entry(nodeId: string): NodeEntry | undefined {
    return this.#byId.get(nodeId)
  }

  at(slot: number): NodeEntry | undefined {
    return this.#bySlot[slot]
  }

  entries(): Iterable<NodeEntry> {
    return this.#byId.values()
  }

  /** Higher than every slot used so far. */
  get slotLimit(): number {
    return this.#bySlot.length
  }

  tasksOf(serviceId: string, slot: number): number {
    return this.#tallies.get(serviceId)?.get(slot) ?? 0
  }

  /** Returns the number of active tasks of the service by slot, for nodes that have any. */
  tallyOf(serviceId: string): ReadonlyMap<number, number> | undefined {
    return this.#tallies.get(serviceId)
  }

  nodesInUse(serviceId: string): number {
    return this.#tallies.get(serviceId)?.size ?? 0
  }

  /** Sequence number of the newest change. */
  get sequence(): number {
    return this.#journalStart + this.#journal.length
  }

  /** Returns the slots that changed after `sequence`, possibly with duplicates; undefined if that is too long ago. */
  changedSince(sequence: number): readonly number[] | undefined {
    if (sequence < this.#journalStart) return undefined
    return this.#journal.slice(sequence - this.#journalStart)
  }

  setNode(node: Node): void {
    let entry = this.#byId.get(node.id)
    if (entry === undefined) {
      entry = new NodeEntry(this.#bySlot.length, node)
      this.#bySlot[entry.slot] = entry
      this.#byId.set(node.id, entry)
    }
    const reservedCpu = entry.totalCpu - entry.freeCpu
    const reservedMemory = entry.totalMemory - entry.freeMemory
    const resources = node.description?.resources
    entry.node = node
    entry.ready = node.status?.state === NodeState.READY && node.spec?.availability === NodeAvailability.ACTIVE
    this.totalCpu -= entry.totalCpu
    this.totalMemory -= entry.totalMemory
    entry.totalCpu = resources?.nanoCpus ?? 0
    entry.totalMemory = resources?.memoryBytes ?? 0
    this.totalCpu += entry.totalCpu
    this.totalMemory += entry.totalMemory
    entry.freeCpu = entry.totalCpu - reservedCpu
    entry.freeMemory = entry.totalMemory - reservedMemory
    this.#recountGeneric(entry)
    this.#touch(entry)
  }

  /**
   * Removes a node. Its tasks keep their reservations on the removed entry until they end, and its slot is not reused.
   */
  removeNode(nodeId: string): void {
    const entry = this.#byId.get(nodeId)
    if (entry === undefined) return
    this.totalCpu -= entry.totalCpu
    this.totalMemory -= entry.totalMemory
    this.#byId.delete(nodeId)
    this.#bySlot[entry.slot] = undefined
    this.#touch(entry)
  }

  /**
   * Subtracts the task's resources from its node. The placement must not change until `release`, which must be called
   * once.
   */
  reserve(placement: Reservation): void {
    this.#count(placement, 1)
  }

  release(placement: Reservation): void {
    this.#count(placement, -1)
  }

  #count({ taskId, entry, requirement, generic, active }: Reservation, sign: 1 | -1): void {
    if (entry === undefined) return
    entry.freeCpu -= sign * requirement.cpu
    entry.freeMemory -= sign * requirement.memory
    if (requirement.hostPorts.length > 0) countPorts(entry, requirement.hostPorts, sign)
    if (generic.length > 0) {
      entry.genericHeld ??= new Map()
      if (sign > 0) entry.genericHeld.set(taskId, generic)
      else entry.genericHeld.delete(taskId)
      this.#recountGeneric(entry)
    }
    if (active) {
      entry.activeTasks += sign
      // Attachments of containers belong to no service. Shared candidate lists rely on '' having no tasks.
      if (requirement.serviceId !== '') this.#tally(requirement.serviceId, entry.slot, sign)
    }
    this.#touch(entry)
  }

  #tally(serviceId: string, slot: number, sign: 1 | -1): void {
    let tally = this.#tallies.get(serviceId)
    if (tally === undefined) this.#tallies.set(serviceId, (tally = new Map<number, number>()))
    const count = (tally.get(slot) ?? 0) + sign
    if (count > 0) tally.set(slot, count)
    else tally.delete(slot)
    if (tally.size === 0) this.#tallies.delete(serviceId)
  }

  #recountGeneric(entry: NodeEntry): void {
    const advertised = entry.node.description?.resources?.generic ?? []
    entry.stocks =
      advertised.length === 0 ? NO_FREE_RESOURCES : freeResourcesOf(advertised, entry.genericHeld?.values() ?? [])
  }

  #touch(entry: NodeEntry): void {
    this.#journal.push(entry.slot)
    entry.changedAt = this.sequence
    if (this.#journal.length < JOURNAL_LIMIT) return
    const dropped = JOURNAL_LIMIT / 2
    this.#journal = this.#journal.slice(dropped)
    this.#journalStart += dropped
  }
}

function countPorts(entry: NodeEntry, ports: readonly string[], sign: 1 | -1): void {
  const used = (entry.hostPorts ??= new Map<string, number>())
  for (const port of ports) {
    const count = (used.get(port) ?? 0) + sign
    if (count > 0) used.set(port, count)
    else used.delete(port)
  }
}
