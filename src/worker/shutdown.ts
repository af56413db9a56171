/**
 * Keeps traffic away from this node's tasks before its machine stops them, and after it has started again. Both facts
 * are part of the node's description, which every new session repeats. See docs/design/slots.md.
 */
import { TaskState, type Node, type NodeDescription } from '../../proto/gen/objects.ts'
import { bestEffort } from '../shared/base/best-effort.ts'
import { endsWithin, sleepUnlessAborted, type Clock } from '../shared/base/clock.ts'
import type { Logger } from '../shared/base/logger.ts'
import { hasProcess } from '../shared/service-spec/process.ts'
import type { StatusReporter } from './agent/reporter.ts'
import type { WorkerFeature } from './features/contract.ts'
import type { TaskRunner } from './tasks/runner.ts'
import type { TaskSet } from './tasks/task-set.ts'

/** After this time the shutdown continues, whatever the managers have done. */
const ANNOUNCEMENT_TIMEOUT_MS = 5_000
/** For the requests that have already reached a task. Many servers drop them on their stop signal. */
const LAST_REQUESTS_MS = 1_000
/** A hung disk must delay neither a shutdown nor the first session. Tasks without a result are not reported. */
const INSPECTION_TIMEOUT_MS = 2_000
const POLL_MS = 100

interface ShutdownComponents {
  readonly clock: Clock
  readonly logger: Logger
  readonly tasks: Pick<TaskSet, 'runner' | 'runners'>
  readonly reporter: Pick<StatusReporter, 'isPending'>
  /** Returns this node as the managers have last sent it. */
  node(): Node | undefined
  sendDescription(): Promise<void>
}

export class ShutdownReporter implements WorkerFeature {
  readonly #components: ShutdownComponents
  readonly #stopped = new AbortController()
  readonly #staleTaskIds = new Set<string>()
  #shutdown: NodeDescription['shutdown']

  constructor(components: ShutdownComponents) {
    this.#components = components
  }

  get facts(): Pick<NodeDescription, 'shutdown' | 'staleTasks'> {
    const ids = [...this.#staleTaskIds]
    return { ...(this.#shutdown && { shutdown: this.#shutdown }), ...(ids.length > 0 && { staleTasks: { ids } }) }
  }

  stop(): void {
    this.#stopped.abort()
  }

  /** See `NodeWorker.announceShutdown`. */
  async announce(): Promise<void> {
    const { clock, logger } = this.#components
    await endsWithin(clock, ANNOUNCEMENT_TIMEOUT_MS, this.#withdrawTasks())
    if (this.#isWithdrawn()) logger.info({}, 'the tasks have left the load balancers')
    else logger.warn({}, 'no leader has confirmed the shutdown; requests to the tasks of this node may fail')
  }

  #isWithdrawn(): boolean {
    return this.#components.node()?.withdrawal !== undefined
  }

  async #withdrawTasks(): Promise<void> {
    const { clock, reporter } = this.#components
    this.#shutdown = { disposableTaskIds: [] }
    await this.#sendDescription()
    const running = this.#listLiveTasks().filter(({ status }) => hasProcess(status))
    const disposableTaskIds = await this.#selectTasks(running, examineBeforeShutdown)
    // The leader needs the number of a task's sockets when it creates the replacement.
    await this.#until(() => !running.some(({ task }) => reporter.isPending(task.id)))
    this.#shutdown = { disposableTaskIds }
    await this.#sendDescription()
    await this.#until(() => this.#isWithdrawn())
    if (running.length > 0) await sleepUnlessAborted(clock, LAST_REQUESTS_MS, this.#stopped.signal)
  }

  /**
   * Finds the tasks that have no process, although the managers may think so. Call this before the first session, and
   * directly after the tasks were resumed.
   */
  async findStaleTasks(): Promise<void> {
    const ids = await this.#selectTasks(this.#listLiveTasks(), lacksProcess)
    for (const id of ids) this.#staleTaskIds.add(id)
    void this.#followStaleTasks()
  }

  async #followStaleTasks(): Promise<void> {
    const { clock, tasks, reporter } = this.#components
    const { signal } = this.#stopped
    while (this.#staleTaskIds.size > 0 && !signal.aborted) {
      const before = this.#staleTaskIds.size
      for (const id of this.#staleTaskIds) {
        const runner = tasks.runner(id)
        await bestEffort('inspect a task after a reboot', async () => {
          const isWrong = runner !== undefined && hasProcess(runner.status) && (await lacksProcess(runner))
          if (!isWrong && !reporter.isPending(id)) this.#staleTaskIds.delete(id)
        })
      }
      if (this.#staleTaskIds.size < before) await this.#sendDescription()
      await sleepUnlessAborted(clock, POLL_MS, signal)
    }
  }

  #listLiveTasks(): readonly TaskRunner[] {
    const runners = [...this.#components.tasks.runners()]
    return runners.filter(({ task, status }) => task.serviceId !== '' && status.state <= TaskState.RUNNING)
  }

  /** Returns the ids of the tasks that pass a check in time. */
  async #selectTasks(
    runners: readonly TaskRunner[],
    passes: (runner: TaskRunner) => Promise<boolean>,
  ): Promise<readonly string[]> {
    const ids: string[] = []
    const checks = runners.map((runner) =>
      bestEffort('inspect the container of a task', async () => {
        if (await passes(runner)) ids.push(runner.task.id)
      }),
    )
    await endsWithin(this.#components.clock, INSPECTION_TIMEOUT_MS, Promise.all(checks))
    return ids.toSorted()
  }

  #sendDescription(): Promise<void> {
    return bestEffort("send the node's description", () => this.#components.sendDescription())
  }

  /** Waits at most until the worker stops. */
  async #until(holds: () => boolean): Promise<void> {
    const { signal } = this.#stopped
    while (!holds() && !signal.aborted) await sleepUnlessAborted(this.#components.clock, POLL_MS, signal)
  }
}

async function lacksProcess({ controller }: TaskRunner): Promise<boolean> {
  const { container } = await controller.facts()
  return (container?.pid ?? 0) === 0
}

/** Reports the task's sockets, which tell when its next process is ready. Returns true if it has no files to lose. */
async function examineBeforeShutdown(runner: TaskRunner): Promise<boolean> {
  const { controller, task } = runner
  const sockets = task.networks.length > 0 ? ((await controller.countSockets?.()) ?? 0) : 0
  if (sockets > (runner.status.links?.sockets ?? 0)) runner.addLinks({ sockets })
  return (await controller.runs?.hasKeptFiles()) === false
}
