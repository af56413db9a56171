/** Sends this node's events to all listeners, in Docker's format. */
import type { Clock } from '../shared/base/clock.ts'
import type { Faults } from '../shared/base/faults.ts'
import { EVENT_STACK, type EngineEvent } from '../shared/api-types/events.ts'
import type { Container } from './container.ts'

export class EventHub {
  readonly #listeners = new Set<(event: EngineEvent) => void>()
  readonly #clock: Clock
  readonly #faults: Faults

  constructor(components: { readonly clock: Clock; readonly faults: Faults }) {
    this.#clock = components.clock
    this.#faults = components.faults
  }

  subscribe(listener: (event: EngineEvent) => void): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  container(container: Container, action: string, attributes: Readonly<Record<string, string>> = {}): void {
    const { facts } = container
    // An image can set any label, so only the task says who may see the event.
    const owner = facts.task && { [EVENT_STACK]: facts.task.stack ?? '' }
    this.emit(
      'container',
      action,
      container.id,
      { ...facts.config.Labels, ...attributes, image: facts.config.Image, name: facts.name },
      { status: action, id: container.id, from: facts.config.Image, ...owner },
    )
  }

  emit(
    type: EngineEvent['Type'],
    action: string,
    id: string,
    attributes: Readonly<Record<string, string>>,
    moreFields: Pick<EngineEvent, 'status' | 'id' | 'from' | typeof EVENT_STACK> = {},
  ): void {
    if (this.#listeners.size === 0) return
    const ms = this.#clock.wallMs()
    const event: EngineEvent = {
      ...moreFields,
      Type: type,
      Action: action,
      Actor: { ID: id, Attributes: attributes },
      scope: 'local',
      time: Math.floor(ms / 1000),
      timeNano: Math.round(ms * 1e6),
    }
    this.#faults.notify('listeners of container events', this.#listeners, event)
  }
}
