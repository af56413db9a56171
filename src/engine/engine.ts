/** The container engine. It finds the container, checks its state, and calls the part that does the work. */
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import type { Readable } from 'node:stream'
import { endsWithin, type Timer } from '../shared/base/clock.ts'
import { conflict, invalidArgument } from '../shared/base/errors.ts'
import type {
  ContainerInspect,
  ContainerStats,
  ContainerSummary,
  ContainerTop,
  ContainerUpdateRequest,
  EndpointSettings,
  ExecCreateRequest,
  ExecInspect,
  FilesystemChange,
} from '../shared/api-types/containers.ts'
import type { EngineEvent } from '../shared/api-types/events.ts'
import { resizeTerminal } from '../runtime/container/index.ts'
import type { ResourceCounters } from '../shared/base/resource-counters.ts'
import type { ImageUser } from '../runtime/image/index.ts'
import { createContext } from './create-context.ts'
import { rename } from './create/rename.ts'
import * as archives from './files/archive.ts'
import { DEFAULT_CGROUP_PARENT, type EngineOptions } from './components.ts'
import { connectNetwork, disconnectNetwork, leaveClusterNetworks, removeStaleEndpoint } from './network/connections.ts'
import { countByState, listEndedTasks, listImageUsers } from './queries/by-state.ts'
import { readStats, readTaskCounters } from './queries/counters.ts'
import type { Container } from './container.ts'
import { bundleFolder, cgroupOf, remappingOf, timed, type EngineContext } from './context.ts'
import type {
  AttachedStreams,
  AttachOptions,
  ContainerEngine,
  ContainerHost,
  BriefInspect,
  CreateOptions,
  Filters,
  LogOptions,
  LogStream,
  NetworkName,
  PathStat,
  TaskLog,
  WaitCondition,
  WaitResult,
} from './contract.ts'
import { createContainer } from './create/creation.ts'
import { EndWatch } from './lifecycle/end-watch.ts'
import { Ending, type ContainerRemoveOptions, type StopOptions } from './lifecycle/ending.ts'
import { findStrayData } from './files/stray-data.ts'
import { ExecTable, type ExecStartOptions } from './io/exec.ts'
import { HealthMonitor } from './lifecycle/health-monitor.ts'
import { briefInspect, inspectContainer } from './queries/inspect.ts'
import { Lifecycle } from './lifecycle/lifecycle.ts'
import { removeLinkLines } from './network/host-files.ts'
import { findLink, removeLink } from './network/links.ts'
import { LogForwarding } from './io/log-forwarding.ts'
import { Listing, prune, type ContainerQuery } from './queries/listing.ts'
import { attach, LogRotation, openLog, toTaskLog } from './io/output.ts'
import { pause, unpause, whileFrozen } from './lifecycle/pausing.ts'
import { recover } from './lifecycle/recovery.ts'
import { listProcesses } from './queries/top.ts'
import { applyUpdate } from './create/update.ts'
import { MemoryReserve } from './lifecycle/memory-reserve.ts'

/**
 * Interval for checking log sizes and processes. conmon does not report the size of logs, and cannot report the end of
 * a process if it has itself been killed or stopped.
 */
const CHECK_PERIOD_MS = 2_000
/** How long `stop` waits for changes in progress. The daemon must end within 5 s, even if a change hangs. */
const SETTLE_TIMEOUT_MS = 3_000

export class Engine implements ContainerEngine {
  readonly #context: EngineContext
  readonly #lifecycle: Lifecycle
  readonly #execs: ExecTable
  readonly #health: HealthMonitor
  readonly #options: EngineOptions
  readonly #ending: Ending
  readonly #listing: Listing
  readonly #rotation: LogRotation
  readonly #forwarding: LogForwarding
  readonly #ends: EndWatch
  #checkTimer: Timer | undefined
  #started = false

  constructor(options: EngineOptions) {
    this.#options = options
    this.#context = createContext(options, (id, exitCode) => this.#onExit(id, exitCode))
    this.#execs = new ExecTable(this.#context)
    this.#health = new HealthMonitor(this.#context)
    this.#health.runner = (container, command, limit, signal) => this.#execs.probe(container, command, limit, signal)
    this.#forwarding = new LogForwarding(this.#context)
    this.#lifecycle = new Lifecycle(this.#context, this.#health, this.#forwarding)
    this.#ending = new Ending(this.#context, this.#lifecycle, this.#execs)
    this.#listing = new Listing(this.#context)
    this.#rotation = new LogRotation(this.#context, this.#forwarding)
    this.#ends = new EndWatch(this.#context, (container, exitCode) => this.#ended(container, exitCode))
    this.#lifecycle.commandsEnded = (container) => this.#execs.allEnded(container)
    this.#lifecycle.onAutoRemove = (container) => this.#ending.autoRemove(container)
  }

  host(stateRoot: string): ContainerHost {
    const { options, runtimes, runtime, kernel } = this.#context
    return {
      runtimes: runtimes.map((each) => each.withStateIn(stateRoot)),
      defaultRuntime: runtime(options.defaultRuntime ?? 'crun').withStateIn(stateRoot),
      features: kernel,
      cgroupParent: join('/', options.cgroupParent ?? DEFAULT_CGROUP_PARENT),
    }
  }

  async start(): Promise<void> {
    if (this.#started) return
    this.#started = true
    mkdirSync(join(this.#options.execRoot, 'containers'), { recursive: true, mode: 0o711 })
    mkdirSync(join(this.#options.execRoot, 'runtime'), { recursive: true, mode: 0o700 })
    mkdirSync(join(this.#options.execRoot, 'exits'), { recursive: true, mode: 0o700 })
    this.#context.records.start()
    await this.#context.formerFolders.start()
    await Promise.all(this.#context.runtimes.map((runtime) => runtime.prepare(this.#options.logger)))
    this.#context.leaving.start()
    const reserve = new MemoryReserve(this.#context)
    void reserve.apply()
    await recover(this.#context, this.#lifecycle, this.#health, this.#forwarding)
    this.#context.exits.start()
    this.#checkTimer = this.#options.clock.every(CHECK_PERIOD_MS, () => {
      this.#ends.checkAll()
      void reserve.apply()
      this.#context.records.retry()
      void this.#rotation.run()
    })
  }

  async stop(): Promise<void> {
    if (!this.#started) return
    this.#started = false
    this.#checkTimer?.clear()
    this.#health.stop()
    this.#context.exits.stop()
    await this.#settle()
    await this.#forwarding.stop()
    await this.#context.leaving.flush()
    for (const container of this.#context.directory.all()) container.hub.abandon()
  }

  endContainers(withinMs: number): Promise<void> {
    return this.#ending.endForShutdown(this.#context.directory.all(), withinMs)
  }

  /** Waits for changes in progress, for a limited time. The next start completes the remaining ones. */
  async #settle(): Promise<void> {
    const containers = this.#context.directory.all()
    for (const container of containers) container.restartTimer?.clear()
    const quiet = Promise.all(containers.map((container) => container.queue.run(() => Promise.resolve())))
    if (!(await endsWithin(this.#options.clock, SETTLE_TIMEOUT_MS, quiet)))
      this.#options.logger.warn({}, 'container operation is still in progress; the next start completes it')
  }

  #onExit(id: string, exitCode: number): void {
    const container = this.#context.directory.find(id)
    if (container) this.#ended(container, exitCode)
    else this.#context.exits.discard(id)
  }

  #ended(container: Container, exitCode: number): void {
    this.#lifecycle.ended(container, exitCode).catch((error: unknown) => {
      this.#options.logger.error({ container: container.id, error }, 'cannot clean up an exited container')
    })
  }

  #get(reference: string): Container {
    const { directory } = this.#context
    return findLink(directory, reference)?.target ?? directory.get(reference)
  }

  async create(options: CreateOptions): Promise<{ readonly id: string; readonly warnings: readonly string[] }> {
    const { container, warnings } = await timed(this.#context, 'create', () => createContainer(this.#context, options))
    return { id: container.id, warnings }
  }

  startContainer(reference: string): Promise<void> {
    return this.#lifecycle.start(this.#get(reference))
  }

  async stopContainer(reference: string, options: StopOptions): Promise<void> {
    return this.#ending.stop(this.#get(reference), options)
  }

  async restartContainer(reference: string, options: StopOptions): Promise<void> {
    return this.#ending.restart(this.#get(reference), options)
  }

  async kill(reference: string, signal: string): Promise<void> {
    return this.#ending.kill(this.#get(reference), reference, signal)
  }

  async pause(reference: string): Promise<void> {
    return pause(this.#context, this.#get(reference))
  }

  async unpause(reference: string): Promise<void> {
    return unpause(this.#context, this.#get(reference))
  }

  async whileFrozen<T>(ids: readonly string[], limitMs: number, work: () => Promise<T>): Promise<T> {
    const containers = ids.flatMap((id) => this.#context.directory.find(id) ?? [])
    return whileFrozen(this.#context, containers, limitMs, work)
  }

  async rename(reference: string, name: string): Promise<void> {
    const container = this.#get(reference)
    if (name === '') throw invalidArgument('bad-container-name', 'Neither old nor new names may be empty')
    await container.queue.run(() => rename(this.#context, container, name))
  }

  async keep(reference: string): Promise<void> {
    const container = this.#get(reference)
    await container.queue.run(async () => {
      await this.#options.snapshots.sync()
      delete container.facts.temporary
      this.#context.records.save(container.record)
      await this.#context.records.sync(container.id)
    })
  }

  async update(reference: string, request: ContainerUpdateRequest): Promise<{ readonly warnings: readonly string[] }> {
    const container = this.#get(reference)
    const warnings = await container.queue.run(() => Promise.resolve(applyUpdate(this.#context, container, request)))
    await this.#context.records.sync(container.id)
    this.#context.events.container(container, 'update')
    return { warnings }
  }

  async remove(reference: string, options: ContainerRemoveOptions): Promise<void> {
    if (options.link) removeLinkLines(this.#context, await removeLink(this.#context, reference))
    else await this.#ending.remove(this.#get(reference), reference, options)
  }

  wait(reference: string, condition: WaitCondition, signal: AbortSignal): Promise<WaitResult> {
    return this.#get(reference).wait(condition, signal)
  }

  async prune(filters: Filters): Promise<{ readonly deleted: readonly string[]; readonly spaceReclaimed: number }> {
    return prune(this.#context, filters, (container) =>
      this.#ending.remove(container, container.id, { force: false, volumes: false }),
    )
  }

  async list(options: ContainerQuery): Promise<readonly ContainerSummary[]> {
    return this.#listing.list(options)
  }

  inspectBriefly(reference: string): Promise<BriefInspect> {
    return Promise.resolve().then(() => briefInspect(this.#get(reference)))
  }

  async inspect(reference: string, options: { readonly size?: boolean } = {}): Promise<ContainerInspect> {
    const container = this.#get(reference)
    return inspectContainer(
      this.#context,
      container,
      this.#execs.running(container),
      options.size ? await this.#listing.sizeOf(container) : undefined,
    )
  }

  async top(reference: string, psArguments: string): Promise<ContainerTop> {
    const container = this.#get(reference)
    if (!container.running) throw conflict('container-not-running', `container ${container.id} is not running`)
    const result = await listProcesses(this.#context.cgroups.processes(cgroupOf(this.#context, container)), psArguments)
    this.#context.events.container(container, 'top')
    return result
  }

  async changes(reference: string): Promise<readonly FilesystemChange[]> {
    const { id } = this.#get(reference)
    return timed(this.#context, 'changes', () => this.#options.snapshots.changes(id))
  }

  async stats(reference: string): Promise<ContainerStats> {
    return readStats(this.#context, this.#get(reference))
  }

  taskCounters(): Promise<ReadonlyMap<string, ResourceCounters>> {
    return readTaskCounters(this.#context)
  }

  async logs(reference: string, options: LogOptions, signal: AbortSignal): Promise<LogStream> {
    return openLog(this.#context, this.#get(reference), options, signal)
  }

  async attach(reference: string, options: AttachOptions, signal: AbortSignal): Promise<AttachedStreams> {
    return attach(this.#context, this.#get(reference), options, signal)
  }

  async resize(reference: string, height: number, width: number): Promise<void> {
    const container = this.#get(reference)
    if (!container.running) throw conflict('container-not-running', `container ${container.id} is not running`)
    if (!container.facts.config.Tty) return
    await resizeTerminal(bundleFolder(this.#context, container.id), height, width)
    this.#context.events.container(container, 'resize', { height: String(height), width: String(width) })
  }

  async execCreate(reference: string, request: ExecCreateRequest): Promise<string> {
    return this.#execs.create(this.#get(reference), request)
  }

  execStart(execId: string, options: ExecStartOptions, signal: AbortSignal): Promise<AttachedStreams | undefined> {
    return this.#execs.start(execId, options, signal)
  }

  execResize(execId: string, height: number, width: number): Promise<void> {
    return this.#execs.resize(execId, height, width)
  }

  async execInspect(execId: string): Promise<ExecInspect> {
    return this.#execs.inspect(execId)
  }

  exportFilesystem(reference: string): Promise<Readable> {
    const container = this.#get(reference)
    this.#context.events.container(container, 'export')
    return this.#options.snapshots.exportTar(container.id, remappingOf(this.#context, container)?.ownerInside)
  }

  async putArchive(
    reference: string,
    path: string,
    archive: Readable,
    options: archives.PutOptions,
    signal?: AbortSignal,
  ): Promise<void> {
    const place = { container: this.#get(reference), reference, path, signal }
    return archives.putArchive(this.#context, place, archive, options)
  }

  getArchive(
    reference: string,
    path: string,
    signal?: AbortSignal,
  ): Promise<{ readonly stat: PathStat; readonly archive: Readable }> {
    return archives.getArchive(this.#context, { container: this.#get(reference), reference, path, signal })
  }

  statArchive(reference: string, path: string, signal?: AbortSignal): Promise<PathStat> {
    return archives.statArchive(this.#context, { container: this.#get(reference), reference, path, signal })
  }

  async connectNetwork(reference: string, network: NetworkName, settings: EndpointSettings): Promise<void> {
    return connectNetwork(this.#context, this.#get(reference), network, settings)
  }

  async disconnectNetwork(reference: string, network: NetworkName, force: boolean): Promise<void> {
    if (force && this.#context.directory.find(reference) === undefined)
      return removeStaleEndpoint(this.#context, reference, network)
    return disconnectNetwork(this.#context, this.#get(reference), network, force)
  }

  leaveClusterNetworks(): Promise<void> {
    return leaveClusterNetworks(this.#context)
  }

  events(listener: (event: EngineEvent) => void): () => void {
    return this.#context.events.subscribe(listener)
  }

  async findStrayData(reference: string): ReturnType<typeof findStrayData> {
    return findStrayData(this.#get(reference), this.#context.options.clock)
  }

  imageUsers(imageId: string): readonly ImageUser[] {
    return listImageUsers(this.#context, imageId)
  }

  holdsAttachment(containerId: string, taskId: string): boolean {
    const container = this.#context.directory.find(containerId)
    return (
      container !== undefined &&
      (container.attaching || (container.progress.attachments ?? []).some((attachment) => attachment.taskId === taskId))
    )
  }

  probeCounts(): { readonly run: number; readonly failed: number } {
    return this.#health.counts
  }

  endedTaskContainers(): ReturnType<typeof listEndedTasks> {
    return listEndedTasks(this.#context)
  }

  noticeMemoryKills(): void {
    this.#lifecycle.noticeMemoryKills()
  }

  taskLogs(): readonly TaskLog[] {
    return this.#context.directory.all().flatMap((container) => toTaskLog(this.#context, container) ?? [])
  }

  counts(): ReturnType<typeof countByState> {
    return countByState(this.#context)
  }
}
