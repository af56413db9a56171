/** Holds a container in memory: its record, its streams and the callers that wait for it. */
import type { ExpectedMemory } from '../shared/memory/index.ts'
import { SerialQueue } from '../shared/base/lifecycle.ts'
import { Waiters } from '../shared/base/waiters.ts'
import { StreamHub } from '../runtime/container/index.ts'
import type { Restriction } from '../shared/causes/restrictions.ts'
import type { MemoryFile, WaitCondition, WaitResult } from './contract.ts'
import { OpenCopies } from './files/open-copies.ts'
import type { ContainerFacts, ContainerProgress, ContainerRecord, MountRecord } from './record.ts'

export class Container {
  readonly record: ContainerRecord
  readonly hub = new StreamHub()
  /** Runs all changes of the container's state one after another. */
  readonly queue = new SerialQueue()
  readonly execIds = new Set<string>()
  /**
   * Secrets and configs of a task, which must never reach a disk. They are lost when this process exits, but the
   * mounted copies stay.
   */
  memoryFiles: readonly MemoryFile[] = []
  /** See `CreateOptions.secretEnv`. */
  secretEnv: readonly string[] = []
  /** See `CreateOptions.isBuild`. */
  isBuild = false
  /** See `TaskExtras.probesEarly`. */
  probesEarly = false
  expectedMemory: ExpectedMemory | undefined
  /** The `oom_score_adj` that this process has last given to the container's processes. */
  oomScoreAdj: number | undefined
  removing = false
  /** True if every start so far has failed. A late failure leaves a start time, but the task may still retry. */
  hasOnlyFailedStarts = false
  /** Number of `docker cp` requests that use the stopped container's files. The files stay mounted while any does. */
  views = 0
  readonly copies = new OpenCopies()
  /**
   * Number of restarts that are currently stopping the container. Meanwhile `AutoRemove` does not apply. A stop sets
   * this to 0.
   */
  restarts = 0
  /** True while the container waits for an address from the cluster, which is not in its record yet. */
  attaching = false
  /** Number of times that the container was frozen or paused. */
  freezes = 0
  /** Set during `whileFrozen`. Resolves at its end. */
  thawed: Promise<undefined> | undefined
  /** One promise for each exec that the runtime is starting. It resolves when the start has succeeded or failed. */
  readonly execStarts = new Set<Promise<undefined>>()
  /** Delay of the last automatic restart. */
  lastRestartDelayMs = 0
  restartTimer: { clear(): void } | undefined
  /** The closed destination that the last run has tried to reach, if that run has failed. */
  refusedDestination: Promise<Restriction | undefined> | undefined
  /** Set once the client of a run's terminal has left. `hangUp` counts its calls here. */
  checksSinceHangUp: number | undefined
  /** Current paths of the mounted volumes, by destination. */
  sources: ReadonlyMap<string, string> = new Map()
  readonly #waiters: Readonly<Record<WaitCondition, Waiters<WaitResult>>> = {
    'not-running': new Waiters(),
    'next-exit': new Waiters(),
    removed: new Waiters(),
  }
  readonly #endListeners = new Set<() => void>()
  /** Exit code of a task's container that `docker restart` has stopped. It is held back from callers of `wait`. */
  #unreported: WaitResult | undefined
  #ended: PromiseWithResolvers<void> = Promise.withResolvers()

  constructor(record: ContainerRecord) {
    this.record = record
    // A one-off command has no log from which `findRestriction` could read.
    if (record.facts.userNamespace !== undefined) this.hub.tail = Buffer.alloc(0)
    if (record.progress.status !== 'running') this.#ended.resolve()
  }

  /** See `TaskExtras.idAlias`. The earlier containers of a slot have the same alias, but only one of them runs. */
  hasIdAlias(reference: string): boolean {
    const { facts, progress } = this.record
    return facts.task?.idAlias === reference && ['running', 'paused'].includes(progress.status)
  }

  get id(): string {
    return this.record.facts.id
  }

  get facts(): ContainerFacts {
    return this.record.facts
  }

  get progress(): ContainerProgress {
    return this.record.progress
  }

  get running(): boolean {
    return this.progress.status === 'running'
  }

  /** Whether the container is removed when its run ends. */
  get removesItself(): boolean {
    return this.facts.hostConfig.AutoRemove && this.restarts === 0
  }

  get mounts(): readonly MountRecord[] {
    return this.facts.mounts
  }

  /** Resolves when the current run has ended and is recorded. Resolves immediately if the container is not running. */
  get ended(): Promise<void> {
    return this.#ended.promise
  }

  /**
   * Calls the listener once when the current run has ended and is recorded, or immediately if the container is not
   * running.
   * @returns a function that removes the listener
   */
  onEnd(listener: () => void): () => void {
    if (!this.running) {
      listener()
      return () => undefined
    }
    const once = (): void => {
      this.#endListeners.delete(once)
      listener()
    }
    this.#endListeners.add(once)
    return () => this.#endListeners.delete(once)
  }

  #runOver(): void {
    this.#ended.resolve()
    for (const listener of [...this.#endListeners]) listener()
  }

  runBegins(): void {
    this.#ended = Promise.withResolvers()
    this.#unreported = undefined
  }

  /**
   * Records the end of a run. During a restart of a task's container, callers of `wait` are not told. Otherwise the
   * worker would replace the task, and two containers would run for it.
   */
  runEnded(result: WaitResult): void {
    this.#runOver()
    if (this.facts.task !== undefined && this.restarts > 0) this.#unreported = result
    else this.#resolveWaiters(['not-running', 'next-exit'], result)
  }

  /** Records a failed start. It is not reported as an exit, because the caller of `start` receives the error. */
  startFailed(): void {
    this.#runOver()
    this.restartAbandoned()
  }

  /** Reports the result that `runEnded` held back. Call this if the restart will not start the container again. */
  restartAbandoned(): void {
    if (this.#unreported) this.#resolveWaiters(['not-running', 'next-exit'], this.#unreported)
    this.#unreported = undefined
  }

  /** Whether the container belongs to a task and has run. False while a restart is in progress. */
  get taskIsOver(): boolean {
    return this.facts.task !== undefined && this.hasStarted && this.#unreported === undefined
  }

  get hasStarted(): boolean {
    return this.progress.startedNs !== '' && !this.hasOnlyFailedStarts
  }

  /** Whether no process has run on its files, not even in an earlier container. */
  get isPristine(): boolean {
    return this.progress.startedNs === '' && this.facts.task?.previousContainerId === undefined
  }

  removed(result: WaitResult): void {
    this.#runOver()
    this.#resolveWaiters(['not-running', 'next-exit', 'removed'], result)
  }

  wait(condition: WaitCondition, signal: AbortSignal): Promise<WaitResult> {
    if (
      condition === 'not-running' &&
      !this.running &&
      this.progress.status !== 'restarting' &&
      this.#unreported === undefined
    )
      return Promise.resolve({ exitCode: this.progress.exitCode })
    return this.#waiters[condition].next(() => true, signal)
  }

  #resolveWaiters(conditions: readonly WaitCondition[], result: WaitResult): void {
    for (const condition of conditions) this.#waiters[condition].notify(result)
  }
}
