/** Builds the scheduler's state from the store. */
import { TaskState, type Task } from '../../../proto/gen/objects.ts'
import { findEstimate, type SamplesByNode } from '../placement/index.ts'
import type { Change, ReadView } from '../store/index.ts'
import { SchedulerCore } from './core.ts'
import { FAILURE_WINDOW_MS } from './failures.ts'

/** The kinds of objects that the core needs before the nodes' samples and the tasks, in their order. */
export const KINDS_BEFORE_TASKS = ['cluster', 'network', 'node', 'service'] as const

/** @param addTask passes a task to the core. The caller decides when tasks with volumes get their binding */
export function loadCore(
  view: ReadView,
  samples: SamplesByNode,
  now: { readonly monotonicMs: number; readonly wallMs: number },
  addTask: (core: SchedulerCore, task: Task) => void,
): SchedulerCore {
  const core = new SchedulerCore()
  for (const kind of KINDS_BEFORE_TASKS)
    for (const object of view.list(kind)) applyChange(core, view, { kind, type: 'create', object })
  for (const [nodeId, sample] of samples) core.setSample(nodeId, sample)
  for (const task of view.list('task')) addTask(core, task)
  for (const { task, agoMs } of listRecentFailures(view, now.wallMs)) core.noteFailure(task, now.monotonicMs - agoMs)
  return core
}

/** Passes the change of any object but a task to the core. */
export function applyChange(core: SchedulerCore, view: ReadView, change: Change): void {
  const removed = change.type === 'remove'
  const { id } = change.object
  if (!removed && (change.kind === 'service' || change.kind === 'estimate'))
    core.setEstimate(id, findEstimate(view, id))
  if (isKind(change, 'node')) {
    if (removed) core.removeNode(id)
    else core.setNode(change.object)
  } else if (isKind(change, 'service')) {
    if (removed) core.removeService(id)
    else core.setService(change.object)
  } else if (isKind(change, 'network')) {
    if (removed) core.removeNetwork(id)
    else core.setNetwork(change.object)
  } else if (isKind(change, 'cluster')) core.setStrategy(change.object.spec?.schedulerStrategy ?? '')
}

export function isKind<K extends Change['kind']>(change: Change, kind: K): change is Change<K> {
  return change.kind === kind
}

interface Failure {
  readonly task: Task
  readonly agoMs: number
}

/** Returns the failures from the time before this manager was leader, as far as the history has them. Oldest first. */
export function listRecentFailures(view: ReadView, wallMs: number): readonly Failure[] {
  const failures: Failure[] = []
  for (const task of view.list('task')) {
    const state = task.status?.state ?? TaskState.NEW
    if (state !== TaskState.FAILED && state !== TaskState.REJECTED) continue
    const agoMs = Math.max(0, wallMs - (task.status?.appliedAtMs ?? 0))
    if (agoMs < FAILURE_WINDOW_MS) failures.push({ task, agoMs })
  }
  return failures.sort((left, right) => right.agoMs - left.agoMs)
}
