/**
 * Interface of an executor, which runs tasks. The real one creates containers, and tests use another one. The same
 * compliance suite runs on both.
 */
import type { LogOptions } from '../../../proto/gen/dispatcher.ts'
import type { ContainerStatus, PortConfig, Task } from '../../../proto/gen/objects.ts'
import type { Exit } from '../tasks/transitions.ts'

export interface TaskLogEntry {
  readonly stream: 'stdout' | 'stderr'
  readonly timestampNs: bigint
  readonly data: Buffer
  /** Attributes that the log driver's options add to each line. Shown by `logs --details`. */
  readonly attributes: Readonly<Record<string, string>>
}

export interface TaskFacts {
  readonly container: ContainerStatus | undefined
  /** Host-mode ports with their actual numbers. */
  readonly ports: readonly PortConfig[]
}

export interface TaskCounters {
  /** CPU time since the task started. */
  readonly cpuNs: number
  readonly memoryBytes: number
}

export interface StartProgress {
  /** Called before the wait for the health check. */
  launched(): void
  /** Gets the reason while the task fails its checks, but may still become healthy. It quotes the check. */
  explain(reason: string): void
}

/** The current or last run of a task's container. */
export interface ContainerRun {
  /**
   * A container has `exited` by itself, or was `stopped` through the engine. It is `restarting` from `expectRestart`
   * until its next start. One that can never start again counts as `absent`.
   */
  readonly state: 'absent' | 'created' | 'running' | 'exited' | 'stopped' | 'restarting'
  /** Differs for each run. */
  readonly id: string
  /** The length of a run that has ended. */
  readonly ranMs: number
  readonly health: 'none' | 'starting' | 'healthy' | 'unhealthy'
  /** The end of what the last health check has printed. */
  readonly checkOutput: string
  /** See `ProcessStatus.check_time_ms`. */
  readonly checkTimeMs: number
}

/** What it takes to run one container several times. */
export interface ContainerRuns {
  read(signal: AbortSignal): Promise<ContainerRun>
  /** Calls the listener when the container starts or its health changes. Returns a function that unsubscribes. */
  onChange(listener: () => void): () => void
  /** Stops the container, and returns an exit that blames its health check. */
  stopUnhealthy(signal: AbortSignal): Promise<Exit>
  /** Records that the exited container will start again. `restarts` is the count that `inspect` shows. */
  expectRestart(restarts: number): Promise<void>
  /** Returns true if a new container would lack files that users may miss. */
  hasKeptFiles(): Promise<boolean>
}

/**
 * Runs one task. Every operation can be called again after an interruption or a restart, and continues from there. An
 * existing container is not created twice, and a container that has run is not started again.
 *
 * With `Task.supervision`, the caller decides on health and restarts. `start` then starts any container that does not
 * run, and neither `start` nor `wait` looks at the health check.
 */
export interface TaskController {
  /** Absent if the task has no container. */
  readonly runs?: ContainerRuns
  /** Does the slow part of `prepare`, which needs no volumes: it gets the images, secrets and networks. */
  fetch?(signal: AbortSignal): Promise<void>
  /** Returns true if the container of another task of the same slot runs on this node. */
  hasRival?(): Promise<boolean>
  /** Resolves when the task's volumes are on this node. Until then, `prepare` may leave out the container. */
  untilVolumesUsable?(signal: AbortSignal): Promise<void>
  /** Prepares everything except the process: image, volumes, secrets, container. */
  prepare(signal: AbortSignal): Promise<void>
  /**
   * Starts the task. Resolves when it runs or, with a health check, when it is healthy. Rejects with the code
   * `task-exited` if it ends before. After any other rejection, it can be called again.
   */
  start(signal: AbortSignal, progress?: StartProgress): Promise<void>
  /**
   * Resolves when the started task accepts connections on one of its `readyPorts`, and immediately if it has none or
   * has a health check. Rejects like `start`. `explain` gets the reason of a long wait. See also
   * `Task.awaited_sockets`.
   *
   * @param sockets the number to wait for if the task has no `awaited_sockets`
   */
  untilListening?(signal: AbortSignal, explain: (reason: string) => void, sockets?: number): Promise<void>
  /** Resolves when the task has ended by itself. An unhealthy task is stopped, and `error` of the exit says so. */
  wait(signal: AbortSignal): Promise<Exit>
  /**
   * Sends the stop signal and, after the grace period, kills the task. Does nothing if the task never ran or has ended.
   */
  shutdown(signal: AbortSignal): Promise<void>
  /** Stops the container of a task that has ended, if an error has left it running. */
  stopIfRunning?(): Promise<void>
  /** Removes everything of the task. Kills it if it still runs. */
  remove(): Promise<void>
  facts(): Promise<TaskFacts>
  /** Returns whether the task's process runs now, and is not unhealthy. `wait` can take seconds to tell. */
  isAlive?(): Promise<boolean>
  /** Counts the listening sockets that other containers can reach. Returns undefined if the task does not run. */
  countSockets?(): Promise<number | undefined>
  /** Measures the running task. Absent if the task has no processes of its own. */
  counters?(): Promise<TaskCounters>
  logs(options: LogOptions, signal: AbortSignal): AsyncIterable<TaskLogEntry>
}

export interface Executor {
  /** Creates a controller. `task` always returns the newest version. */
  controller(task: () => Task): TaskController
  /** Returns the ids of all tasks that have containers on this node, also from earlier processes. */
  leftovers(): Promise<readonly string[]>
  /** Removes the containers of a task that has no controller. */
  removeLeftover(taskId: string): Promise<void>
}
