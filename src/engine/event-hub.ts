/** Sends this node's events to all listeners, in Docker's format. */
import type { Clock } from '../base/clock.ts'
import type { EngineEvent } from '../api-types/events.ts'
import type { Container } from './container.ts'

export class EventHub {
  readonly #listeners = new Set<(event: EngineEvent) => void>()
  readonly #clock: Clock

  constructor(clock: Clock) {
    this.#clock = clock
  }

  subscribe(listener: (event: EngineEvent) => void): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  container(container: Container, action: string, attributes: Readonly<Record<string, string>> = {}): void {
    const { facts } = container
    this.emit(
      'container',
      action,
      container.id,
      { ...facts.config.Labels, ...attributes, image: facts.config.Image, name: facts.name },
      { status: action, id: container.id, from: facts.config.Image },
    )
  }

  emit(
    type: EngineEvent['Type'],
    action: string,
    id: string,
    attributes: Readonly<Record<string, string>>,
    legacyFields: Pick<EngineEvent, 'status' | 'id' | 'from'> = {},
  ): void {
    if (this.#listeners.size === 0) return
    const ms = this.#clock.wallMs()
    const event: EngineEvent = {
      ...legacyFields,
      Type: type,
      Action: action,
      Actor: { ID: id, Attributes: attributes },
      scope: 'local',
      time: Math.floor(ms / 1000),
      timeNano: Math.round(ms * 1e6),
    }
    for (const listener of this.#listeners) listener(event)
  }
}
