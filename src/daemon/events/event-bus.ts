/** Combines the events of all parts into one stream, which `GET /events` reads. */
import { EVENT_STACK, type EngineEvent } from '../../shared/api-types/events.ts'
import type { EventLog } from '../../monitoring/history/event-log.ts'
import type { Basics } from '../node-part.ts'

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
  /** See `EventLog.read`. */
  history(sinceMs: number): AsyncIterable<EngineEvent>
  listeners(): number
  /** Number of events since the start. */
  published(): number
}

export function createEventBus({ clock, faults }: Basics, log: Pick<EventLog, 'add' | 'read'>): EventBus {
  const listeners = new Set<EventListener>()
  let published = 0
  const publish = (event: EngineEvent): void => {
    published += 1
    log.add(event)
    faults.notify('listeners of events', listeners, event)
  }
  return {
    publish,
    emit: (...facts) => publish(createEvent(clock.wallMs(), ...facts)),
    subscribe(listener) {
      listeners.add(listener)
      return () => listeners.delete(listener)
    },
    history: (sinceMs) => log.read(sinceMs),
    listeners: () => listeners.size,
    published: () => published,
  }
}

export function createEvent(
  nowMs: number,
  ...[type, action, id, attributes = {}, scope = 'local', stack]: Parameters<EventBus['emit']>
): EngineEvent {
  return {
    ...(stack !== undefined && { [EVENT_STACK]: stack }),
    Type: type,
    Action: action,
    Actor: { ID: id, Attributes: attributes },
    scope,
    time: Math.floor(nowMs / 1000),
    timeNano: nowMs * 1e6,
    // Clients of the first API versions read these fields.
    ...(type === 'container' || type === 'image' ? { status: action, id } : {}),
  }
}
