/** Stops, restarts, kills and removes containers. */
import { endsWithin, sleep } from '../../shared/base/clock.ts'
import { conflict, EssaimError, hasClass, unlessErrno } from '../../shared/base/errors.ts'
import { NODE_WENT_DOWN } from '../../shared/causes/node-down.ts'
import { isAlive, isBusy, signalNumber } from '../../runtime/container/index.ts'
import type { Container } from '../container.ts'
import { belongsToReplica } from '../queries/by-state.ts'
import { cgroupOf, type EngineContext } from '../context.ts'
import { statusOf } from '../queries/inspect.ts'
import type { Eraser } from './eraser.ts'
import type { Lifecycle } from './lifecycle.ts'

const DEFAULT_STOP_SECONDS = 10
/** Timeout for a process to exit after SIGKILL. It ends immediately, unless it is blocked in a device driver. */
const KILL_TIMEOUT_MS = 10_000
/**
 * The same limit while the machine shuts down. If the end of a container is not recorded by then, it counts as lost at
 * the next boot, and its restart policy still applies.
 */
const SHUTDOWN_KILL_TIMEOUT_MS = 3_000
/** A run that is older than this no longer counts as loading, however busy its program is. */
const LOADING_LIMIT_MS = 1_000
const LOADING_POLL_MS = 5
/** A hung disk must not keep a container from stopping. Its record is then written later. */
const RECORD_TIMEOUT_MS = 2_000

export interface StopOptions {
  readonly signal?: string
  /** A negative value means no limit. */
  readonly timeoutSeconds?: number
}

export interface ContainerRemoveOptions {
  readonly force: boolean
  readonly volumes: boolean
  readonly link?: boolean
}

export class Ending {
  readonly #context: EngineContext
  readonly #lifecycle: Lifecycle
  readonly #eraser: Eraser
  /** The containers that have got their stop signal, and are within their grace period. */
  readonly #stopping = new Set<Container>()

  constructor(context: EngineContext, lifecycle: Lifecycle, eraser: Eraser) {
    this.#context = context
    this.#lifecycle = lifecycle
    this.#eraser = eraser
  }

  /** @throws not-modified if the container does not run */
  async stop(container: Container, options: StopOptions): Promise<void> {
    // A stop takes precedence over a restart in progress.
    container.restarts = 0
    await settled(container)
    const restarting = await this.#settleRestart(container)
    if (!restarting && !container.running)
      throw new EssaimError({ class: 'not-modified', code: 'not-running', message: 'container already stopped' })
    await this.#stop(container, options)
    this.#context.events.container(container, 'stop')
  }

  /** Cancels a scheduled restart, or waits for a restart that has begun. @returns whether there was a restart */
  async #settleRestart(container: Container): Promise<boolean> {
    if (container.progress.status !== 'restarting') return false
    container.progress.stoppedByUser = true
    container.restartTimer?.clear()
    // A start in progress must finish before the container can be stopped.
    await container.queue.run(() => Promise.resolve())
    if (!container.running) await this.#cancelRestart(container)
    return true
  }

  async #cancelRestart(container: Container): Promise<void> {
    container.restartTimer?.clear()
    container.restartTimer = undefined
    container.progress.status = 'exited'
    container.progress.stoppedByUser = true
    container.runEnded({ exitCode: container.progress.exitCode })
    await this.#recordStop(container)
  }

  async #recordStop({ record }: Container): Promise<void> {
    await endsWithin(this.#context.options.clock, RECORD_TIMEOUT_MS, this.#context.records.note(record))
  }

  async #stop(container: Container, options: StopOptions): Promise<void> {
    if (!container.running) return
    const signal = signalNumber(options.signal ?? container.facts.config.StopSignal ?? 'SIGTERM')
    const seconds = options.timeoutSeconds ?? container.facts.config.StopTimeout ?? DEFAULT_STOP_SECONDS
    container.progress.stoppedByUser = true
    const graceMs = seconds < 0 ? undefined : seconds * 1000
    if (graceMs !== 0 && signal !== signalNumber('SIGKILL')) await this.#finishLoading(container)
    this.#send(container, signal)
    this.#context.events.container(container, 'kill', { signal: String(signal) })
    this.#stopping.add(container)
    const hasEnded = await this.#endsWithin(container, graceMs)
    this.#stopping.delete(container)
    if (hasEnded) return
    this.#send(container, signalNumber('SIGKILL'))
    this.#context.events.container(container, 'kill', { signal: '9' })
    if (!(await this.#endsWithin(container, KILL_TIMEOUT_MS)))
      throw new EssaimError({
        class: 'internal',
        code: 'still-running',
        message: `container ${container.id} is still running after SIGKILL`,
      })
  }

  /**
   * Stops all containers because the machine shuts down. As in dockerd, they do not count as stopped by a user, so
   * their restart policies apply at the next start.
   */
  async endForShutdown(containers: readonly Container[], withinMs: number): Promise<void> {
    this.#lifecycle.restarts.suspend()
    const longestMs = Math.max(0, withinMs - SHUTDOWN_KILL_TIMEOUT_MS)
    await Promise.all(containers.map((container) => this.#endOneForShutdown(container, longestMs)))
  }

  async #endOneForShutdown(container: Container, longestMs: number): Promise<void> {
    await settled(container)
    if (!container.running) return
    const { StopSignal: signal = 'SIGTERM', StopTimeout: seconds = DEFAULT_STOP_SECONDS } = container.facts.config
    // A job that exits with 0 on its stop signal has not completed.
    if (container.facts.task !== undefined) container.progress.error = NODE_WENT_DOWN
    const graceMs = seconds < 0 ? longestMs : Math.min(seconds * 1000, longestMs)
    await this.#finishLoading(container)
    // A second stop signal makes many programs skip their cleanup.
    if (!this.#stopping.has(container)) this.#send(container, signalNumber(signal))
    if (await this.#endsWithin(container, graceMs)) return
    this.#send(container, signalNumber('SIGKILL'))
    if (!(await this.#endsWithin(container, SHUTDOWN_KILL_TIMEOUT_MS)))
      this.#context.options.logger.warn({ container: container.id }, 'container still runs after SIGKILL')
  }

  #endsWithin(container: Container, ms: number | undefined): Promise<boolean> {
    if (ms === undefined) return container.ended.then(() => true)
    return new Promise((resolve) => {
      const timer = this.#context.options.clock.after(ms, () => {
        resolve(!container.running)
      })
      void container.ended.then(() => {
        timer.clear()
        resolve(true)
      })
    })
  }

  /**
   * Lets a program that has just started come to its first wait. A stop that has waited for the start would otherwise
   * arrive before the program's first instruction, and the kernel discards a signal that a container's first process
   * does not handle yet (pid_namespaces(7)). The signal cannot be repeated later, because nothing shows whether it has
   * arrived.
   */
  async #finishLoading({ progress }: Container): Promise<void> {
    const { clock } = this.#context.options
    const ageMs = Math.max(0, clock.wallMs() - Number(progress.startedNs) / 1e6)
    const untilMs = clock.monotonicMs() + LOADING_LIMIT_MS - ageMs
    while (clock.monotonicMs() < untilMs && progress.process && !progress.paused && isBusy(progress.process))
      await sleep(clock, LOADING_POLL_MS)
  }

  /** Kills a container without waiting for its queue, because the node's memory is running out. */
  killNow(container: Container): void {
    this.#send(container, signalNumber('SIGKILL'))
    this.#context.events.container(container, 'kill', { signal: '9' })
  }

  #send(container: Container, signal: number): void {
    const { process: identity } = container.progress
    if (!identity || !isAlive(identity)) return
    unlessErrno(['ESRCH'], () => process.kill(identity.pid, signal))
    // A frozen process handles the signal only after it resumes.
    this.#context.cgroups.thaw(cgroupOf(this.#context, container))
    container.progress.paused = false
  }

  /** @throws conflict `container-stopped` */
  async restart(container: Container, options: StopOptions): Promise<void> {
    await settled(container)
    await this.#settleRestart(container)
    container.restarts += 1
    let isRestartDue = true
    try {
      await this.#stop(container, options)
      // Wait until the end is recorded, so that it counts as part of the restart. Otherwise the task would count as
      // ended.
      await container.ended
    } finally {
      isRestartDue = container.restarts > 0
      if (isRestartDue) container.restarts -= 1
    }
    if (!isRestartDue) {
      container.restartAbandoned()
      throw conflict('container-stopped', `container ${container.id} was stopped while it was being restarted`)
    }
    try {
      await this.#lifecycle.start(container)
    } catch (error) {
      // Another caller has already started it.
      if (!hasClass(error, 'not-modified')) throw error
    }
    this.#context.events.container(container, 'restart')
  }

  /**
   * @param reference the container as the user named it
   * @throws conflict `container-not-running`
   */
  async kill(container: Container, reference: string, signal: string): Promise<void> {
    const number = signalNumber(signal)
    await settled(container)
    if ((await this.#settleRestart(container)) && !container.running) return
    if (!container.running)
      throw conflict(
        'container-not-running',
        `cannot kill container: ${reference}: container ${container.id} is not running`,
      )
    const isStopSignal = number === signalNumber(container.facts.config.StopSignal ?? 'SIGTERM')
    // The process of a replica may survive the signal, so its worker decides whether that was a stop.
    if (number === signalNumber('SIGKILL') || (isStopSignal && !belongsToReplica(this.#context, container))) {
      container.progress.stoppedByUser = true
      // Otherwise its restart policy would revive it after a crash of essaimd.
      await this.#recordStop(container)
    }
    this.#send(container, number)
    this.#context.events.container(container, 'kill', { signal: String(number) })
    if (number === signalNumber('SIGKILL')) await this.#endsWithin(container, KILL_TIMEOUT_MS)
  }

  /**
   * @param reference the container as the user named it
   * @throws conflict `removal-in-progress`
   */
  async remove(container: Container, reference: string, options: ContainerRemoveOptions): Promise<void> {
    if (container.removing) throw removalInProgress(reference)
    // Use the queue, so that no start is in progress or begins while `markRemoving` checks the state.
    await container.queue.run(() => {
      markRemoving(container, reference, options)
      return Promise.resolve()
    })
    try {
      await this.#settleRestart(container)
      await this.#stop(container, { signal: 'SIGKILL' })
      await container.queue.run(() => this.#eraser.erase(container, { volumes: options.volumes }))
    } catch (error) {
      container.removing = false
      throw error
    }
  }
}

/**
 * Resolves when earlier changes of the container are complete. A start in progress must finish before the container can
 * be ended.
 */
function settled(container: Container): Promise<void> {
  return container.queue.run(() => Promise.resolve())
}

function removalInProgress(reference: string): Error {
  return conflict('removal-in-progress', `removal of container ${reference} is already in progress`)
}

/** Marks the container as being removed. It can no longer be started. @throws conflict */
function markRemoving(container: Container, reference: string, { force }: ContainerRemoveOptions): void {
  if (container.removing) throw removalInProgress(reference)
  const status = statusOf(container)
  if (!force && (container.running || status === 'restarting')) {
    const advice =
      status === 'paused'
        ? 'unpause and then stop the container before removing or force remove'
        : 'stop the container before removing or force remove'
    throw conflict(
      'container-running',
      `cannot remove container "/${container.facts.name}": container is ${status}: ${advice}`,
    )
  }
  container.removing = true
}
