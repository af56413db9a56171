/**
 * Publishes changes of nodes, services, networks, secrets and configs, and the ends of tasks, for `GET /events` on a
 * manager. Their scope is swarm.
 *
 * The source is a watch on the store of this node's manager. As in dockerd, changes are lost while there is no watch,
 * for example while the manager process restarts.
 */
import type { WatchEvent, WatchRequest } from '../../../proto/gen/control.ts'
import type { EngineEvent } from '../../shared/api-types/events.ts'
import { sleepUnlessAborted, type Clock } from '../../shared/base/clock.ts'
import { messageOf } from '../../shared/base/errors.ts'
import { untilAborted } from '../../shared/base/lifecycle.ts'
import type { Logger } from '../../shared/base/logger.ts'
import { toClusterEvent, toTaskChange, EVENT_KINDS } from './cluster-event.ts'
import { createEvent, type EventBus } from './event-bus.ts'

/** Pause after a watch has ended. */
const RETRY_MS = 1_000

export interface ClusterEventsComponents {
  readonly clock: Clock
  readonly logger: Logger
  readonly bus: Pick<EventBus, 'emit'>
  readonly control: { watch(request: WatchRequest, signal?: AbortSignal): AsyncIterable<WatchEvent> }
  /** Whether this node has a running manager. */
  isManager(): boolean
  /** Resolves when it has one. Rejects with the signal's reason. */
  untilManagerRuns(signal: AbortSignal): Promise<void>
  /** Called with each message of the watch, even if it is not published. */
  onChange?(event: WatchEvent): void
}

export class ClusterEvents {
  readonly #components: ClusterEventsComponents
  readonly #stopped = new AbortController()
  #loop: Promise<void> | undefined
  /** Ends the pause before the next attempt. */
  #pause = new AbortController()
  #active = Promise.withResolvers<undefined>()

  constructor(components: ClusterEventsComponents) {
    this.#components = components
  }

  start(): void {
    this.#loop ??= this.#run(this.#stopped.signal)
  }

  /** Resolves when the watch is active: later changes are then published. Rejects with the signal's reason. */
  async untilActive(signal: AbortSignal): Promise<void> {
    this.#pause.abort(new Error('a caller waits for the watch'))
    await untilAborted(this.#active.promise, signal)
  }

  /**
   * Yields every change of a task except its end, which goes to the bus. These events are not stored.
   *
   * The stream ends when this node's manager starts or stops, because the reader has then missed changes.
   *
   * @param onOpen is called when no later change can be missed without the end of the stream
   */
  async *watchTasks(signal: AbortSignal, onOpen: () => void): AsyncGenerator<EngineEvent> {
    const { clock, control, isManager } = this.#components
    if (!isManager()) {
      onOpen()
      await this.untilActive(signal)
      return
    }
    for await (const change of control.watch({ kinds: ['task'], afterStoreIndex: 0 }, signal)) {
      if (change.established) onOpen()
      const event = toTaskChange(change)
      if (event !== undefined)
        yield createEvent(clock.wallMs(), event.type, event.action, event.id, event.attributes, 'swarm', event.stack)
    }
  }

  async stop(): Promise<void> {
    this.#stopped.abort(new Error('the daemon is stopping'))
    await this.#loop
  }

  async #run(signal: AbortSignal): Promise<void> {
    const { clock, logger } = this.#components
    while (!signal.aborted) {
      try {
        await this.#components.untilManagerRuns(signal)
        await this.#watch(signal)
      } catch (error) {
        logger.debug({ reason: messageOf(error) }, 'stream of cluster events ended')
      }
      this.#pause = new AbortController()
      await sleepUnlessAborted(clock, RETRY_MS, AbortSignal.any([signal, this.#pause.signal]))
    }
  }

  async #watch(signal: AbortSignal): Promise<void> {
    const { bus, control } = this.#components
    let wasActive = false
    try {
      for await (const event of control.watch({ kinds: EVENT_KINDS, afterStoreIndex: 0, onlyTaskEnds: true }, signal)) {
        if (event.established) {
          wasActive = true
          this.#active.resolve(undefined)
        }
        this.#components.onChange?.(event)
        const published = toClusterEvent(event)
        if (published !== undefined)
          bus.emit(published.type, published.action, published.id, published.attributes, 'swarm', published.stack)
      }
    } finally {
      // Otherwise callers still wait for the old promise.
      if (wasActive) this.#active = Promise.withResolvers()
    }
  }
}
