/**
 * Rebalances services with `rebalance` when a node joins, returns or accepts tasks again. One task at a time moves from
 * the node with the most tasks to the node with the fewest, until the difference is below two. Nodes without the
 * memory for the service's estimate get no task.
 *
 * A move is a replacement in the same slot, created for the target node. When the new task is prepared, slot.ts stops
 * the old one. With start-first it does so when the new task runs. If the target node cannot run the new task, that
 * task is removed and the old one stays. The service is then not rebalanced until another node joins or returns.
 * Services with local volumes are not moved away from their data.
 */
import { TaskState, type Node, type Service, type Task } from '../../../proto/gen/objects.ts'
import { listConditions } from '../../shared/causes/conditions.ts'
import { effectiveMode } from '../service-state.ts'
import { nodeAttribute } from '../constraint/index.ts'
import { keepsData } from '../volumes/index.ts'
import { belongsOn, computeBalance, findEstimate, findFootprint, NO_SAMPLES, takesTasks } from '../placement/index.ts'
import type { Change, LeaderLoop, ReadView } from '../store/index.ts'
import { createKeyedLoop, type KeyedDecision } from './keyed-loop.ts'
import type { LoopComponents } from './service-loop.ts'
import { newTask } from './task-factory.ts'
import { isStuck, shouldRun, nsToMs, stateOf } from '../task-rules/task-life.ts'
import { isPaused, isStartFirst, isUpdating, updateConfigOf } from '../task-rules/update-status.ts'
import { findTaskContainment } from '../../shared/access/index.ts'
import type { SampleFeed } from '../usage.ts'
import { hasRoomToSpare } from './moves.ts'

/** Minimum time between two moves of a service. The update delay is used if it is longer. */
const MOVE_PAUSE_MS = 5_000
/** Time until a service that is still changing is checked again. */
const RECHECK_MS = 1_000

export type Balance =
  /** A task is starting, or the service does not match its spec for another reason. */
  | { readonly kind: 'unsettled' }
  | { readonly kind: 'drop'; readonly taskId: string }
  | { readonly kind: 'move'; readonly slot: number; readonly nodeId: string }
  | { readonly kind: 'even' }

type RoomCheck = (nodeId: string) => boolean

/** Decides on the next step for a service. Pure. */
export function decideBalance(
  service: Service,
  tasks: readonly Task[],
  nodes: readonly Node[],
  hasRoom: RoomCheck = () => true,
): Balance {
  const activeTasks = tasks.filter((task) => shouldRun(task))
  const refused = activeTasks.find((task) => task.nodeId !== '' && isStuck(task))
  if (refused !== undefined) return { kind: 'drop', taskId: refused.id }
  const mode = effectiveMode(service)
  const replicas = mode?.$case === 'replicated' ? mode.value.replicas : 0
  const isAtRest =
    activeTasks.length === replicas &&
    activeTasks.every((task) => stateOf(task) === TaskState.RUNNING && task.desiredState === TaskState.RUNNING)
  if (!isAtRest || isUpdating(service) || isPaused(service)) return { kind: 'unsettled' }
  return planMove(service, activeTasks, nodes, hasRoom)
}

function planMove(service: Service, running: readonly Task[], nodes: readonly Node[], hasRoom: RoomCheck): Balance {
  const placement = service.spec?.task?.placement
  const slots = new Map<string, number[]>()
  for (const node of nodes)
    if (takesTasks(node) && listConditions(node).length === 0 && belongsOn(service.spec?.task, node))
      slots.set(node.id, [])
  for (const task of running) slots.get(task.nodeId)?.push(task.slot)
  const branchOf = branches(
    nodes,
    slots,
    (placement?.preferences ?? []).map(({ spreadDescriptor }) => spreadDescriptor),
  )
  const byCount = [...slots].sort(
    ([left, held], [right, others]) => held.length - others.length || (left < right ? -1 : 1),
  )
  for (const [source, held] of [...byCount].reverse()) {
    for (const [target, others] of byCount) {
      if (held.length - others.length < 2) break
      if (!mayCross(branchOf.get(source), branchOf.get(target)) || !hasRoom(target)) continue
      return { kind: 'move', slot: Math.max(...held), nodeId: target }
    }
  }
  return { kind: 'even' }
}

interface BranchCount {
  tasks: number
}

/** Returns the branch of the placement preferences for each node. Nodes of the same branch share one object. */
function branches(
  nodes: readonly Node[],
  slots: ReadonlyMap<string, readonly number[]>,
  keys: readonly string[],
): ReadonlyMap<string, BranchCount> {
  const byPath = new Map<string, BranchCount>()
  const byNode = new Map<string, BranchCount>()
  for (const node of nodes) {
    const held = slots.get(node.id)
    if (held === undefined) continue
    const path = JSON.stringify(keys.map((key) => nodeAttribute(key, node) ?? ''))
    const branch = byPath.get(path) ?? { tasks: 0 }
    branch.tasks += held.length
    byPath.set(path, branch)
    byNode.set(node.id, branch)
  }
  return byNode
}

/** Returns false if a move would distribute the tasks less evenly over the branches of the preferences. */
function mayCross(source: BranchCount | undefined, target: BranchCount | undefined): boolean {
  return source === target || (source?.tasks ?? 0) - (target?.tasks ?? 0) >= 2
}

function createRoomCheck(view: ReadView, service: Service, usage: SampleFeed | undefined): RoomCheck {
  if (findEstimate(view, service.id) === undefined) return () => true
  const footprint = findFootprint(view, { serviceId: service.id, spec: service.spec?.task })
  const samples = usage?.samples() ?? NO_SAMPLES
  const results = new Map<string, boolean>()
  return (nodeId) => {
    const node = view.get('node', nodeId)
    if (node && !results.has(nodeId))
      results.set(nodeId, hasRoomToSpare(computeBalance(view, node, samples), footprint))
    return results.get(nodeId) === true
  }
}

export function createRebalancer(components: LoopComponents & { readonly usage?: SampleFeed }): LeaderLoop {
  const { random } = components
  /** Services to rebalance, with the time of the next move. */
  const pending = new Map<string, number>()
  const wantsRebalance = (service: Service | undefined): service is Service =>
    service?.spec?.rebalance === true && effectiveMode(service)?.$case === 'replicated' && !keepsData(service)
  const finished = (serviceId: string): KeyedDecision => {
    pending.delete(serviceId)
    return { steps: [] }
  }
  return createKeyedLoop(components, {
    name: 'rebalancer',
    initial(view) {
      pending.clear()
      for (const { id } of servicesToRebalance(view, wantsRebalance)) pending.set(id, 0)
      return pending.keys()
    },
    follow(change, view, mark) {
      for (const serviceId of concerned(change, view, wantsRebalance)) {
        if (!pending.has(serviceId)) pending.set(serviceId, 0)
        mark(serviceId)
      }
    },
    decide(view, serviceId, nowMs): KeyedDecision {
      const service = view.get('service', serviceId)
      const dueMs = pending.get(serviceId)
      if (dueMs === undefined || !wantsRebalance(service)) return finished(serviceId)
      if (nowMs < dueMs) return { steps: [], wakeAtMs: dueMs }
      const hasRoom = createRoomCheck(view, service, components.usage)
      const balance = decideBalance(service, [...view.tasks({ serviceId })], [...view.list('node')], hasRoom)
      switch (balance.kind) {
        case 'unsettled':
          return { steps: [], wakeAtMs: nowMs + RECHECK_MS }
        case 'even':
          return finished(serviceId)
        case 'drop':
          return {
            ...finished(serviceId),
            steps: [{ type: 'desire', taskId: balance.taskId, state: TaskState.REMOVE }],
          }
        case 'move': {
          const desiredState = isStartFirst(service) ? TaskState.RUNNING : TaskState.READY
          const task = newTask({
            service,
            cluster: view.cluster(),
            containment: findTaskContainment(view, service.spec),
            slot: balance.slot,
            nodeId: balance.nodeId,
            desiredState,
            startAfterMs: 0,
            nowMs,
            random,
          })
          const nextMs = nowMs + Math.max(MOVE_PAUSE_MS, nsToMs(updateConfigOf(service).delayNs))
          pending.set(serviceId, nextMs)
          return { steps: [{ type: 'create', task }], wakeAtMs: nextMs }
        }
      }
    },
  })
}

function servicesToRebalance(view: ReadView, wantsRebalance: (service: Service) => boolean): readonly Service[] {
  return [...view.list('service')].filter(wantsRebalance)
}

/**
 * Returns the services to check. When a node becomes available, these are all services with `rebalance`. Otherwise it
 * is a service that starts to use `rebalance`, or a service with a moved task that was refused.
 */
function concerned(
  change: Change,
  view: ReadView,
  wantsRebalance: (service: Service | undefined) => boolean,
): readonly string[] {
  if (change.type === 'remove') return []
  if (change.kind === 'node') {
    const { object, previous } = change as Change<'node'>
    const becameAvailable = takesTasks(object) && (previous === undefined || !takesTasks(previous))
    return becameAvailable ? servicesToRebalance(view, wantsRebalance).map(({ id }) => id) : []
  }
  if (change.kind === 'service') {
    const { object, previous } = change as Change<'service'>
    return wantsRebalance(object) && !wantsRebalance(previous) ? [object.id] : []
  }
  if (change.kind !== 'task') return []
  const task = change.object as Task
  return task.slot > 0 && task.nodeId !== '' && isStuck(task) && wantsRebalance(view.get('service', task.serviceId))
    ? [task.serviceId]
    : []
}
