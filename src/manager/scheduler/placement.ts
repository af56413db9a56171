/** Tasks in the scheduler: first in a group that waits for nodes, then on a node. */
import type { GenericResource, Task } from '../../../proto/gen/objects.ts'
import type { NodeEntry } from './node-table.ts'
import { NO_FOOTPRINT, type Requirement } from '../placement/index.ts'

const NO_GENERIC: readonly GenericResource[] = []

/** One task, from the time it waits until it has ended. There is one per task, so it is kept small. */
export class TaskPlacement {
  readonly taskId: string
  readonly requirement: Requirement
  /** Undefined when the task has a node. */
  group: TaskGroup | undefined
  /** Undefined while the task waits. */
  entry: NodeEntry | undefined
  /** Generic resources that the task holds on its node. */
  generic = NO_GENERIC
  /** False when the task is being stopped. It still holds its resources. */
  active = true
  /** Assigned by the scheduler but not committed yet. */
  tentative = false
  readonly predecessor: Task['predecessor']
  /** Its slot has had a node until now. */
  readonly replacesPlacedTask: boolean
  /** These three belong to `TaskLedger`. */
  isReplaced = false
  footprint = NO_FOOTPRINT
  measuredBytes: number | undefined

  constructor(task: Task, requirement: Requirement) {
    this.taskId = task.id
    this.predecessor = task.predecessor
    this.replacesPlacedTask = task.predecessor !== undefined && task.hadNoNode !== true
    this.requirement = requirement
  }
}

/** Below this size, removed tasks stay in the list, because a pass to delete them is not worth its cost. */
const FEW = 64

/**
 * Tasks in the order of their arrival. It is a list, so that taking the next task needs no lookup, even with a hundred
 * thousand waiting. A task that leaves from the middle stays in the list until the list is read, or until half of it is
 * such tasks.
 */
class WaitingList {
  size = 0
  #list: TaskPlacement[] = []
  #next = 0

  add(placement: TaskPlacement): void {
    if (this.#list.length > 2 * this.size + FEW) this.compact()
    this.#list.push(placement)
    this.size += 1
  }

  first(): TaskPlacement | undefined {
    while (this.#next < this.#list.length && this.#list[this.#next]?.group === undefined) this.#next += 1
    return this.#list[this.#next]
  }

  /** Returns the tasks that still wait. */
  compact(): readonly TaskPlacement[] {
    this.#list = this.#list.filter(({ group }) => group !== undefined)
    this.#next = 0
    return this.#list
  }
}

/**
 * Tasks of one service version that wait for a node. Replacements go first: a slot that has stopped its old task to
 * make room must get that room, or its update would never end.
 */
export class TaskGroup {
  readonly id: string
  /** Names the service version. */
  readonly key: string
  readonly requirement: Requirement
  /** Sequence of the node table at which no node fitted the remaining tasks. */
  stuckAt = -1
  readonly #replacements = new WaitingList()
  readonly #others = new WaitingList()

  constructor(id: string, key: string, requirement: Requirement) {
    this.id = id
    this.key = key
    this.requirement = requirement
  }

  get size(): number {
    return this.#replacements.size + this.#others.size
  }

  /** Adds a placement. It can be added only once: a task that returns gets a new placement. */
  add(placement: TaskPlacement): void {
    this.#listOf(placement).add(placement)
    placement.group = this
  }

  remove(placement: TaskPlacement): void {
    placement.group = undefined
    this.#listOf(placement).size -= 1
  }

  first(): TaskPlacement | undefined {
    return this.#replacements.first() ?? this.#others.first()
  }

  taskIds(): readonly string[] {
    return [...this.#replacements.compact(), ...this.#others.compact()].map(({ taskId }) => taskId)
  }

  #listOf({ replacesPlacedTask }: TaskPlacement): WaitingList {
    return replacesPlacedTask ? this.#replacements : this.#others
  }
}
