/**
 * Completes the withdrawal of tasks. Their endpoints have already left the load balancers. When every node with a
 * session has applied that, or after two seconds, the task is halted or terminated.
 * The phases of a `Handover` wait for the nodes in the same way. An optional move is not urgent, so it also waits for
 * requests.
 */
import { HandoverPhase, TaskState, type Task } from '../../../proto/gen/objects.ts'
import { FINISH_TIMEOUT_MS } from '../../shared/http-routes/running-requests.ts'
import type { LeaderLoop, ReadView } from '../store/index.ts'
import { findMoveCheck, type ClusterUsage } from '../loop/usage.ts'
import { createKeyedLoop, type KeyedDecision } from './keyed-loop.ts'
import type { LoopComponents } from './service-loop.ts'
import type { StoreStep } from './steps.ts'
import { isBeingEmptied } from '../task-rules/departure.ts'
import { isDead, isLost, shouldRun, stateOf } from '../task-rules/task-life.ts'

/** Timeout for the nodes to apply the change. A node that does not respond must not keep the task from stopping. */
const WITHDRAWAL_LIMIT_MS = 2_000
/** The same after an election, because some nodes must first notice that their manager is gone, and find another. */
const RECONNECT_LIMIT_MS = 5_000
/** How long a task that has moved may finish its open requests. Idle persistent connections take all of this time. */
const OPEN_REQUESTS_LIMIT_MS = 5 * 60_000
/** A report may be this old. An earlier one would miss the last requests. */
const REPORT_DELAY_MS = 2_000

/** Tracks which network changes the nodes have applied. */
export interface WithdrawalTracker {
  /**
   * Returns true when every node with a session has applied all network changes that concern it up to this store index.
   */
  allProgrammedSince(storeIndex: number): boolean
  onChange(listener: () => void): () => void
}

export interface WithdrawalInput {
  readonly task: Task
  readonly nodeLost: boolean
  readonly programmed: boolean
  /** Its replacement from an optional move serves, and it may still have open requests. */
  readonly isFinishing?: boolean
  /** When this manager became the leader. The nodes may have heard nothing from its predecessor. */
  readonly leaderSinceMs?: number
  readonly nowMs: number
}

/** Returns true while the task of a stopped replica leaves the load balancers. */
const isHalting = ({ stop, withdrawing, desiredState }: Task): boolean =>
  stop !== undefined && !withdrawing && desiredState === TaskState.RUNNING

function awaitsNodes(task: Task): boolean {
  if (task.desiredState > TaskState.COMPLETE) return false
  if (isHalting(task)) return true
  return task.withdrawing || (task.handover?.phase === HandoverPhase.JOINING && stateOf(task) === TaskState.RUNNING)
}

export function decideWithdrawal(input: WithdrawalInput): KeyedDecision {
  const { task, nodeLost, programmed, isFinishing, leaderSinceMs = -Infinity, nowMs } = input
  if (!awaitsNodes(task)) return { steps: [] }
  const isInherited = task.withdrawing && task.withdrawingSinceMs < leaderSinceMs
  const limitMs = Math.max(findDeadlineMs(task), isInherited ? leaderSinceMs + RECONNECT_LIMIT_MS : 0)
  if (!programmed && !nodeLost && !isDead(task) && nowMs < limitMs) return { steps: [], wakeAtMs: limitMs }
  const step = toNextStep(task)
  const mayFinish =
    isFinishing && !nodeLost && !isDead(task) && nowMs < task.withdrawingSinceMs + OPEN_REQUESTS_LIMIT_MS
  return step.type === 'desire' && mayFinish ? { steps: [], wakeAtMs: nowMs + REPORT_DELAY_MS } : { steps: [step] }
}

/** Returns true if a task need not hurry to stop, because its replacement from an optional move already serves. */
function hasMovedOptionally(view: ReadView, task: Task): boolean {
  if (!task.isMoveCandidate || isBeingEmptied(view.get('node', task.nodeId))) return false
  return [...view.tasks({ serviceId: task.serviceId, slot: task.slot })].some(
    (other) =>
      other.predecessor?.isOptionalMove &&
      other.predecessor.taskId === task.id &&
      shouldRun(other) &&
      stateOf(other) === TaskState.RUNNING,
  )
}

function isIdle(usage: ClusterUsage, task: Task, nowMs: number): boolean {
  return (
    nowMs - task.withdrawingSinceMs >= WITHDRAWAL_LIMIT_MS + REPORT_DELAY_MS &&
    findMoveCheck(usage, task)?.isIdle === true
  )
}

function findDeadlineMs(task: Task): number {
  const { withdrawing, withdrawingSinceMs, handover, status } = task
  if (!withdrawing && !isHalting(task)) return (status?.appliedAtMs ?? 0) + WITHDRAWAL_LIMIT_MS
  const awaitsRequests = handover !== undefined && handover.phase !== HandoverPhase.LEAVING
  return withdrawingSinceMs + WITHDRAWAL_LIMIT_MS + (awaitsRequests ? FINISH_TIMEOUT_MS : 0)
}

function toNextStep(task: Task): StoreStep {
  const { id: taskId, withdrawing, afterWithdrawal, handover } = task
  if (!withdrawing && !isHalting(task)) return { type: 'handover', taskId, handover: undefined }
  if (handover?.phase === HandoverPhase.LEAVING)
    return { type: 'handover', taskId, handover: { ...handover, phase: HandoverPhase.FINISHING } }
  if (isHalting(task)) return { type: 'desire', taskId, state: TaskState.READY }
  return { type: 'desire', taskId, state: afterWithdrawal > TaskState.COMPLETE ? afterWithdrawal : TaskState.SHUTDOWN }
}

interface WithdrawalComponents extends LoopComponents {
  readonly programmed: WithdrawalTracker
  readonly usage?: ClusterUsage
}

export function createWithdrawalLoop(components: WithdrawalComponents): LeaderLoop {
  const { programmed, usage } = components
  /** The waiting tasks, with the store index that the nodes must apply. */
  const withdrawing = new Map<string, number>()
  let leaderSinceMs = 0
  return createKeyedLoop(components, {
    name: 'withdrawal',
    keyType: 'task',
    reset() {
      leaderSinceMs = components.clock.wallMs()
      withdrawing.clear()
    },
    follow({ kind, type, object, previous }, _view, mark) {
      if (kind !== 'task') return
      const task = object as Task
      if (type === 'remove' || !awaitsNodes(task)) {
        withdrawing.delete(task.id)
        return
      }
      if (task.handover?.phase !== (previous as Task | undefined)?.handover?.phase) withdrawing.delete(task.id)
      if (!withdrawing.has(task.id)) withdrawing.set(task.id, indexOf(task))
      mark(task.id)
    },
    decide(view, key, nowMs) {
      const task = view.get('task', key)
      if (task === undefined) return { steps: [] }
      const nodeLost = isLost(view.get('node', task.nodeId))
      const index = Math.min(withdrawing.get(key) ?? Infinity, indexOf(task))
      // A negative index is a provisional version: the change that set `withdrawing` is not committed yet, so no node
      // can have applied it.
      const isProgrammed = index >= 0 && programmed.allProgrammedSince(index)
      const isFinishing = usage !== undefined && hasMovedOptionally(view, task) && !isIdle(usage, task, nowMs)
      return decideWithdrawal({ task, nodeLost, programmed: isProgrammed, isFinishing, leaderSinceMs, nowMs })
    },
    also: (mark) =>
      programmed.onChange(() => {
        for (const [taskId, index] of withdrawing) if (programmed.allProgrammedSince(index)) mark(taskId)
      }),
  })
}

function indexOf(task: Task): number {
  return task.meta?.version ?? 0
}
