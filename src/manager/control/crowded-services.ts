/** Finds the services whose replicas have all ended up on one node after a failure. */
import { TaskState, type Task } from '../../../proto/gen/objects.ts'
import { findBlockingCondition } from '../../shared/causes/conditions.ts'
import type { CheckedService, CrowdedService } from '../../shared/problems/index.ts'
import { refusalOn } from '../placement/index.ts'
import type { ReadView } from '../store/index.ts'
import { shouldRun, stateOf } from '../task-rules/task-life.ts'
import { standingOf } from '../volumes/index.ts'

/** Returns only services that an update would spread: another node has to accept one of their tasks. */
export function listCrowdedServices(view: ReadView, services: readonly CheckedService[]): readonly CrowdedService[] {
  return services.flatMap(({ service, isJob, slots }) => {
    const strategy = service.spec?.task?.placement?.strategy || view.cluster()?.spec?.schedulerStrategy
    if (isJob || slots.length < 2 || strategy === 'pack') return []
    const tasks = slots.flat().filter(shouldRun)
    const displaced = tasks.find((task) => hasLeftLostNode(task))
    if (displaced === undefined) return []
    const { nodeId } = displaced
    const allRunThere = tasks.every((task) => task.nodeId === nodeId && stateOf(task) === TaskState.RUNNING)
    return allRunThere && fitsOnOtherNode(view, displaced) ? [{ service, nodeId, replicas: tasks.length }] : []
  })
}

function hasLeftLostNode({ lostNodes = 0, nodeId, predecessor }: Task): boolean {
  return lostNodes > 0 && predecessor?.nodeId !== nodeId
}

function fitsOnOtherNode(view: ReadView, task: Task): boolean {
  if (standingOf(view, task) !== 'free') return false
  const unplaced = { ...task, nodeId: '', volumeNodeId: '' }
  const others = [...view.list('node')].filter(({ id }) => id !== task.nodeId)
  return others.some((node) => !findBlockingCondition(node) && refusalOn(view, unplaced, node) === undefined)
}
