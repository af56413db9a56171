/** Combines the events of all parts into one stream, which `GET /events` reads. */
import type { Clock } from '../../base/clock.ts'
import { EVENT_STACK, type EngineEvent } from '../../api-types/events.ts'

export type EventListener = (event: EngineEvent) => void

export interface EventBus {
  /** Publishes an event that already has its time. */
  publish(event: EngineEvent): void
  /** Creates an event with the current time, and publishes it. */
  emit(
    type: EngineEvent['Type'],
    action: string,
    id: string,
    attributes?: Readonly<Record<string, string>>,
    scope?: 'local' | 'swarm',
    stack?: string,
  ): void
  subscribe(listener: EventListener): () => void
  /** The last `historyLimit` events, oldest first. */
  history(): readonly EngineEvent[]
  listeners(): number
  /** Number of events since the start. */
  published(): number
}

export function createEventBus(clock: Clock, historyLimit: number): EventBus {
  const listeners = new Set<EventListener>()
  const history: EngineEvent[] = []
  let published = 0
  const publish = (event: EngineEvent): void => {
    published += 1
    history.push(event)
    if (history.length > historyLimit) history.shift()
    for (const listener of listeners) listener(event)
  }
  return {
    publish,
    emit(type, action, id, attributes = {}, scope = 'local', stack) {
      const nowMs = clock.wallMs()
      publish({
        ...(stack !== undefined && { [EVENT_STACK]: stack }),
        Type: type,
        Action: action,
        Actor: { ID: id, Attributes: attributes },
        scope,
        time: Math.floor(nowMs / 1000),
        timeNano: nowMs * 1e6,
        // Clients of the first API versions read these fields.
        ...(type === 'container' || type === 'image' ? { status: action, id } : {}),
      })
    },
    subscribe(listener) {
      listeners.add(listener)
      return () => listeners.delete(listener)
    },
    history: () => history,
    listeners: () => listeners.size,
    published: () => published,
  }
}
