/** Finds the services whose replicas have all ended up on one node, or in one branch of their placement preferences. */
import { TaskState, type Node, type Service, type Task } from '../../../../proto/gen/objects.ts'
import { findBlockingCondition } from '../../../shared/causes/conditions.ts'
import type { CheckedService, CrowdedService } from '../../../shared/problems/index.ts'
import { nodeAttribute } from '../../../shared/constraint/index.ts'
import { refusalOn, Spread } from '../../placement/index.ts'
import type { ReadView } from '../../store/index.ts'
import { shouldRun, stateOf } from '../../task-rules/task-life.ts'
import { standingOf } from '../../volumes/index.ts'

/** Returns only services that an update would spread: another node has to accept one of their tasks. */
export function listCrowdedServices(view: ReadView, services: readonly CheckedService[]): readonly CrowdedService[] {
  return services.flatMap(({ service, isJob, slots }) => {
    const tasks = slots.flat().filter(shouldRun)
    if (isJob || slots.length < 2 || tasks.some((task) => stateOf(task) !== TaskState.RUNNING)) return []
    return findCrowding(view, service, tasks) ?? []
  })
}

function findCrowding(view: ReadView, service: Service, tasks: readonly Task[]): CrowdedService | undefined {
  const { preferences = [], strategy } = service.spec?.task?.placement ?? {}
  // A strategy may choose one node on purpose, so only a failure makes that a problem.
  const mindsNodes = (strategy || view.cluster()?.spec?.schedulerStrategy) !== 'pack' && tasks.some(hasLeftLostNode)
  const movable = tasks.find((task) => task.slot > 0 && standingOf(view, task) === 'free')
  const source = movable && view.get('node', movable.nodeId)
  if (movable === undefined || source === undefined || (preferences.length === 0 && !mindsNodes)) return undefined

  const homes = tasks.flatMap(({ nodeId }) => view.get('node', nodeId) ?? [])
  const spread = new Spread(service.spec?.task, homes)
  const targets = [...view.list('node')].filter((node) => node.id !== source.id && fitsOn(view, movable, node))
  const [target] = targets.sort(spread.emptiestFirst)
  if (target === undefined) return undefined
  // The widest branch that the move would leave must have all replicas.
  const level = spread.count(target).indexOf(0)
  if (spread.count(source)[level] !== tasks.length || spread.compareMove(source, target) === 'worse') return undefined
  const crowded = { service, nodeId: source.id, replicas: tasks.length }
  const key = preferences[level]?.spreadDescriptor
  if (key === undefined) return mindsNodes ? crowded : undefined
  return { ...crowded, branch: { key, value: nodeAttribute(key, source) ?? '' } }
}

function hasLeftLostNode({ lostNodes = 0, nodeId, predecessor }: Task): boolean {
  return lostNodes > 0 && predecessor?.nodeId !== nodeId
}

function fitsOn(view: ReadView, task: Task, node: Node): boolean {
  const unplaced = { ...task, nodeId: '', volumeNodeId: '' }
  return findBlockingCondition(node) === undefined && refusalOn(view, unplaced, node) === undefined
}
