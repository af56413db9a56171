/** The routes `/_ping`, `/version`, `/info`, `/events`, `/system/df` and `/auth`. */
import { invalidArgument } from '../../shared/base/errors.ts'
import type { EngineEvent } from '../../shared/api-types/events.ts'
import type { AuthConfig } from '../../shared/api-types/images.ts'
import { badAuthField } from '../../shared/api-types/registry-auth.ts'
import type { DiskUsage, SystemInfo, VersionReply } from '../../shared/api-types/system.ts'
import { checkFilterKeys, type ApiRoute, type RouteContext } from '../route.ts'
import { diskUsageFor, eventContentType, eventFor, hasEvent, infoFor } from '../versions/system.ts'
import { eventMatches, EVENT_FILTERS } from './event-filters.ts'
import { parseInstantNs } from './instant.ts'

/** Maximum number of queued events. A client that reads too slowly is disconnected at this limit. */
const EVENT_QUEUE_LIMIT = 10_000
/** About 25 days. A longer timer of Node fires immediately. */
const MAX_TIMER_MS = 2 ** 31 - 1

export interface SystemDeps {
  info(): Promise<SystemInfo>
  version(): Promise<VersionReply>
  diskUsage(types: ReadonlySet<string>): Promise<DiskUsage>
  login(auth: AuthConfig, signal: AbortSignal): Promise<{ readonly status: string; readonly identityToken: string }>
  /** Subscribes to the events of this node and, on managers, of the cluster. Returns a function that unsubscribes. */
  subscribe(listener: (event: EngineEvent) => void): () => void
  /** Yields the changes of tasks that `subscribe` leaves out. Calls `onOpen` when the watch has begun. */
  watchTasks(signal: AbortSignal, onOpen: () => void): AsyncIterable<EngineEvent>
  /** Returns the events before this call, oldest first. Some may be older than `sinceMs`. */
  history(sinceMs: number): AsyncIterable<EngineEvent>
  /** Returns the headers of a ping that describe the swarm, such as `Swarm: active/manager`. */
  swarmHeaders(): Readonly<Record<string, string>>
  now(): number
}

export function systemRoutes(deps: SystemDeps): readonly ApiRoute[] {
  return [
    { method: 'GET', path: '/_ping', role: 'viewer', handle: async (ctx) => ping(ctx, deps, 'OK') },
    { method: 'HEAD', path: '/_ping', role: 'viewer', handle: async (ctx) => ping(ctx, deps, '') },
    { method: 'GET', path: '/version', role: 'viewer', handle: async (ctx) => ctx.json(200, await deps.version()) },
    {
      method: 'GET',
      path: '/info',
      role: 'viewer',
      handle: async (ctx) => ctx.json(200, infoFor(ctx.version, await deps.info())),
    },
    { method: 'GET', path: '/events', role: 'viewer', long: true, handle: (ctx) => events(ctx, deps) },
    { method: 'GET', path: '/system/df', role: 'admin', handle: (ctx) => diskUsage(ctx, deps) },
    { method: 'POST', path: '/auth', role: 'deployer', handle: (ctx) => login(ctx, deps) },
  ]
}

function ping(ctx: RouteContext, deps: SystemDeps, text: string): void {
  const stream = ctx.stream(200, 'text/plain; charset=utf-8', {
    'Cache-Control': 'no-cache, no-store, must-revalidate',
    Pragma: 'no-cache',
    'Content-Length': String(text.length),
    ...deps.swarmHeaders(),
    'Builder-Version': '1',
  })
  stream.end(text)
}

async function login(ctx: RouteContext, deps: SystemDeps): Promise<void> {
  const auth = await ctx.body()
  if (typeof auth !== 'object' || auth === null) throw invalidArgument('auth', 'the credentials must be a JSON object')
  const field = badAuthField(auth)
  if (field !== undefined)
    throw invalidArgument('auth', `invalid credentials: ${field} must be a string`, { facts: { field } })
  const { status, identityToken } = await deps.login(auth, ctx.signal)
  ctx.json(200, { Status: status, IdentityToken: identityToken })
}

const USAGE_TYPES = ['container', 'image', 'volume', 'build-cache']

async function diskUsage(ctx: RouteContext, deps: SystemDeps): Promise<void> {
  const types = ctx.version < 42 ? [] : ctx.query.all('type')
  for (const type of types) {
    if (!USAGE_TYPES.includes(type))
      throw invalidArgument('bad-parameter', `unknown object type: ${type}: one of ${USAGE_TYPES.join(', ')}`)
  }
  const selection = { types: new Set(types.length === 0 ? USAGE_TYPES : types), verbose: ctx.query.flag('verbose') }
  ctx.json(200, diskUsageFor(ctx.version, await deps.diskUsage(selection.types), selection))
}

async function events(ctx: RouteContext, deps: SystemDeps): Promise<void> {
  const filters = ctx.query.filters()
  checkFilterKeys(filters, EVENT_FILTERS)
  const [since, until] = (['since', 'until'] as const).map((name) => {
    const text = ctx.query.text(name)
    // For logs, dockerd takes "0" for no limit. For events, it is the epoch.
    const ns = text === '0' ? 0n : parseInstantNs(name, text, deps.now())
    // The time of an event is a number, so the limits have to be rounded in the same way.
    return ns === undefined ? undefined : Number(ns)
  })
  if (since !== undefined && until !== undefined && until < since)
    throw invalidArgument('bad-parameter', '`since` time must be before `until` time')
  const isSelected = (event: EngineEvent): boolean =>
    hasEvent(ctx.version, event) &&
    eventMatches(event, filters) &&
    (since === undefined || event.timeNano >= since) &&
    // As in dockerd, `until=0` asks for all past events.
    (until === undefined || until === 0 || event.timeNano <= until)
  const past = since === undefined && until === undefined ? [] : deps.history((since ?? 0) / 1e6)
  await follow(ctx, deps, past, isSelected, until)
}

/**
 * Writes the past and the new events. Ends when the client closes the connection or reads too slowly, or when the
 * time `until` is reached.
 */
async function follow(
  ctx: RouteContext,
  deps: SystemDeps,
  past: AsyncIterable<EngineEvent> | readonly EngineEvent[],
  isSelected: (event: EngineEvent) => boolean,
  until: number | undefined,
): Promise<void> {
  const queue: EngineEvent[] = []
  let wake: () => void = () => undefined
  const state = { ended: false }
  const ready = Promise.withResolvers<undefined>()
  const open = (): void => ready.resolve(undefined)
  const end = (): void => {
    state.ended = true
    open()
    wake()
  }
  const receive = (event: EngineEvent): void => {
    if (!isSelected(event)) return
    if (queue.length >= EVENT_QUEUE_LIMIT) end()
    else queue.push(event)
    wake()
  }
  const unsubscribe = subscribe(ctx, deps, { open, receive, end })
  let timer: NodeJS.Timeout | undefined
  const endAt = (atMs: number): void => {
    const leftMs = Math.max(0, atMs - deps.now())
    timer = leftMs > MAX_TIMER_MS ? setTimeout(endAt, MAX_TIMER_MS, atMs) : setTimeout(end, leftMs)
  }
  if (until !== undefined) endAt(until / 1e6)
  ctx.signal.addEventListener('abort', end, { once: true })
  try {
    // A client lists the objects when the headers arrive, and relies on getting all later changes.
    await ready.promise
    const stream = ctx.jsonStream(200, eventContentType(ctx.version, ctx.headers.accept))
    for await (const event of past) {
      if (ctx.signal.aborted) break
      if (isSelected(event)) await stream.write(eventFor(ctx.version, event))
    }
    for (;;) {
      const event = queue.shift()
      if (event !== undefined) await stream.write(eventFor(ctx.version, event))
      else if (state.ended || ctx.signal.aborted) break
      else await new Promise<void>((resolve) => (wake = resolve))
    }
    stream.end()
  } finally {
    unsubscribe()
    clearTimeout(timer)
  }
}

interface Subscriber {
  /** Called when the subscription has begun. */
  readonly open: () => void
  readonly receive: (event: EngineEvent) => void
  /** Called when changes would be missed, so that the client connects again. */
  readonly end: () => void
}

/** Tasks change often, so only a client that filters for `type=task` gets all their changes. */
function subscribe(ctx: RouteContext, deps: SystemDeps, { open, receive, end }: Subscriber): () => void {
  const stopped = new AbortController()
  const forwardTasks = async (): Promise<void> => {
    for await (const event of deps.watchTasks(stopped.signal, open)) receive(event)
  }
  if (ctx.query.filters().get('type')?.includes('task')) forwardTasks().then(end, end)
  else open()
  const unsubscribe = deps.subscribe(receive)
  return () => {
    unsubscribe()
    stopped.abort()
  }
}
