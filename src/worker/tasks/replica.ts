/**
 * Decides whether a supervised task is stopped, and carries out `docker stop`, `start`, `restart` and `kill` on it. See
 * docs/design/stops.md.
 *
 * A command becomes a `LocalOrder` in the task's status, which the node stores and reports like any other status. The
 * node follows that order until the leader has recorded it, and follows the cluster afterwards.
 */
import { TaskState, type LocalOrder, type Task, type TaskStatus } from '../../../proto/gen/objects.ts'
import { endsWithin, type Clock } from '../../shared/base/clock.ts'
import { conflict, EssaimError, unavailable } from '../../shared/base/errors.ts'
import { whenSettled } from '../../shared/base/lifecycle.ts'
import { Waiters } from '../../shared/base/waiters.ts'
import { countRevivals, hasProcess, isFinal } from '../../shared/service-spec/process.ts'
import { containerName } from '../../shared/service-spec/templates.ts'
import { stopGraceMs } from '../executor/container-request.ts'

/** Longer than an election. After this time, a command continues as it would without a manager. */
const RECORD_TIMEOUT_MS = 15_000
/** A start may wait for a volume or a manager. After this time the command fails, and the start stays due. */
const START_TIMEOUT_MS = 30_000
/** Even with a grace period of 0, a process needs a moment to react to a signal. */
const MIN_SIGNAL_MS = 2_000

/** The commands of Docker's client. `stopProcess` and `sendSignal` act on the container, with the client's options. */
export interface ReplicaCommands {
  /** @throws conflict `replica-replaced`; the errors of `stopProcess`, and of the disk if no manager has the stop */
  stop(stopProcess: () => Promise<void>): Promise<void>
  /** @throws not-modified `already-running`; conflict `replica-not-started`; unavailable `replica-start-waits` */
  start(): Promise<void>
  /** @throws as `start` */
  restart(stopProcess: () => Promise<void>): Promise<void>
  /** For a signal that asks the process to exit. It counts as a stop if the process exits within its grace period. */
  signal(sendSignal: () => Promise<void>): Promise<void>
}

export interface ReplicaComponents {
  readonly clock: Clock
  /** Aborted when the task's runner ends. */
  readonly closed: AbortSignal
  task(): Task
  status(): TaskStatus
  hasManager(): boolean
  /** Resolves with true if the process has ended by itself, and no restart is planned so far. */
  hasExited(): Promise<boolean>
  /** Puts the order into the task's status immediately, or takes it back. Resolves when that is on the disk. */
  publish(order: LocalOrder | undefined): Promise<void>
  /** Tells the runner that `isStopped` may have changed. */
  reconsider(): void
}

export class Replica implements ReplicaCommands {
  readonly #components: ReplicaComponents
  readonly #waiters = new Waiters()
  /** The calls of `stopProcess` that are in progress. */
  readonly #clientStops = new Set<Promise<void>>()
  /** The number of restarts that wait for the process to end. */
  #restarts = 0
  #signalledUntilMs = -Infinity

  constructor(components: ReplicaComponents) {
    this.#components = components
  }

  /** The order that the leader has yet to record. */
  get pendingOrder(): LocalOrder | undefined {
    const { localOrder } = this.#components.status()
    const { recordedOrder = 0 } = this.#components.task()
    return localOrder !== undefined && localOrder.number > recordedOrder ? localOrder : undefined
  }

  /** False if the task is not supervised, is ending, or waits to replace another one. */
  get acceptsCommands(): boolean {
    const { supervision, desiredState, stop } = this.#components.task()
    if (supervision === undefined || this.#components.status().state > TaskState.RUNNING) return false
    return desiredState === TaskState.RUNNING || (desiredState === TaskState.READY && stop !== undefined)
  }

  /** True if the task has ended under its restart policy, and no successor is known. */
  get isRevivable(): boolean {
    const { isRevivable, desiredState } = this.#components.task()
    return isFinal(this.#components.status()) && (isRevivable === true || desiredState === TaskState.RUNNING)
  }

  /** True if the task must have no process, but keep its container. */
  get isStopped(): boolean {
    if (!this.acceptsCommands) return false
    return this.#restarts > 0 || this.#isStoppedByOrder
  }

  get #isStoppedByOrder(): boolean {
    return this.pendingOrder?.isStop ?? this.#components.task().desiredState === TaskState.READY
  }

  /** The task's desired state, including the commands that the cluster does not know yet. */
  get desiredState(): TaskState {
    const { desiredState, addressesWithheld } = this.#components.task()
    if (!this.acceptsCommands || addressesWithheld === true) return desiredState
    return this.isStopped ? TaskState.READY : TaskState.RUNNING
  }

  /** Call this after each change of the task or its status. */
  changed(): void {
    // A signal says nothing about the exit of the next process.
    if (this.isStopped) this.#signalledUntilMs = -Infinity
    this.#waiters.notify()
  }

  /** Call this when the task's process has exited, before the exit is counted as a crash. */
  exited(): void {
    const wasSignalled = this.#components.clock.monotonicMs() <= this.#signalledUntilMs
    // The worker repeats a write that has failed.
    if (wasSignalled) void whenSettled(this.#order(true))
  }

  /** Resolves when no client is stopping the process. A second stop signal makes many programs skip their cleanup. */
  async untilClientsDone(): Promise<void> {
    await Promise.allSettled(this.#clientStops)
  }

  async stop(stopProcess: () => Promise<void>): Promise<void> {
    if (this.isRevivable) return stopProcess()
    const stopping = this.#track(stopProcess)
    // A stopped replica needs the order too, because it may only be waiting for a restart or a reboot.
    const stored = this.#order(true)
    void whenSettled(stored)
    const isRecorded = await this.#untilRecorded()
    if (!isRecorded) await stored
    else if (this.#components.task().stop === undefined)
      throw conflict(
        'replica-replaced',
        `${this.#name} is being replaced or started; try again, or use "essaim stack stop"`,
      )
    await this.#untilHalted()
    await stopping
  }

  async start(): Promise<void> {
    await this.#untilExitHandled()
    if (isFinal(this.#components.status())) return this.#revive()
    if (!this.#isStoppedByOrder)
      throw new EssaimError({ class: 'not-modified', code: 'already-running', message: 'container already started' })
    await this.#untilHalted()
    const before = this.#components.status()
    const stored = this.#order(false)
    void whenSettled(stored)
    const [isRecorded] = await Promise.all([this.#untilRecorded(), this.#untilStarted(before)])
    if (!isRecorded) await stored
    this.#requireNoStop()
  }

  async restart(stopProcess: () => Promise<void>): Promise<void> {
    await this.#untilExitHandled()
    if (this.#isStoppedByOrder || isFinal(this.#components.status())) return this.start()
    // If this fails, the runner stops the process with the service's own settings.
    void this.#track(stopProcess)
    this.#restarts += 1
    this.#signalledUntilMs = -Infinity
    this.#components.reconsider()
    try {
      await this.#untilHalted()
    } finally {
      this.#restarts -= 1
      this.#components.reconsider()
    }
    await this.#untilStarted(this.#components.status())
  }

  async signal(sendSignal: () => Promise<void>): Promise<void> {
    const { clock, task } = this.#components
    this.#signalledUntilMs = clock.monotonicMs() + Math.max(stopGraceMs(task()), MIN_SIGNAL_MS)
    await sendSignal()
  }

  /** After `docker wait`, a client knows of an exit before the supervisor has applied the restart policy to it. */
  async #untilExitHandled(): Promise<void> {
    const { status } = this.#components
    const { process: before } = status()
    if (!(await this.#components.hasExited())) return
    const isHandled = (): boolean =>
      !this.acceptsCommands || this.isStopped || status().process?.exits[0]?.number !== before?.exits[0]?.number
    await this.#until(isHandled, START_TIMEOUT_MS)
  }

  /** Only the leader can revive a task, because its end has freed its reservations, and taken its secrets away. */
  async #revive(): Promise<void> {
    const { status } = this.#components
    const ended = status()
    const needsManager = (): Error =>
      unavailable('replica-start-waits', `cannot start ${this.#name}: it has ended, and its node reaches no manager`)
    if (!this.#components.hasManager()) throw needsManager()
    void whenSettled(this.#order(false))
    if (!(await this.#untilRecorded())) {
      await this.#components.publish(undefined)
      throw needsManager()
    }
    if (countRevivals(status()) === countRevivals(ended)) {
      const reason = 'its service is stopped or has changed, or this node no longer has its data or room for it'
      throw conflict(
        'replica-not-started',
        `cannot start ${this.#name}: ${reason}; use "essaim stack start STACK SERVICE"`,
      )
    }
    await this.#until(() => !this.#isStoppedByOrder, START_TIMEOUT_MS)
    await this.#untilStarted(ended)
  }

  get #name(): string {
    return containerName(this.#components.task())
  }

  #track(stopProcess: () => Promise<void>): Promise<void> {
    const stopping = stopProcess()
    this.#clientStops.add(stopping)
    void whenSettled(stopping).then(() => this.#clientStops.delete(stopping))
    return stopping
  }

  #order(isStop: boolean): Promise<void> {
    const { clock, task, status } = this.#components
    const last = Math.max(status().localOrder?.number ?? 0, task().recordedOrder ?? 0)
    // The time covers an order that a killed essaimd has reported, but not stored.
    const stored = this.#components.publish({ number: Math.max(last + 1, Math.floor(clock.wallMs())), isStop })
    this.#signalledUntilMs = -Infinity
    this.#components.reconsider()
    return stored
  }

  /** Returns false if no leader has recorded the last order. */
  async #untilRecorded(): Promise<boolean> {
    const isRecorded = (): boolean => this.pendingOrder === undefined
    return this.#components.hasManager() ? this.#until(isRecorded, RECORD_TIMEOUT_MS) : isRecorded()
  }

  /** The grace period limits this wait. */
  #untilHalted(): Promise<void> {
    const { status, closed } = this.#components
    return this.#waiters.until(() => !this.isStopped || status().state <= TaskState.READY, closed)
  }

  /** @param before the status of the stopped task */
  async #untilStarted(before: TaskStatus): Promise<void> {
    const { status } = this.#components
    const hasExited = (): boolean => status().process?.exits[0]?.number !== before.process?.exits[0]?.number
    const isDecided = (): boolean =>
      hasProcess(status()) || hasExited() || status().error !== '' || this.#isStoppedByOrder || !this.acceptsCommands
    if (!(await this.#until(isDecided, START_TIMEOUT_MS)))
      throw unavailable(
        'replica-start-waits',
        `${this.#name} has not started yet: it waits for a manager, or for its volumes`,
      )
    this.#requireNoStop()
    const { error, cause } = status()
    // As with any container, a start has succeeded even if the program then fails.
    const hasRun = hasProcess(status()) || cause?.code === 'exited'
    if (error !== '' && !hasRun) throw conflict('replica-not-started', `cannot start ${this.#name}: ${error}`)
  }

  #requireNoStop(): void {
    if (this.#isStoppedByOrder)
      throw conflict('replica-not-started', `cannot start ${this.#name}: another command has stopped it meanwhile`)
  }

  /** Returns whether the condition has become true in time. */
  async #until(condition: () => boolean, timeoutMs: number): Promise<boolean> {
    const { clock, closed } = this.#components
    const over = new AbortController()
    await endsWithin(
      clock,
      timeoutMs,
      whenSettled(this.#waiters.until(condition, AbortSignal.any([closed, over.signal]))),
    )
    over.abort()
    return condition()
  }
}
