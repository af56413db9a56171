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
  /** These three belong to `TaskLedger`. */
  isReplaced = false
  footprint = NO_FOOTPRINT
  measuredBytes: number | undefined

  constructor(task: Task, requirement: Requirement) {
    this.taskId = task.id
    this.predecessor = task.predecessor
    this.requirement = requirement
  }
}

/** Below this size, removed tasks stay in the list, because a pass to delete them is not worth its cost. */
const FEW = 64

/**
 * Tasks of one service version that wait for a node, in the order of their arrival. It is a list, so that taking the
 * next task needs no lookup, even with a hundred thousand waiting. A task that is removed from the middle stays in the
 * list until the list is read, or until half of it is removed tasks.
 */
export class TaskGroup {
  readonly id: string
  /** Names the service version. */
  readonly key: string
  readonly requirement: Requirement
  /** Sequence of the node table at which no node fitted the remaining tasks. */
  stuckAt = -1
  #list: TaskPlacement[] = []
  #next = 0
  #size = 0

  constructor(id: string, key: string, requirement: Requirement) {
    this.id = id
    this.key = key
    this.requirement = requirement
  }

  get size(): number {
    return this.#size
  }

  /** Adds a placement. It can be added only once: a task that returns gets a new placement. */
  add(placement: TaskPlacement): void {
    if (this.#list.length > 2 * this.#size + FEW) this.#compact()
    placement.group = this
    this.#list.push(placement)
    this.#size += 1
  }

  remove(placement: TaskPlacement): void {
    placement.group = undefined
    this.#size -= 1
  }

  first(): TaskPlacement | undefined {
    while (this.#next < this.#list.length && this.#list[this.#next]?.group !== this) this.#next += 1
    return this.#list[this.#next]
  }

  taskIds(): readonly string[] {
    this.#compact()
    return this.#list.map(({ taskId }) => taskId)
  }

  #compact(): void {
    this.#list = this.#list.filter(({ group }) => group === this)
    this.#next = 0
  }
}
