/**
 * The nodes and the resources that their tasks use, updated with each change of a task.
 *
 * Each node has a row: a small number that stays the same while the node exists. A journal records every change of a
 * node. The candidate lists read from it which nodes to check again.
 */
import type { GenericResource, Node } from '../../../proto/gen/objects.ts'
import {
  computeFreeResources,
  NO_FREE_RESOURCES,
  memoryForTasks,
  takesTasks,
  type FreeResources,
  type NodeRoom,
  type Requirement,
} from '../placement/index.ts'
import type { NodeLoad } from './strategies.ts'

export class NodeEntry implements NodeLoad, NodeRoom {
  readonly row: number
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
  freeGeneric: FreeResources = NO_FREE_RESOURCES
  /** Fixed host-mode ports in use, with the number of tasks that use each. */
  hostPorts: Map<string, number> | undefined
  /** Sequence number of the node's newest change. */
  changedAt = 0

  constructor(row: number, node: Node) {
    this.row = row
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
  readonly #byRow: (NodeEntry | undefined)[] = []
  readonly #byId = new Map<string, NodeEntry>()
  /** Service → row → number of its active tasks on that node. */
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

  at(row: number): NodeEntry | undefined {
    return this.#byRow[row]
  }

  entries(): Iterable<NodeEntry> {
    return this.#byId.values()
  }

  /** Higher than every row used so far. */
  get rowLimit(): number {
    return this.#byRow.length
  }

  tasksOf(serviceId: string, row: number): number {
    return this.#tallies.get(serviceId)?.get(row) ?? 0
  }

  /** Returns the number of active tasks of the service by row, for nodes that have any. */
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

  /** Returns the rows that changed after `sequence`, possibly with duplicates; undefined if that is too long ago. */
  changedSince(sequence: number): readonly number[] | undefined {
    if (sequence < this.#journalStart) return undefined
    return this.#journal.slice(sequence - this.#journalStart)
  }

  setNode(node: Node): void {
    let entry = this.#byId.get(node.id)
    if (entry === undefined) {
      entry = new NodeEntry(this.#byRow.length, node)
      this.#byRow[entry.row] = entry
      this.#byId.set(node.id, entry)
    }
    const reservedCpu = entry.totalCpu - entry.freeCpu
    const reservedMemory = entry.totalMemory - entry.freeMemory
    const resources = node.description?.resources
    entry.node = node
    entry.ready = takesTasks(node)
    this.totalCpu -= entry.totalCpu
    this.totalMemory -= entry.totalMemory
    entry.totalCpu = resources?.nanoCpus ?? 0
    entry.totalMemory = memoryForTasks(node)
    this.totalCpu += entry.totalCpu
    this.totalMemory += entry.totalMemory
    entry.freeCpu = entry.totalCpu - reservedCpu
    entry.freeMemory = entry.totalMemory - reservedMemory
    this.#recountGeneric(entry)
    this.#touch(entry)
  }

  /**
   * Removes a node. Its tasks keep their reservations on the removed entry until they end, and its row is not reused.
   */
  removeNode(nodeId: string): void {
    const entry = this.#byId.get(nodeId)
    if (entry === undefined) return
    this.totalCpu -= entry.totalCpu
    this.totalMemory -= entry.totalMemory
    this.#byId.delete(nodeId)
    this.#byRow[entry.row] = undefined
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
      // Attachments of containers have the service id ''. They are not counted, because shared candidate lists use that
      // id for a service without tasks.
      if (requirement.serviceId !== '') this.#tally(requirement.serviceId, entry.row, sign)
    }
    this.#touch(entry)
  }

  #tally(serviceId: string, row: number, sign: 1 | -1): void {
    let tally = this.#tallies.get(serviceId)
    if (tally === undefined) this.#tallies.set(serviceId, (tally = new Map<number, number>()))
    const count = (tally.get(row) ?? 0) + sign
    if (count > 0) tally.set(row, count)
    else tally.delete(row)
    if (tally.size === 0) this.#tallies.delete(serviceId)
  }

  #recountGeneric(entry: NodeEntry): void {
    const advertised = entry.node.description?.resources?.generic ?? []
    entry.freeGeneric =
      advertised.length === 0 ? NO_FREE_RESOURCES : computeFreeResources(advertised, entry.genericHeld?.values() ?? [])
  }

  #touch(entry: NodeEntry): void {
    this.#journal.push(entry.row)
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
