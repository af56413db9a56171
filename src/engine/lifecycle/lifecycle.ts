/**
 * Starts containers, and releases their resources when they end.
 *
 * All this runs in the container's queue. So an exit that is detected during a start is handled after it.
 */
import { bestEffort, bestEffortSync } from '../../shared/base/best-effort.ts'
import { endsWithin } from '../../shared/base/clock.ts'
import { untilDiskResponds } from '../../shared/base/disk-gate.ts'
import { EssaimError, conflict, messageOf } from '../../shared/base/errors.ts'
import { isAlive } from '../../runtime/container/index.ts'
import type { Container } from '../container.ts'
import { cgroupOf, nowNs, retryLater, timed, toRetryKey, type EngineContext } from '../context.ts'
import type { ExecTable } from '../io/exec.ts'
import type { LogForwarding } from '../io/log-forwarding.ts'
import type { MemoryWatch } from '../memory/watch.ts'
import type { ContainerProgress } from '../record.ts'
import { findRefusedDestination } from '../queries/restrictions.ts'
import type { TaskStart } from '../contract.ts'
import { DatabaseGuard } from './databases.ts'
import type { Eraser } from './eraser.ts'
import type { HealthMonitor } from './health-monitor.ts'
import { ContainerLauncher } from './launcher.ts'
import { noteOutOfMemory } from './out-of-memory.ts'
import { refuseSecondWriter } from './quarantined.ts'
import { releaseRun } from './release.ts'
import { RestartPolicies } from './restart-policies.ts'
import { exitCodeOfFailure, startError } from './start-error.ts'

interface LifecycleComponents {
  readonly execs: ExecTable
  readonly health: HealthMonitor
  readonly forwarding: LogForwarding
  readonly eraser: Eraser
  readonly memory: MemoryWatch
}

/** An unsynced write takes this long only if the disk hangs. */
const RECORD_TIMEOUT_MS = 5_000

export class Lifecycle {
  readonly restarts: RestartPolicies
  readonly #context: EngineContext
  readonly #execs: ExecTable
  readonly #health: HealthMonitor
  readonly #eraser: Eraser
  readonly #memory: MemoryWatch
  readonly #launcher: ContainerLauncher
  readonly #databases: DatabaseGuard

  constructor(context: EngineContext, { execs, health, forwarding, eraser, memory }: LifecycleComponents) {
    this.restarts = new RestartPolicies(context, (container) => this.start(container))
    this.#context = context
    this.#execs = execs
    this.#health = health
    this.#eraser = eraser
    this.#memory = memory
    this.#databases = new DatabaseGuard(context)
    this.#launcher = new ContainerLauncher(context, { health, forwarding, memory, databases: this.#databases })
  }

  /**
   * Starts a container.
   * @throws not-modified `already-running`; conflict; the runtime's error, with Docker's message
   */
  start(container: Container): Promise<void> {
    return container.queue.run(() => this.#start(container))
  }

  /** See `ContainerControl.startTask`. */
  startTask(container: Container, { memoryFiles, memory, probesEarly = false }: TaskStart): Promise<void> {
    container.memoryFiles = memoryFiles
    container.expectedMemory = memory
    container.probesEarly = probesEarly
    return container.queue.run(() => this.#start(container, { isByWorker: true }))
  }

  /** See `ContainerControl.expectRestart`. */
  expectRestart(container: Container, restartCount: number): Promise<void> {
    return container.queue.run(async () => {
      if (container.running || container.removing) return
      container.progress.status = 'restarting'
      container.progress.restartCount = restartCount
      await this.#noteEnd(container)
    })
  }

  async #start(container: Container, { isByWorker = false } = {}): Promise<void> {
    const { progress } = container
    await untilDiskResponds(this.#context.options.dataRoot)
    if (container.removing || progress.status === 'removing')
      throw conflict('container-removing', 'container is marked for removal and cannot be started')
    if (progress.paused) throw conflict('container-paused', 'cannot start a paused container, try unpause instead')
    // The previous attempt could not kill its process.
    if (container.running && container.hasOnlyFailedStarts) {
      await this.#killAll(container)
      await this.#releaseFailedRun(container)
    }
    if (container.running)
      throw new EssaimError({ class: 'not-modified', code: 'already-running', message: 'container already started' })
    if (container.taskIsOver && !isByWorker)
      throw conflict(
        'task-is-over',
        `cannot start container ${container.id}: its task has ended, and the service runs another in its place; ` +
          '"essaim service update --force" starts new tasks',
      )
    if (this.#context.retries.has(toRetryKey('clean up', container.id))) await this.release(container)
    // A task that waits for another server tries repeatedly.
    if (progress.startedNs === '' || isByWorker) this.#databases.refuseSecondServer(container)
    container.restartTimer?.clear()
    container.restartTimer = undefined
    progress.stoppedByUser = false
    progress.oomKilled = false
    progress.error = ''
    delete progress.health
    delete progress.eviction
    const isFirstStart = !container.hasStarted
    try {
      refuseSecondWriter(this.#context, container)
      await timed(this.#context, 'start', () => this.#launcher.launch(container))
      container.hasOnlyFailedStarts = false
    } catch (error) {
      container.hasOnlyFailedStarts = isFirstStart
      await this.#failedStart(container, error)
    }
  }

  async #failedStart(container: Container, thrown: unknown): Promise<never> {
    const { progress } = container
    const run = progress.process
    const error = startError(thrown, container.facts.path)
    const runtime = this.#context.runtime(container.facts.hostConfig.Runtime)
    await bestEffort('delete a container that did not start', () => runtime.destroy(container.id))
    // Its program may have begun. If it cannot be killed, the container counts as running until a retry succeeds.
    if (container.running)
      await this.#killAll(container).catch((cause: unknown) => {
        retryLater(this.#context, { action: 'clean up', id: container.id, error: cause }, () =>
          this.#killRun(container, run),
        )
        throw error
      })
    progress.exitCode = exitCodeOfFailure(error.message)
    progress.error = error.message
    await this.#releaseFailedRun(container)
    if (container.facts.hostConfig.AutoRemove) this.#eraser.autoRemove(container)
    throw error
  }

  /** Its processes must be gone. */
  async #releaseFailedRun(container: Container): Promise<void> {
    const { progress } = container
    progress.status = progress.startedNs === '' ? 'created' : 'exited'
    this.#memory.end(container)
    forgetProcesses(progress)
    await this.release(container)
    await this.#noteEnd(container)
    container.hub.finish()
    container.startFailed()
  }

  #killAll(container: Container): Promise<void> {
    return this.#context.cgroups.killAll(cgroupOf(this.#context, container), this.#context.options.clock)
  }

  #killRun(container: Container, run: ContainerProgress['process']): Promise<void> {
    return container.queue.run(async () => {
      if (container.progress.process === run) await this.#killAll(container)
    })
  }

  /** Like `ended`, for callers that do not wait. A failure is retried. */
  reportEnd(container: Container, exitCode: number): void {
    const { id, progress } = container
    const run = progress.process
    if (this.#context.retries.has(toRetryKey('confirm the end of', id))) return
    this.ended(container, exitCode).catch((error: unknown) => {
      retryLater(this.#context, { action: 'confirm the end of', id, error }, async () => {
        if (progress.process === run) await this.ended(container, exitCode)
      })
    })
  }

  /** Handles the end of the current run. May be called more than once for a run. */
  ended(container: Container, exitCode: number): Promise<void> {
    const run = container.progress.process
    return container.queue.run(async () => {
      if (container.progress.process !== run) return
      // The process is running, so this exit file came late from the conmon of an earlier run.
      if (run !== undefined && isAlive(run)) this.#context.exits.discard(container.id)
      else await this.#ended(container, exitCode)
    })
  }

  async #ended(container: Container, exitCode: number): Promise<void> {
    if (!container.running) return
    const { progress } = container
    const { records, events, exits, options } = this.#context
    this.#health.end(container)
    // Without its own PID namespace, a container's other processes outlive the first one.
    await this.#killAll(container)
    const ranMs = Number((nowNs(this.#context) - BigInt(progress.startedNs || '0')) / 1_000_000n)
    progress.exitCode = exitCode
    progress.paused = false
    progress.finishedNs = String(nowNs(this.#context))
    bestEffortSync('read the OOM events of a container', () => noteOutOfMemory(this.#context, container))
    const hasFailed = exitCode !== 0 && !progress.stoppedByUser
    container.refusedDestination = hasFailed ? findRefusedDestination(this.#context, container) : undefined
    this.#memory.end(container)
    forgetProcesses(progress)
    if (progress.oomKilled) events.container(container, 'oom')
    const decision = this.restarts.decide(container, ranMs)
    progress.status = decision.restart ? 'restarting' : 'exited'
    container.hub.finish()
    const removesItself = !decision.restart && container.removesItself
    await this.release(container)
    // Keep the exit file until the record is written, because the next start of the daemon may need it. The record of a
    // container that removes itself is no longer written.
    if (removesItself || (await this.#noteEnd(container)))
      bestEffortSync('delete an exit file', () => exits.discard(container.id))
    // As in Docker, `die` is sent only after `release`, because a client that sees it may reuse the container's ports
    // immediately. Also, Compose 2.26 panics if it handles `die` before it gets the response to its stop request.
    events.container(container, 'die', { exitCode: String(exitCode), execDuration: String(Math.floor(ranMs / 1000)) })
    container.runEnded({ exitCode })
    if (decision.restart) this.restarts.startLater(container, decision.delayMs)
    else if (removesItself) this.#eraser.autoRemove(container)
    else if (!container.removing) {
      // Sync the record so that the exit code survives a power failure. Nobody waits for this.
      records.sync(container.id).catch((error: unknown) => {
        options.logger.debug(
          { container: container.id, reason: messageOf(error) },
          "cannot sync the container's record to disk",
        )
      })
    }
  }

  /**
   * Returns whether the record was written. A hung disk must not hide the end, or the task would get no replacement.
   */
  async #noteEnd({ record }: Container): Promise<boolean> {
    const { records, options } = this.#context
    const written = records.note(record)
    return (await endsWithin(options.clock, RECORD_TIMEOUT_MS, written)) && (await written)
  }

  /** Releases all resources of a run that has no process. The log and the container's writable layer stay. */
  release(container: Container): Promise<void> {
    return releaseRun(this.#context, container, () => this.#execs.allEnded(container))
  }
}

function forgetProcesses(progress: ContainerProgress): void {
  delete progress.process
  delete progress.monitor
}
