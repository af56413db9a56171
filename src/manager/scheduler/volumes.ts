/** Tasks that must run on the node that holds the data of their local volumes. Pure. */
import { NodeAvailability, type Node, type Task } from '../../../proto/gen/objects.ts'
import { MOVE_LABEL, heldVolume } from '../local-volumes.ts'

/** A task whose node is already chosen, by the orchestrator or by the data of its volumes. */
export interface BoundTask {
  readonly task: Task
  /** `changedAt` of its node when the node last refused it. The task is tried again after the node's next change. */
  stuckAt: number
}

/** Returns the node that the task was created for; '' if there is none. */
export function targetOf(task: Task): string {
  return task.nodeId === '' ? task.volumeNodeId : task.nodeId
}

/** Returns true if the task may run on any node: it was created for none, or its data no longer exists there. */
export function isFree(task: Task, target: Node | undefined, mayMoveEmpty: boolean): boolean {
  if (task.nodeId !== '') return false
  return task.volumeNodeId === '' || mayMoveEmpty || heldVolume(target, task) === undefined
}

/**
 * Returns the reason for the task's status, with a hint if a volume binds the task to the node.
 *
 * @param reason why the node refuses the task
 */
export function explainBound(task: Task, node: Node, reason: string): string {
  const volume = task.nodeId === '' ? heldVolume(node, task) : undefined
  if (volume === undefined) return reason
  const service = task.serviceAnnotations?.name ?? task.serviceId
  const name = node.description?.hostname ?? node.id
  const isActive = (node.spec?.availability ?? NodeAvailability.ACTIVE) === NodeAvailability.ACTIVE
  return (
    `volume ${volume} is on node ${name}, which cannot take the task: ${reason}; ` +
    (isActive ? '' : `to keep the data: docker node update --availability active ${name}; `) +
    `to start with an empty volume on another node: docker service update --label-add ${MOVE_LABEL}=empty ${service}`
  )
}
