/**
 * Defines the life cycle of a task on its node. Pure.
 *
 * The observed state only advances, except in a supervised task (supervisor.ts). Only managers change the desired
 * state. `nextStep` returns the next step. The runner executes it, and passes the result to `afterSuccess`, `afterExit`
 * or `afterFailure`.
 */
import { TaskState, type ProcessStatus } from '../../../proto/gen/objects.ts'
import { EssaimError, internalError, explainError, hasCode } from '../../shared/base/errors.ts'
import { NODE_WENT_DOWN, NODE_OUT_OF_MEMORY } from '../../shared/causes/node-down.ts'
import { mentionsFullDisk } from '../../shared/causes/foreign-texts.ts'
import { formatMemoryLimit } from '../../shared/causes/task-sentences.ts'
import { type TaskCause, type TaskError, parseTaskCause } from '../../shared/causes/tasks.ts'
import { withRestriction, type RestrictionFacts } from '../../shared/causes/restrictions.ts'

export type TaskStep =
  /** Nothing to do until the desired state changes. */
  | { readonly kind: 'idle' }
  /** Only report this state. */
  | { readonly kind: 'advance'; readonly state: TaskState; readonly message: string }
  | { readonly kind: 'prepare' }
  | { readonly kind: 'start' }
  | { readonly kind: 'wait' }
  /** Ends the process of a stopped replica. The task returns to READY. */
  | { readonly kind: 'halt' }
  | { readonly kind: 'shutdown' }

export interface Outcome {
  readonly state: TaskState
  readonly message: string
  readonly error: string
  /** Set with every error. */
  readonly cause?: TaskCause | undefined
  /** For a supervised task: the fields of its process status that change. */
  readonly process?: Partial<ProcessStatus>
}

export interface Exit {
  readonly exitCode: number
  /** Error message of the runtime. '' for a normal exit. */
  readonly error: string
  /** Set if the kernel has killed a process of the task for lack of memory. `limitBytes` is 0 without a limit. */
  readonly outOfMemory?: { readonly limitBytes: number }
  /** Set if the executor has ended the task, or treats its end as a failure. */
  readonly cause?: TaskCause
  /** The operation that containment refused before the task exited. */
  readonly refused?: RestrictionFacts
}

/** Exit code after SIGKILL. */
const KILLED = 137

const IDLE: TaskStep = { kind: 'idle' }

export function nextStep(observed: TaskState, desired: TaskState): TaskStep {
  if (observed >= TaskState.COMPLETE) return IDLE
  if (desired >= TaskState.SHUTDOWN) return { kind: 'shutdown' }
  if (observed === TaskState.RUNNING) return { kind: 'wait' }
  if (observed >= desired) return IDLE
  if (observed < TaskState.ASSIGNED) return IDLE
  if (observed < TaskState.ACCEPTED) return { kind: 'advance', state: TaskState.ACCEPTED, message: 'accepted' }
  if (observed < TaskState.PREPARING) return { kind: 'advance', state: TaskState.PREPARING, message: 'preparing' }
  if (observed < TaskState.READY) return { kind: 'prepare' }
  if (observed < TaskState.STARTING) return { kind: 'advance', state: TaskState.STARTING, message: 'starting' }
  return { kind: 'start' }
}

/** Returns the outcome of a successful `prepare`, `start` or `shutdown`. */
export function afterSuccess(step: 'prepare' | 'start' | 'shutdown'): Outcome {
  if (step === 'prepare') return { state: TaskState.READY, message: 'prepared', error: '' }
  if (step === 'start') return { state: TaskState.RUNNING, message: 'started', error: '' }
  return { state: TaskState.SHUTDOWN, message: 'shutdown', error: '' }
}

/** Returns the outcome after `wait`. */
export function afterExit(exit: Exit): Outcome {
  if (exit.exitCode === 0 && exit.error === '') return { state: TaskState.COMPLETE, message: 'finished', error: '' }
  return { state: TaskState.FAILED, message: 'started', error: exitText(exit), cause: toExitCause(exit) }
}

function toExitCause({ exitCode, error, outOfMemory, cause, refused }: Exit): TaskCause {
  if (cause !== undefined) return cause
  if (error === NODE_WENT_DOWN) return { code: 'node-down', exitCode }
  if (error === NODE_OUT_OF_MEMORY) return { code: 'node-out-of-memory', exitCode }
  if (error !== '') return { code: 'other' }
  return outOfMemory ? { code: 'out-of-memory', exitCode, ...outOfMemory } : { code: 'exited', exitCode, ...refused }
}

/** Returns the error for a task that has ended while it was starting. */
export function toExitError(exit: Exit): EssaimError {
  return internalError('task-exited', exitText(exit), { facts: { exitCode: exit.exitCode, ...toExitCause(exit) } })
}

/**
 * Returns what the status of a task says about the error of a step. An error with the code of a cause has its facts
 * too.
 */
export function toTaskError(thrown: unknown): TaskError {
  const error = explainError(thrown)
  if (mentionsFullDisk(error)) return { error, cause: { code: 'disk-full' } }
  const origin = hasCode(thrown, 'container-start-failed') ? thrown.cause : thrown
  if (!(origin instanceof EssaimError)) return { error, cause: { code: 'other' } }
  // The facts of `task-exited` have a code of their own.
  return { error, cause: parseTaskCause({ code: origin.code, ...origin.facts }) }
}

/** Returns the message with which `service ps` shows how a task ended. */
function exitText(exit: Exit): string {
  if (exit.cause?.code === 'evicted') return exit.error
  if (exit.exitCode === 0 && exit.error !== '') return withRestriction(`task: ${exit.error}`, exit.refused ?? {})
  const status = `task: non-zero exit (${exit.exitCode})`
  if (exit.outOfMemory === undefined)
    return withRestriction(exit.error === '' ? status : `${status}: ${exit.error}`, exit.refused ?? {})
  const reason = exit.error || formatMemoryLimit(exit.outOfMemory)
  // `service ps` shows only the first 30 characters.
  return exit.exitCode === KILLED
    ? `killed: out of memory (${reason})`
    : `${status}: a process was killed: out of memory (${reason})`
}

/**
 * Returns the outcome of a failed step. A task that had not started is REJECTED, and a task that had started is FAILED.
 * If it was to be shut down anyway, it is SHUTDOWN.
 */
export function afterFailure(observed: TaskState, desired: TaskState, thrown: unknown): Outcome {
  const error = toTaskError(thrown)
  if (desired >= TaskState.SHUTDOWN) return { state: TaskState.SHUTDOWN, message: 'shutdown', ...error }
  if (observed >= TaskState.STARTING)
    return { state: TaskState.FAILED, message: observed >= TaskState.RUNNING ? 'started' : 'starting', ...error }
  return { state: TaskState.REJECTED, message: observed >= TaskState.PREPARING ? 'preparing' : 'assigned', ...error }
}

/**
 * Turns the failure of a task that has exited with 0 before it was healthy into its completion. A setup command often
 * inherits the health check of its image's server.
 */
export function withCleanExit(outcome: Outcome): Outcome {
  const { state, cause } = outcome
  const isClean = state === TaskState.FAILED && cause?.code === 'exited' && cause.exitCode === 0
  return isClean ? afterExit({ exitCode: 0, error: '' }) : outcome
}

/** Returns whether the desired state makes the current step pointless, so that it must be aborted. */
export function interrupts(step: TaskStep['kind'], desired: TaskState): boolean {
  return desired >= TaskState.SHUTDOWN && (step === 'prepare' || step === 'start' || step === 'wait')
}
