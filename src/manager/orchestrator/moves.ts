/**
 * Decides which tasks may move, and where they go: off a node that is short of memory, or for `--rebalance`. Pure.
 *
 * Pressure is read from a node's current use, never from estimates: other nodes influence those, and could otherwise
 * draw tasks away from a healthy node. The target must also have room for the peaks of all its tasks, so no task comes
 * back.
 */
import { MountType, PublishMode, RestartCondition, TaskState } from '../../../proto/gen/objects.ts'
import type { Node, Service, Task } from '../../../proto/gen/objects.ts'
import { resolvePath } from '../../shared/base/clean-path.ts'
import { isTimeZonePath } from '../../shared/volumes/harmless-mounts.ts'
import { listConditions } from '../../shared/causes/conditions.ts'
import { nodeAttribute } from '../constraint/index.ts'
import { isOnHostNetwork } from '../http-services.ts'
import { belongsOn, computeCrowdingLimit, ESTIMATE_MARGIN, refusalOn, takesTasks } from '../placement/index.ts'
import type { Footprint, MemoryBalance } from '../placement/index.ts'
import { containerOf, effectiveMode, isBeingReleased, TASK_MOVE_LABEL } from '../service-state.ts'
import type { ReadView } from '../store/index.ts'
import { createdAtMs, shouldRun, stateOf } from '../task-rules/task-life.ts'
import { isPaused, isUpdating } from '../task-rules/update-status.ts'
import { keepsData, runsDatabase } from '../volumes/index.ts'
import { findChosenCondition } from '../task-rules/servers.ts'

/** A node is under pressure when less than this share of its memory is available. */
const PRESSURE_SHARE = 0.1
/** A move leaves this share available on its target, and aims for the same on its source. */
const RELIEVED_SHARE = 0.15
/** A task below this share of its node's memory is not worth a restart. */
const SMALLEST_SHARE = 0.005
/** A task that has moved is not moved for memory for this long. */
const STAY_MS = 24 * 3_600_000

export interface TaskMove {
  readonly task: Task
  readonly service: Service
  readonly target: Node
  readonly isRebalance: boolean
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
): Generator<TaskMove> {
  const targets = rankTargets([...view.list('node')].flatMap((node) => balanceOf(node) ?? []))
  for (const [task] of rankTasks(source)) {
    const service = view.get('service', task.serviceId)
    const hasJustMoved = task.predecessor?.isMove === true && nowMs - createdAtMs(task) < STAY_MS
    if (service === undefined || hasJustMoved || !mayMove(view, service)) continue
    const target = createTargetSearch(view, service, balanceOf, 1)(task, targets)
    if (target !== undefined) yield { task, service, target, isRebalance: false }
  }
}

/** Yields the moves that spread a service more evenly, the best first: from its fullest node to its emptiest. */
export function* listRebalances(view: ReadView, service: Service, balanceOf: BalanceOf): Generator<TaskMove> {
  if (!mayMove(view, service)) return
  const tasks = [...view.tasks({ serviceId: service.id })].filter(shouldRun)
  const byNode = Map.groupBy(tasks, ({ nodeId }) => nodeId)
  const count = (nodeId = ''): number => byNode.get(nodeId)?.length ?? 0
  const targets = [...view.list('node')]
    .filter((node) => takesTasks(node) && belongsOn(service.spec?.task, node))
    .sort((left, right) => count(left.id) - count(right.id))
  const surplus = tasks
    .filter(({ nodeId }) => count(nodeId) >= count(targets[0]?.id) + 2)
    .sort((left, right) => count(right.nodeId) - count(left.nodeId) || right.slot - left.slot)
  const findTarget = createTargetSearch(view, service, balanceOf, 2)
  for (const task of surplus) {
    const target = findTarget(task, targets)
    if (target !== undefined) yield { task, service, target, isRebalance: true }
  }
}

/**
 * Returns a function that finds the first node to which a task of the service can move.
 *
 * @param gap the target, and each of its branches in the placement preferences, must have so many replicas fewer than
 * the source
 */
function createTargetSearch(view: ReadView, service: Service, balanceOf: BalanceOf, gap: number) {
  const isLessUsed = createSpreadCheck(view, service, gap)
  return (task: Task, targets: readonly Node[]): Node | undefined => {
    const source = view.get('node', task.nodeId)
    const footprint = source && balanceOf(source)?.tasks.get(task)
    if (source === undefined || footprint === undefined || !isStateless(view, service, task)) return undefined
    const replacement = { ...task, spec: service.spec?.task, nodeId: '' }
    return targets.find((node) => {
      const balance = isLessUsed(source, node) && listConditions(node).length === 0 ? balanceOf(node) : undefined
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

function mayMove(view: ReadView, service: Service): boolean {
  if (effectiveMode(service)?.$case !== 'replicated') return false
  if (service.spec?.annotations?.labels[TASK_MOVE_LABEL] === 'never') return false
  // With `on-failure`, the task may be a batch that runs to its end, and would begin again.
  if ((findChosenCondition(service.spec) ?? RestartCondition.ANY) !== RestartCondition.ANY) return false
  return !usesItsHost(view, service) && isAtRest(view, service)
}

/** A read-only volume keeps its task in place too, because other nodes do not have its files. */
function isStateless(view: ReadView, service: Service, task: Task): boolean {
  const mounts = containerOf(service.spec)?.mounts ?? []
  const writes = mounts.some(({ type, readOnly }) => !readOnly && type === MountType.VOLUME)
  const targets = new Set(mounts.map(({ target }) => resolvePath('/', target)))
  const imageVolumes = task.status?.container?.imageVolumes?.split(',') ?? []
  const hasAnonymousVolume = imageVolumes.some((path) => !targets.has(resolvePath('/', path)))
  return !writes && !hasAnonymousVolume && !keepsData(service) && !runsDatabase(view, service)
}

/** Clients reach such a task at its node's address, or it reads files that may differ on other nodes. */
function usesItsHost(view: ReadView, service: Service): boolean {
  const hasHostPort = service.spec?.endpoint?.ports.some(({ mode }) => mode === PublishMode.HOST) === true
  const binds = containerOf(service.spec)?.mounts.filter(({ type }) => type === MountType.BIND) ?? []
  const hasBindMount = binds.some(({ source, readOnly }) => !readOnly || !isTimeZonePath(source))
  return hasHostPort || hasBindMount || isOnHostNetwork(service, view)
}

/** Returns true if every slot has exactly one running task, so that a service loses at most one replica at a time. */
function isAtRest(view: ReadView, service: Service): boolean {
  if (isUpdating(service) || isPaused(service) || isBeingReleased(view, service)) return false
  const activeTasks = [...view.tasks({ serviceId: service.id })].filter(shouldRun)
  const slots = new Set(activeTasks.map(({ slot }) => slot))
  return slots.size === activeTasks.length && activeTasks.every((task) => stateOf(task) === TaskState.RUNNING)
}

function createSpreadCheck(view: ReadView, service: Service, gap: number): (source: Node, target: Node) => boolean {
  const activeTasks = [...view.tasks({ serviceId: service.id })].filter(shouldRun)
  const homes = activeTasks.flatMap(({ nodeId }) => view.get('node', nodeId) ?? [])
  const preferences = service.spec?.task?.placement?.preferences ?? []
  const keys = [...preferences.map(({ spreadDescriptor }) => spreadDescriptor), 'node.id']
  const toBranches = (node: Node): readonly string[] => {
    const values = keys.map((key) => nodeAttribute(key, node) ?? '')
    return values.map((_, level) => JSON.stringify(values.slice(0, level + 1)))
  }
  const replicas = Map.groupBy(homes.flatMap(toBranches), (branch) => branch)
  const count = (branch = ''): number => replicas.get(branch)?.length ?? 0
  return (source, target) => {
    const from = toBranches(source)
    const isLessUsed = (to: string, level: number): boolean =>
      to === from[level] || count(to) + gap <= count(from[level])
    return target.id !== source.id && toBranches(target).every(isLessUsed)
  }
}
