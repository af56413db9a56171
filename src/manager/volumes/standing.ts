/** Tells the orchestrator whether the volumes of an assigned task require the task to stay, move or stop. Pure. */
import { NodeAvailability, type Node, type Service, type Task, type Volume } from '../../../proto/gen/objects.ts'
import { hasProcess } from '../../shared/service-spec/process.ts'
import { belongsOn } from '../placement/index.ts'
import { concernedNodes, type Change, type ReadView } from '../store/index.ts'
import { mayLeaveData } from './leaving.ts'
import { GLOBAL_SLOT } from './mounts.ts'
import { destinationOf, isHeld } from './operations.ts'

export type VolumeStanding =
  /** No data ties the task to its node. */
  | 'free'
  /** A replacement could run only on the same node, so the task stays even while that node is down. */
  | 'anchored'
  /** The task must leave its node, and its data cannot follow. */
  | 'stranded'
  /** The data is being copied to another node. The task keeps running while its replacement is prepared there. */
  | 'moving'
  /** The task must stop now and be replaced: its data is being replaced, or is not on its node. */
  | 'without-data'

export function standingOf(view: ReadView, task: Task): VolumeStanding {
  if (task.volumeIds.length === 0) return 'free'
  const volumes = task.volumeIds.flatMap((id) => view.get('volume', id) ?? [])
  // A running container keeps its mounts, so it can continue even if its node no longer finds the volume. It must stop,
  // however, if the disk was rolled back to older data.
  const isRunning = hasProcess(task.status)
  const isUsable = (volume: Volume): boolean =>
    volume.nodeId === task.nodeId
      ? !isHeld(volume) && !volume.setBack && (isRunning || !volume.missing)
      : destinationOf(volume) === task.nodeId
  if (volumes.length < task.volumeIds.length || !volumes.every(isUsable)) return 'without-data'
  if (volumes.some((volume) => destinationOf(volume) !== task.nodeId)) return 'moving'
  const service = view.get('service', task.serviceId)
  const node = view.get('node', task.nodeId)
  if (service === undefined || node === undefined || task.slot === GLOBAL_SLOT || mayLeaveData(service, volumes))
    return 'free'
  return volumes.some(({ unmovable }) => unmovable !== '') && mustLeave(service, node) ? 'stranded' : 'anchored'
}

/** Returns true if the service's tasks must leave this node, because of a drain or a constraint. */
export function mustLeave(service: Service, node: Node): boolean {
  return node.spec?.availability === NodeAvailability.DRAIN || !belongsOn(service.spec?.task, node)
}

/** Returns the tasks that were assigned with this volume, including those that have ended. */
export function tasksUsing(view: ReadView, volume: Volume): readonly Task[] {
  return concernedNodes(volume).flatMap((nodeId) =>
    [...view.tasks({ nodeId })].filter(({ volumeIds }) => volumeIds.includes(volume.id)),
  )
}

/** Returns true if a volume change can affect `bindingOf` or `standingOf`. A new size, for example, cannot. */
export function affectsTasks({ type, object, previous }: Change<'volume'>): boolean {
  const facts = (volume: Volume): string =>
    [
      volume.nodeId,
      destinationOf(volume),
      isHeld(volume),
      volume.missing,
      volume.setBack,
      volume.removing,
      volume.unmovable,
      volume.claims.some(({ mayLeave }) => mayLeave),
    ].join()
  return type !== 'update' || previous === undefined || facts(object) !== facts(previous)
}
