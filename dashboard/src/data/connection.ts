/** Follows the cluster's events. The page shows the state of this stream as its connection status. */
import { api, ApiError } from '../api.ts'
import { Store } from './store.ts'

const EVENT_TYPES = ['node', 'service', 'task', 'network', 'secret', 'config']
const RETRY_MS = 1_000
/** A cut network ends no stream, and a quiet cluster sends no event. Only a request tells them apart. */
const PING_EVERY_MS = 5_000
const PING_TIMEOUT_MS = 8_000

export interface ClusterEvent {
  readonly Type: string
  readonly Actor: { readonly ID: string }
}

export type Connection =
  { readonly state: 'connecting' | 'live' } | { readonly state: 'lost'; readonly sinceMs: number }

/** Each new stream sets `live` again. */
export const connection = new Store<Connection>({ state: 'connecting' })
const listeners = new Set<(event: ClusterEvent) => void>()
let lastContactMs = Date.now()

export function onEvent(listener: (event: ClusterEvent) => void): void {
  listeners.add(listener)
}

export const isConnectionError = (error: unknown): boolean => error instanceof ApiError && error.status === 0

const sleep = (ms: number): Promise<void> => new Promise((resolve) => setTimeout(resolve, ms))

async function readEvents(signal: AbortSignal): Promise<void> {
  const query = { filters: { type: EVENT_TYPES } }
  const onOpen = (): void => {
    lastContactMs = Date.now()
    connection.set({ state: 'live' })
  }
  for await (const event of api.lines('GET /events', { query, signal, onOpen }))
    for (const listener of listeners) listener(event)
}

/** Rejects when the cluster does not respond. */
async function keepPinging(signal: AbortSignal): Promise<void> {
  for (;;) {
    await sleep(PING_EVERY_MS)
    if (signal.aborted) return
    await (await api.download('GET /_ping', { signal: AbortSignal.timeout(PING_TIMEOUT_MS) })).text()
    lastContactMs = Date.now()
  }
}

async function reconnectUntil(stop: AbortSignal): Promise<void> {
  for (;;) {
    const attempt = new AbortController()
    const signal = AbortSignal.any([stop, attempt.signal])
    // A manager that ends or refuses the stream still responds, for example when it has no majority.
    const isLost = await Promise.race([readEvents(signal), keepPinging(signal)]).then(
      () => false,
      (error: unknown) => !(error instanceof ApiError) || isConnectionError(error),
    )
    attempt.abort()
    if (stop.aborted) return
    // A change of the browser's network breaks the stream too, so only a second failure in a row is worth a warning.
    const isFirstFailure = connection.value.state === 'live'
    connection.set(isLost && !isFirstFailure ? { state: 'lost', sinceMs: lastContactMs } : { state: 'connecting' })
    await sleep(RETRY_MS)
  }
}

/** Stays connected while the tab is visible, until the returned function is called. */
export function keepConnected(): () => void {
  let running = new AbortController()
  const restart = (): void => {
    running.abort()
    running = new AbortController()
    if (!document.hidden) void reconnectUntil(running.signal)
  }
  restart()
  document.addEventListener('visibilitychange', restart)
  return () => {
    document.removeEventListener('visibilitychange', restart)
    running.abort()
  }
}
