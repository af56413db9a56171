/**
 * Starts containers, and releases their resources when they end.
 *
 * All this runs in the container's queue. So an exit that is detected during a start is handled after it.
 */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { EssaimError, conflict, messageOf } from '../../shared/base/errors.ts'
import { decideRestart, isAlive, outOfMemoryCause } from '../../runtime/container/index.ts'
import type { Container } from '../container.ts'
import { bundleFolder, cgroupOf, nowNs, timed, type EngineContext } from '../context.ts'
import { offerLog } from '../io/output.ts'
import { snapshotIdsOf } from '../files/image-mounts.ts'
import type { LogForwarding } from '../io/log-forwarding.ts'
import type { ContainerProgress } from '../record.ts'
import { rememberFolders } from '../files/host-sources.ts'
import { releaseVolumes } from '../files/volumes.ts'
import { DatabaseGuard } from './databases.ts'
import type { HealthMonitor } from './health-monitor.ts'
import { ContainerLauncher } from './launcher.ts'
import { releaseRun } from './release.ts'
import { exitCodeOfFailure, startError } from './start-error.ts'

/** Longest pause between attempts to start a container. Unlike a program that crashes, a failed start does no harm. */
const FAILED_START_DELAY_MS = 5_000

export class Lifecycle {
  readonly #context: EngineContext
  readonly #health: HealthMonitor
  readonly #forwarding: LogForwarding
  readonly #launcher: ContainerLauncher
  readonly #databases: DatabaseGuard
  /**
   * True while the machine shuts down. Containers that end now are started at the next boot, if their restart policy
   * says so.
   */
  shuttingDown = false
  /** Called when a container with `AutoRemove` has ended and will not restart. */
  onAutoRemove: (container: Container) => void = () => undefined
  /** Resolves when the `docker exec` commands of an ended container have ended too. */
  commandsEnded: (container: Container) => Promise<void> = () => Promise.resolve()

  constructor(context: EngineContext, health: HealthMonitor, forwarding: LogForwarding) {
    this.#context = context
    this.#health = health
    this.#forwarding = forwarding
    this.#databases = new DatabaseGuard(context)
    this.#launcher = new ContainerLauncher(context, health, forwarding, this.#databases)
  }

  /**
   * Starts a container.
   * @throws not-modified `already-running`; conflict; the runtime's error, with Docker's message
   */
  start(container: Container): Promise<void> {
    return container.queue.run(() => this.#start(container))
  }

  async #start(container: Container): Promise<void> {
    const { progress } = container
    if (container.removing)
      throw conflict('container-removing', 'container is marked for removal and cannot be started')
    if (progress.paused) throw conflict('container-paused', 'cannot start a paused container, try unpause instead')
    if (container.running)
      throw new EssaimError({ class: 'not-modified', code: 'already-running', message: 'container already started' })
    if (container.taskIsOver)
      throw conflict(
        'task-is-over',
        `cannot start container ${container.id}: its task has ended, and the service runs another in its place; ` +
          '"docker service update --force" starts new tasks',
      )
    // A task that waits for another server tries again and again.
    if (progress.startedNs === '') this.#databases.refuseSecondServer(container)
    container.restartTimer?.clear()
    container.restartTimer = undefined
    progress.stoppedByUser = false
    progress.oomKilled = false
    progress.error = ''
    delete progress.health
    try {
      await timed(this.#context, 'start', () => this.#launcher.launch(container))
    } catch (error) {
      await this.#failedStart(container, error)
    }
  }

  async #failedStart(container: Container, thrown: unknown): Promise<never> {
    const { progress } = container
    const error = startError(thrown, container.facts.path)
    await this.#context.runtime(container.facts.hostConfig.Runtime).destroy(container.id)
    progress.status = progress.startedNs === '' ? 'created' : 'exited'
    progress.exitCode = exitCodeOfFailure(error.message)
    progress.error = error.message
    forgetProcesses(progress)
    await this.release(container)
    this.#context.records.note(container.record)
    container.hub.finish()
    container.startFailed()
    if (container.facts.hostConfig.AutoRemove) this.onAutoRemove(container)
    throw error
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
    const ranMs = Number((nowNs(this.#context) - BigInt(progress.startedNs || '0')) / 1_000_000n)
    progress.exitCode = exitCode
    progress.paused = false
    progress.finishedNs = String(nowNs(this.#context))
    this.#noteOutOfMemory(container)
    forgetProcesses(progress)
    if (progress.oomKilled) events.container(container, 'oom')
    const decision = this.#decideRestart(container, ranMs)
    progress.status = decision.restart ? 'restarting' : 'exited'
    container.hub.finish()
    const removesItself = !decision.restart && container.removesItself
    await this.release(container)
    // Keep the exit file until the record is written, because the next start of the daemon may need it. The record of a
    // container that removes itself is no longer written.
    if (removesItself || records.note(container.record)) exits.discard(container.id)
    // As in Docker, `die` is sent only after `release`, because a client that sees it may reuse the container's ports
    // at once. Also, Compose 2.26 panics if it handles `die` before it gets the response to its stop request.
    events.container(container, 'die', { exitCode: String(exitCode), execDuration: String(Math.floor(ranMs / 1000)) })
    container.runEnded({ exitCode })
    if (decision.restart) this.#restartLater(container, decision.delayMs)
    else if (removesItself) this.onAutoRemove(container)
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

  /** See `ContainerEngine.noticeMemoryKills`. */
  noticeMemoryKills(): void {
    const { directory, cgroups, events, records } = this.#context
    for (const container of directory.all()) {
      if (!container.running || container.progress.oomKilled) continue
      if ((outOfMemoryCause(cgroups, cgroupOf(this.#context, container)) ?? 'none') === 'none') continue
      container.progress.oomKilled = true
      records.note(container.record)
      events.container(container, 'oom')
    }
  }

  #noteOutOfMemory(container: Container): void {
    const { progress } = container
    const cause = outOfMemoryCause(this.#context.cgroups, cgroupOf(this.#context, container))
    // conmon's file is only the second choice. conmon can miss a kill just before the end, and it also creates the
    // file when the kernel kills a process of another container.
    progress.oomKilled =
      cause === undefined ? existsSync(join(bundleFolder(this.#context, container.id), 'oom')) : cause !== 'none'
    if (cause === 'node' && progress.exitCode !== 0 && !progress.stoppedByUser)
      progress.error = 'the node has no memory left for containers'
  }

  /**
   * Starts a container for its restart policy. A failed start is repeated, because what the container needs may come
   * later: a manager, an address of the host, or another container.
   *
   * @param counts whether further attempts count as restarts, of which the policy may allow only a few
   */
  startByPolicy(container: Container, counts: boolean): void {
    this.start(container).catch((error: unknown) => {
      this.#context.options.logger.warn(
        { container: container.id, reason: messageOf(error) },
        'cannot restart a container',
      )
      const decision = this.#decideRestart(container, 0)
      if (!decision.restart || container.running) return
      container.progress.status = 'restarting'
      this.#restartLater(container, Math.min(decision.delayMs, FAILED_START_DELAY_MS), counts)
    })
  }

  #decideRestart(container: Container, ranMs: number): ReturnType<typeof decideRestart> {
    if (container.removing || this.shuttingDown) return { restart: false }
    const { exitCode, stoppedByUser, restartCount } = container.progress
    const { Name: name, MaximumRetryCount: maximumRetryCount } = container.facts.hostConfig.RestartPolicy
    const policy = { name, maximumRetryCount }
    return decideRestart({
      policy,
      exitCode,
      stoppedByUser,
      restartCount,
      ranMs,
      lastDelayMs: container.lastRestartDelayMs,
    })
  }

  #restartLater(container: Container, delayMs: number, counts = true): void {
    container.lastRestartDelayMs = delayMs
    container.restartTimer = this.#context.options.clock.after(delayMs, () => {
      container.restartTimer = undefined
      if (container.removing || container.progress.status !== 'restarting') return
      if (counts) container.progress.restartCount += 1
      this.startByPolicy(container, counts)
    })
  }

  /** Releases all resources of a run that has no process. The log and the container's writable layer stay. */
  release(container: Container): Promise<void> {
    return releaseRun(this.#context, container, () => this.commandsEnded(container))
  }

  /** Deletes an ended container with all its files. */
  erase(container: Container, options: { readonly volumes: boolean }): Promise<void> {
    return timed(this.#context, 'delete', () => this.#erase(container, options))
  }

  async #erase(container: Container, options: { readonly volumes: boolean }): Promise<void> {
    const { records, exits, directory, events } = this.#context
    const services = this.#context.options
    container.restartTimer?.clear()
    container.progress.status = 'removing'
    if (!container.facts.hostConfig.AutoRemove) records.note(container.record)
    await this.#forwarding.finish(container.id)
    for (const id of snapshotIdsOf(container.id, container.mounts)) await services.snapshots.remove(id)
    releaseVolumes(services.volumes, container.id, container.mounts)
    if (options.volumes) await this.#removeAnonymousVolumes(container)
    exits.discard(container.id)
    await rememberFolders(this.#context, container)
    await offerLog(this.#context, container)
    await records.remove(container.id)
    directory.remove(container)
    container.hub.finish()
    events.container(container, 'destroy')
    container.removed({ exitCode: container.progress.exitCode })
  }

  async #removeAnonymousVolumes(container: Container): Promise<void> {
    const { volumes, logger } = this.#context.options
    for (const mount of container.mounts) {
      if (!mount.anonymous || mount.name === undefined) continue
      try {
        await volumes.remove(mount.name, { force: false })
      } catch (error) {
        logger.debug({ volume: mount.name, reason: messageOf(error) }, 'cannot remove an anonymous volume')
      }
    }
  }
}

function forgetProcesses(progress: ContainerProgress): void {
  delete progress.process
  delete progress.monitor
}
