/** What a node's announced shutdown means for its tasks. See docs/design/slots.md. Pure. */
import type { Node, Task } from '../../../proto/gen/objects.ts'
import { mayHaveRun } from '../../shared/service-spec/process.ts'
import type { ReadView } from '../store/index.ts'
import { isDrained } from './task-life.ts'

/** Most virtual machines reboot within this time. A longer wait would prolong the outage after a `poweroff`. */
const RETURN_TIMEOUT_MS = 60_000

/** Returns true from a node's announcement until it has a session again. */
export function hasAnnouncedShutdown(node: Node | undefined): boolean {
  return node?.description?.shutdown !== undefined
}

/** Returns true if the node's shutdown is so recent that it may be a reboot. */
export function mayBeRebooting(node: Node | undefined, nowMs: number): boolean {
  return hasAnnouncedShutdown(node) && nowMs - (node?.withdrawal?.atMs ?? nowMs) < RETURN_TIMEOUT_MS
}

/** Returns true if the node has found, at its shutdown, that a new container of the task would lack no files. */
export function isDisposable({ id }: Task, node: Node): boolean {
  return node.description?.shutdown?.disposableTaskIds.includes(id) === true
}

/** Returns true if the task's status may be from before its node's reboot. */
export function hasStaleStatus({ id }: Task, node: Node | undefined): boolean {
  return node?.description?.staleTasks?.ids.includes(id) === true
}

/** Returns true if a recent shutdown keeps traffic away from the task, whatever its status says. */
export function isAwayForReboot(task: Task, node: Node | undefined, nowMs: number): boolean {
  if (mayBeRebooting(node, nowMs)) return true
  return hasStaleStatus(task, node) && nowMs - (node?.withdrawal?.atMs ?? -Infinity) < RETURN_TIMEOUT_MS
}

/** Returns true if the whole cluster was shut down, and the node still has time to start. */
export function isAwaitedByCluster(view: ReadView, nodeId: string): boolean {
  return view.cluster()?.shutdown?.awaitedNodeIds.includes(nodeId) === true
}

/** Returns true if the task must not be replaced yet, although its node is down. */
export function awaitsNode(view: ReadView, task: Task, nowMs: number): boolean {
  const node = view.get('node', task.nodeId)
  if (node === undefined || isDrained(node)) return false
  if (isAwaitedByCluster(view, node.id)) return true
  // Other tasks get a new container after a reboot anyway, as in Swarm.
  const keepsContainer = task.supervision !== undefined && mayHaveRun(task.status)
  return keepsContainer && mayBeRebooting(node, nowMs) && !isDisposable(task, node)
}
