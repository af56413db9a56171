/** Replicated services: slots 1 to n. */
import { TaskState, type Service, type Task } from '../../../proto/gen/objects.ts'
import { LIMITS } from '../../shared/base/limits.ts'
import { isServer } from '../../shared/service-spec/process.ts'
import { toSpreadPath, type SpreadPath } from '../placement/index.ts'
import { effectiveMode } from '../facts/service-state.ts'
import type { LeaderLoop } from '../store/index.ts'
import { keepsData } from '../volumes/index.ts'
import { removalOrder, takeFreeSlot, type SlotState } from './scale.ts'
import { createServiceLoop, type LoopComponents } from './service-loop.ts'
import type { KeyDecision, ModeContext, ModeStrategy, ServiceSlots } from './service-mode.ts'
import { slotInput } from './slot-input.ts'
import { slotTasks } from './slot-tasks.ts'
import { createReplacement, decideSlot } from './slot/index.ts'
import { terminationStep, type StoreStep } from './steps.ts'
import { isFinishedReplica, toReplica, type ReplicaState } from '../task-rules/ended.ts'
import { staysFinished } from '../task-rules/exit-marks.ts'
import { shouldRun } from '../task-rules/task-life.ts'
import type { SlotKey } from './update.ts'
import { isRollingBack } from '../task-rules/update-status.ts'

const mode: ModeStrategy = {
  name: 'replicated-orchestrator',
  updates: true,
  handles: (service) => effectiveMode(service)?.$case === 'replicated',
  keyOf: (task) => task.slot,
  extraKeys: () => [],
  followsNode: () => false,
  decide(context, key, hasTurn) {
    if (staysFinished(context.service)) return decideFinished(context, key)
    const decision = decideSlot(slotInput(context, key, hasTurn))
    const needsTask = isRollingBack(context.service) && !decision.outdated && mustBeRestored(findReplica(context, key))
    return needsTask ? { ...decision, occupied: false } : decision
  },
  replace: (context, key) => createReplacement(slotInput(context, key)),
  balance(context, slotState) {
    if (staysFinished(context.service)) return undefined
    const replicas = replicasOf(context.service)
    if (slotState.occupied.size > replicas) return scaleDown(context, slotState)
    slotState.removals = []
    if (slotState.occupied.size >= Math.min(replicas, LIMITS.tasksOfService)) return undefined
    return [{ type: 'create', task: context.make(takeFreeSlot(slotState), TaskState.RUNNING, 0) }]
  },
}

export function createReplicatedOrchestrator(components: LoopComponents): LeaderLoop {
  return createServiceLoop(components, mode)
}

function replicasOf(service: Service): number {
  const kind = effectiveMode(service)
  return kind?.$case === 'replicated' ? kind.value.replicas : 0
}

/** Terminates the tasks of the spec that a rollback has undone. The history stays, because that has the logs. */
function decideFinished({ view, service, nowMs }: ModeContext, key: SlotKey): KeyDecision {
  const tasks = slotTasks(view, service.id, key).filter((task) => shouldRun(task))
  const steps = tasks.map((task) => terminationStep(task, TaskState.SHUTDOWN, nowMs))
  return { steps, occupied: true, outdated: false, incomingId: undefined, wakeAtMs: undefined }
}

function findReplica({ view, service }: ModeContext, key: SlotKey): ReplicaState | undefined {
  return toReplica(slotTasks(view, service.id, key).filter((task) => task.desiredState !== TaskState.REMOVE))
}

/** A rollback gives a task to each replica that lacks one, unless that is no server and has ended by itself. */
function mustBeRestored(replica: ReplicaState | undefined): boolean {
  if (replica === undefined) return true
  const { task } = replica
  return !shouldRun(task) && (task.isRevivable !== true || isServer(task))
}

/** A service that is suspended or asleep keeps its finished replicas. Otherwise they would run when it returns. */
function outlastsPause(context: ModeContext, { outdated }: ServiceSlots, key: SlotKey): boolean {
  const { suspended, scaling } = context.service
  const isPaused = suspended === true || scaling?.replicas === 0
  return isPaused && !outdated.has(key) && isFinishedReplica(findReplica(context, key))
}

/** Returns the steps that remove the next slot. Undefined if all slots that are left must stay. */
function scaleDown(context: ModeContext, slotState: ServiceSlots): readonly StoreStep[] | undefined {
  if (slotState.removals.length === 0) {
    const slots = slotState.occupied as ReadonlySet<number>
    // Scaling up fills the lowest slots. So the highest must go first, or the service would return with other data.
    const hasData = keepsData(context.service) || context.service.identities !== undefined
    slotState.removals = hasData
      ? [...slots].sort((left, right) => left - right)
      : removalOrder(slots, (slot) => findServingPath(context, slotState.places.get(slot))).toReversed()
  }
  for (let key = slotState.removals.pop(); key !== undefined; key = slotState.removals.pop()) {
    if (outlastsPause(context, slotState, key) || !slotState.occupied.delete(key)) continue
    slotState.lowestFree = Math.min(slotState.lowestFree, Number(key))
    slotState.outdated.delete(key)
    slotState.incoming.delete(key)
    slotState.queued.delete(key)
    slotState.busy.delete(key)
    slotState.places.delete(key)
    return removeSlot(slotTasks(context.view, context.service.id, key), context.nowMs)
  }
  return undefined
}

function findServingPath({ view, service }: ModeContext, place: SlotState | undefined): SpreadPath | undefined {
  const node = place?.isServing === true ? view.get('node', place.nodeId) : undefined
  return node && toSpreadPath(service.spec?.task, node)
}

/** Returns the steps that remove all tasks of a slot, including its history. */
function removeSlot(tasks: readonly Task[], nowMs: number): readonly StoreStep[] {
  return tasks
    .filter((task) => task.desiredState !== TaskState.REMOVE)
    .map((task) => terminationStep(task, TaskState.REMOVE, nowMs))
}
