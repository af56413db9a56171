/** What the decision on a slot reads and returns. */
import type { Node, StopOrder, Task, TaskState } from '../../../../proto/gen/objects.ts'
import type { NodeCheck } from '../../placement/index.ts'
import type { DepartureReason } from '../../task-rules/departure.ts'
import type { VolumeStanding } from '../../volumes/index.ts'
import type { SlotState } from '../scale.ts'
import type { StoreStep } from '../steps.ts'

export interface SlotInput {
  /** All tasks of the slot. */
  readonly tasks: readonly Task[]
  readonly nowMs: number
  /** The order of a replacement that begins now. */
  readonly startFirst: boolean
  /** A job's task runs to completion. It is never outdated, but belongs to an iteration. */
  readonly job: boolean
  /** The service can spare a serving replica, and has chosen this slot. */
  readonly hasTurn?: boolean
  /** Set if the slot is stopped. Until `isDue`, a running task waits for the services that depend on it. */
  readonly stop?: { readonly order: StopOrder; readonly isDue: boolean } | undefined
  readonly isUpdatePaused?: boolean
  nodeOf(task: Task): Node | undefined
  isDirty(task: Task): boolean
  /** Returns true if the task is halted, and a release has replaced its version since. It must never run again. */
  isOldCode?(task: Task): boolean
  /** Returns why the task must leave its node, or undefined if it may stay. */
  departureOf(task: Task): DepartureReason | undefined
  /** Returns true if the task stays while its node is down, because that machine was shut down and should return. */
  awaitsNode?(task: Task): boolean
  /** Returns true if the task keeps failing on its node, and a new one may do better. */
  needsFreshContainer?(task: Task): boolean
  standingOf(task: Task): VolumeStanding
  /** Returns how long the task may take to stop before its node kills it. */
  graceMsOf(task: Task): number
  /** Returns why the node refuses the task, if `without` had ended. See `refusalOn`. */
  refusal(task: Task, node: Node, without?: Task): NodeCheck | undefined
  /** Returns true if a node that can start tasks would take a replacement of the task, if `without` had ended. */
  fitsElsewhere(task: Task, without?: Task): boolean
  /**
   * Returns true if a task that the scheduler has refused will get a node after all: when the tasks that are stopping
   * and `without` have ended, or when a silent node responds again.
   */
  expectsRoom(task: Task, without?: Task): boolean
  /** Creates a task for the slot. */
  make(desiredState: TaskState, startAfterMs: number, lostNodes?: number): Task
}

export interface SlotDecision {
  readonly steps: readonly StoreStep[]
  /** The slot needs no new task: one stays, or the last one ended and is not restarted. */
  readonly occupied: boolean
  /** The task that occupies the slot does not match the service's spec. */
  readonly outdated: boolean
  /** The task that stays, while it is not running yet and replaces an outdated one. */
  readonly incomingId: string | undefined
  /** Its serving task must leave. Decide again with `hasTurn` when the service can spare a replica. */
  readonly awaitsTurn?: boolean
  /** A task is expected to serve soon, so the slot counts against the service's limit. */
  readonly usesLimit?: boolean
  /** Node and state of the task that stays; undefined if there is none. */
  readonly place?: SlotState
  /** Tasks on nodes that are down. An update does not wait for them. */
  readonly lostIds?: readonly string[]
  /** Time at which to decide again even if nothing changes. */
  readonly wakeAtMs: number | undefined
}

export type CreateStep = Extract<StoreStep, { type: 'create' }>
