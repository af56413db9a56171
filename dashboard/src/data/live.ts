/**
 * Keeps the page's data up to date.
 *
 * A resource is loaded when a component first needs it, again after each event of its types, and at intervals for
 * changes that cause no event. Nothing is loaded for components that are gone, or while the tab is hidden.
 */
import { useEffect } from 'preact/hooks'
import type { Replies, RequestArgument } from '../../../src/shared/api-types/calls.ts'
import { api, type CallOptions } from '../api.ts'
import { connection, isConnectionError, onEvent, type ClusterEvent } from './connection.ts'
import { Store, useStore } from './store.ts'

const DEFAULT_EVERY_MS = 10_000
const REQUEST_TIMEOUT_MS = 30_000
/** Events come in bursts. One request serves all that arrive within this time. */
const BURST_MS = 200
/** The first requests wait this long for the event stream, because data loaded before it opens must be loaded again. */
const FIRST_STREAM_MS = 500
/** Resources that nobody shows are kept for this time, so that going back is instant. Older data would mislead. */
const KEEP_UNUSED_MS = 20_000

export interface Live<T> {
  /** The last response. Undefined until the first one has come. */
  readonly data?: T
  /** When `data` was loaded. */
  readonly loadedAtMs?: number
  /** Why the last request failed. A lost connection is no error once there is data: the frame shows it. */
  readonly error?: Error
}

export interface LiveOptions {
  /** Default: 10 seconds. */
  readonly everyMs?: number
  /** Types of events that change the resource, such as `service`, `task` or `node`. */
  readonly on?: readonly string[]
}

/** Loads a resource. `events` are those since `previous` was loaded; undefined asks for everything. */
export type Loader<T> = (signal: AbortSignal, previous?: T, events?: readonly ClusterEvent[]) => Promise<T>

let hasBegun = false

class Resource<T> {
  readonly state = new Store<Live<T>>({})
  users = 0
  unusedSinceMs = Date.now()
  readonly #load: Loader<T>
  readonly #options: LiveOptions
  /** Events that the data does not reflect yet. Undefined if some may have been missed. */
  #events: ClusterEvent[] | undefined
  #isLoading = false
  #poll: ReturnType<typeof setTimeout> | undefined
  #burst: ReturnType<typeof setTimeout> | undefined

  constructor(load: Loader<T>, options: LiveOptions) {
    this.#load = load
    this.#options = options
  }

  reload(): void {
    this.#events = undefined
    void this.#run()
  }

  notify(event: ClusterEvent): void {
    if (this.users === 0 || !this.#options.on?.includes(event.Type)) return
    this.#events?.push(event)
    this.#runSoon()
  }

  #runSoon(): void {
    this.#burst ??= setTimeout(() => {
      this.#burst = undefined
      void this.#run()
    }, BURST_MS)
  }

  async #run(): Promise<void> {
    if (!hasBegun || this.#isLoading || this.users === 0 || document.hidden) return
    const events = this.#events
    this.#events = []
    this.#isLoading = true
    const hasLoaded = await this.#fetch(events)
    this.#isLoading = false
    if (events === undefined || !hasLoaded) {
      clearTimeout(this.#poll)
      const { everyMs = DEFAULT_EVERY_MS } = this.#options
      this.#poll = setTimeout(() => this.reload(), hasLoaded ? everyMs : Math.min(everyMs, DEFAULT_EVERY_MS))
    }
    if (this.#isOutdated()) this.#runSoon()
    if (!hasLoaded) this.#events = undefined
  }

  #isOutdated(): boolean {
    return this.#events?.length !== 0
  }

  async #fetch(events: readonly ClusterEvent[] | undefined): Promise<boolean> {
    const before = this.state.value
    const signal = AbortSignal.timeout(REQUEST_TIMEOUT_MS)
    try {
      const data = await this.#load(signal, before.data, events)
      this.state.set({ data, loadedAtMs: Date.now() })
      return true
    } catch (failure) {
      const error = signal.aborted ? new Error('the cluster has not responded in time') : (failure as Error)
      if (before.data === undefined || !isConnectionError(error)) this.state.set({ ...before, error })
      return false
    }
  }
}

const resources = new Map<string, Resource<unknown>>()
const NOTHING = new Store<Live<never>>({})

/** Loads everything that is shown again. `ActionDialog` calls this after its action. */
export function refresh(): void {
  for (const resource of resources.values()) resource.reload()
}

function begin(): void {
  hasBegun = true
  refresh()
}

onEvent((event) => resources.forEach((resource) => resource.notify(event)))
// Events may have been missed before a connection.
connection.subscribe(() => connection.value.state === 'live' && begin())
document.addEventListener('visibilitychange', refresh)

function findResource<T>(key: string, load: Loader<T>, options: LiveOptions): Resource<T> {
  // Without a connection, old data is all there is, and the frame marks it.
  if (connection.value.state === 'live')
    for (const [name, { users, unusedSinceMs }] of resources)
      if (users === 0 && Date.now() - unusedSinceMs > KEEP_UNUSED_MS) resources.delete(name)
  const known = resources.get(key)
  if (known) return known as Resource<T>
  const resource = new Resource(load, options)
  resources.set(key, resource as Resource<unknown>)
  return resource
}

/** Like `useLive`, for data that needs more than one `GET`. All users of a key share the first `load`. */
export function useLoader<T>(key: string | undefined, load: Loader<T>, options: LiveOptions = {}): Live<T> {
  const resource = key === undefined ? undefined : findResource(key, load, options)
  useEffect(() => {
    if (resource === undefined) return undefined
    resource.users += 1
    if (resource.users === 1) resource.reload()
    if (!hasBegun) setTimeout(() => hasBegun || begin(), FIRST_STREAM_MS)
    // The next page often needs the same data, and must not find it unused in between.
    return () =>
      void setTimeout(() => {
        resource.users -= 1
        resource.unusedSinceMs = Date.now()
      }, BURST_MS)
  }, [resource])
  return useStore<Live<T>>(resource?.state ?? NOTHING)
}

/** Returns the current reply of a route. Components with the same arguments share it. Undefined loads nothing. */
export function useLive<Name extends keyof Replies & `GET ${string}`>(
  name: Name | undefined,
  ...[options]: RequestArgument<Name, LiveOptions>
): Live<Replies[Name]> {
  const load = (signal: AbortSignal): Promise<Replies[Name]> => {
    // The type checker cannot follow a request whose route is still a type parameter.
    const request = [{ ...options, signal }] as unknown as RequestArgument<Name, CallOptions>
    return api.call(name as Name, ...request)
  }
  return useLoader(name && `${name} ${JSON.stringify(options)}`, load, options)
}
