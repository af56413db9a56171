/** Global services: one task on every eligible node. The slot key is the node's id. */
import { TaskState, type Task } from '../../../proto/gen/objects.ts'
import { effectiveMode } from '../facts/service-state.ts'
import type { LeaderLoop } from '../store/index.ts'
import { eligibility } from '../task-rules/eligibility.ts'
import { isBeingEmptied, listEarlyLeavers } from '../task-rules/departure.ts'
import { isRelevant, leaveNode } from './eligibility.ts'
import { createServiceLoop, type LoopComponents } from './service-loop.ts'
import type { KeyDecision, ModeContext, ModeStrategy } from './service-mode.ts'
import { belongsOn } from '../placement/index.ts'
import { nodeInput } from './slot-input.ts'
import { nodeIds } from './slot-tasks.ts'
import { createReplacement, decideSlot, mayReturn, type SlotInput } from './slot/index.ts'
import { endedByItself, newestFirst, isBlockedByNode, shouldRun, isDrained, isDead } from '../task-rules/task-life.ts'
import type { SlotKey } from './update.ts'

const mode: ModeStrategy = {
  name: 'global-orchestrator',
  updates: true,
  handles: (service) => effectiveMode(service)?.$case === 'global',
  keyOf: (task) => task.nodeId,
  extraKeys: nodeIds,
  followsNode: ({ object, previous }) => isRelevant(object, previous),
  followsTask: (task, view) => task.nodeId !== '' && isBeingEmptied(view.get('node', task.nodeId)),
  decide: decideNode,
  replace: (context, key) => createReplacement(nodeInput(context, key)),
  balance: () => undefined,
}

export function createGlobalOrchestrator(components: LoopComponents): LeaderLoop {
  return createServiceLoop(components, mode)
}

const EMPTY: KeyDecision = { steps: [], occupied: false, outdated: false, incomingId: undefined, wakeAtMs: undefined }

function decideNode(context: ModeContext, key: SlotKey): KeyDecision {
  const { view, service, nowMs } = context
  const node = view.get('node', String(key))
  const fate = eligibility(service, node)
  const input = nodeInput(context, key)
  // A stopped replica keeps its container while its node reboots or is down.
  const isSuitable = node !== undefined && !isDrained(node) && belongsOn(service.spec?.task, node)
  if (input.stop !== undefined && isSuitable && fate !== 'takes') return decideSlot(input)
  if (fate === 'lost') return decideLost(context, input)
  if (isBeingEmptied(node)) return decideEmptied(context, input, String(key))
  if (fate === 'excludes') return { ...EMPTY, steps: leaveNode(input.tasks, fate, nowMs) }
  // An update must not wait for this node. It gets its task when it works again.
  const blocked = input.tasks.find((task) => shouldRun(task) && isBlockedByNode(task, input.nodeOf(task)))
  if (blocked !== undefined) return { ...EMPTY, steps: [{ type: 'displace', taskId: blocked.id }] }
  // The release does not wait for such a node either, so nothing would keep its old code from starting later.
  const oldCode = fate === 'keeps' ? input.tasks.filter((task) => shouldRun(task) && input.isOldCode?.(task)) : []
  if (oldCode.length > 0) return { ...EMPTY, steps: leaveNode(oldCode, 'excludes', nowMs) }
  const decision = decideSlot(input)
  if (fate === 'keeps') return { ...decision, outdated: false }
  if (decision.occupied && !wasTerminatedByUs(input.tasks)) return decision
  return {
    ...decision,
    steps: [...decision.steps, { type: 'create', task: context.make(key, TaskState.RUNNING, 0) }],
    occupied: true,
  }
}

/** A global service leaves a node after the other tasks, which may need it until their end. */
function decideEmptied({ view, service, nowMs }: ModeContext, { tasks }: SlotInput, nodeId: string): KeyDecision {
  const mayStay = service.suspended !== true && service.stop === undefined && listEarlyLeavers(view, nodeId).length > 0
  return { ...EMPTY, steps: leaveNode(mayStay ? tasks.filter(isDead) : tasks, 'excludes', nowMs) }
}

/** No other node can take the place of this one, so its task stays, unless it would have to stop anyway. */
function decideLost({ service, nowMs }: ModeContext, input: SlotInput): KeyDecision {
  const awaited = service.suspended === true ? [] : input.tasks.filter((task) => mayReturn(task, input))
  const others = input.tasks.filter((task) => !awaited.includes(task))
  return { ...EMPTY, steps: leaveNode(others, 'lost', nowMs), lostIds: awaited.map(({ id }) => id) }
}

/**
 * Returns true if the managers terminated the last task, for example because the node was drained. The restart policy
 * does not apply then.
 */
function wasTerminatedByUs(tasks: readonly Task[]): boolean {
  if (tasks.some((task) => task.desiredState <= TaskState.RUNNING)) return false
  const last = [...tasks].sort(newestFirst)[0]
  return last === undefined || !endedByItself(last)
}
