/** Builds the scheduler's state from the store. */
import { TaskState, type Task } from '../../../proto/gen/objects.ts'
import { findEstimate, type SamplesByNode } from '../placement/index.ts'
import type { ReadView } from '../store/index.ts'
import { SchedulerCore } from './core.ts'
import { FAILURE_WINDOW_MS } from './failures.ts'

/** @param addTask passes a task to the core. The caller decides when tasks with volumes get their binding */
export function loadCore(
  view: ReadView,
  samples: SamplesByNode,
  now: { readonly monotonicMs: number; readonly wallMs: number },
  addTask: (core: SchedulerCore, task: Task) => void,
): SchedulerCore {
  const core = new SchedulerCore()
  const failures: Failure[] = []
  core.setStrategy(view.cluster()?.spec?.schedulerStrategy ?? '')
  for (const network of view.list('network')) core.setNetwork(network)
  for (const node of view.list('node')) core.setNode(node)
  for (const service of view.list('service')) {
    core.setService(service)
    core.setEstimate(service.id, findEstimate(view, service.id))
  }
  for (const [nodeId, sample] of samples) core.setSample(nodeId, sample)
  for (const task of view.list('task')) {
    addTask(core, task)
    const failure = recentFailure(task, now.wallMs)
    if (failure !== undefined) failures.push(failure)
  }
  failures.sort((left, right) => right.agoMs - left.agoMs)
  for (const { task, agoMs } of failures) core.noteFailure(task, now.monotonicMs - agoMs)
  return core
}

interface Failure {
  readonly task: Task
  readonly agoMs: number
}

/** Returns a recent failure from the time before this manager was leader, as far as the task history contains it. */
function recentFailure(task: Task, wallMs: number): Failure | undefined {
  const state = task.status?.state ?? TaskState.NEW
  if (state !== TaskState.FAILED && state !== TaskState.REJECTED) return undefined
  const agoMs = Math.max(0, wallMs - (task.status?.appliedAtMs ?? 0))
  return agoMs < FAILURE_WINDOW_MS ? { task, agoMs } : undefined
}
