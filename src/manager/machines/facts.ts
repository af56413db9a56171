/** Reads from the store what the plan of a maintenance needs. Pure. */
import type { MachineReport } from '../../../proto/gen/maintenance.ts'
import { NodeState, RestartCondition, TaskState } from '../../../proto/gen/objects.ts'
import type { Maintenance_Turn as Turn, Node, Service, Task } from '../../../proto/gen/objects.ts'
import { toPlainText } from '../../shared/base/safe-text.ts'
import { eligibility } from '../task-rules/eligibility.ts'
import { shouldRun, newestFirst, stateOf } from '../task-rules/task-life.ts'
import { listActiveTasks, listEarlyLeavers } from '../task-rules/departure.ts'
import { DEFAULT_MONITOR_MS } from '../task-rules/update-status.ts'
import type { MemberStatus } from '../raft/contract.ts'
import { effectiveMode } from '../facts/service-state.ts'
import { volumeKeys, type ReadView } from '../store/index.ts'
import type { MaintenanceFacts, NodeHealth } from './plan.ts'
import { findChosenCondition } from '../task-rules/servers.ts'

export function readFacts(
  view: ReadView,
  members: readonly MemberStatus[],
  reports: readonly MachineReport[],
  nowMs: number,
): MaintenanceFacts {
  const describe = (node: Node): NodeHealth => {
    const member = members.find(({ nodeId, voter }) => voter && nodeId === node.id)
    const manager = member && { isLeader: member.leader, isReachable: member.reachable }
    return { hostname: hostnameOf(node), isReady: node.status?.state === NodeState.READY, manager }
  }
  return {
    nowMs,
    nodes: new Map([...view.list('node')].map((node) => [node.id, describe(node)])),
    reports: new Map(reports.map((report) => [report.nodeId, report])),
    beginTurn(report) {
      const services = [...groupTasks(view, report.nodeId).keys()]
      const running = Object.fromEntries(services.map(({ id }) => [id, listRunning(view, id).length]))
      return { nodeId: report.nodeId, sinceMs: nowMs, running, faults: [...listFaults(view, report).keys()] }
    },
    findRegression(turn, report) {
      const faults = [...listFaults(view, report)].flatMap(([key, text]) => (turn.faults.includes(key) ? [] : text))
      return faults[0] ?? findLackingService(view, turn, nowMs)
    },
    findVolumeObstacle: (nodeId) => findVolumeObstacle(view, nodeId),
    findRemainingTask: (nodeId) => findRemainingTask(view, nodeId),
  }
}

/** A worker chooses its name, and the record quotes it. */
const hostnameOf = (node: Node): string => toPlainText(node.description?.hostname ?? node.id).slice(0, 64)
const nameOf = ({ spec }: Service): string => spec?.annotations?.name ?? ''

const listRunning = (view: ReadView, serviceId: string): readonly Task[] =>
  [...view.tasks({ serviceId })].filter((task) => shouldRun(task) && stateOf(task) === TaskState.RUNNING)

/** Returns the tasks that may have processes on the node. */
function groupTasks(view: ReadView, nodeId: string): ReadonlyMap<Service, readonly Task[]> {
  const groups = Map.groupBy(listActiveTasks(view, nodeId), ({ serviceId }) => serviceId)
  return new Map(
    [...groups].flatMap(([id, tasks]) => {
      const service = view.get('service', id)
      return service ? [[service, tasks] as const] : []
    }),
  )
}

function listFaults(view: ReadView, { nodeId, proxyProblem }: MachineReport): ReadonlyMap<string, string> {
  const node = view.get('node', nodeId)
  const hostname = node ? hostnameOf(node) : ''
  const networkProblems = node?.description?.networkProblems ?? []
  const faults = new Map<string, string>()
  if (networkProblems.length > 0) faults.set('network', `${hostname} does not reach all nodes over the overlay`)
  if (proxyProblem !== '' && view.cluster()?.http?.enabled)
    faults.set('proxy', `the HTTP proxy on ${hostname} does not work`)
  return faults
}

/** A service that was changed during the turn may lack tasks for that reason. */
function findLackingService(view: ReadView, { nodeId, running, sinceMs }: Turn, nowMs: number): string {
  // A task that keeps crashing also runs for moments.
  const hasLasted = ({ status }: Task): boolean => {
    const startedAtMs = status?.appliedAtMs ?? 0
    return startedAtMs <= sinceMs || nowMs - startedAtMs >= DEFAULT_MONITOR_MS
  }
  for (const [id, before] of Object.entries(running)) {
    const service = view.get('service', id)
    if (service === undefined || (service.meta?.updatedAtMs ?? 0) > sinceMs) continue
    if (service.stop !== undefined) continue
    const mode = effectiveMode(service)
    const tasks = [...listRunning(view, id).filter(hasLasted), ...listCompleted(view, id, sinceMs)]
    const isLacking =
      mode?.$case === 'replicated'
        ? tasks.length < Math.min(before, mode.value.replicas)
        : mode?.$case === 'global' &&
          eligibility(service, view.get('node', nodeId)) === 'takes' &&
          !tasks.some((task) => task.nodeId === nodeId)
    if (isLacking && before > 0 && isRestarted(service))
      return `service ${nameOf(service)} lacks a task that it had before`
  }
  return ''
}

/** Returns the tasks that have exited with 0 since a time, unless a later one of their slot has run or failed. */
function listCompleted(view: ReadView, serviceId: string, sinceMs: number): readonly Task[] {
  const started = [...view.tasks({ serviceId })].filter((task) => stateOf(task) >= TaskState.RUNNING)
  const slots = Map.groupBy(started.sort(newestFirst), ({ slot, nodeId }) => slot || nodeId)
  return [...slots.values()]
    .flatMap(([newest]) => newest ?? [])
    .filter((task) => stateOf(task) === TaskState.COMPLETE && (task.status?.appliedAtMs ?? 0) >= sinceMs)
}

const isRestarted = ({ spec }: Service): boolean => findChosenCondition(spec) !== RestartCondition.NONE

function findVolumeObstacle(view: ReadView, nodeId: string): string {
  for (const { name, operation, replication } of view.byName('volume', volumeKeys.node(nodeId))) {
    if (operation) return `volume ${name} is being moved or restored`
    if (replication?.copies.some(({ current, excluded }) => !current && !excluded))
      return `a replica of volume ${name} is not up to date`
  }
  return ''
}

/** The orchestrator empties the node. A job may finish first, and global services leave last. */
function findRemainingTask(view: ReadView, nodeId: string): string {
  const isGlobal = ({ slot }: Task): boolean => slot === 0
  const [task] = [...listEarlyLeavers(view, nodeId), ...listActiveTasks(view, nodeId).filter(isGlobal)]
  const service = task && view.get('service', task.serviceId)
  if (service === undefined) return ''
  return service.jobStatus
    ? `job ${nameOf(service)} still runs`
    : `a task of service ${nameOf(service)} has not stopped yet`
}
