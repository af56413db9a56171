/**
 * Interface of the container engine, which the Engine API and the worker's executor use.
 *
 * The engine combines the runtime (images, snapshots, volumes, conmon and crun) with the data plane. It uses the JSON
 * types of the Engine API, also for tasks. So a task's container and a user's container are the same kind of object.
 */
import type { Duplex, Readable } from 'node:stream'
import type {
  ContainerCreateRequest,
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
import type { KillFacts } from '../shared/causes/task-codes.ts'
import type { ExpectedMemory } from '../shared/memory/index.ts'
import type { ContainerUsage } from '../shared/base/resource-counters.ts'
import type { Restriction } from '../shared/causes/restrictions.ts'
import type { StrayData } from '../shared/volumes/volume-notices.ts'
import type { OciRuntime } from '../runtime/container/index.ts'
import type { ImageUser } from '../runtime/image/index.ts'
import type { KernelFeatures } from '../runtime/spec/index.ts'
import type { DirectoryMapping, HeldRemapping } from '../runtime/userns/index.ts'
import type { PathStat } from '../runtime/file-jobs/index.ts'
import type { BlockedDestinations } from '../overlay/contract.ts'

/** Filters of the Engine API. An object must match every key, and matches a key if it has one of its values. */
export type Filters = ReadonlyMap<string, readonly string[]>

export type WaitCondition = 'not-running' | 'next-exit' | 'removed'

export interface WaitResult {
  readonly exitCode: number
  readonly error?: string
}

export interface LogOptions {
  readonly stdout: boolean
  readonly stderr: boolean
  readonly follow: boolean
  /** Number of lines from the end. Undefined for all. */
  readonly tail?: number
  readonly sinceNs?: bigint
  readonly untilNs?: bigint
}

export interface LogEntry {
  readonly stream: 'stdout' | 'stderr'
  readonly timestampNs: bigint
  /** The line with its newline. A partial line has none. */
  readonly line: Buffer
}

export interface LogStream {
  readonly tty: boolean
  /** Attributes that the log driver's options add to each line. Shown by `logs --details`. */
  readonly attributes: Readonly<Record<string, string>>
  /**
   * Batches are never empty. Lines are views of the reader's buffer, and are valid only until the next batch is read.
   * Copy a line to keep it longer.
   */
  readonly batches: AsyncIterable<readonly LogEntry[]>
}

/** The log of a task's container. */
export interface TaskLog {
  readonly taskId: string
  /** 0 for a task of a global service. */
  readonly slot: number
  readonly serviceId: string
  readonly serviceName: string
  readonly stack: string
  /** The current file. Rotated ones have a number after this name. */
  readonly path: string
  readonly maxFiles: number
  /** True if the last line may still continue. */
  readonly isRunning?: boolean
  readonly attributes: LogStream['attributes']
}

export interface AttachOptions {
  readonly stdin: boolean
  readonly stdout: boolean
  readonly stderr: boolean
  readonly logs: boolean
  readonly stream: boolean
}

/** The standard streams of a container or an exec, without frames. The API adds the frames for the client. */
export interface AttachedStreams {
  readonly tty: boolean
  /** Undefined if not requested, or if the container's standard input is closed. */
  readonly stdin: Duplex | undefined
  /** Chunks in the order in which they arrived. */
  readonly output: AsyncIterable<{ readonly stream: 'stdout' | 'stderr'; readonly data: Buffer }>
  close(): void
}

/** A database in a named volume or a host directory. `DataPlace` in proto/objects.proto describes the fields. */
export interface FoundDatabase {
  readonly source: string
  readonly directory: string
  readonly path: string
  readonly isDeclared: boolean
  readonly version: string
  readonly isAppendOnly?: boolean
}

export interface VolumeNaming {
  /** Where the container has mounted the volume. */
  readonly path: string
  readonly name: string
  readonly labels: Readonly<Record<string, string>>
}

export interface ContainerData {
  /** The directories on this machine's own disks that it may write to. */
  readonly hostDirectories: readonly string[]
  /** Absent unless its command starts a known database server. */
  readonly server?: {
    readonly kind: string
    /** Where the server looks for its files, as far as the command, the variables and the image tell. */
    readonly paths: readonly string[]
    /** A tmpfs is mounted there. */
    readonly isInMemory: boolean
    readonly databases: readonly FoundDatabase[]
  }
}

/** Options that only the worker's executor uses. */
export interface TaskExtras {
  readonly taskId: string
  readonly serviceId: string
  /** The stack that owns the service. The container's labels cannot say that, because its image can set them. */
  readonly stack?: string | undefined
  /** Addresses on overlay networks that the cluster assigned, as CIDR by network id. */
  readonly addresses: ReadonlyMap<string, string>
  /** The task may start beside another server on the same database. Unlike the label, this allows nothing to others. */
  readonly sharesDatabase?: boolean | undefined
  /** Set if the tasks of its stack share a limit of process ids. A preview also gets less CPU. */
  readonly confinement?: 'stack' | 'preview' | undefined
  readonly memory?: ExpectedMemory | undefined
  /** Finds the running container as its short id does. Programs inspect themselves by their hostname. */
  readonly idAlias?: string | undefined
  /** Its health check also runs before its first interval is over, so that it gets requests sooner. */
  readonly probesEarly?: boolean | undefined
  /** It is started again after a reboot, so its record must survive a power failure. */
  readonly keepsFiles?: boolean | undefined
  /**
   * The container gets no anonymous volumes, such as the volumes that its image declares, beyond this number of volumes
   * in all.
   */
  readonly maxVolumes?: number | undefined
}

/** A secret or config, which is mounted as a file in memory. It is never written to a disk. */
export interface MemoryFile {
  readonly target: string
  readonly data: Uint8Array
  readonly uid: number
  readonly gid: number
  readonly mode: number
}

export interface CreateOptions {
  /** Leaves the mounts below read-only binds writable, as Docker did before API 1.44. */
  readonly readOnlyNonRecursive?: boolean
  readonly blocked?: BlockedDestinations | undefined
  readonly name?: string
  readonly platform?: string
  readonly request: ContainerCreateRequest
  readonly task?: TaskExtras
  /**
   * The daemon keeps these files only in memory. After the daemon has restarted, the container cannot be started with
   * them, so the caller must create a new container.
   */
  readonly memoryFiles?: readonly MemoryFile[]
  /** Variables with secrets, as `NAME=value`. They are kept like `memoryFiles`, and `inspect` does not show them. */
  readonly secretEnv?: readonly string[]
  /**
   * The caller removes the container. If the daemon exits before that, it removes the container at its next start.
   * Its files are not synced until `keep` turns it into a normal container. It gets none of its image's volumes.
   */
  readonly temporary?: boolean
  /** It runs a step of a build, so it is killed first when memory runs out. */
  readonly isBuild?: boolean
  /**
   * The stack whose user namespace the container joins, unless the node has a `userNamespaceProblem`. The binds of a
   * temporary container then get the stack's owners, so they must not be directories of the host.
   */
  readonly userNamespace?: string | undefined
}

/** The part of `inspect` that is available without any lookup. */
export type BriefInspect = Pick<ContainerInspect, 'Id' | 'State' | 'Config'> & {
  /** `TaskExtras.addresses`, as the container was created with them. */
  readonly addresses?: Readonly<Record<string, string>> | undefined
  /** The kind of database server that the last start has recognised. */
  readonly database?: string | undefined
  readonly memoryKill?: KillFacts | undefined
  /** A corrupt layer of its image was removed, so it cannot start again. */
  readonly hasLostLayers?: boolean | undefined
  /** A client has sent the last run its stop signal. */
  readonly wasStopped?: boolean | undefined
  /** As in `TaskExtras`. Unlike a label, a client cannot set them. */
  readonly taskId?: string | undefined
  readonly keepsFiles?: boolean | undefined
  /** It is the current container of a replica, even if that is stopped. */
  readonly isReplica?: boolean | undefined
}

/** See `Strain` in proto/status.proto. */
export interface ContainerStrain {
  readonly kind: 'growth' | 'kill' | 'stack-pids' | 'node-pids'
  readonly taskId: string
  readonly culprit?: string
  readonly amount?: number
  readonly durationMs?: number
}

/** The runtimes and settings needed to run containers that the engine does not manage, such as plugin containers. */
export interface ContainerHost {
  readonly runtimes: readonly OciRuntime[]
  readonly defaultRuntime: OciRuntime
  readonly features: KernelFeatures
  readonly cgroupParent: string
}

/** A method that takes a `reference` throws not-found if no container has that id or name. */
export interface ContainerEngine
  extends
    EngineProcess,
    ContainerSettings,
    ContainerControl,
    ContainerQueries,
    ContainerStreams,
    ContainerFiles,
    ContainerNetworks {}

/** Starts and stops the engine itself. */
export interface EngineProcess {
  /** Returns runtimes that keep their state in `stateRoot`. Works before `start` and after `stop`. */
  host(stateRoot: string): ContainerHost
  /** Returns why stacks get no user namespaces on this node, or ''. `start` finds that out. */
  userNamespaceProblem(): string
  /**
   * Returns the remapping of containers that are created with this `userNamespace`, and keeps it the same meanwhile.
   *
   * @throws resource-exhausted `no-free-ids`; failed-precondition `cannot-remap`
   */
  holdRemapping(userNamespace: string | undefined): Promise<HeldRemapping>
  /**
   * Returns the mapping that gives directories the sandbox's shifted owners, or undefined if this node cannot map
   * layers.
   */
  sandboxMapping(): DirectoryMapping | undefined
  /** Describes quarantined records and failed cleanups. */
  warnings(): readonly string[]
  /** Returns whether a quarantined container may be running. A container that is not found may then be that one. */
  hasUnknownRun(): boolean
  /** Finds the running containers, exit codes and logs of an earlier process, and applies restart policies. */
  start(): Promise<void>
  /** Stops the engine. The containers keep running. */
  stop(): Promise<void>
  /**
   * Stops all running containers. Call this before `stop` when the machine shuts down. They do not count as stopped by
   * a user, so their restart policies apply at the next boot.
   */
  endContainers(withinMs: number): Promise<void>
}

/** Creates containers, and changes their settings. */
export interface ContainerSettings {
  create(options: CreateOptions): Promise<{ readonly id: string; readonly warnings: readonly string[] }>
  rename(reference: string, name: string): Promise<void>
  /** Turns a temporary container into a normal one. */
  keep(reference: string): Promise<void>
  update(reference: string, request: ContainerUpdateRequest): Promise<{ readonly warnings: readonly string[] }>
}

/** Starts, stops, pauses and removes containers. */
/** What the engine keeps only in memory, and so lacks if an earlier essaimd has created the container. */
export type TaskStart = Pick<TaskExtras, 'memory' | 'probesEarly'> & Required<Pick<CreateOptions, 'memoryFiles'>>

export interface ContainerControl {
  /** @throws conflict `database-in-use` if it would be the second server on the files of a database */
  startContainer(reference: string): Promise<void>
  /**
   * Starts the container of a task, even if it has run before. Only the task's worker may do that, because it knows
   * whether the task and its data still belong to this node.
   * @throws as `startContainer`
   */
  startTask(reference: string, start: TaskStart): Promise<void>
  /**
   * Shows the exited container of a task as restarting until `startTask`, which also protects it from pruning. Does
   * nothing to a container that runs.
   */
  expectRestart(reference: string, restartCount: number): Promise<void>
  stopContainer(
    reference: string,
    options: { readonly signal?: string; readonly timeoutSeconds?: number },
  ): Promise<void>
  restartContainer(
    reference: string,
    options: { readonly signal?: string; readonly timeoutSeconds?: number },
  ): Promise<void>
  /** Publishes the event `restart` for a task's container, which its worker has stopped and started for a client. */
  announceRestart(reference: string): void
  kill(reference: string, signal: string): Promise<void>
  pause(reference: string): Promise<void>
  unpause(reference: string): Promise<void>
  wait(reference: string, condition: WaitCondition, signal: AbortSignal): Promise<WaitResult>
  /** Sends the event `oom` for each running container that has lost a process for lack of memory, once in each run. */
  noticeMemoryKills(): void
  /** Sets whether the node kills processes before its memory runs out. This lasts until the machine restarts. */
  allowMemoryKills(isAllowed: boolean): void
  /**
   * Runs `work` while the containers cannot write: running ones are frozen, and stopped ones cannot start. Health
   * checks and `exec` wait. The containers resume after `limitMs`, even if the daemon hangs, and immediately if it is
   * killed. `work` must not call the engine for these containers. Unknown ids are ignored.
   *
   * @throws conflict `pause-interrupted` if a signal has resumed a container; the result of `work` is then invalid
   * @throws deadline-exceeded `freeze-too-long`; `work` may then still run
   */
  whileFrozen<T>(ids: readonly string[], limitMs: number, work: () => Promise<T>): Promise<T>
  remove(
    reference: string,
    options: { readonly force: boolean; readonly volumes: boolean; readonly link?: boolean },
  ): Promise<void>
  prune(filters: Filters): Promise<{ readonly deleted: readonly string[]; readonly spaceReclaimed: number }>
}

/** Reads the state of containers. */
export interface ContainerQueries {
  list(options: {
    readonly all: boolean
    readonly limit?: number
    readonly size: boolean
    readonly filters: Filters
  }): Promise<readonly ContainerSummary[]>
  inspectBriefly(reference: string): Promise<BriefInspect>
  /** Returns the operation that containment has recently denied to a container that runs or has failed. */
  findRestriction(reference: string): Promise<Restriction | undefined>
  /** Returns the ids of the running tasks that have recently tried to reach a closed port of a node. */
  blockedTasks(): Promise<readonly string[]>
  stats(reference: string): Promise<ContainerStats>
  /** Measures the running containers. Only the metrics may call this, because each call resets the peaks. */
  measure(): Promise<ContainerUsage>
  /** Returns the containers that exhaust the node's memory or process ids. */
  listStrains(): readonly ContainerStrain[]
  /** Reports all events of this node's containers, images, networks and volumes. */
  events(listener: (event: EngineEvent) => void): () => void
  /** Returns the running and stopped containers that were created from the image. */
  imageUsers(imageId: string): readonly ImageUser[]
  /** Number of health probes since the start. */
  probeCounts(): { readonly run: number; readonly failed: number }
  /** Returns the containers of ended tasks, in the order in which they ended. */
  endedTaskContainers(): readonly { readonly id: string; readonly finishedMs: number }[]
  counts(): { readonly running: number; readonly paused: number; readonly stopped: number }
  inspect(reference: string, options?: { readonly size?: boolean }): Promise<ContainerInspect>
  top(reference: string, psArguments: string): Promise<ContainerTop>
}

/** Gives access to the logs and streams of containers, and runs commands in them. */
export interface ContainerStreams {
  logs(reference: string, options: LogOptions, signal: AbortSignal): Promise<LogStream>
  /** Returns the logs of tasks that `logs` can read, also of ended tasks. */
  taskLogs(): readonly TaskLog[]
  attach(reference: string, options: AttachOptions, signal: AbortSignal): Promise<AttachedStreams>
  resize(reference: string, height: number, width: number): Promise<void>
  execCreate(reference: string, request: ExecCreateRequest): Promise<string>
  execStart(
    execId: string,
    options: {
      readonly detach: boolean
      readonly tty: boolean
      readonly hangsUp?: boolean
      readonly height?: number
      readonly width?: number
    },
    signal: AbortSignal,
  ): Promise<AttachedStreams | undefined>
  execResize(execId: string, height: number, width: number): Promise<void>
  execInspect(execId: string): Promise<ExecInspect>
}

/** Reads and writes the files of containers. */
export interface ContainerFiles {
  getArchive(
    reference: string,
    path: string,
    signal?: AbortSignal,
  ): Promise<{ readonly stat: PathStat; readonly archive: Readable }>
  statArchive(reference: string, path: string, signal?: AbortSignal): Promise<PathStat>
  /**
   * Looks for files that the container has written to an anonymous volume above one of its mounts, and for a database
   * that misses its mount.
   */
  findStrayData(reference: string): Promise<StrayData | undefined>
  /** Returns where the container keeps its data, or would if it started. Mounts its volumes for a moment. */
  findData(reference: string): Promise<ContainerData>
  /**
   * Turns an anonymous volume of the container into a named one, also while it runs. Returns false if it has no
   * anonymous volume at that path.
   */
  nameVolume(reference: string, naming: VolumeNaming): Promise<boolean>
  putArchive(
    reference: string,
    path: string,
    archive: Readable,
    options: { readonly noOverwriteDirNonDir: boolean; readonly copyUidGid: boolean; readonly keepsOwners: boolean },
    signal?: AbortSignal,
  ): Promise<void>
  exportFilesystem(reference: string): Promise<Readable>
  changes(reference: string): Promise<readonly FilesystemChange[]>
}

/** Connects containers to networks, and disconnects them. */
export interface ContainerNetworks {
  /**
   * Connects to a TCP port of the container.
   * @throws conflict `container-not-running`, `shared-network`, `port-closed`
   */
  dial(reference: string, port: number): Promise<Duplex>
  connectNetwork(reference: string, network: NetworkName, settings: EndpointSettings): Promise<void>
  /** Disconnects the containers of users from the cluster's networks. Only logs failures. */
  leaveClusterNetworks(): Promise<void>
  /** With `force`, the reference can also name the endpoint of a container that no longer exists. */
  disconnectNetwork(reference: string, network: NetworkName, force: boolean): Promise<void>
  /**
   * Returns the name of the container, if it holds the attachment with this `taskId` or is waiting for any attachment.
   */
  findAttachedName(containerId: string, taskId: string): string | undefined
}

export type { PathStat }

/** Identifies a network. If this node does not know the network, both fields have the user's reference. */
export interface NetworkName {
  readonly id: string
  readonly name: string
}
