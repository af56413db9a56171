/** Finds, creates, stops and removes the container of one task. */
import type { Task } from '../../../proto/gen/objects.ts'
import type { BriefInspect, ContainerEngine, CreateOptions } from '../../engine/contract.ts'
import { sleep } from '../../shared/base/clock.ts'
import { hasClass, hasCode, isSystemError, messageOf, unavailable } from '../../shared/base/errors.ts'
import { ownerOf } from '../../shared/base/stack-labels.ts'
import type { RestrictionFacts } from '../../shared/causes/restrictions.ts'
import { containerName } from '../../shared/service-spec/templates.ts'
import type { ControllerComponents } from './components.ts'
import { findStopSeconds } from './container-request.ts'

const STOP_RETRY_MS = 2_000

export class TaskContainer {
  readonly components: ControllerComponents
  readonly #task: () => Task
  #id: string | undefined
  #isCreatedHere = false

  constructor(components: ControllerComponents, task: () => Task) {
    this.components = components
    this.#task = task
  }

  /** The newest version. */
  get task(): Task {
    return this.#task()
  }

  /** Undefined until the container was created or found. */
  get id(): string | undefined {
    return this.#id
  }

  /** False if an earlier essaimd has created the container. */
  get isCreatedHere(): boolean {
    return this.#isCreatedHere
  }

  async create(options: CreateOptions): Promise<void> {
    this.#id = (await this.components.engine.create(options)).id
    this.#isCreatedHere = true
  }

  /** Removes the container, so that another one can be created. */
  async discard(id: string): Promise<void> {
    await removeContainer(this.components.engine, id)
    this.#id = undefined
  }

  /**
   * Returns the task's container, or undefined if there is none. Uses its id if known, and its name after a restart.
   */
  async find(): Promise<BriefInspect | undefined> {
    try {
      const container = await this.components.engine.inspectBriefly(this.#id ?? containerName(this.task))
      // Another container may have this name.
      if (container.Config.Labels['com.docker.swarm.task.id'] !== this.task.id) return undefined
      this.#id = container.Id
      return container
    } catch (error) {
      if (hasClass(error, 'not-found')) return undefined
      throw error
    }
  }

  /**
   * Returns true if the container was gone when the daemon started. A power cut can take its record, which is not
   * synced.
   */
  async isLost(signal: AbortSignal): Promise<boolean> {
    return this.#id === undefined && (await this.findForCertain(signal)) === undefined
  }

  /**
   * Waits while the task's container may be a quarantined one. If the task ended now, its successor would run beside
   * it.
   */
  async findForCertain(signal?: AbortSignal): Promise<BriefInspect | undefined> {
    const { engine, clock } = this.components
    for (;;) {
      const isCertain = this.#id !== undefined || !engine.hasUnknownRun()
      const container = await this.find()
      if (container !== undefined || isCertain) return container
      await sleep(clock, STOP_RETRY_MS, signal)
    }
  }

  /** @throws unavailable `no-such-container` */
  async existing(): Promise<BriefInspect> {
    const container = await this.find()
    if (container === undefined)
      throw unavailable('no-such-container', `No such container: ${this.#id ?? containerName(this.task)}`)
    return container
  }

  async findRestriction(id: string): Promise<Required<RestrictionFacts> | undefined> {
    const stack = ownerOf(this.task.serviceAnnotations?.labels)
    if (stack === '') return undefined
    const restriction = await this.components.engine.findRestriction(id)
    return restriction && { restriction, stack }
  }

  /** Waits while the node cannot see the process. An error would end the task, and leave its container running. */
  async stop(id: string): Promise<void> {
    const { engine, clock, logger } = this.components
    const timeoutSeconds = findStopSeconds(this.task)
    for (;;) {
      try {
        await engine.stopContainer(id, { timeoutSeconds })
        return
      } catch (error) {
        if (hasClass(error, 'not-found', 'not-modified')) return
        if (!hasCode(error, 'process-unreadable') && !isSystemError(error)) throw error
        logger.warn({ taskId: this.task.id, error: messageOf(error) }, 'cannot stop a task yet')
      }
      await sleep(clock, STOP_RETRY_MS)
    }
  }
}

export async function removeContainer(engine: Pick<ContainerEngine, 'remove'>, id: string): Promise<void> {
  try {
    await engine.remove(id, { force: true, volumes: true })
  } catch (error) {
    if (!hasClass(error, 'not-found')) throw error
  }
}
