/** The changes that the leader's dispatcher writes to the store: task statuses and node states. */
import { isDeepStrictEqual } from 'node:util'
import type { TaskStatusUpdate } from '../../../../proto/gen/dispatcher.ts'
import {
  NodeDescription,
  NodeState,
  TaskState,
  type Task,
  type TaskStatus,
  type NodeCondition,
  type ProcessStatus,
} from '../../../../proto/gen/objects.ts'
import { findTaskCause } from '../../../shared/causes/tasks.ts'
import { compareStatuses, isFinal } from '../../../shared/service-spec/process.ts'
import { recordLocalOrder } from '../../task-rules/stops.ts'
import { isDead, shouldRun } from '../../task-rules/task-life.ts'
import type { WriteView } from '../../store/contract.ts'
import { findNotServingSinceMs } from '../../task-rules/departure.ts'

export interface NodeWrite {
  readonly state?: NodeState
  readonly message?: string
  /** Set while the node restarts. */
  readonly restartGraceMs?: number
  readonly address?: string
  readonly description?: NodeDescription
  readonly conditions?: readonly NodeCondition[]
}

export type StatusVerdict = 'written' | 'no-news' | 'task-gone' | 'not-its-task'

/** Writes a reported status. Only the task's own node can report it, and an older status never replaces a newer one. */
export function writeStatus(view: WriteView, nodeId: string, update: TaskStatusUpdate, nowMs: number): StatusVerdict {
  const status = update.status
  const task = view.get('task', update.taskId)
  if (task === undefined || status === undefined) return 'task-gone'
  if (task.nodeId !== nodeId) return 'not-its-task'
  // Only the leader revives a task.
  if (isDead(task) && status.state <= TaskState.RUNNING && status.process !== undefined) return 'no-news'
  const { localOrder, ...observed } = status
  const verdict = mergeStatus(view, task, observed, nowMs)
  if (verdict === 'written' && localOrder !== undefined) recordLocalOrder(view, task.id, localOrder)
  return verdict
}

function mergeStatus(view: WriteView, task: Task, status: TaskStatus, nowMs: number): StatusVerdict {
  const { nodeId, status: current } = task
  // A node that has lost its database no longer knows them.
  const links = status.links ?? current?.links
  const isStale = current !== undefined && compareStatuses(status, current) < 0
  if (isStale && current.process !== undefined) return 'no-news'
  const process = isStale ? undefined : withTimes(status.process, current?.process, nowMs)
  if (current !== undefined && (isStale || !isNewStatus(current, status))) {
    const { isConfirmed } = status
    const amended = {
      ...current,
      ...(isConfirmed && { isConfirmed }),
      ...(links && { links }),
      ...(process && { process }),
    }
    if (isDeepStrictEqual(amended, current)) return 'no-news'
    // The status keeps the time at which the task started.
    view.update('task', { ...task, status: amended })
    return 'written'
  }
  const isRevivable = isFinal(status) && !isDead(task) && shouldRun(task)
  const appliedAtMs = current !== undefined && isRepetition(task, status) ? current.appliedAtMs : nowMs
  view.update('task', {
    ...task,
    ...(isRevivable && { isRevivable }),
    notServingSinceMs: findNotServingSinceMs(task, status.state, nowMs),
    status: { ...status, ...(links && { links }), ...(process && { process }), appliedBy: nodeId, appliedAtMs },
  })
  return 'written'
}

/**
 * Returns true if the report describes the same situation as the stored status, whatever its details are. Many
 * deadlines count from the time of a status, so such a report must keep that time. A task ends only once.
 */
function isRepetition(task: Task, reported: TaskStatus): boolean {
  if (isDead(task)) return true
  const current = task.status
  return (
    reported.state === current?.state &&
    reported.process?.runId === current.process?.runId &&
    reported.process?.restarts === current.process?.restarts &&
    findTaskCause(reported)?.code === findTaskCause(current)?.code
  )
}

/** Adds the times at which the leader has first seen the phase and each exit. A node's own clock may be wrong. */
function withTimes(
  reported: ProcessStatus | undefined,
  stored: ProcessStatus | undefined,
  nowMs: number,
): ProcessStatus | undefined {
  if (reported === undefined) return undefined
  const isSamePhase = stored?.phase === reported.phase && stored.runId === reported.runId
  const exits = reported.exits.map((exit) => {
    const known = stored?.exits.find(({ number }) => number === exit.number)
    return known ?? { ...exit, atMs: nowMs }
  })
  return { ...reported, exits, sinceMs: isSamePhase ? stored.sinceMs : nowMs }
}

function isNewStatus(current: TaskStatus, reported: TaskStatus): boolean {
  return (
    reported.state !== current.state ||
    (reported.process?.restarts ?? 0) !== (current.process?.restarts ?? 0) ||
    reported.message !== current.message ||
    reported.confirmedStopId !== current.confirmedStopId ||
    reported.error !== current.error ||
    reported.container?.containerId !== current.container?.containerId ||
    reported.container?.pid !== current.container?.pid ||
    reported.container?.exitCode !== current.container?.exitCode ||
    reported.ports.length !== current.ports.length
  )
}

/** Writes a node only if something differs, so that a node that returns unchanged causes no entry. */
export function writeNode(view: WriteView, nodeId: string, write: NodeWrite, nowMs: number): void {
  const node = view.get('node', nodeId)
  if (node === undefined) return
  const stored = node.status?.conditions?.items ?? []
  const items = (write.conditions ?? stored).map((condition) => ({
    ...condition,
    sinceMs: stored.find(({ kind }) => kind === condition.kind)?.sinceMs ?? nowMs,
  }))
  const status = {
    state: write.state ?? node.status?.state ?? 0,
    message: write.message ?? node.status?.message ?? '',
    address: write.address ?? node.status?.address ?? '',
    restartGraceMs: write.restartGraceMs ?? node.status?.restartGraceMs ?? 0,
    ...(items.length > 0 && { conditions: { items } }),
  }
  const sameStatus =
    status.state === node.status?.state &&
    status.message === node.status.message &&
    status.address === node.status.address &&
    status.restartGraceMs === node.status.restartGraceMs &&
    sameConditions(items, stored)
  const description = write.description ?? node.description
  const { staleManagerAddress, ...informed } = node
  const hasFoundManager = write.state === NodeState.READY && staleManagerAddress !== undefined
  if (sameStatus && sameDescription(description, node.description) && !hasFoundManager) return
  // Both phases of a reboot share one deadline. Otherwise a node could hold up drains by alternating between them.
  const withdrawal = (description?.shutdown ?? description?.staleTasks) && node.withdrawal
  view.update('node', { ...(hasFoundManager ? informed : node), status, description, withdrawal })
}

export function sameConditions(a: readonly NodeCondition[], b: readonly NodeCondition[] = []): boolean {
  return a.length === b.length && a.every(({ kind, detail }, at) => kind === b[at]?.kind && detail === b[at].detail)
}

function sameDescription(a: NodeDescription | undefined, b: NodeDescription | undefined): boolean {
  if (a === undefined || b === undefined) return a === b
  return Buffer.from(NodeDescription.encode(a).finish()).equals(NodeDescription.encode(b).finish())
}
