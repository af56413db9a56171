/** Says what the drains that are under way wait for. Pure. */
import { TaskState, type Service, type Task } from '../../../proto/gen/objects.ts'
import type { ProblemList_Drain as Drain } from '../../../proto/gen/status.ts'
import { nameOf } from '../../shared/service-spec/lookups.ts'
import { toPlainText } from '../../shared/base/safe-text.ts'
import { slotInput } from '../orchestrator/slot-input.ts'
import { decideSlot } from '../orchestrator/slot/index.ts'
import { volumeKeys, type ReadView } from '../store/index.ts'
import { findMoveLimit, listActiveTasks, SERVING_TIMEOUT_MS } from '../task-rules/departure.ts'
import { findGraceMs } from '../task-rules/stop-timeout.ts'
import { isDrained, isLost, isUnplaced, shouldRun, stateOf } from '../task-rules/task-life.ts'
import { hostnameOf } from '../volumes/binding.ts'
import { standingOf } from '../volumes/index.ts'
import { needsMove } from '../volumes/moves.ts'
import { destinationOf } from '../volumes/operations.ts'

/** Further waits of a node are only counted. */
const MAX_WAITS = 10
/** A service that leaves in so many turns or fewer needs no advice. Its replicas might otherwise all stop together. */
const FEW_TURNS = 2

/** Returns the drained nodes that are not empty yet. Nothing can leave a node that is down. */
export function listDrains(view: ReadView, nowMs: number): readonly Drain[] {
  const nodes = [...view.list('node')].filter((node) => isDrained(node) && !isLost(node))
  return nodes.flatMap(({ id: nodeId }) => {
    const all = [...listVolumeWaits(view, nodeId), ...listTaskWaits(view, nodeId, nowMs)]
    const waits = all.slice(0, MAX_WAITS).map((wait) => toPlainText(wait))
    if (all.length > MAX_WAITS) waits.push(`${all.length - MAX_WAITS} more`)
    return waits.length === 0 ? [] : { nodeId, hostname: toPlainText(hostnameOf(view, nodeId)), waits }
  })
}

function listVolumeWaits(view: ReadView, nodeId: string): readonly string[] {
  const owned = view.byName('volume', volumeKeys.node(nodeId)).filter((volume) => volume.nodeId === nodeId)
  return owned.flatMap((volume) => {
    const destination = destinationOf(volume)
    if (destination !== nodeId) return `volume ${volume.name} to move to ${hostnameOf(view, destination)}`
    return volume.unmovable === '' && needsMove(view, volume) ? `the move of volume ${volume.name} to begin` : []
  })
}

/** Returns the waits of each service that still has tasks on the node. */
function listTaskWaits(view: ReadView, nodeId: string, nowMs: number): readonly string[] {
  const byService = Map.groupBy(listActiveTasks(view, nodeId), ({ serviceId }) => serviceId)
  const waits = [...byService].flatMap(([serviceId, tasks]) => {
    const service = view.get('service', serviceId)
    if (service === undefined) return 'the tasks of a removed service to stop'
    return [describeWait(view, service, tasks, nowMs), ...describePace(view, service, tasks)]
  })
  return [...new Set(waits)].sort()
}

/** The text does not count the replicas, so that a client that prints each new wait prints it only once. */
function describePace(view: ReadView, service: Service, tasks: readonly Task[]): readonly string[] {
  const queued = tasks.filter((task) => task.slot > 0 && shouldRun(task) && standingOf(view, task) === 'free')
  const limit = findMoveLimit(service)
  if (service.jobStatus !== undefined || queued.length <= limit * FEW_TURNS) return []
  const name = nameOf(service)
  return [
    `the replicas of ${name} to leave, ${limit} at a time; "essaim service update --update-parallelism N ${name}" changes that`,
  ]
}

function describeWait(view: ReadView, service: Service, tasks: readonly Task[], nowMs: number): string {
  const name = nameOf(service)
  const formatTask = ({ slot }: Task): string => (slot === 0 ? name : `${name}.${slot}`)
  const terminating = tasks.find((task) => !shouldRun(task))
  if (terminating !== undefined)
    return `${formatTask(terminating)} to stop (its grace period is ${Math.ceil(findGraceMs(view, terminating) / 1_000)} s)`
  if (service.jobStatus !== undefined) return `job ${name} to leave`
  if (tasks.every(({ slot }) => slot === 0)) return `the global service ${name}, which leaves last`
  if (tasks.every((task) => standingOf(view, task) !== 'free')) return `${name}, which leaves with its data`
  const awaited = findAwaitedTask(view, service, nowMs)
  if (awaited === undefined) return `${name} to leave`
  const goal = isUnplaced(awaited) ? 'get a node' : `become ready on ${hostnameOf(view, awaited.nodeId)}`
  return `${formatTask(awaited)} to ${goal} (at most ${SERVING_TIMEOUT_MS / 60_000} minutes)`
}

/** Returns a task that holds up the service's other replicas, as the orchestrator decides that. */
function findAwaitedTask(view: ReadView, service: Service, nowMs: number): Task | undefined {
  return [...view.tasks({ serviceId: service.id })].find((task) => {
    if (!shouldRun(task) || stateOf(task) === TaskState.RUNNING) return false
    // The steps of the decision are not applied, so a replacement needs no identity.
    const make = (_: unknown, desiredState: TaskState): Task => ({ ...task, id: '', status: undefined, desiredState })
    return decideSlot(slotInput({ view, service, nowMs, make }, task.slot)).usesLimit === true
  })
}
