/** Collects the samples of all nodes by service, and decides on each service's estimate. No clock and no I/O. */
import { TaskState, UpdateState } from '../../../proto/gen/objects.ts'
import type { Estimate, Estimate_Amounts as Amounts, Node, Service, Task } from '../../../proto/gen/objects.ts'
import type { NodeSample, TaskSample } from '../../../proto/gen/usage.ts'
import { MAX_TASK_BYTES, memoryForTasks } from '../placement/index.ts'
import { isBeingReleased } from '../facts/service-state.ts'
import type { ReadView } from '../store/index.ts'
import { isTaskDirty } from '../task-rules/dirty.ts'
import { shouldRun, stateOf } from '../task-rules/task-life.ts'
import { isPaused, isUpdating } from '../task-rules/update-status.ts'
import { NodePeaks } from './peaks.ts'

/** An estimate can fall at the end of each window. A day covers the cycle of most applications. */
const WINDOW_MS = 24 * 3_600_000
const MEMORY_STEP_BYTES = 4 * 2 ** 20
const CPU_STEP_NANOS = 0.01e9
/** CPU use is averaged over about five minutes. A burst only slows other tasks briefly, and needs no room. */
const CPU_SMOOTHING = 1 / 30
/** An upper bound for the values that a node reports, far above real machines. */
const MAX_TASK_NANO_CPUS = 4_096e9

const NO_AMOUNTS: Amounts = { memoryBytes: 0, nanoCpus: 0 }

/** The peaks of one service until `endMs`. A new leader starts new windows. */
interface Window {
  readonly endMs: number
  readonly specVersion: number
  readonly memory: NodePeaks
  readonly cpu: NodePeaks
  /** The node of the newest sample. A short job has no running task by the time it is reported. */
  lastNodeId: string
  /** Growth has ended in a kill, so the estimate may fall before the window ends. */
  hasNewKill: boolean
}

export class Estimator {
  readonly #windows = new Map<string, Window>()
  /** Node id → task id → smoothed CPU use in nanocores. */
  readonly #cpuAverages = new Map<string, ReadonlyMap<string, number>>()

  /**
   * Records a sample, and returns the services whose estimate may have to change. A node counts only for its own tasks,
   * and never for more than its size.
   *
   * @param nowMs on a monotonic clock
   */
  observe(view: ReadView, node: Node, sample: NodeSample, nowMs: number): ReadonlySet<string> {
    const due = new Set<string>()
    const averages = new Map<string, number>()
    for (const measured of sample.tasks) {
      const task = view.get('task', measured.taskId)
      const service = view.get('service', task?.serviceId ?? '')
      if (task?.nodeId !== node.id || service === undefined || wasRolledBack(service, task, node)) continue
      const used = this.#toAmounts(node, measured)
      averages.set(task.id, used.nanoCpus)
      const window = this.#openWindow(service, nowMs)
      if ((measured.kill?.grownBytes ?? 0) > 0) {
        window.memory.forget(node.id)
        window.hasNewKill = true
      }
      window.memory.add(node.id, used.memoryBytes)
      window.cpu.add(node.id, used.nanoCpus)
      window.lastNodeId = node.id
      if (window.hasNewKill || nowMs >= window.endMs || needsReview(view.get('estimate', service.id), used))
        due.add(service.id)
    }
    this.#cpuAverages.set(node.id, averages)
    return due
  }

  /** Returns the estimate to store; undefined if nothing changes. */
  decide(view: ReadView, service: Service, nowMs: number): Estimate | undefined {
    const stored = view.get('estimate', service.id)
    if (stored?.beforeUpdate !== undefined && hasRolledBack(service)) {
      this.#windows.delete(service.id)
      return { ...stored, current: stored.beforeUpdate, beforeUpdate: undefined }
    }
    const before = stored?.current ?? NO_AMOUNTS
    const current = this.#revise(view, service, before, nowMs)
    const isOnTrial = mayStillFail(view, service)
    const isSame = current.memoryBytes === before.memoryBytes && current.nanoCpus === before.nanoCpus
    const hasPassedTrial = stored?.beforeUpdate !== undefined && !isOnTrial
    if (isSame && !hasPassedTrial) return undefined
    const beforeUpdate = isOnTrial ? (stored?.beforeUpdate ?? stored?.current) : undefined
    return { id: service.id, meta: stored?.meta, current, beforeUpdate }
  }

  /** Forgets a removed service or node. */
  forget(id: string): void {
    this.#windows.delete(id)
    this.#cpuAverages.delete(id)
  }

  #revise(view: ReadView, service: Service, before: Amounts, nowMs: number): Amounts {
    const window = this.#findWindow(service)
    if (window === undefined) return before
    const running = [...view.tasks({ serviceId: service.id })].filter(isRunning)
    const nodeIds = new Set([window.lastNodeId, ...running.map(({ nodeId }) => nodeId)])
    const memoryBytes = window.memory.raise(before.memoryBytes, nodeIds)
    const nanoCpus = window.cpu.raise(before.nanoCpus, nodeIds)
    const { hasNewKill } = window
    window.hasNewKill = false
    if (nowMs < window.endMs)
      return { memoryBytes: hasNewKill ? window.memory.lower(memoryBytes) : memoryBytes, nanoCpus }
    this.#windows.delete(service.id)
    return { memoryBytes: window.memory.lower(memoryBytes), nanoCpus: window.cpu.lower(nanoCpus) }
  }

  /** A window outlives updates. After a rollback it is discarded, because it has the peaks of the failed version. */
  #findWindow(service: Service): Window | undefined {
    const window = this.#windows.get(service.id)
    if (window === undefined || window.specVersion === service.specVersion) return window
    return hasRolledBack(service) ? undefined : { ...window, specVersion: service.specVersion }
  }

  #openWindow(service: Service, nowMs: number): Window {
    const window = this.#findWindow(service) ?? {
      endMs: nowMs + WINDOW_MS,
      specVersion: service.specVersion,
      memory: new NodePeaks(MEMORY_STEP_BYTES),
      cpu: new NodePeaks(CPU_STEP_NANOS),
      lastNodeId: '',
      hasNewKill: false,
    }
    this.#windows.set(service.id, window)
    return window
  }

  #toAmounts(node: Node, { taskId, memoryBytes, peakMemoryBytes, cpus }: TaskSample): Amounts {
    const nanoCpus = Math.min(cpus * 1e9, node.description?.resources?.nanoCpus ?? 0, MAX_TASK_NANO_CPUS)
    const average = this.#cpuAverages.get(node.id)?.get(taskId) ?? 0
    return {
      memoryBytes: Math.min(Math.max(memoryBytes, peakMemoryBytes), memoryForTasks(node), MAX_TASK_BYTES),
      nanoCpus: average + (nanoCpus - average) * CPU_SMOOTHING,
    }
  }
}

function needsReview(stored: Estimate | undefined, used: Amounts): boolean {
  if (stored?.current === undefined || stored.beforeUpdate !== undefined) return true
  return used.memoryBytes > stored.current.memoryBytes || used.nanoCpus > stored.current.nanoCpus
}

const isRunning = (task: Task): boolean => shouldRun(task) && stateOf(task) === TaskState.RUNNING

const ROLLBACK_STATES: readonly (UpdateState | undefined)[] = [
  UpdateState.ROLLBACK_STARTED,
  UpdateState.ROLLBACK_PAUSED,
  UpdateState.ROLLBACK_COMPLETED,
]

const hasRolledBack = (service: Service): boolean => ROLLBACK_STATES.includes(service.updateStatus?.state)

const wasRolledBack = (service: Service, task: Task, node: Node): boolean =>
  hasRolledBack(service) && isTaskDirty(service, task, node)

/** Returns true while the service's current spec may be rolled back. */
function mayStillFail(view: ReadView, service: Service): boolean {
  if (hasRolledBack(service) || service.previousSpec === undefined) return false
  return isUpdating(service) || isPaused(service) || isBeingReleased(view, service)
}
