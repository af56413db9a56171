/**
 * Starts containers, and releases their resources when they end.
 *
 * All this runs in the container's queue. So an exit that is detected during a start is handled after it.
 */
import { chownSync, copyFileSync, existsSync, linkSync, mkdirSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { EssaimError, conflict, invalidArgument, messageOf } from '../../base/errors.ts'
import { applyEdits } from '../../runtime/cdi/index.ts'
import {
  decideRestart,
  identify,
  isAlive,
  outOfMemoryCause,
  type CreatedProcess,
  type CreateRequest,
} from '../../runtime/container/index.ts'
import type { OciSpec } from '../../runtime/oci/runtime-spec.ts'
import { buildSpec, type PlannedMount } from '../../runtime/spec/index.ts'
import { makeFolderInRoot, type Owner } from '../../runtime/tree/index.ts'
import type { SandboxState } from '../../overlay/contract.ts'
import { DEFAULT_LAUNCH_LIMIT } from '../components.ts'
import { attachAll } from '../network/attachments.ts'
import { publishNetworkEvents } from '../network/connections.ts'
import type { Container } from '../container.ts'
import {
  bundleFolder,
  cgroupOf,
  logPath,
  nowNs,
  hostPathMapper,
  remappingOf,
  timed,
  type EngineContext,
} from '../context.ts'
import { offerLog } from '../io/output.ts'
import { hostFilePaths, removeHostFile, writeHostFiles } from '../network/host-files.ts'
import { snapshotIdsOf } from '../files/image-mounts.ts'
import type { LogForwarding } from '../io/log-forwarding.ts'
import { linkEnvironment, openLinks } from '../network/links.ts'
import { networkKind, sandboxRequest } from '../network/networks.ts'
import type { ContainerProgress } from '../record.ts'
import { findHostSource, rememberFolders } from '../files/host-sources.ts'
import { refuseSharedMountPoints } from '../files/shared-mount-points.ts'
import { VolumeParts } from '../files/volume-parts.ts'
import { releaseVolumes, memoryMounts, mountShm, mountSources } from '../files/volumes.ts'
import { inputEndsWithClient } from '../io/output.ts'
import { DatabaseGuard } from './databases.ts'
import { deviceNumbers, deviceRequestsOf } from './devices.ts'
import type { HealthMonitor } from './health-monitor.ts'
import { releaseRun } from './release.ts'
import { OomScores } from './oom-scores.ts'
import { specInput, type Prepared } from './spec-input.ts'
import { exitCodeOfFailure, startError } from './start-error.ts'
import pLimit, { type LimitFunction } from 'p-limit'

const NO_DNS = { nameservers: [], search: [], options: [] }

const ROOT = { uid: 0, gid: 0 }

/** After this time, a launch no longer counts towards the launch limit. It normally takes about 20 ms. */
const LAUNCH_SLOT_MS = 5_000

/** Longest pause between attempts to start a container. Unlike a program that crashes, a failed start does no harm. */
const FAILED_START_DELAY_MS = 5_000

export class Lifecycle {
  readonly #context: EngineContext
  readonly #oomScores: OomScores
  readonly #health: HealthMonitor
  readonly #forwarding: LogForwarding
  readonly #launches: LimitFunction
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
    this.#oomScores = new OomScores(context)
    this.#health = health
    this.#forwarding = forwarding
    this.#databases = new DatabaseGuard(context)
    this.#launches = pLimit(context.options.launchLimit ?? DEFAULT_LAUNCH_LIMIT)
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
      await timed(this.#context, 'start', () => this.#launch(container))
    } catch (error) {
      await this.#failedStart(container, error)
    }
  }

  async #launch(container: Container): Promise<void> {
    const { options, events, records, exits } = this.#context
    const { progress, facts } = container
    const runtime = this.#context.runtime(facts.hostConfig.Runtime)
    const bundle = bundleFolder(this.#context, container.id)
    if (existsSync(bundle)) await rm(bundle, { recursive: true, force: true })
    mkdirSync(bundle, { recursive: true, mode: 0o700 })
    exits.discard(container.id)
    // Released in reverse order if the start fails.
    await using acquired = new AsyncDisposableStack()
    // Start with the network, which takes longest. The root file system is prepared meanwhile.
    const network = this.#prepareNetwork(container)
    // It may fail before it is awaited below, which would be an unhandled rejection.
    network.catch(() => undefined)
    // If the start fails, wait for the network first: it cannot be released before it is complete.
    acquired.defer(async () => {
      await Promise.allSettled([network])
    })
    const rootfs = await options.snapshots.prepareRootfs(container.id, facts.imageId)
    const remapping = remappingOf(this.#context, container)
    remapping?.openWay(rootfs.merged)
    if (remapping) progress.remapped = { uids: remapping.uids, gids: remapping.gids }
    else delete progress.remapped
    await options.snapshots.mountRootfsLater(rootfs, hostPathMapper(this.#context, container), facts.temporary)
    if (facts.config.WorkingDir !== '' && facts.config.WorkingDir !== '/')
      this.#makeWorkingFolder(rootfs.merged, facts.config.WorkingDir, remapping?.owner(ROOT))
    using parts = new VolumeParts(options, container.id)
    const mounts = [
      ...(await mountSources(options.volumes, container, {
        rootfs,
        remapping,
        parts,
        findHostSource: (source, mount) => findHostSource(this.#context, container, source, mount),
        snapshots: options.snapshots,
        clock: options.clock,
      })),
      ...memoryMounts(join(bundle, 'memory'), container.memoryFiles, remapping),
    ]
    using _admitted = await this.#databases.admit(container, mounts)
    const sandbox = await network
    await options.beforeStart?.(container.id)
    const prepared = this.#prepared(container, rootfs.merged, sandbox, mounts)
    const spec = await this.#spec(container, prepared)
    await refuseSharedMountPoints(this.#context, container, runtime, spec)
    const logTarget = await this.#forwarding.prepare(container)
    acquired.defer(() => logTarget?.close())
    const { pid, monitorPid } = await this.#withLaunchLimit(() =>
      runtime.create(this.#createRequest(container, bundle, spec)),
    )
    this.#oomScores.settle(container)
    const [identity, monitor] = [identify(pid), identify(monitorPid)]
    if (container.hub.wanted) container.hub.connect(bundle)
    if (identity) progress.process = identity
    if (monitor) progress.monitor = monitor
    // From here on, a stop waits for the end of this run.
    container.runBegins()
    progress.status = 'running'
    progress.startedNs = String(nowNs(this.#context))
    progress.exitCode = 0
    this.#forwarding.begin(container, logTarget)
    acquired.move()
    // Save the record before the program runs. The container's first process is waiting for `runtime.start`. If the
    // daemon is killed now, `recovery.ts` starts that process if the record was saved, and otherwise removes it.
    records.save(container.record)
    await runtime.start(container.id)
    this.#health.begin(container)
    events.container(container, 'start')
  }

  #createRequest(container: Container, bundle: string, spec: OciSpec): CreateRequest {
    const { facts } = container
    return {
      id: container.id,
      name: facts.name,
      bundle,
      spec,
      logPath: facts.hostConfig.LogConfig.Type === 'none' ? '/dev/null' : logPath(this.#context, container.id),
      exitFolder: join(this.#context.options.execRoot, 'exits'),
      terminal: facts.config.Tty,
      stdin: facts.config.OpenStdin,
      leaveStdinOpen: facts.config.OpenStdin && !inputEndsWithClient(facts.config),
    }
  }

  async #spec(container: Container, prepared: Prepared): Promise<OciSpec> {
    const { devices, logger } = this.#context.options
    const oomScoreAdj = this.#oomScores.plan(container)
    const { spec, warnings } = buildSpec({ ...specInput(container, prepared), oomScoreAdj }, this.#context.kernel)
    for (const warning of warnings) logger.warn({ container: container.id, warning }, 'container limit is not applied')
    return applyEdits(spec, await devices.editsFor(deviceRequestsOf(container.facts.hostConfig)), deviceNumbers)
  }

  /** Runs a launch when the launch limit allows it. A launch that hangs frees its slot after `LAUNCH_SLOT_MS`. */
  #withLaunchLimit(launch: () => Promise<CreatedProcess>): Promise<CreatedProcess> {
    return new Promise((resolve, reject) => {
      void this.#launches(async () => {
        const over = Promise.withResolvers<undefined>()
        const timer = this.#context.options.clock.after(LAUNCH_SLOT_MS, () => over.resolve(undefined))
        await Promise.race([launch().then(resolve, reject), over.promise])
        timer.clear()
      })
    })
  }

  #makeWorkingFolder(rootfs: string, path: string, owner: Owner | undefined): void {
    try {
      makeFolderInRoot(rootfs, path, owner)
    } catch (cause) {
      throw invalidArgument('bad-working-directory', `Cannot mkdir: ${path} is not a directory`, { cause })
    }
  }

  async #prepareNetwork(container: Container): Promise<SandboxState | undefined> {
    if (networkKind(container) !== 'sandbox') return undefined
    const { options } = this.#context
    await attachAll(options, container)
    const remapping = remappingOf(this.#context, container)
    const sandbox = await options.plane.createSandbox({
      ...sandboxRequest(container, options.plane, options.dns ?? NO_DNS),
      ...(remapping && { userNamespace: remapping.namespacePath }),
    })
    await openLinks(this.#context, container)
    publishNetworkEvents(this.#context, container, 'connect')
    return sandbox
  }

  #prepared(
    container: Container,
    rootfs: string,
    sandbox: SandboxState | undefined,
    mounts: readonly PlannedMount[],
  ): Prepared {
    const { options } = this.#context
    const { hostConfig } = container.facts
    const kind = networkKind(container)
    const hostFiles = hostFilePaths(this.#context.records.folder(container.id))
    const shared =
      kind === 'shared' ? this.#runningOther(hostConfig.NetworkMode.slice('container:'.length), 'network') : undefined
    if (shared) this.#shareHostFiles(container, shared)
    else writeHostFiles(this.#context, container, sandbox)
    const remapping = remappingOf(this.#context, container)
    if (remapping && !shared)
      for (const path of [hostFiles.hosts, hostFiles.hostname, hostFiles.resolvConf])
        chownSync(path, remapping.uids.first, remapping.gids.first)
    return {
      rootfs,
      architecture: this.#context.kernel.architecture,
      cgroup: cgroupOf(this.#context, container),
      netnsPath: sandbox?.netnsPath ?? (shared ? `/proc/${String(shared.progress.process?.pid)}/ns/net` : undefined),
      newNetwork: kind === 'none',
      remapping,
      hostFiles,
      linkEnvironment: linkEnvironment(container, options.plane, this.#context.directory),
      mounts,
      shmSource: this.#shm(container),
      pidOf: (reference, namespace) => this.#runningOther(reference, namespace).progress.process?.pid ?? 0,
      defaults: {
        ulimits: options.defaultUlimits ?? [],
        seccomp: options.seccompProfile,
        noNewPrivileges: options.noNewPrivileges ?? false,
        init: options.init ?? false,
        initPath: options.initPath,
      },
    }
  }

  #shm(container: Container): string | undefined {
    const { IpcMode, ShmSize } = container.facts.hostConfig
    if (IpcMode === 'shareable') return mountShm(join(bundleFolder(this.#context, container.id), 'shm'), ShmSize)
    if (!IpcMode.startsWith('container:')) return undefined
    const other = this.#runningOther(IpcMode.slice('container:'.length), 'IPC')
    if (other.facts.hostConfig.IpcMode !== 'shareable')
      throw conflict(
        'not-shareable',
        `can't join IPC of container ${other.id}: non-shareable IPC (hint: use IpcMode:shareable for the donor container)`,
      )
    return join(bundleFolder(this.#context, other.id), 'shm')
  }

  /** Returns another container, which must be running. @throws conflict `container-not-running` */
  #runningOther(reference: string, namespace: string): Container {
    const other = this.#context.directory.get(reference)
    if (!other.running || !other.progress.process)
      throw conflict(
        'container-not-running',
        `failed to join ${namespace} namespace: container ${other.id} is not running`,
        // Docker answers with this status for all namespaces except the network's.
        namespace === 'network' ? {} : { facts: { status: 500 } },
      )
    return other
  }

  /**
   * Hard-links hosts, hostname and resolv.conf of the container whose network is shared, so that both see the same
   * files, as in Docker. They are not copied, because the other container may change them.
   */
  #shareHostFiles(container: Container, other: Container): void {
    const [from, to] = [
      hostFilePaths(this.#context.records.folder(other.id)),
      hostFilePaths(this.#context.records.folder(container.id)),
    ]
    // A container that version 0.1.0 started has them in its bundle, on another file system.
    const before = hostFilePaths(bundleFolder(this.#context, other.id))
    for (const key of ['hosts', 'hostname', 'resolvConf'] as const) {
      removeHostFile(to[key])
      if (existsSync(from[key])) linkSync(from[key], to[key])
      else copyFileSync(before[key], to[key])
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
    await this.#release(container)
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
    await this.#release(container)
    // Keep the exit file until the record is written, because the next start of the daemon may need it. The record of a
    // container that removes itself is no longer written.
    if (removesItself || records.note(container.record)) exits.discard(container.id)
    // As in Docker, `die` is sent only after `#release`, because a client that sees it may reuse the container's ports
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

  /** Releases all resources of a run. The log and the container's writable layer stay. */
  #release(container: Container): Promise<void> {
    return releaseRun(this.#context, container, () => this.commandsEnded(container))
  }

  /** Releases the resources of a run that has no process, after a reboot or an interrupted start. */
  releaseLeftovers(container: Container): Promise<void> {
    return this.#release(container)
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
