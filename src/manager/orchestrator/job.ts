/** Replicated and global jobs. Each slot of a job runs to completion once per iteration. */
import { TaskState, type Service, type Task } from '../../../proto/gen/objects.ts'
import { LIMITS } from '../../shared/base/limits.ts'
import { effectiveMode } from '../facts/service-state.ts'
import type { LeaderLoop } from '../store/index.ts'
import { eligibility } from '../task-rules/eligibility.ts'
import { isRelevant, leaveNode } from './eligibility.ts'
import { takeFreeSlot } from './scale.ts'
import { createServiceLoop, type LoopComponents } from './service-loop.ts'
import type { KeyDecision, ModeContext, ModeStrategy } from './service-mode.ts'
import { asJob, nodeInput, slotInput } from './slot-input.ts'
import { nodeIds } from './slot-tasks.ts'
import { decideSlot, createReplacement, type SlotInput } from './slot/index.ts'
import { terminationStep, type StoreStep } from './steps.ts'
import type { SlotKey } from './update.ts'
import { endedByItself, isDrained, isLost, shouldRun, mayRun, stateOf } from '../task-rules/task-life.ts'

function iterationOf(service: Service): number {
  return service.jobStatus?.iteration ?? 0
}

/**
 * Returns true between the runs of a scheduled job, and for a stopped one. Empty slots and new nodes then get no task.
 */
function isBetweenRuns(service: Service): boolean {
  return service.schedule?.running === false || service.jobStatus?.stopped === true
}

/**
 * Decides what to do with the slot. It is occupied if its task is running, has completed, or failed and is not
 * restarted. It is also active while its task has not ended.
 */
function decideJobSlot(service: Service, input: SlotInput): KeyDecision {
  const iteration = iterationOf(service)
  const current = input.tasks.filter((task) => (task.jobIteration ?? 0) === iteration)
  const former = input.tasks.filter((task) => (task.jobIteration ?? 0) !== iteration)
  const clearing = former
    .filter(({ desiredState }) => desiredState !== TaskState.REMOVE)
    .flatMap((task) => endFormer(service, task, input))
  if (current.some((task) => stateOf(task) === TaskState.COMPLETE)) return { ...DONE, steps: clearing }
  if (service.jobStatus?.stopped === true) {
    const terminations = current.filter(shouldRun).map((task) => terminationStep(task, TaskState.SHUTDOWN, input.nowMs))
    return { ...DONE, steps: [...clearing, ...terminations] }
  }
  const waiting = service.jobStatus?.awaitsNode === true && { standingOf: anchoredWhileDown(input) }
  const decision = decideSlot({ ...input, ...waiting, tasks: current })
  const active = decision.occupied && hasActive(current, decision.steps)
  return { ...decision, steps: [...clearing, ...decision.steps], outdated: false, incomingId: undefined, active }
}

/** A task on a node that is down stays, like a task whose data is there, until the node returns or is removed. */
function anchoredWhileDown(input: SlotInput): SlotInput['standingOf'] {
  return (task) => {
    const node = input.nodeOf(task)
    const standing = input.standingOf(task)
    return standing === 'free' && node !== undefined && isLost(node) ? 'anchored' : standing
  }
}

const DONE: KeyDecision = {
  steps: [],
  occupied: true,
  outdated: false,
  incomingId: undefined,
  wakeAtMs: undefined,
  active: false,
}

function hasActive(tasks: readonly Task[], steps: readonly StoreStep[]): boolean {
  const terminated = new Set(
    steps.map((step) => (step.type === 'desire' && step.state > TaskState.COMPLETE ? step.taskId : '')),
  )
  const runs = (task: Task): boolean =>
    task.desiredState <= TaskState.COMPLETE && stateOf(task) <= TaskState.RUNNING && !terminated.has(task.id)
  return steps.some(({ type }) => type === 'create') || tasks.some(runs)
}

/** Ends a task of an earlier iteration. A scheduled job keeps it as history, and may let it finish first. */
function endFormer({ schedule, stop }: Service, task: Task, { nodeOf, nowMs }: SlotInput): readonly StoreStep[] {
  if (schedule === undefined) return [terminationStep(task, TaskState.REMOVE, nowMs)]
  const node = nodeOf(task)
  const canFinish = mayRun(task) && task.desiredState > TaskState.READY && !isLost(node) && !isDrained(node)
  if (!shouldRun(task) || (canFinish && !schedule.replacesEarlierRuns && stop === undefined)) return []
  return [terminationStep(task, TaskState.SHUTDOWN, nowMs)]
}

// Replicated jobs: a number of completions, with a limit of tasks that run concurrently.

const REPLICATED_JOB: ModeStrategy = {
  name: 'replicated-job-orchestrator',
  updates: false,
  handles: (service) => effectiveMode(service)?.$case === 'replicatedJob',
  keyOf: (task) => task.slot,
  extraKeys: () => [],
  followsNode: () => false,
  decide: (context, key) => decideJobSlot(context.service, asJob(slotInput(context, key))),
  replace: (context, key) => createReplacement(asJob(slotInput(context, key))),
  balance({ service, make }, slotState) {
    const { total, concurrency } = sizeOf(service)
    if (isBetweenRuns(service) || slotState.occupied.size >= total || slotState.active.size >= concurrency)
      return undefined
    const slot = takeFreeSlot(slotState)
    slotState.active.add(slot)
    return [{ type: 'create', task: make(slot, TaskState.COMPLETE, 0) }]
  },
}

export function createReplicatedJobOrchestrator(components: LoopComponents): LeaderLoop {
  return createServiceLoop(components, REPLICATED_JOB)
}

/** Returns the size of the job. `--max-concurrent` defaults to the number of completions. */
function sizeOf(service: Service): { readonly total: number; readonly concurrency: number } {
  const kind = effectiveMode(service)
  if (kind?.$case !== 'replicatedJob') return { total: 0, concurrency: 0 }
  const { totalCompletions, maxConcurrent } = kind.value
  const total = Math.min(totalCompletions, LIMITS.tasksOfService)
  return { total, concurrency: maxConcurrent === 0 ? total : maxConcurrent }
}

// Global jobs: run once on every eligible node, including nodes that join later.

const GLOBAL_JOB: ModeStrategy = {
  name: 'global-job-orchestrator',
  updates: false,
  handles: (service) => effectiveMode(service)?.$case === 'globalJob',
  keyOf: (task) => task.nodeId,
  extraKeys: nodeIds,
  followsNode: ({ object, previous }) => isRelevant(object, previous),
  decide: decideNode,
  replace: (context, key) => createReplacement(asJob(nodeInput(context, key))),
  balance: () => undefined,
}

export function createGlobalJobOrchestrator(components: LoopComponents): LeaderLoop {
  return createServiceLoop(components, GLOBAL_JOB)
}

const EMPTY: KeyDecision = { steps: [], occupied: false, outdated: false, incomingId: undefined, wakeAtMs: undefined }

function decideNode(context: ModeContext, key: SlotKey): KeyDecision {
  const { view, service, nowMs } = context
  const fate = eligibility(service, view.get('node', String(key)))
  const input = asJob(nodeInput(context, key))
  if (fate === 'excludes' || fate === 'lost') return { ...EMPTY, steps: leaveNode(input.tasks, fate, nowMs) }
  const decision = decideJobSlot(service, input)
  // A task that was terminated because its node was drained or down has not failed, so it runs again.
  const ran = input.tasks.some((task) => (task.jobIteration ?? 0) === iterationOf(service) && endedByItself(task))
  if (fate === 'keeps' || isBetweenRuns(service) || (decision.occupied && (decision.active === true || ran)))
    return decision
  return {
    ...decision,
    steps: [...decision.steps, { type: 'create', task: context.make(key, TaskState.COMPLETE, 0) }],
    occupied: true,
  }
}
