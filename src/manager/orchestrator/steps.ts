/** The changes that the orchestrators decide on, and their execution in a store transaction. */
import {
  StoredTaskCause,
  TaskState,
  type Handover,
  type Service,
  type Task,
  type StopOrder,
} from '../../../proto/gen/objects.ts'
import type { TaskCause } from '../../shared/causes/tasks.ts'
import type { WriteView } from '../store/index.ts'
import { preventRevokedStart } from '../task-rules/grants.ts'
import { mayGetConnections, withDesiredState } from '../task-rules/task-life.ts'
import { withStopOrder } from '../task-rules/stops.ts'
import { writeService } from '../task-rules/service-versions.ts'
import { afterRollback, hadFinishedBefore } from '../task-rules/ended.ts'
import { findSupervision, needsFreshContainer } from '../task-rules/supervision.ts'
import { planLeaving, withJoining } from './handover.ts'

/** What a node must know to restart a task without a manager. */
export type RestartRules = Pick<Task, 'supervision' | 'earlierDatabase'>

export type StoreStep =
  | { readonly type: 'create'; readonly task: Task }
  /** Lets a prepared or stopped task run. See `Task.awaited_sockets`. */
  | {
      readonly type: 'start'
      readonly taskId: string
      readonly state: TaskState
      readonly awaitedSockets: number | undefined
      readonly nowMs: number
    }
  /** Asks the node how many sockets a task has, before it moves. */
  | { readonly type: 'count-sockets'; readonly taskId: string }
  /** Terminates or halts a task immediately. */
  | { readonly type: 'desire'; readonly taskId: string; readonly state: TaskState }
  /** Terminates a task that its node cannot start. That uses up no restart attempt. */
  | { readonly type: 'displace'; readonly taskId: string }
  /** Removes the task from the load balancers. The withdrawal loop later sets the desired state `to`. */
  | { readonly type: 'withdraw'; readonly taskId: string; readonly to: TaskState; readonly nowMs: number }
  /**
   * Stops the task's process, and keeps the task. If it receives connections, the withdrawal loop completes this step.
   */
  | { readonly type: 'halt'; readonly taskId: string; readonly order: StopOrder; readonly nowMs: number }
  /** Begins the next phase of the task's handover, or ends it. */
  | { readonly type: 'handover'; readonly taskId: string; readonly handover: Handover | undefined }
  | { readonly type: 'supervise'; readonly taskId: string; readonly rules: RestartRules }
  | { readonly type: 'await-ports'; readonly taskId: string; readonly readyPorts: Task['readyPorts'] }
  /** Sets a state that only managers set: REJECTED or ORPHANED. */
  | {
      readonly type: 'declare'
      readonly taskId: string
      readonly state: TaskState
      readonly message: string
      readonly error: string
      readonly cause?: TaskCause
      readonly nowMs: number
    }
  /** Gives up the container and the addresses of a revivable task. */
  | { readonly type: 'forgo-revival'; readonly taskId: string }
  | { readonly type: 'remove'; readonly taskId: string }
  /** Updates the service: its update status, or its spec in a rollback. */
  | { readonly type: 'service'; readonly service: Service }

type Executors = { readonly [T in StoreStep['type']]: (view: WriteView, step: Extract<StoreStep, { type: T }>) => void }

const EXECUTORS: Executors = {
  create(view, { task }) {
    const supervision = findSupervision(view, view.get('service', task.serviceId))
    const replaced = task.predecessor && view.get('task', task.predecessor.taskId)
    const followsCrashLoop = replaced !== undefined && needsFreshContainer(replaced)
    const rules = { ...(supervision && { supervision }), ...(followsCrashLoop && { followsCrashLoop }) }
    view.create('task', withJoining(view, { ...task, ...rules }))
    preventRevokedStart(view, task.id)
  },
  supervise(view, { taskId, rules }) {
    changeTask(view, taskId, (task) => ({ ...task, ...rules }))
  },
  'await-ports'(view, { taskId, readyPorts }) {
    changeTask(view, taskId, (task) => ({ ...task, readyPorts }))
  },
  start(view, { taskId, state, awaitedSockets, nowMs }) {
    changeTask(view, taskId, (task) => {
      const started = { ...task, desiredState: state, ...(awaitedSockets && { awaitedSockets }) }
      if (task.stop === undefined) return started
      if (state !== TaskState.RUNNING) return { ...started, handover: undefined }
      return withJoining(view, { ...started, stop: undefined, notServingSinceMs: nowMs })
    })
    preventRevokedStart(view, taskId)
  },
  'count-sockets'(view, { taskId }) {
    changeTask(view, taskId, (task) => ({ ...task, reportsSockets: true }))
  },
  desire(view, { taskId, state }) {
    changeTask(view, taskId, (task) => {
      if (task.desiredState === state) return task
      const changed = withDesiredState(task, state, view)
      return task.stop === undefined ? changed : { ...changed, handover: undefined }
    })
  },
  halt(view, { taskId, order, nowMs }) {
    changeTask(view, taskId, (task) => ({
      ...withStopOrder(task, order),
      ...(mayGetConnections(task) ? { withdrawingSinceMs: nowMs } : { desiredState: TaskState.READY }),
      // The routes that need the task hold their requests, as they do while it is replaced.
      handover: order.isRestart && mayGetConnections(task) ? planLeaving(view, task, TaskState.SHUTDOWN) : undefined,
    }))
  },
  displace(view, { taskId }) {
    changeTask(view, taskId, (task) => ({
      ...withDesiredState(task, TaskState.SHUTDOWN, view),
      isDisplaced: true,
    }))
  },
  withdraw(view, { taskId, to, nowMs }) {
    changeTask(view, taskId, (task) => ({
      ...task,
      withdrawing: true,
      afterWithdrawal: to,
      withdrawingSinceMs: task.withdrawing ? task.withdrawingSinceMs : nowMs,
      handover: task.withdrawing ? task.handover : planLeaving(view, task, to),
    }))
  },
  handover(view, { taskId, handover }) {
    changeTask(view, taskId, (task) => ({ ...task, handover }))
  },
  declare(view, { taskId, state, message, error, cause, nowMs }) {
    changeTask(view, taskId, (task) => ({
      ...task,
      status: {
        ...(task.status ?? BLANK_STATUS),
        state,
        message,
        error,
        cause: cause && StoredTaskCause.create(cause),
        timestampMs: nowMs,
        appliedBy: '',
        appliedAtMs: nowMs,
      },
    }))
  },
  'forgo-revival'(view, { taskId }) {
    changeTask(view, taskId, (task) => ({ ...task, isRevivable: undefined }))
  },
  remove(view, { taskId }) {
    if (view.get('task', taskId) !== undefined) view.remove('task', taskId)
  },
  service(view, { service }) {
    const current = view.get('service', service.id)
    if (current === undefined) return
    // A rollback is the only way in which the orchestrator changes a spec.
    const atMs = service.updateStatus?.startedAtMs ?? 0
    const hadFinished = service.specVersion !== current.specVersion && hadFinishedBefore(view, current)
    writeService(view, hadFinished ? afterRollback(view, service) : service, {
      cause: 'rolled back, because a new task failed',
      isRollback: true,
      atMs,
    })
  },
}

const BLANK_STATUS: NonNullable<Task['status']> = {
  timestampMs: 0,
  state: TaskState.NEW,
  message: '',
  error: '',
  container: undefined,
  ports: [],
  appliedBy: '',
  appliedAtMs: 0,
}

function changeTask(view: WriteView, taskId: string, change: (task: Task) => Task): void {
  const task = view.get('task', taskId)
  if (task === undefined) return
  const changed = change(task)
  if (changed !== task) view.update('task', changed)
}

/**
 * Executes steps in the transaction in which they were decided. Steps for objects that no longer exist have no effect.
 */
export function applySteps(view: WriteView, steps: readonly StoreStep[]): void {
  for (const step of steps) (EXECUTORS[step.type] as (view: WriteView, step: StoreStep) => void)(view, step)
}

/** Returns the step that terminates a task. A task that may receive connections is withdrawn first. */
export function terminationStep(task: Task, to: TaskState, nowMs: number): StoreStep {
  return mayGetConnections(task)
    ? { type: 'withdraw', taskId: task.id, to, nowMs }
    : { type: 'desire', taskId: task.id, state: to }
}
