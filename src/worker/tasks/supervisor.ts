/**
 * Keeps the container of a supervised task running: starts it, follows its health, and restarts it. See
 * docs/design/replicas.md.
 *
 * Each decision comes from the container's state in the engine, so a new essaimd continues where the last one stopped.
 */
import { ProcessPhase, ProcessStatus, StoredTaskCause, TaskState, type Task } from '../../../proto/gen/objects.ts'
import { computeBackoffMs, type BackoffSchedule } from '../../shared/base/backoff.ts'
import { bestEffort } from '../../shared/base/best-effort.ts'
import { sleep, type Clock } from '../../shared/base/clock.ts'
import { hasCode, messageOf } from '../../shared/base/errors.ts'
import { findBug } from '../../shared/base/faults.ts'
import { untilAborted, whenSettled } from '../../shared/base/lifecycle.ts'
import type { Logger } from '../../shared/base/logger.ts'
import { Waiters } from '../../shared/base/waiters.ts'
import { findServiceDatabase } from '../../shared/service-spec/databases.ts'
import { KEPT_EXITS } from '../../shared/service-spec/process.ts'
import type { ContainerRun, ContainerRuns, TaskController } from '../executor/contract.ts'
import { mayNeedFreshContainer, mayRestart, NO_BACKOFF, planRestart, type RunEnd } from './restart-plan.ts'
import { afterExit, afterFailure, afterSuccess, type Exit, type Outcome } from './transitions.ts'

export interface TaskSupervisorComponents {
  readonly clock: Clock
  readonly logger: Logger
  readonly controller: TaskController
  readonly runs: ContainerRuns
  /** Returns the newest version of the task, with the node's own status. */
  task(): Task
  /**
   * Starts the container, after all guards of a start.
   * @param needsManager also wait until a manager has confirmed the node's assignments
   */
  start(signal: AbortSignal, needsManager: boolean): Promise<void>
  /** Called when a run has ended. It may abort the supervisor, and the exit then counts for nothing. */
  exited(): void
  /** Blames the node for a failure, if it has a fault. */
  attribute(outcome: Outcome): Promise<Outcome>
  report(outcome: Outcome): Promise<void>
}

/** The pause between two looks at a container that is not ready is a quarter of its age, within these limits. */
const SHORTEST_PAUSE_MS = 100
const LONGEST_PAUSE_MS = 60_000
const PAUSE_SHARE = 1 / 4
/** A database that does not listen yet is watched more closely, because its clients are retried until it does. */
const DATABASE_PAUSE_SHARE = 1 / 50
/** The output of many checks differs each time, and each report is a write. This interval doubles with each one. */
const QUOTE_BACKOFF: BackoffSchedule = { firstMs: 15_000, maxMs: Infinity }

const STARTING: Outcome = { state: TaskState.STARTING, message: 'starting', error: '' }
const RESTARTING: Outcome = { ...STARTING, message: 'restarting' }

export class Supervisor {
  readonly #components: TaskSupervisorComponents
  #backoff = NO_BACKOFF
  /** Until the container has run under this essaimd, the machine may have been off, and the task may have moved. */
  #hasSeenProcess = false
  /** When the output of the health check was last reported, and how long that report stands. */
  #quote = { nextAtMs: 0, count: 0 }
  /** The last run in which the task's database has listened. */
  #openRunId: string | undefined

  constructor(components: TaskSupervisorComponents) {
    this.#components = components
  }

  get hasSeenProcess(): boolean {
    return this.#hasSeenProcess
  }

  get #process(): ProcessStatus {
    return this.#components.task().status?.process ?? ProcessStatus.create()
  }

  /**
   * Resolves with the outcome that ends the task. An abort leaves the container as it is.
   * @throws the error of the container's first start; a bug; the signal's reason
   */
  async run(signal: AbortSignal): Promise<Outcome> {
    const { clock, runs } = this.#components
    for (;;) {
      const end = (await this.#ensureStarted(signal)) ?? (await this.#untilEnd(signal))
      this.#components.exited()
      signal.throwIfAborted()
      if (end === 'stopped') continue
      const outcome = await this.#components.attribute(end.outcome)
      const { state } = await runs.read(signal)
      signal.throwIfAborted()
      // Its container was removed, so only a new task can take its place.
      if (state === 'absent' || state === 'created') return outcome
      const plan = planRestart(this.#components.task(), { ...end, outcome }, this.#backoff, clock.monotonicMs())
      if (plan.kind === 'reschedule') return outcome
      if (plan.kind === 'final') return { ...outcome, process: { phase: ProcessPhase.FINAL } }
      this.#backoff = plan.backoff
      await this.#recordExit(outcome, plan.counts)
      await sleep(clock, plan.backoff.delayMs, signal)
    }
  }

  /** Starts the container if that is due. Returns the end of a restart that has failed. */
  async #ensureStarted(signal: AbortSignal): Promise<RunEnd | undefined> {
    const { state } = await this.#components.runs.read(signal)
    signal.throwIfAborted()
    const hasRun = this.#process.runId !== '' || this.#components.task().status?.state === TaskState.RUNNING
    if (state === 'running') this.#hasSeenProcess = true
    if (state === 'running' || state === 'exited' || (state === 'absent' && hasRun)) return undefined
    const isRestart = state === 'restarting' || state === 'stopped'
    if (isRestart && this.#process.phase !== ProcessPhase.DOWN)
      await this.#components.report({ ...RESTARTING, process: { phase: ProcessPhase.DOWN } })
    try {
      await this.#components.start(signal, !this.#hasSeenProcess)
      this.#hasSeenProcess = true
      return undefined
    } catch (error) {
      if (signal.aborted || !isRestart || findBug(error)) throw error
      // The obstacle may pass, as a missing lease does, and a new task would lack the container's files.
      return { outcome: afterFailure(TaskState.STARTING, TaskState.RUNNING, error), ranMs: 0 }
    }
  }

  /** Follows one run. Returns `stopped` if a client has ended it, which says nothing about the program. */
  async #untilEnd(signal: AbortSignal): Promise<RunEnd | 'stopped'> {
    const { controller, runs } = this.#components
    const over = new AbortController()
    const whileRunning = AbortSignal.any([signal, over.signal])
    const following = this.#followHealth(whileRunning)
    let result: Exit | 'unhealthy'
    try {
      result = await Promise.race([controller.wait(whileRunning), following])
    } finally {
      over.abort()
      await whenSettled(following)
    }
    const exit = result === 'unhealthy' ? await untilAborted(runs.stopUnhealthy(signal), signal) : result
    const { state, ranMs } = await runs.read(signal)
    return state === 'stopped' && result !== 'unhealthy' ? 'stopped' : { outcome: afterExit(exit), ranMs }
  }

  /** Reports each change of the container's readiness. Resolves only if its health check demands a restart. */
  async #followHealth(signal: AbortSignal): Promise<'unhealthy'> {
    const { clock, logger, runs } = this.#components
    const beganMs = clock.monotonicMs()
    const waiters = new Waiters()
    let changes = 0
    const wake = (): void => {
      changes += 1
      waiters.notify()
    }
    using subscription = new DisposableStack()
    subscription.defer(runs.onChange(wake))
    for (;;) {
      const seen = changes
      let isSettled = false
      try {
        await this.#observe(signal)
        if (this.#mustRestartUnhealthy()) return 'unhealthy'
        isSettled = this.#process.phase === ProcessPhase.READY && !this.#isClosed(this.#process.runId)
      } catch (error) {
        signal.throwIfAborted()
        if (findBug(error)) throw error
        // A container must not be stopped because the node could not look at it.
        if (!hasCode(error, 'task-exited'))
          logger.warn(
            { taskId: this.#components.task().id, error: messageOf(error) },
            'cannot examine a task; retrying',
          )
      }
      const share = this.#process.isClosed === true ? DATABASE_PAUSE_SHARE : PAUSE_SHARE
      const pauseMs = Math.min(Math.max((clock.monotonicMs() - beganMs) * share, SHORTEST_PAUSE_MS), LONGEST_PAUSE_MS)
      const timer = isSettled ? undefined : clock.after(pauseMs, wake)
      await waiters.until(() => changes > seen, signal).finally(() => timer?.clear())
      signal.throwIfAborted()
    }
  }

  #mustRestartUnhealthy(): boolean {
    const task = this.#components.task()
    if (this.#process.phase !== ProcessPhase.UNHEALTHY || task.supervision?.restartsUnhealthy !== true) return false
    return mayRestart(task, this.#backoff, this.#components.clock.monotonicMs())
  }

  /** Brings the status up to date with the running container. */
  async #observe(signal: AbortSignal): Promise<void> {
    const run = await this.#components.runs.read(signal)
    if (run.state !== 'running') return
    const wasReady = this.#wasReady(run)
    if (run.health === 'none' && !wasReady) await this.#untilListening(run, signal)
    if (this.#isClosed(run.id) && (await this.#components.controller.countSockets?.()) !== 0) this.#openRunId = run.id
    signal.throwIfAborted()
    if (run.health === 'starting') await this.#reportRun(run, ProcessPhase.STARTING, STARTING)
    else if (run.health === 'unhealthy') await this.#reportFailedCheck(run, wasReady)
    else await this.#reportRun(run, ProcessPhase.READY, afterSuccess('start'))
  }

  /** Returns true for a database that has not been seen listening in this run. Its process runs long before that. */
  #isClosed(runId: string): boolean {
    const { spec, status } = this.#components.task()
    if (this.#openRunId === runId) return false
    return status?.container?.database !== undefined || findServiceDatabase(spec) !== undefined
  }

  #wasReady({ id }: ContainerRun): boolean {
    const { state, process } = this.#components.task().status ?? {}
    // The task may have started before it was supervised.
    if (process === undefined) return state === TaskState.RUNNING
    return process.runId === id && (process.phase === ProcessPhase.READY || process.phase === ProcessPhase.UNHEALTHY)
  }

  async #untilListening(run: ContainerRun, signal: AbortSignal): Promise<void> {
    let reported = this.#reportRun(run, ProcessPhase.STARTING, STARTING)
    const explain = (error: string): void => {
      const outcome = { ...STARTING, error, cause: { code: 'port-closed' } } as const
      reported = reported.then(() => this.#reportRun(run, ProcessPhase.STARTING, outcome))
    }
    // The node has counted the sockets before it shut down.
    const followsReboot = this.#process.exits[0]?.cause?.code === 'node-down'
    const sockets = followsReboot ? this.#components.task().status?.links?.sockets : undefined
    try {
      await this.#components.controller.untilListening?.(signal, explain, sockets)
    } finally {
      await reported
    }
  }

  async #reportFailedCheck(run: ContainerRun, wasReady: boolean): Promise<void> {
    const code = wasReady ? 'check-failing' : 'not-healthy-yet'
    const nowMs = this.#components.clock.monotonicMs()
    const isKnown = this.#components.task().status?.cause?.code === code && this.#process.runId === run.id
    const hasOpened = this.#process.isClosed === true && !this.#isClosed(run.id)
    if (isKnown && !hasOpened && nowMs < this.#quote.nextAtMs) return
    const count = isKnown ? this.#quote.count + 1 : 1
    this.#quote = { nextAtMs: nowMs + computeBackoffMs(QUOTE_BACKOFF, count), count }
    const error = `its health check ${wasReady ? 'fails' : 'has not passed yet'}: ${run.checkOutput}`
    const outcome: Outcome = { ...STARTING, ...(wasReady && { message: 'unhealthy' }), error, cause: { code } }
    await this.#reportRun(run, wasReady ? ProcessPhase.UNHEALTHY : ProcessPhase.STARTING, outcome)
  }

  /** Reports the state of a running container, unless the status already says the same. */
  async #reportRun(run: ContainerRun, phase: ProcessPhase, outcome: Outcome): Promise<void> {
    const known = this.#process
    const { state, error } = this.#components.task().status ?? {}
    const isClosed = this.#isClosed(run.id) || undefined
    const isSameProcess = known.phase === phase && known.runId === run.id && known.isClosed === isClosed
    if (isSameProcess && state === outcome.state && error === outcome.error) return
    const process = { phase, runId: run.id, checkTimeMs: run.checkTimeMs, hasKeptFiles: undefined, isClosed }
    await this.#components.report({ ...outcome, process })
  }

  /** Records in the engine and in the status that a restart follows this exit. */
  async #recordExit({ error, cause }: Outcome, counts: boolean): Promise<void> {
    const { runs } = this.#components
    const known = this.#process
    const restarts = known.restarts + (counts ? 1 : 0)
    await runs.expectRestart(restarts)
    const number = (known.exits[0]?.number ?? 0) + 1
    const exit = { number, error, cause: cause && StoredTaskCause.create(cause), atMs: 0 }
    const exits = [exit, ...known.exits].slice(0, KEPT_EXITS)
    let hasKeptFiles: boolean | undefined
    // Without a result, the task keeps its container.
    if (mayNeedFreshContainer(this.#components.task(), this.#backoff, number))
      await bestEffort('examine the files of a task that keeps failing', async () => {
        hasKeptFiles = await runs.hasKeptFiles()
      })
    const process = { phase: ProcessPhase.DOWN, restarts, exits, hasKeptFiles }
    await this.#components.report({ ...RESTARTING, error, cause, process })
  }
}
