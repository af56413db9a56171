/** The differences between service modes. service-loop.ts implements what they have in common. */
import type { Service, Task } from '../../../proto/gen/objects.ts'
import type { Change, ReadView } from '../store/index.ts'
import type { SlotState } from './scale.ts'
import type { CreateStep, SlotDecision } from './slot/index.ts'
import type { StoreStep } from './steps.ts'
import type { SlotKey } from './update.ts'

/** The leader's in-memory state of one service. */
export interface ServiceSlots {
  /** Slots that need no new task. */
  readonly occupied: Set<SlotKey>
  /** Node and state of occupied slots, used to scale down. */
  readonly places: Map<SlotKey, SlotState>
  /** All slot numbers below this are occupied. */
  lowestFree: number
  /** Jobs only: slots whose task has not ended. */
  readonly active: Set<SlotKey>
  readonly outdated: Set<SlotKey>
  /** Slots whose serving task must leave its node, and waits for its turn. */
  readonly queued: Set<SlotKey>
  /** Slots that count against the service's limit, because their task is expected to serve soon. */
  readonly busy: Set<SlotKey>
  /** Slots that an update is replacing, with the new task. */
  readonly incoming: Map<SlotKey, { readonly id: string }>
  /** Slots that the current scale-down still has to remove. The next one is last. */
  removals: SlotKey[]
}

export interface ModeContext {
  readonly view: ReadView
  readonly service: Service
  readonly nowMs: number
  /** Creates a task for a slot (number) or a node (string). */
  make(key: SlotKey, desiredState: Task['desiredState'], startAfterMs: number, lostNodes?: number): Task
}

export interface KeyDecision extends SlotDecision {
  readonly active?: boolean
}

export interface ModeStrategy {
  readonly name: string
  /** Rolling updates replace tasks of an old spec. */
  readonly updates: boolean
  handles(service: Service): boolean
  keyOf(task: Task): SlotKey
  /** Returns further keys to check, even if no task has them. */
  extraKeys(view: ReadView): Iterable<SlotKey>
  /** Returns true if each service must check the key of this node after the change. */
  followsNode(change: Change<'node'>): boolean
  /** Returns true if each service must check the key of this task's node after the change. The task may be any. */
  followsTask?(task: Task, view: ReadView): boolean
  /** @param hasTurn see `SlotInput.hasTurn` */
  decide(context: ModeContext, key: SlotKey, hasTurn: boolean): KeyDecision
  /** Creates a task with the current spec for a slot whose task is outdated. */
  replace(context: ModeContext, key: SlotKey): CreateStep
  /** Adds or removes one slot. Returns undefined if the service has the right slots. */
  balance(context: ModeContext, slotState: ServiceSlots): readonly StoreStep[] | undefined
}
