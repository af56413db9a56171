/** Manages the runners of all tasks on this node. */
import { TaskState, TaskStatus, type Task } from '../../../proto/gen/objects.ts'
import { Bulkhead } from '../../shared/base/bulkhead.ts'
import type { Timer } from '../../shared/base/clock.ts'
import { messageOf } from '../../shared/base/errors.ts'
import { isBug } from '../../shared/base/faults.ts'
import type { Executor } from '../executor/contract.ts'
import type { AttachmentTasks } from './attachment.ts'
import { TaskRunner, type RunnerComponents } from './runner.ts'

/** Pause until the next attempt to remove a container, for example while the disk is read-only. */
const RETRY_MS = 30_000

export class TaskSet {
  readonly #components: RunnerComponents
  readonly #executor: Executor
  readonly #runners = new Map<string, TaskRunner>()
  readonly #removals = new Map<string, Promise<unknown>>()
  /** Tasks whose containers could not be removed yet. */
  readonly #retries = new Map<string, Timer>()
  /** The newest versions of the tasks for which `put` has failed. Their containers stay as they are. */
  readonly #unapplied = new Map<string, { readonly task: Task; readonly kept: TaskStatus | undefined }>()
  readonly #bulkhead: Bulkhead
  #leftoversRemoved = false
  #running = true

  constructor(
    components: Omit<RunnerComponents, 'controller' | 'bulkhead'> & { readonly attachments: AttachmentTasks },
    executor: Executor,
  ) {
    this.#bulkhead = new Bulkhead(components, { part: 'task runner', retry: ({ id }) => this.#retry(id) })
    this.#components = {
      ...components,
      bulkhead: this.#bulkhead,
      controller: (task) =>
        task().spec?.runtime?.$case === 'container'
          ? executor.controller(task)
          : components.attachments.controller(task().id, (signal) => components.networkSettled(signal, task())),
    }
    this.#executor = executor
  }

  runner(taskId: string): TaskRunner | undefined {
    return this.#runners.get(taskId)
  }

  runners(): Iterable<TaskRunner> {
    return this.#runners.values()
  }

  /** Adds a new task or updates a known one. */
  put(task: Task, kept?: TaskStatus): void {
    if (!this.#running) return
    const earlier = this.#unapplied.get(task.id)
    const status = kept ?? earlier?.kept
    try {
      this.#apply(task, status)
      if (this.#unapplied.delete(task.id)) this.#bulkhead.forget(task.id)
    } catch (error) {
      this.#unapplied.set(task.id, { task, kept: status })
      this.#bulkhead.fail({ type: 'task', id: task.id }, error)
      if (task.desiredState === TaskState.REMOVE) this.#forceRemoval(task.id)
    }
  }

  /** Ends a removed task without its runner's help. Otherwise a bug would keep its container running for ever. */
  #forceRemoval(taskId: string): void {
    if (this.#removals.has(taskId)) return
    const runner = this.#runners.get(taskId)
    this.#runners.delete(taskId)
    const removal = (runner?.remove() ?? this.#removeContainers(taskId)).then((isRemoved) => {
      if (!isRemoved) {
        // The retry of its fault needs the runner.
        if (runner !== undefined) this.#runners.set(taskId, runner)
        return
      }
      const status = { state: TaskState.SHUTDOWN, message: 'shutdown', timestampMs: this.#components.clock.wallMs() }
      this.#components.report(taskId, TaskStatus.create(status))
      if (!this.#unapplied.has(taskId)) this.#bulkhead.forget(taskId)
    })
    this.#track(taskId, removal)
  }

  #retry(taskId: string): void {
    const unapplied = this.#unapplied.get(taskId)
    const runner = this.#runners.get(taskId)
    if (unapplied === undefined && runner?.task.desiredState === TaskState.REMOVE) this.#forceRemoval(taskId)
    else runner?.retry()
    if (unapplied !== undefined) this.put(unapplied.task)
  }

  #apply(task: Task, kept: TaskStatus | undefined): void {
    const known = this.#runners.get(task.id)
    if (known !== undefined) {
      known.update(task)
      return
    }
    if (this.#removals.has(task.id)) return
    const runner = new TaskRunner(this.#components, task, kept)
    this.#runners.set(task.id, runner)
    runner.start()
  }

  /** Ends the task if it runs, and removes its container. */
  drop(taskId: string): void {
    const runner = this.#runners.get(taskId)
    const wasUnapplied = this.#unapplied.delete(taskId)
    if (runner === undefined) {
      // An earlier process may have started its container.
      if (wasUnapplied) this.#track(taskId, this.#removeContainers(taskId))
      return
    }
    this.#runners.delete(taskId)
    const removal = runner.remove().then((isRemoved) => {
      if (isRemoved) this.#bulkhead.forget(taskId)
      else this.#retryLater(taskId)
    })
    this.#track(taskId, removal)
  }

  #track(taskId: string, removal: Promise<unknown>): void {
    this.#removals.set(
      taskId,
      removal.finally(() => this.#removals.delete(taskId)),
    )
  }

  /** Removes the containers of tasks that are no longer assigned. Runs once, after a manager's first complete set. */
  async removeLeftovers(): Promise<void> {
    if (this.#leftoversRemoved) return
    this.#leftoversRemoved = true
    for (const taskId of await this.#executor.leftovers()) await this.#removeLeftover(taskId)
  }

  async #removeLeftover(taskId: string): Promise<void> {
    this.#retries.delete(taskId)
    const isAssigned = this.#runners.has(taskId) || this.#unapplied.has(taskId)
    if (this.#running && !isAssigned && !this.#removals.has(taskId)) await this.#removeContainers(taskId)
  }

  /** Returns false if that has failed, and will be tried again. */
  async #removeContainers(taskId: string): Promise<boolean> {
    try {
      await this.#executor.removeLeftover(taskId)
      this.#bulkhead.forget(taskId)
      return true
    } catch (error) {
      if (this.#running && isBug(error)) this.#bulkhead.fail({ type: 'task', id: taskId }, error)
      this.#components.logger.warn({ taskId, error: messageOf(error) }, 'cannot remove the leftovers of an old task')
      this.#retryLater(taskId)
      return false
    }
  }

  #retryLater(taskId: string): void {
    if (!this.#running) return
    const timer = this.#components.clock.after(RETRY_MS, () => void this.#removeLeftover(taskId))
    this.#retries.set(taskId, timer)
  }

  /** Returns the tasks that can be stopped and started now. */
  replicas(): readonly Task[] {
    return [...this.#runners.values()].filter(({ replica }) => replica !== undefined).map(({ task }) => task)
  }

  /** Returns the number of tasks that have not ended. */
  liveCount(): number {
    let count = this.#unapplied
      .keys()
      .filter((taskId) => !this.#runners.has(taskId))
      .toArray().length
    for (const runner of this.#runners.values()) if (runner.status.state < TaskState.COMPLETE) count += 1
    return count
  }

  /** Ends all tasks and removes their containers. */
  async removeAll(): Promise<void> {
    this.#running = false
    for (const taskId of [...this.#runners.keys(), ...this.#unapplied.keys()]) this.drop(taskId)
    await Promise.all(this.#removals.values())
    this.#bulkhead.clear()
  }

  /** Stops managing the tasks. Their containers keep running. */
  async close(): Promise<void> {
    this.#running = false
    for (const timer of this.#retries.values()) timer.clear()
    await Promise.all([...this.#runners.values()].map((runner) => runner.close()))
    this.#bulkhead.clear()
  }
}
