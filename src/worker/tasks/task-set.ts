/** Manages the runners of all tasks on this node. */
import { TaskState, type Task, type TaskStatus } from '../../../proto/gen/objects.ts'
import type { Timer } from '../../shared/base/clock.ts'
import { messageOf } from '../../shared/base/errors.ts'
import type { Executor } from '../executor/contract.ts'
import type { AttachmentTasks } from './attachment.ts'
import { TaskRunner, type RunnerComponents } from './runner.ts'

/** Pause until the next attempt to remove a container, for example while the disk is read-only. */
const RETRY_MS = 30_000

export class TaskSet {
  readonly #components: RunnerComponents
  readonly #executor: Executor
  readonly #runners = new Map<string, TaskRunner>()
  readonly #removals = new Map<string, Promise<void>>()
  /** Tasks whose containers could not be removed yet. */
  readonly #retries = new Map<string, Timer>()
  #leftoversRemoved = false
  #running = true

  constructor(
    components: Omit<RunnerComponents, 'controller'> & {
      readonly attachments: AttachmentTasks
      networkSettled(signal: AbortSignal): Promise<void>
    },
    executor: Executor,
  ) {
    this.#components = {
      ...components,
      controller: (task) =>
        task().spec?.runtime?.$case === 'container'
          ? executor.controller(task)
          : components.attachments.controller(task().id, (signal) => components.networkSettled(signal)),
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
    if (runner === undefined) return
    this.#runners.delete(taskId)
    this.#removals.set(
      taskId,
      runner
        .remove()
        .then((isRemoved) => {
          if (!isRemoved) this.#retryLater(taskId)
        })
        .finally(() => this.#removals.delete(taskId)),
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
    if (!this.#running || this.#runners.has(taskId) || this.#removals.has(taskId)) return
    try {
      await this.#executor.removeLeftover(taskId)
    } catch (error) {
      this.#components.logger.warn({ taskId, error: messageOf(error) }, 'cannot remove the leftovers of an old task')
      this.#retryLater(taskId)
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
    let count = 0
    for (const runner of this.#runners.values()) if (runner.status.state < TaskState.COMPLETE) count += 1
    return count
  }

  /** Ends all tasks and removes their containers. */
  async removeAll(): Promise<void> {
    this.#running = false
    for (const taskId of [...this.#runners.keys()]) this.drop(taskId)
    await Promise.all(this.#removals.values())
  }

  /** Stops managing the tasks. Their containers keep running. */
  async close(): Promise<void> {
    this.#running = false
    for (const timer of this.#retries.values()) timer.clear()
    await Promise.all([...this.#runners.values()].map((runner) => runner.close()))
  }
}
