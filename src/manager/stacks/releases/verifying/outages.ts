/**
 * Prevents a lost node from failing a release. The resulting errors and crashes begin seconds before the leader
 * declares the node down, and last until its services run again.
 */
import { NodeState, type Node, type ReleaseStep, type Service, type Task } from '../../../../../proto/gen/objects.ts'
import { isDiskFailure, listConditions } from '../../../../shared/causes/conditions.ts'
import { listEarlierRuns } from '../../../../shared/service-spec/process.ts'
import { hasEndedWithNode, isLost, shouldRun, mayRun } from '../../../task-rules/task-life.ts'
import { isSettled, observe, changedAtMs } from '../model/observe.ts'
import type { Run } from '../run.ts'

/** A heartbeat that was sent before an error may reach the leader up to this long after that error. */
const HEARTBEAT_DELAY_MS = 500
/** The time until task states and the proxies' counts reflect that a node has returned or gone down. */
const AFTERMATH_MS = 3_000
/**
 * The time allowed for a server to become ready. Without a health check, its task runs long before it responds. MySQL
 * needs half a minute to create its files.
 */
export const SERVER_START_MS = 45_000

const listTasks = ({ view }: Run, { id }: Service): readonly Task[] => [...view.tasks({ serviceId: id })]

/** Returns whether the task runs on a node with a failed disk. It may look healthy and still fail every request. */
const hasFailedDisk = ({ view }: Run, task: Task): boolean =>
  mayRun(task) && shouldRun(task) && listConditions(view.get('node', task.nodeId)).some(isDiskFailure)

function listNodes(run: Run): readonly Node[] {
  const services = run.content.services.flatMap(({ name }) => run.serviceOf(name) ?? [])
  const tasks = services.flatMap((service) => listTasks(run, service)).filter(mayRun)
  const nodeIds = new Set(tasks.map(({ nodeId }) => nodeId))
  return [...nodeIds].flatMap((id) => run.view.get('node', id) ?? [])
}

/** Returns true while a node of the stack is silent, and for a moment after one has gone down or returned. */
export function isInOutage(run: Run): boolean {
  const { view, nowMs, memory } = run
  const isAbsent = ({ status }: Node): boolean => status?.state !== NodeState.READY
  const absent = [...view.list('node')].some(isAbsent) ? listNodes(run).filter(isAbsent) : []
  const lostNodes = absent
    .flatMap((node) => (isLost(node) ? node.id : []))
    .sort()
    .join()
  if (!absent.every(isLost) || lostNodes !== memory.lostNodes) memory.outageUntilMs = nowMs + AFTERMATH_MS
  memory.lostNodes = lostNodes
  return nowMs < memory.outageUntilMs
}

/**
 * Returns true if the new tasks seem to fail, but a node of the stack has sent no heartbeat since the failure began.
 * Call this in every round, so that the wait resets when the failure clears.
 */
export function awaitsNodes(run: Run, seemsToFail: boolean): boolean {
  const { nowMs, memory, context } = run
  memory.failsSinceMs = seemsToFail ? (memory.failsSinceMs ?? nowMs) : undefined
  if (memory.failsSinceMs === undefined) return false
  const sinceMs = memory.failsSinceMs + HEARTBEAT_DELAY_MS
  return isInOutage(run) || listNodes(run).some((node) => !isLost(node) && nowMs - context.silenceMs(node.id) < sinceMs)
}

/**
 * Returns the step's possible dependencies that have lost a node during the release. These are databases, services in
 * `depends_on`, and any other service that has no task left.
 */
export function listLostDependencies(run: Run, { name }: Pick<ReleaseStep, 'name'>): readonly Service[] {
  const { view, content, release } = run
  const { dependsOn } = run.entryOf(name)
  const hasLostNode = (task: Task): boolean => {
    if (hasFailedDisk(run, task)) return true
    const sinceMs = release.meta?.createdAtMs ?? 0
    if (listEarlierRuns(task).some((ended) => hasEndedWithNode(ended) && changedAtMs(ended) >= sinceMs)) return true
    const isRecent = (task.meta?.updatedAtMs ?? 0) >= sinceMs
    // A task with a volume is not replaced when its node is lost, so it may have no recent update.
    if (mayRun(task)) return (isRecent || shouldRun(task)) && isLost(view.get('node', task.nodeId))
    return isRecent && hasEndedWithNode(task)
  }
  return content.services.flatMap((other) => {
    const service = other.name === name ? undefined : run.serviceOf(other.name)
    if (service === undefined || service.jobStatus !== undefined || !listTasks(run, service).some(hasLostNode))
      return []
    const isNeeded = other.wasDatabase || dependsOn.some((need) => need.service === other.name)
    return isNeeded || observe(view, service).servingOrDone === 0 ? service : []
  })
}

/** Returns true while a possible dependency of the step waits for a lost node, or for replacement tasks. */
export const lacksDependency = (run: Run, step: ReleaseStep): boolean =>
  listLostDependencies(run, step).some(
    (service) =>
      !isSettled(observe(run.view, service)) || listTasks(run, service).some((task) => hasFailedDisk(run, task)),
  )

/** Returns the time until which the step's crashes are ignored. Many programs exit when they lose their database. */
export function ignoreCrashesUntilMs(run: Run, step: ReleaseStep): number {
  const { ignoreCrashesUntilMs: byStep } = run.memory
  if (lacksDependency(run, step)) byStep.set(step.name, run.nowMs + SERVER_START_MS)
  return byStep.get(step.name) ?? 0
}
