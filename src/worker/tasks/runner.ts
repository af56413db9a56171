/**
 * Takes one task through its states, with the controller of an executor.
 *
 * A bug in a step leaves the task and its container as they are, and the step is repeated. The exception is a bug that
 * keeps a container from starting. It fails the task like any other error, so that a release can roll back.
 */
import {
  TaskState,
  type Task,
  type TaskLinks,
  type TaskStatus,
  ProcessStatus,
  ProcessPhase,
} from '../../../proto/gen/objects.ts'
import { bestEffort } from '../../shared/base/best-effort.ts'
import type { Bulkhead } from '../../shared/base/bulkhead.ts'
import type { Clock, Timer } from '../../shared/base/clock.ts'
import { sleep, sleepUnlessAborted } from '../../shared/base/clock.ts'
import { explainError, hasCode, internalError, messageOf } from '../../shared/base/errors.ts'
import { findBug, type Faults, type FaultSite } from '../../shared/base/faults.ts'
import { untilAborted } from '../../shared/base/lifecycle.ts'
import type { Logger } from '../../shared/base/logger.ts'
import { isHeldBack } from '../../shared/service-spec/databases.ts'
import { Replica, type ReplicaCommands } from './replica.ts'
import { compareStatuses, countRevivals } from '../../shared/service-spec/process.ts'
import type { TaskController, ContainerRuns } from '../executor/contract.ts'
import type { FaultGuard } from './node-faults.ts'
import {
  afterExit,
  afterFailure,
  afterSuccess,
  interrupts,
  nextStep,
  type Outcome,
  type TaskStep,
  toTaskError,
  withCleanExit,
} from './transitions.ts'
import { ReportLimit } from './report-limit.ts'
import { Supervisor } from './supervisor.ts'

export interface RunnerComponents {
  readonly clock: Clock
  readonly logger: Logger
  readonly faults: Faults
  /** Calls `retry` of a runner that has failed. */
  readonly bulkhead: Pick<Bulkhead, 'fail' | 'forget'>
  readonly nodeId: string
  readonly guard?: FaultGuard | undefined
  controller(task: () => Task): TaskController
  report(taskId: string, status: TaskStatus): void
  /** Resolves when the status is on the node's disk. */
  store(taskId: string, status: TaskStatus): Promise<void>
  hasManager(): boolean
  /** See `NodeDescription.bootId`. */
  bootId?(): string | undefined
  /** Resolves when a task may start. See `StartGate`. */
  mayStart(signal: AbortSignal): Promise<void>
  /** See `ExecutorContext`. */
  networkSettled(signal: AbortSignal, task: Task): Promise<void>
}

/**
 * Pauses between attempts to remove a container, which may fail because a mount is busy. After the last one,
 * `TaskSet` takes over.
 */
const REMOVE_PAUSES_MS = [200, 1_000, 5_000, 30_000]

/** The other server may be in any container of the node, so nothing announces its end to this task. */
const HELD_BACK_RETRY_MS = 500

/** An inspection can fail for a moment, for example while the node has no file descriptors left. */
const CONFIRM_RETRY_MS = 2_000

/** A process that does not exit even after SIGKILL may wait for a device, which can recover. */
const HALT_RETRY_MS = 2_000

/** A repeated step has succeeded if it runs this long. It may last as long as the container. */
const RECOVERY_MS = 2_000

const NETWORK_POLL_MS = 1_000

export class TaskRunner {
  readonly #components: RunnerComponents
  readonly #controller: TaskController
  readonly #closed = new AbortController()
  /**
   * Aborted when the worker stops. The worker does not wait for a task's grace period: the next process stops the task.
   */
  readonly #abandoned = new AbortController()
  readonly #reports: ReportLimit
  readonly #replica: Replica
  /** The id of the stop that is being carried out or is complete. Undefined while the replica may run. */
  #haltedId: string | undefined
  /** The container of a stopped replica may be missing: its volumes were still moving, or a user has removed it. */
  #mustCheckContainer = false
  /** This essaimd has seen the task's process, so the machine has not been off since. */
  #hasSeenProcess = false
  #task: Task
  #status: TaskStatus
  #step: TaskStep['kind'] = 'idle'
  #operation: AbortController | undefined
  #wake: (() => void) | undefined
  #loop: Promise<void> | undefined
  #confirmTimer: Timer | undefined
  #recoveryTimer: Timer | undefined

  /** @param kept the last status from an earlier process */
  constructor(components: RunnerComponents, task: Task, kept: TaskStatus | undefined) {
    this.#components = components
    this.#task = task
    this.#status = newest(task.status, kept)
    this.#controller = components.controller(() => this.#task)
    this.#reports = new ReportLimit(components.clock, () => this.#report())
    this.#replica = new Replica({
      clock: components.clock,
      closed: this.#closed.signal,
      task: () => this.#task,
      status: () => this.#status,
      hasManager: () => components.hasManager(),
      hasExited: async () => (await this.#controller.runs?.read(this.#closed.signal))?.state === 'exited',
      reconsider: () => this.#reconsider(),
      publish: (order) => {
        const localOrder = order && { ...order, bootId: components.bootId?.() }
        this.#publish({ ...this.#status, localOrder, process: this.#status.process ?? ProcessStatus.create() })
        this.#reports.flush()
        return components.store(task.id, this.#status)
      },
    })
  }

  get task(): Task {
    return this.#task
  }

  get status(): TaskStatus {
    return this.#status
  }

  get controller(): TaskController {
    return this.#controller
  }

  /** Undefined unless the task can be stopped and started now. */
  get replica(): ReplicaCommands | undefined {
    return this.#replica.acceptsCommands || this.#replica.isRevivable ? this.#replica : undefined
  }

  start(): void {
    this.#loop ??= this.#runUntilClosed()
    void this.#maybeConfirm()
  }

  /** Repeats whatever may have failed because of a bug. */
  retry(): void {
    const { clock, bulkhead } = this.#components
    if (this.#closed.signal.aborted || this.#recoveryTimer !== undefined) return
    this.#recoveryTimer = clock.after(RECOVERY_MS, () => {
      this.#recoveryTimer = undefined
      bulkhead.forget(this.#task.id)
    })
    if (isOutdated(this.#task.status, this.#status)) this.#reports.request()
    this.#wake?.()
    void this.#maybeConfirm()
  }

  #fail(error: unknown): void {
    this.#recoveryTimer?.clear()
    this.#recoveryTimer = undefined
    this.#components.bulkhead.fail({ type: 'task', id: this.#task.id }, findBug(error) ?? error)
  }

  /** Handles an error after which the work goes on, or is repeated anyway. */
  #warn(error: unknown, message: string, level: 'warn' | 'debug' = 'warn'): void {
    if (findBug(error)) this.#fail(error)
    else this.#components.logger[level]({ taskId: this.#task.id, error: messageOf(error) }, message)
  }

  #report(): void {
    try {
      this.#components.report(this.#task.id, this.#status)
    } catch (error) {
      this.#fail(error)
    }
  }

  /** Applies a newer version of the task. A changed desired state also interrupts a running step. */
  update(task: Task): void {
    const becomesSupervised = this.#task.supervision === undefined && task.supervision !== undefined
    const hasNewTimeout = task.stopTimeoutSeconds !== this.#task.stopTimeoutSeconds
    this.#task = task
    // A revoked grant must not wait for a grace period that has begun already.
    if (hasNewTimeout && task.stopTimeoutSeconds !== undefined && ['shutdown', 'halt'].includes(this.#step))
      void bestEffort('shorten the grace period of a task', () => this.#controller.shutdown(this.#closed.signal))
    if (countRevivals(task.status) > countRevivals(this.#status)) this.#status = newest(task.status, this.#status)
    // A cluster that is restored from a backup must not get the order a second time.
    const isOrderRecorded = this.#status.localOrder !== undefined && this.#replica.pendingOrder === undefined
    if (isOrderRecorded) this.#publish({ ...this.#status, localOrder: undefined })
    else if (isOutdated(task.status, this.#status)) this.#publish(this.#status)
    if (becomesSupervised && (this.#step === 'start' || this.#step === 'wait'))
      this.#operation?.abort(new Error('a supervisor takes over'))
    this.#reconsider()
    void this.#maybeConfirm()
  }

  /** Interrupts the current step if another one is due. */
  #reconsider(): void {
    // A second stop repeats the signal only if it has its own timeout.
    const mayHalt = this.#step !== 'halt' || this.#task.stop?.timeoutSeconds !== undefined
    if (interrupts(this.#step, this.#task.desiredState) || (this.#mustHalt && mayHalt))
      this.#operation?.abort(new Error('the desired state has changed'))
    this.#replica.changed()
    this.#wake?.()
  }

  get #mustHalt(): boolean {
    // The start may arrive together with the revival. The last exit must count as a stop even then.
    if (this.#status.state === TaskState.READY && this.#status.process?.phase === ProcessPhase.REVIVED) return true
    return this.#replica.isStopped && this.#haltedId !== (this.#task.stop?.id ?? '')
  }

  /** Tells a release that the task is alive. The release waits for that, or for the report of the task's end. */
  async #maybeConfirm(): Promise<void> {
    await this.#confirm().catch((error: unknown) => this.#fail(error))
  }

  async #confirm(): Promise<void> {
    const { needsConfirmation, status } = this.#task
    // A restart discards the confirmation, and the managers do not send the status again.
    const isStored = status?.isConfirmed === true && compareStatuses(status, this.#status) >= 0
    if (needsConfirmation !== true || isStored) return
    const isAlive = await this.#controller.isAlive?.().catch((error: unknown) => {
      this.#warn(error, 'container of a task could not be inspected')
      return false
    })
    if (this.#status.state !== TaskState.RUNNING || this.#closed.signal.aborted) return
    this.#confirmTimer?.clear()
    if (isAlive === false) {
      this.#confirmTimer = this.#components.clock.after(CONFIRM_RETRY_MS, () => void this.#maybeConfirm())
      return
    }
    this.#publish({ ...this.#status, isConfirmed: true })
  }

  /** Adds observations to the status, and reports it if they are new. */
  addLinks(observed: Partial<TaskLinks>): void {
    const known = this.#status.links ?? { serviceIds: [] }
    const sockets = observed.sockets ?? known.sockets
    const serviceIds = [...new Set([...known.serviceIds, ...(observed.serviceIds ?? [])])]
    if (sockets === known.sockets && serviceIds.length === known.serviceIds.length) return
    this.#publish({ ...this.#status, links: { sockets, serviceIds } })
  }

  /** Stops managing the task. Its container keeps running. */
  async close(): Promise<void> {
    this.#abandoned.abort(new Error('the worker is stopping'))
    await this.#endLoop()
  }

  async #endLoop(): Promise<void> {
    this.#closed.abort(new Error('the worker is stopping'))
    this.#operation?.abort(this.#closed.signal.reason)
    this.#confirmTimer?.clear()
    this.#recoveryTimer?.clear()
    this.#wake?.()
    await this.#loop
    this.#reports.flush()
  }

  /** Ends a task that no longer belongs to this node. Resolves with false if its container could not be removed. */
  async remove(): Promise<boolean> {
    const wasRunning = this.#status.state < TaskState.COMPLETE
    await this.#endLoop()
    const never = new AbortController().signal
    try {
      if (wasRunning) await this.#controller.shutdown(never)
    } catch (error) {
      this.#warn(error, 'task could not be stopped before its removal')
    }
    for (const pauseMs of [0, ...REMOVE_PAUSES_MS]) {
      if (pauseMs > 0) await sleep(this.#components.clock, pauseMs)
      try {
        await this.#controller.remove()
        return true
      } catch (error) {
        this.#warn(error, 'container of a task could not be removed')
      }
    }
    return false
  }

  async #runUntilClosed(): Promise<void> {
    while (!this.#closed.signal.aborted) {
      try {
        await this.#run()
      } catch (error) {
        this.#step = 'idle'
        this.#fail(error)
        await this.#untilWoken()
      }
    }
  }

  async #untilWoken(): Promise<void> {
    if (this.#closed.signal.aborted) return
    await new Promise<void>((resolve) => {
      this.#wake = resolve
    })
    this.#wake = undefined
  }

  async #run(): Promise<void> {
    const closed = this.#closed.signal
    if (this.#status.state >= TaskState.COMPLETE) await this.#stopIfRunning()
    while (!closed.aborted) {
      const step = this.#takeNextStep()
      this.#step = step.kind
      if (step.kind === 'idle') await this.#untilWoken()
      else if (step.kind === 'advance') this.#advance({ state: step.state, message: step.message, error: '' })
      else if (step.kind === 'halt') await this.#halt()
      else await this.#operate(step.kind)
    }
  }

  #takeNextStep(): TaskStep {
    if (this.#mustHalt) return { kind: 'halt' }
    const { isStopped, desiredState } = this.#replica
    if (!isStopped && this.#haltedId !== undefined) {
      this.#haltedId = undefined
      this.#mustCheckContainer = true
    }
    if (this.#mustCheckContainer && this.#status.state === TaskState.READY && desiredState <= TaskState.RUNNING) {
      this.#mustCheckContainer = false
      return { kind: 'prepare' }
    }
    return nextStep(this.#status.state, desiredState)
  }

  /** Ends the process of a stopped replica, and confirms the stop. An error must not end the task, so this retries. */
  async #halt(): Promise<void> {
    const { clock } = this.#components
    const stopId = this.#task.stop?.id ?? ''
    this.#haltedId = stopId
    this.#operation = new AbortController()
    const { signal } = this.#operation
    try {
      // The timeout of a revocation also overrides that of a `docker stop`.
      if (this.#task.stopTimeoutSeconds === undefined) await untilAborted(this.#replica.untilClientsDone(), signal)
      await untilAborted(this.#endProcess(signal), signal)
      const facts = await this.#controller.facts()
      this.#mustCheckContainer = facts.container === undefined
      if (stopId !== '') this.#status = { ...this.#status, confirmedStopId: stopId }
      const state = this.#status.state < TaskState.READY ? this.#status.state : TaskState.READY
      const process = { phase: ProcessPhase.DOWN, runId: '', hasKeptFiles: undefined }
      this.#advance({ state, message: 'stopped', error: '', process }, facts)
    } catch (error) {
      this.#haltedId = undefined
      if (findBug(error)) throw error
      if (!signal.aborted) this.#warn(error, 'cannot stop a replica yet')
      await sleepUnlessAborted(clock, HALT_RETRY_MS, signal)
    } finally {
      this.#operation = undefined
    }
  }

  async #endProcess(signal: AbortSignal): Promise<void> {
    const { runs } = this.#controller
    // The process has ended by itself just before. The next start must not apply the restart policy to that exit.
    if ((await runs?.read(signal))?.state === 'exited') await runs?.expectRestart(this.#status.process?.restarts ?? 0)
    await this.#controller.shutdown(signal)
  }

  async #operate(kind: 'prepare' | 'start' | 'wait' | 'shutdown'): Promise<void> {
    const operation = new AbortController()
    this.#operation = operation
    let outcome: Outcome
    const runs = this.#task.supervision && this.#controller.runs
    try {
      const isRepeated = kind === 'prepare' && this.#status.state === TaskState.READY
      if (isRepeated) await this.#controller.untilVolumesUsable?.(operation.signal)
      if (runs && (kind === 'start' || kind === 'wait')) outcome = await this.#supervise(runs, operation.signal)
      else if (kind === 'wait') outcome = afterExit(await this.#controller.wait(operation.signal))
      else {
        if (kind === 'shutdown') await untilAborted(this.#controller.shutdown(operation.signal), this.#abandoned.signal)
        else await this.#runGuarded(kind, operation.signal)
        if (kind === 'start')
          await this.#controller.untilListening?.(operation.signal, (error) =>
            this.#advance({ state: TaskState.STARTING, message: 'starting', error, cause: { code: 'port-closed' } }),
          )
        outcome = afterSuccess(kind)
      }
    } catch (error) {
      // The step was interrupted. The desired state decides what follows.
      if (operation.signal.aborted) return
      if (findBug(error)) throw error
      outcome = afterFailure(this.#status.state, this.#task.desiredState, error)
      if (this.#task.startsAsInCompose === true) outcome = withCleanExit(outcome)
      this.#components.logger.debug({ taskId: this.#task.id, step: kind, error: messageOf(error) }, 'task failed')
      if (kind === 'start' || kind === 'wait') await this.#stopIfRunning()
    } finally {
      this.#operation = undefined
    }
    await this.#advanceWithFacts(await this.#attribute(outcome))
  }

  async #attribute(outcome: Outcome): Promise<Outcome> {
    return (await this.#components.guard?.attribute(outcome)) ?? outcome
  }

  /** Runs the container for as long as its restart policy says. */
  async #supervise(runs: ContainerRuns, signal: AbortSignal): Promise<Outcome> {
    const supervisor = new Supervisor({
      clock: this.#components.clock,
      logger: this.#components.logger,
      controller: this.#controller,
      runs,
      task: () => ({ ...this.#task, status: this.#status }),
      start: (starting, needsManager) => this.#runGuarded('start', starting, needsManager && !this.#hasSeenProcess),
      exited: () => this.#replica.exited(),
      attribute: (outcome) => this.#attribute(outcome),
      report: async (outcome) => {
        await this.#advanceWithFacts(outcome)
        if (outcome.state === TaskState.RUNNING) void this.#maybeConfirm()
      },
    })
    const outcome = await supervisor.run(signal).finally(() => {
      this.#hasSeenProcess ||= supervisor.hasSeenProcess
    })
    // If a guard has refused the last restart, the engine still shows the container as restarting.
    await this.#stopIfRunning()
    return outcome
  }

  /** Prepares or starts the task. While its node cannot do that, the task waits, and its status says why. */
  #runGuarded(kind: 'prepare' | 'start', signal: AbortSignal, needsManager = true): Promise<void> {
    const act = (): Promise<void> =>
      kind === 'start' ? this.#start(signal, needsManager) : this.#controller.prepare(signal)
    const step = (): Promise<void> => this.#failAfterBug(kind, () => this.#withNetworks(act, signal))
    const explain = (error: string): void => {
      const { state, message } = this.#status
      this.#advance({ state, message, error, cause: error === '' ? undefined : { code: 'node-fault' } })
    }
    return this.#components.guard?.run(this.#task, step, explain, signal) ?? step()
  }

  /** Records a bug that keeps the container from starting, and turns it into an ordinary failure of the step. */
  async #failAfterBug(kind: 'prepare' | 'start', step: () => Promise<void>): Promise<void> {
    const { faults } = this.#components
    try {
      await step()
      if (kind === 'start') faults.clear(toStartSite(this.#task))
    } catch (error) {
      const bug = findBug(error)
      if (bug === undefined || (await this.#controller.isAlive?.()) === true) throw error
      faults.note(toStartSite(this.#task), bug)
      throw internalError('start-fault', `cannot ${kind} the task, because of a bug in Essaim: ${messageOf(bug)}`)
    }
  }

  /** Repeats a step that a failed network has refused, once that network works. The task's status says why it waits. */
  async #withNetworks(step: () => Promise<void>, signal: AbortSignal): Promise<void> {
    const explain = (error: string): void => {
      const { state, message } = this.#status
      if (error !== this.#status.error)
        this.#advance({ state, message, error, cause: error === '' ? undefined : { code: 'other' } })
    }
    for (let hasWaited = false; ; hasWaited = true) {
      try {
        if (hasWaited) await this.#components.networkSettled(signal, this.#task).then(() => explain(''))
        await step()
        return
      } catch (error) {
        if (!hasCode(error, 'network-failed')) throw error
        explain(explainError(error))
      }
      await sleep(this.#components.clock, NETWORK_POLL_MS, signal)
    }
  }

  /** The managers replace a task that has ended, so its container must not keep running. */
  async #stopIfRunning(): Promise<void> {
    const stopping = this.#controller.stopIfRunning?.()
    if (stopping)
      await bestEffort('stop the container of an ended task', () => untilAborted(stopping, this.#abandoned.signal))
  }

  /** Starts the task. While another database server uses its files, the task waits, and its status says why. */
  async #start(signal: AbortSignal, needsManager: boolean): Promise<void> {
    const launched = (): void => {
      if (isHeldBack(this.#status)) this.#advance({ state: TaskState.STARTING, message: 'starting', error: '' })
    }
    const explain = (error: string): void =>
      this.#advance({ state: TaskState.STARTING, message: 'starting', error, cause: { code: 'not-healthy-yet' } })
    for (;;) {
      if (needsManager) await this.#components.mayStart(signal)
      try {
        await this.#controller.start(signal, { launched, explain })
        return
      } catch (thrown) {
        if (!hasCode(thrown, 'database-in-use')) throw thrown
        const { error, cause } = toTaskError(thrown)
        if (error !== this.#status.error)
          await this.#advanceWithFacts({ state: TaskState.STARTING, message: 'starting', error, cause })
      }
      await sleep(this.#components.clock, HELD_BACK_RETRY_MS, signal)
    }
  }

  /**
   * Adds container id, pid, exit code and ports to the status if there is a container. A prepared task has one too, so
   * that users find the container of a task that does not become healthy.
   */
  async #advanceWithFacts(outcome: Outcome): Promise<void> {
    let facts: Pick<TaskStatus, 'container' | 'ports'> = this.#status
    try {
      facts = await this.#controller.facts()
    } catch (error) {
      this.#warn(error, 'container of a task could not be inspected', 'debug')
    }
    this.#advance(outcome, facts)
  }

  #advance(outcome: Outcome, facts: Pick<TaskStatus, 'container' | 'ports'> = this.#status): void {
    const nowMs = this.#components.clock.wallMs()
    const known = this.#status.process
    const process = outcome.process ? { ...(known ?? ProcessStatus.create()), ...outcome.process } : known
    this.#publish({
      timestampMs: nowMs,
      state: outcome.state,
      message: outcome.message,
      error: outcome.error,
      ...(outcome.cause && { cause: outcome.cause }),
      container: facts.container ?? this.#status.container,
      ports: facts.ports,
      ...(this.#status.links && { links: this.#status.links }),
      ...(this.#status.localOrder && { localOrder: this.#status.localOrder }),
      ...(this.#status.confirmedStopId && { confirmedStopId: this.#status.confirmedStopId }),
      appliedBy: this.#components.nodeId,
      appliedAtMs: nowMs,
      ...(process && { process }),
    })
  }

  /** Makes this the task's status, and reports it. */
  #publish(status: TaskStatus): void {
    this.#status = status.process
      ? { ...status, process: { ...status.process, revision: this.#nextRevision() } }
      : status
    this.#reports.request()
    this.#replica.changed()
    // A successor or a user may be waiting for any other state.
    if (status.state !== TaskState.STARTING && status.state !== TaskState.RUNNING) this.#reports.flush()
  }

  /** The time covers the reports of a killed essaimd that have reached neither its disk nor the assignments. */
  #nextRevision(): number {
    const known = [this.#status, this.#task.status].map((status) => status?.process?.revision ?? 0)
    return Math.max(Math.max(...known) + 1, Math.floor(this.#components.clock.wallMs()))
  }
}

/** The fault belongs to the service, because each failed task is replaced by another one. */
function toStartSite({ id, serviceId }: Task): FaultSite {
  return {
    part: 'start of a task',
    object: serviceId === '' ? { type: 'task', id } : { type: 'service', id: serviceId },
  }
}

/**
 * Returns whether the managers need the node's status again. They may have missed it, or a copy of this machine may
 * have reported its own container meanwhile.
 */
function isOutdated(stored: TaskStatus | undefined, own: TaskStatus): boolean {
  const isLive = (stored?.state ?? 0) <= TaskState.RUNNING
  if (isLive && own.process !== undefined) return stored?.process?.revision !== own.process.revision
  if (stored?.state !== own.state) return (stored?.state ?? 0) < own.state
  if (own.links?.sockets !== undefined && stored.links?.sockets === undefined) return true
  return own.container !== undefined && stored.container?.containerId !== own.container.containerId
}

function newest(assigned: TaskStatus | undefined, kept: TaskStatus | undefined): TaskStatus {
  const empty: TaskStatus = {
    timestampMs: 0,
    state: TaskState.ASSIGNED,
    message: 'assigned',
    error: '',
    container: undefined,
    ports: [],
    appliedBy: '',
    appliedAtMs: 0,
  }
  if (assigned === undefined) return kept ?? empty
  return kept !== undefined && compareStatuses(kept, assigned) >= 0 ? kept : assigned
}
