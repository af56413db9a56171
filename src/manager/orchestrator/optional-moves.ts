/**
 * Decides which tasks may move, and where they go: off a node that is short of memory, or to spread a service. These
 * moves are optional. Pure.
 *
 * Pressure is read from a node's current use, never from estimates: other nodes influence those, and could otherwise
 * draw tasks away from a healthy node. The target must also have room for the peaks of all its tasks, so no task comes
 * back.
 */
import { TaskState } from '../../../proto/gen/objects.ts'
import type { Node, Service, Task } from '../../../proto/gen/objects.ts'
import { listConditions } from '../../shared/causes/conditions.ts'
import { belongsOn, computeCrowdingLimit, ESTIMATE_MARGIN, refusalOn, Spread, takesTasks } from '../placement/index.ts'
import type { Footprint, MemoryBalance, SpreadChange } from '../placement/index.ts'
import { containerOf } from '../facts/service-state.ts'
import type { ReadView } from '../store/index.ts'
import { findDeparture } from '../task-rules/departure.ts'
import { isTaskDirty } from '../task-rules/dirty.ts'
import { createdAtMs, shouldRun, stateOf } from '../task-rules/task-life.ts'
import { allowsOptionalMoves, isStateless } from '../task-rules/movable.ts'
import { hasAnnouncedShutdown } from '../task-rules/shutdown.ts'
import { startsFirstInOptionalMove } from '../task-rules/start-first.ts'
import { readyPortsOf } from './ready-ports.ts'

/** A node is under pressure when less than this share of its memory is available. */
const PRESSURE_SHARE = 0.1
/** A move leaves this share available on its target, and aims for the same on its source. */
const RELIEVED_SHARE = 0.15
/** A task below this share of its node's memory is not worth a restart. */
const SMALLEST_SHARE = 0.005
/** A task that has moved is not moved for memory for this long. */
const STAY_MS = 24 * 3_600_000

export interface OptionalMove {
  readonly task: Task
  readonly service: Service
  readonly target: Node
  readonly isRebalance: boolean
  /** The task may become a candidate, but not move yet. */
  readonly awaitsSocketCount?: boolean
}

/** Returns the memory of a node; undefined if the node is no target in this round. */
export type BalanceOf = (node: Node) => MemoryBalance | undefined

export const isUnderPressure = ({ available, capacity }: Pick<MemoryBalance, 'available' | 'capacity'>): boolean =>
  available < capacity * PRESSURE_SHARE

/** Returns true if the node can take the task without coming under pressure, now or at the peaks of its tasks. */
function hasRoomToSpare({ headroom, available, capacity }: MemoryBalance, footprint: Footprint): boolean {
  const remaining = available - footprint.currentMemory * ESTIMATE_MARGIN
  return headroom >= footprint.peakMemory && remaining >= capacity * RELIEVED_SHARE
}

/**
 * Yields the moves that relieve `source`, the best first: the smallest task that is enough, or else the largest one.
 *
 * @param nowMs by the store's clock
 */
export function* listReliefs(
  view: ReadView,
  source: MemoryBalance,
  balanceOf: BalanceOf,
  nowMs: number,
): Generator<OptionalMove> {
  const targets = rankTargets([...view.list('node')].flatMap((node) => balanceOf(node) ?? []))
  for (const [task] of rankTasks(source)) {
    const service = view.get('service', task.serviceId)
    const hasJustMoved = task.predecessor?.isOptionalMove === true && nowMs - createdAtMs(task) < STAY_MS
    if (service === undefined || hasJustMoved || !mayMove(view, service)) continue
    const target = createTargetSearch(view, service, balanceOf, (change) => change !== 'worse')(task, targets)
    if (target !== undefined) yield { task, service, target, isRebalance: false }
  }
}

/** Returns true if the service's replicas move back by themselves: with `rebalance`, or to meet its preferences. */
export function wantsSpread({ spec }: Service): boolean {
  return spec?.rebalance === true || (spec?.task?.placement?.preferences.length ?? 0) > 0
}

/**
 * Yields the moves that spread a service more evenly, the best first: from its fullest branches to its emptiest.
 *
 * @param isSteady returns false for a node that has just returned, and may fail again
 */
export function* listRebalances(
  view: ReadView,
  service: Service,
  balanceOf: BalanceOf,
  isSteady: (node: Node) => boolean,
): Generator<OptionalMove> {
  const spread = measureSpread(view, service)
  // Only `rebalance` asks for an even number of replicas on the nodes.
  const isWanted = (change: SpreadChange): boolean =>
    change === 'better-by-preference' || (change === 'better-by-node' && service.spec?.rebalance === true)
  const targets = [...view.list('node')]
    .filter((node) => takesTasks(node) && belongsOn(service.spec?.task, node) && isSteady(node))
    .sort(spread.emptiestFirst)
  const byNode = Map.groupBy(listReplicas(view, service), ({ nodeId }) => nodeId)
  const sources = [...byNode.keys()]
    .flatMap((nodeId) => view.get('node', nodeId) ?? [])
    .filter((source) => targets.some((target) => isWanted(spread.compareMove(source, target))))
    .sort((left, right) => spread.emptiestFirst(right, left))
  if (sources.length === 0 || !mayMove(view, service)) return
  const findTarget = createTargetSearch(view, service, balanceOf, isWanted)
  for (const source of sources)
    for (const task of (byNode.get(source.id) ?? []).toSorted((left, right) => right.slot - left.slot)) {
      const safety = service.spec?.rebalance === true ? 'safe' : assessSafety(view, service, task)
      if (safety === 'unsafe') continue
      const target = findTarget(task, targets)
      if (target !== undefined)
        yield { task, service, target, isRebalance: true, awaitsSocketCount: safety === 'unknown' }
    }
}

/**
 * A move is safe if the task keeps running until its successor has proven that it works. Without such a proof, a
 * successor that always crashes on its node would replace a healthy replica. The result is `unknown` if the task's node
 * has yet to count its sockets, which it does once the task is a candidate.
 */
function assessSafety(view: ReadView, service: Service, task: Task): 'safe' | 'unsafe' | 'unknown' {
  if (!startsFirstInOptionalMove(view, service)) return 'unsafe'
  const [checkKind = 'NONE'] = containerOf(service.spec)?.healthCheck?.test ?? []
  // Only the node knows the check of an image.
  const hasCheck = checkKind !== 'NONE' || (task.status?.process?.checkTimeMs ?? 0) > 0
  if (hasCheck || findSocketProof(service, task) !== undefined) return 'safe'
  return task.status?.links?.sockets === undefined ? 'unknown' : 'unsafe'
}

/** Returns the ports or the number of sockets that the successor of a task must open; undefined if none is known. */
export function findSocketProof(service: Service, task: Task): Pick<Task, 'readyPorts' | 'awaitedSockets'> | undefined {
  const readyPorts = readyPortsOf({ ...service, behavesAsInCompose: true })
  if (readyPorts !== undefined) return { readyPorts }
  const awaitedSockets = task.status?.links?.sockets ?? 0
  return awaitedSockets > 0 ? { awaitedSockets } : undefined
}

const listReplicas = (view: ReadView, { id }: Service): readonly Task[] =>
  [...view.tasks({ serviceId: id })].filter(shouldRun)

function measureSpread(view: ReadView, service: Service): Spread {
  const homes = listReplicas(view, service).flatMap(({ nodeId }) => view.get('node', nodeId) ?? [])
  return new Spread(service.spec?.task, homes)
}

/** Returns a function that finds the first node to which a task of the service can move. */
function createTargetSearch(
  view: ReadView,
  service: Service,
  balanceOf: BalanceOf,
  isWanted: (change: SpreadChange) => boolean,
) {
  const spread = measureSpread(view, service)
  return (task: Task, targets: readonly Node[]): Node | undefined => {
    const source = view.get('node', task.nodeId)
    const footprint = source && balanceOf(source)?.tasks.get(task)
    if (source === undefined || footprint === undefined || !isStateless(view, service, task)) return undefined
    const replacement = { ...task, spec: service.spec?.task, nodeId: '' }
    return targets.find((node) => {
      const suitsSpread = node.id !== source.id && isWanted(spread.compareMove(source, node))
      const balance = suitsSpread && listConditions(node).length === 0 ? balanceOf(node) : undefined
      return balance && hasRoomToSpare(balance, footprint) && refusalOn(view, replacement, node) === undefined
    })
  }
}

function rankTasks({ tasks, capacity, available }: MemoryBalance): readonly (readonly [Task, Footprint])[] {
  const shortage = capacity * RELIEVED_SHARE - available
  const ascending = [...tasks]
    .filter(([, { currentMemory }]) => currentMemory >= capacity * SMALLEST_SHARE)
    .sort(([, left], [, right]) => left.currentMemory - right.currentMemory)
  const sufficient = ascending.filter(([, { currentMemory }]) => currentMemory >= shortage)
  const smaller = ascending.filter(([, { currentMemory }]) => currentMemory < shortage)
  return [...sufficient, ...smaller.reverse()]
}

/** Sorts the nodes as the scheduler would: crowded nodes last, and otherwise by their share of headroom. */
function rankTargets(nodes: readonly MemoryBalance[]): readonly Node[] {
  const active = nodes.filter(({ node }) => takesTasks(node))
  const taskCount = active.reduce((sum, { tasks }) => sum + tasks.size, 0)
  const limit = computeCrowdingLimit(taskCount, active.length)
  const rank = ({ tasks, headroom, capacity }: MemoryBalance): number =>
    Number(tasks.size >= limit) - headroom / capacity
  return active.sort((left, right) => rank(left) - rank(right)).map(({ node }) => node)
}

const mayMove = (view: ReadView, service: Service): boolean =>
  allowsOptionalMoves(view, service) && isAtRest(view, service)

/**
 * Returns true if every slot has exactly one running task, and none of them is about to be replaced. So an optional
 * move never adds to the replicas that an update, a drain or a failure costs the service.
 */
function isAtRest(view: ReadView, service: Service): boolean {
  const replicas = listReplicas(view, service)
  const stays = (task: Task): boolean =>
    stateOf(task) === TaskState.RUNNING &&
    !hasAnnouncedShutdown(view.get('node', task.nodeId)) &&
    findDeparture(view, service, task) === undefined &&
    !isTaskDirty(service, task, view.get('node', task.nodeId))
  return new Set(replicas.map(({ slot }) => slot)).size === replicas.length && replicas.every(stays)
}
