/**
 * Lets clients access the containers of tasks on other nodes, with the routes that read from a container, run
 * commands in it, or stop and start it.
 *
 * A container is found by its own name or id, or by its task's id, its slot (`web.1`), its service or its name from
 * Compose (`shop-db-1`). If the container is on another node, a manager forwards the request to that node
 * (`withForwarding`). The node accepts such requests from managers only for containers of tasks (`servedToManagers`).
 *
 * Requests that remove a container or change its settings are not forwarded. For that, change its service.
 */
import type { IncomingHttpHeaders } from 'node:http'
import type { Duplex, Readable } from 'node:stream'
import {
  hasClass,
  hasCode,
  ignoreFailedRequest,
  notFound,
  unavailable,
  invalidArgument,
} from '../../shared/base/errors.ts'
import { parseLimitedJson } from '../../shared/base/limited-json.ts'
import { SHORT_ID_LENGTH } from '../../shared/base/ids.ts'
import type { ContainerSummary } from '../../shared/api-types/containers.ts'
import { readAtMost } from '../../shared/base/streams.ts'
import type { ContainerEngine } from '../../engine/contract.ts'
import type { ApiRoute, RouteContext } from '../route.ts'
import { sendStream } from './streamed-response.ts'
import { joinConnections } from './stdio-stream.ts'

/** The routes that stop or start a container's process. */
export const PROCESS_COMMANDS: readonly string[] = ['stop', 'start', 'restart', 'kill'].map(
  (verb) => `POST /containers/{id}/${verb}`,
)

/** Routes that are forwarded: those that read from a container, and those that act on its processes. */
const FORWARDED: ReadonlySet<string> = new Set([
  ...PROCESS_COMMANDS,
  'GET /containers/{id}/json',
  'GET /containers/{id}/top',
  'GET /containers/{id}/logs',
  'GET /containers/{id}/changes',
  'GET /containers/{id}/stats',
  'POST /containers/{id}/attach',
  'POST /containers/{id}/resize',
  'POST /containers/{id}/wait',
  'POST /containers/{id}/forward',
  'HEAD /containers/{id}/archive',
  'GET /containers/{id}/archive',
  'PUT /containers/{id}/archive',
  'POST /containers/{id}/exec',
  'POST /exec/{id}/start',
  'POST /exec/{id}/resize',
  'GET /exec/{id}/json',
])
const INSPECTS = 'GET /containers/{id}/json'
const CREATES_EXEC = 'POST /containers/{id}/exec'
/** Routes with a JSON body to forward. The bodies of the others are ignored. */
const WITH_JSON: ReadonlySet<string> = new Set([CREATES_EXEC, 'POST /exec/{id}/start'])
/** The route whose body is forwarded as a stream. */
const STREAMED = 'PUT /containers/{id}/archive'

/** Maximum number of execs whose node is remembered. The oldest is dropped first, and is then not found. */
const MAX_EXECS = 4_096
/** Maximum size of a node's response to creating an exec, in bytes. */
const MAX_REPLY_BYTES = 64 * 1024

/** The same for a container's description. A request to create a container has the same limit. */
const MAX_INSPECT_BYTES = 16 * 1024 * 1024

export interface RemoteRequest {
  readonly method: string
  /** With version and query. */
  readonly path: string
  readonly headers: Readonly<Record<string, string>>
  readonly body: string | Readable | undefined
  /** True to request the raw connection. The node can still respond with an error instead. */
  readonly upgrade: boolean
  readonly signal: AbortSignal
}

export interface RemoteResponse {
  readonly status: number
  readonly headers: IncomingHttpHeaders
  /** The raw connection if the node has upgraded it. Otherwise undefined, and `body` has the response. */
  readonly upgraded: Duplex | undefined
  readonly body: Readable
}

/** Access to the engine of another node. */
export interface RemoteEngine {
  /**
   * Sends a request to the node.
   * @throws unavailable `node-unreachable`
   */
  ask(request: RemoteRequest): Promise<RemoteResponse>
}

export interface FoundContainer {
  /** The id or the name by which its engine knows the container. */
  readonly container: string
  /** True if the reference has named a service, and this is just one of its containers. */
  readonly isOfService: boolean
  /** True if the reference is only the start of the container's id. */
  readonly isByIdPrefix?: boolean
  /** Undefined if the container is on this node. */
  readonly engine: RemoteEngine | undefined
}

interface RemoteContainer {
  readonly containerId: string
  readonly engine: RemoteEngine
}

export interface RemoteContainers {
  /**
   * Finds the container of a task by any reference that `tasksOfContainer` accepts. Without a leader to ask, it finds
   * only this node's replicas, by their names from Compose.
   *
   * @throws invalid-argument for a name or an id prefix that matches several
   */
  find(reference: string, signal: AbortSignal): Promise<FoundContainer | undefined>
  /** Returns the real names of this node's containers that have this name from Compose. */
  listOwnNamed(name: string): readonly string[]
}

const keyOf = (route: ApiRoute): string => `${route.method} ${route.path}`

/** Returns the routes. Those in FORWARDED also find containers on other nodes. */
export function withForwarding(
  routes: readonly ApiRoute[],
  local: Parts['local'],
  remote: RemoteContainers,
): readonly ApiRoute[] {
  const execs = new Map<string, RemoteEngine>()
  return routes.map((route) => {
    const key = keyOf(route)
    if (!FORWARDED.has(key)) return route
    return {
      ...route,
      handle: (ctx: RouteContext) =>
        route.path.startsWith('/exec/')
          ? forwardExec(ctx, route, execs)
          : forwardContainer(ctx, route, { local, remote, execs }),
    }
  })
}

async function forwardExec(
  ctx: RouteContext,
  route: ApiRoute,
  execs: ReadonlyMap<string, RemoteEngine>,
): Promise<void> {
  const id = ctx.params['id'] ?? ''
  const engine = execs.get(id)
  if (engine === undefined) await route.handle(ctx)
  else await forward(ctx, route, engine, id)
}

interface Parts {
  readonly local: Pick<ContainerEngine, 'inspectBriefly' | 'list'>
  readonly remote: RemoteContainers
  readonly execs: Map<string, RemoteEngine>
}

async function forwardContainer(ctx: RouteContext, route: ApiRoute, parts: Parts): Promise<void> {
  const found = await findTask(ctx, parts, PROCESS_COMMANDS.includes(keyOf(route)))
  if (found === undefined) await route.handle(ctx)
  else if (keyOf(route) === CREATES_EXEC) await createExec(ctx, route, found, parts.execs)
  else if (keyOf(route) === INSPECTS) await inspect(ctx, route, found)
  else await forward(ctx, route, found.engine, found.containerId)
}

/**
 * Returns the request's container if it is on another node. If the request names a task on this node, sets the
 * request's id to the container's id.
 *
 * Names take precedence over id prefixes: a service can be called `db` while a container's id starts with `db`.
 *
 * @throws invalid-argument `not-a-replica` if `mustBeExact`
 */
async function findTask(
  ctx: RouteContext,
  { local, remote }: Parts,
  mustBeExact: boolean,
): Promise<RemoteContainer | undefined> {
  const reference = ctx.params['id'] ?? ''
  const match = await matchOf(local, reference)
  if (match === 'whole') return undefined
  const task = await findOwnTask(local, reference)
  // A task that has ended on this node may now run on another one.
  const isHere = task !== undefined && isRunning(task)
  const found = isHere ? undefined : await findElsewhere(remote, reference, match === 'beginning', ctx.signal)
  const own = task && toFoundContainer(task, reference, remote)
  const chosen = found?.engine ? found : (own ?? found)
  if (chosen === undefined) return undefined
  // A few characters of an id could be a mistyped name, and the user cannot see the containers of other nodes.
  const isShortId = chosen.isByIdPrefix === true && reference.length < SHORT_ID_LENGTH
  if (mustBeExact && (chosen.isOfService || isShortId)) throw notOneReplica(reference)
  if (chosen.engine) return { containerId: chosen.container, engine: chosen.engine }
  ctx.params = { ...ctx.params, id: chosen.container }
  return undefined
}

function toFoundContainer(
  { Id, Labels }: ContainerSummary,
  reference: string,
  remote: RemoteContainers,
): FoundContainer {
  const namesService = [Labels[SERVICE_NAME_LABEL], Labels['com.docker.swarm.service.id']].includes(reference)
  // A `container_name` may equal the name of its service.
  const namesContainer = remote.listOwnNamed(reference).includes(Labels['com.docker.swarm.task.name'] ?? '')
  return { container: Id, isOfService: namesService && !namesContainer, engine: undefined }
}

/**
 * Creates the error for a reference that has found a container only by its service. A user who stops it would believe
 * that all replicas are stopped.
 */
export function notOneReplica(reference: string): Error {
  const advice =
    'add its number to the name of the service, as in shop_web.1, or use "essaim stack stop", "start" or "restart"'
  return invalidArgument('not-a-replica', `${reference} does not name one replica; ${advice}`)
}

/**
 * Finds a container that this node's engine does not know by this reference.
 *
 * @param matchesLocalId true if the id of a local container starts with the reference. A remote container is then
 * returned only if it matches by name
 */
async function findElsewhere(
  remote: RemoteContainers,
  reference: string,
  matchesLocalId: boolean,
  signal: AbortSignal,
): Promise<FoundContainer | undefined> {
  if (!matchesLocalId) return remote.find(reference, signal)
  const found = await remote.find(reference, signal).catch((error: unknown) => {
    if (hasCode(error, 'ambiguous-name')) throw error
    ignoreFailedRequest(error)
    return undefined
  })
  return found?.isByIdPrefix === true ? undefined : found
}

/**
 * Returns `whole` when the reference is the name of a container on this node, or at least 12 characters of its id.
 * Returns `beginning` for a shorter id prefix, and for a prefix that matches several containers.
 */
async function matchOf(local: Parts['local'], reference: string): Promise<'whole' | 'beginning' | 'none'> {
  try {
    const { Id } = await local.inspectBriefly(reference)
    return reference.length < SHORT_ID_LENGTH && Id.startsWith(reference) ? 'beginning' : 'whole'
  } catch (error) {
    if (hasCode(error, 'ambiguous-reference')) return 'beginning'
    if (hasClass(error, 'not-found')) return 'none'
    throw error
  }
}

/** Creates an exec on another node. Remembers the node, because only that node knows the exec's id. */
async function createExec(
  ctx: RouteContext,
  route: ApiRoute,
  { engine, containerId }: RemoteContainer,
  execs: Map<string, RemoteEngine>,
): Promise<void> {
  const response = await ask(ctx, route, engine, containerId)
  const reply = await readJson(response.body)
  if (response.status === 201 && typeof reply['Id'] === 'string') {
    execs.set(reply['Id'], engine)
    const [oldest] = execs.keys()
    if (execs.size > MAX_EXECS && oldest !== undefined) execs.delete(oldest)
  }
  ctx.json(response.status, reply)
}

/** Responds with `ctx.json`, so that `withClusterFields` can add to the response. */
async function inspect(ctx: RouteContext, route: ApiRoute, { engine, containerId }: RemoteContainer): Promise<void> {
  const response = await ask(ctx, route, engine, containerId)
  ctx.json(response.status, await readJson(response.body, MAX_INSPECT_BYTES))
}

/** Reads the response of another node. @throws unavailable `node-answer` */
export async function readJson(body: Readable, limitBytes = MAX_REPLY_BYTES): Promise<Record<string, unknown>> {
  const tooLarge = (): Error => unavailable('node-answer', 'the response of the other node is too large')
  const bytes = await readAtMost(body, limitBytes, tooLarge)
  try {
    return parseLimitedJson(bytes) as Record<string, unknown>
  } catch (error) {
    if (!(error instanceof SyntaxError)) throw tooLarge()
    throw unavailable('node-answer', 'the response of the other node is not valid JSON', { cause: error })
  }
}

async function ask(ctx: RouteContext, route: ApiRoute, engine: RemoteEngine, id: string): Promise<RemoteResponse> {
  const key = keyOf(route)
  const query = ctx.query.toString()
  const streamed = key === STREAMED
  const body = streamed ? ctx.bodyStream : WITH_JSON.has(key) ? JSON.stringify((await ctx.body()) ?? {}) : undefined
  return engine.ask({
    method: route.method,
    path: `/v1.${String(ctx.version)}${route.path.replace('{id}', encodeURIComponent(id))}${query === '' ? '' : `?${query}`}`,
    headers: body === undefined ? {} : { 'content-type': streamed ? 'application/x-tar' : 'application/json' },
    body,
    upgrade: route.takesOver === true,
    signal: ctx.signal,
  })
}

/** Headers to forward from the node's response. The others belong to the connection. */
const RESPONSE_HEADERS = ['content-length', 'x-docker-container-path-stat']

/** Content types that are forwarded. With HTML, a hostile node could make a browser run scripts that call this API. */
const RESPONSE_TYPE = /^application\/(?:json|jsonl|x-ndjson|x-tar|vnd\.docker\.[a-z-]+)$/

async function forward(ctx: RouteContext, route: ApiRoute, engine: RemoteEngine, id: string): Promise<void> {
  const { status, headers, upgraded, body } = await ask(ctx, route, engine, id)
  const type = RESPONSE_TYPE.exec(headers['content-type'] ?? '')?.[0] ?? 'application/json'
  if (upgraded !== undefined) {
    await joinConnections(ctx.hijack(type), upgraded)
    return
  }
  const kept = Object.fromEntries(
    RESPONSE_HEADERS.flatMap((name) => (typeof headers[name] === 'string' ? [[name, headers[name]]] : [])),
  )
  await sendStream(ctx, body, { status, contentType: type, headers: kept })
}

/** Returns the routes that managers may call on this node: those in FORWARDED, for containers of tasks. */
export function servedToManagers(
  routes: readonly ApiRoute[],
  engine: Pick<ContainerEngine, 'inspectBriefly' | 'execInspect'>,
): readonly ApiRoute[] {
  return routes
    .filter((route) => FORWARDED.has(keyOf(route)))
    .map((route) => ({
      ...route,
      async handle(ctx: RouteContext) {
        const id = ctx.params['id'] ?? ''
        const container = route.path.startsWith('/exec/') ? (await engine.execInspect(id)).ContainerID : id
        const { Config } = await engine.inspectBriefly(container)
        if (Config.Labels[TASK_LABEL] === undefined) throw notFound('no-such-container', `No such container: ${id}`)
        await route.handle(ctx)
      },
    }))
}

const TASK_LABEL = 'com.docker.swarm.task.id'

const SERVICE_NAME_LABEL = 'com.docker.swarm.service.name'
/** Shorter than a whole id. */
const TASK_ID_PREFIX = /^[a-z\d]{12,24}$/

/**
 * Lists the containers of tasks that a reference may mean. Describing all of them would make a command that asks for
 * each container take quadratic time.
 */
async function listCandidates(engine: Pick<ContainerEngine, 'list'>, reference: string): Promise<ContainerSummary[]> {
  const exact = [TASK_LABEL, 'com.docker.swarm.service.id', SERVICE_NAME_LABEL].map((key) => `${key}=${reference}`)
  const ofSlot = /^(.+)\.[^.]+$/.exec(reference)?.slice(1) ?? []
  const labels = TASK_ID_PREFIX.test(reference)
    ? [TASK_LABEL]
    : [...exact, ...ofSlot.map((name) => `${SERVICE_NAME_LABEL}=${name}`)]
  const list = (label: string) =>
    engine.list({ all: true, size: false, filters: new Map([['label', [TASK_LABEL, label]]]) })
  return (await Promise.all(labels.map(list))).flat()
}

/**
 * Finds the container of a task on this node by the task's id, its slot (`web.1`) or the name of its service. If there
 * are several, prefers a running one, then the lowest slot, then the newest. Returns undefined when there is none.
 */
async function findOwnTask(
  engine: Pick<ContainerEngine, 'inspectBriefly' | 'list'>,
  reference: string,
): Promise<ContainerSummary | undefined> {
  const containers = (await listCandidates(engine, reference)).filter(({ Labels }) => {
    const name = Labels['com.docker.swarm.task.name'] ?? ''
    const slot = name.slice(0, name.lastIndexOf('.'))
    const isTaskId = reference.length >= SHORT_ID_LENGTH && Labels[TASK_LABEL]?.startsWith(reference) === true
    return isTaskId || [slot, Labels[SERVICE_NAME_LABEL], Labels['com.docker.swarm.service.id']].includes(reference)
  })
  const ranked = containers.toSorted(
    (left, right) =>
      Number(isRunning(right)) - Number(isRunning(left)) ||
      slotOf(left) - slotOf(right) ||
      right.Created - left.Created,
  )
  const [best] = ranked
  if (best === undefined || isRunning(best)) return best
  // A release that was rolled back leaves a newer container than that of the stopped replica.
  for (const container of ranked) if (await isReplica(engine, container)) return container
  return best
}

async function isReplica(engine: Pick<ContainerEngine, 'inspectBriefly'>, { Id }: ContainerSummary): Promise<boolean> {
  try {
    return (await engine.inspectBriefly(Id)).isReplica === true
  } catch (error) {
    if (hasClass(error, 'not-found')) return false
    throw error
  }
}

function isRunning({ State }: ContainerSummary): boolean {
  return State === 'running'
}

/** Returns a task's slot. Tasks of global services have a node id instead, and count as slot 0. */
function slotOf({ Labels }: ContainerSummary): number {
  const [, slot = ''] = /\.(\d+)\.[^.]*$/.exec(Labels['com.docker.swarm.task.name'] ?? '') ?? []
  return Number(slot)
}
